# A chart made with cdk8s is applied, changes nothing when it is applied again, and is deleted.
set -euxo pipefail
cp files/chart.mjs "$TOOLS/node/"
"$TOOLS/programs/bin/node" "$TOOLS/node/chart.mjs" "$TOOLS/node/dist"
made="$TOOLS/node/dist/shop.k8s.yaml"
kubectl apply -f "$made"
kubectl -n cdk8s-task wait deployment --all --for condition=Available --timeout 60s
pod="$(kubectl -n cdk8s-task get pods -l app=shop -o 'jsonpath={.items[0].metadata.name}')"
kubectl -n cdk8s-task exec "$pod" -- env | grep colour=blue
kubectl diff -f "$made"
again="$(kubectl apply -f "$made")"
[[ -n "$again" && -z "$(grep -v unchanged <<<"$again")" ]]
kubectl delete -f "$made" --timeout 60s
