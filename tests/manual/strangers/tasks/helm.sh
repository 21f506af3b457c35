# A chart with a custom kind, hooks, a test and `lookup`: installed, upgraded, rolled back by itself and by hand, removed.
set -euxo pipefail
export PATH="$TOOLS/programs/bin:$PATH"
namespace=helm-task
value() { kubectl -n "$namespace" get "$1" web"${3:-}" -o "jsonpath={$2}"; }
kubectl create namespace "$namespace"
cd files
helm install web chart -n "$namespace" --wait --timeout 90s
helm test web -n "$namespace" --logs --timeout 60s
[[ "$(value configmap .data.before -text)" == nothing ]]
helm upgrade web chart -n "$namespace" --set greeting=bye --set replicas=3 --wait --timeout 90s
[[ "$(value configmap .data.before -text)" == hello ]]
[[ "$(value deployment .status.readyReplicas)" == 3 ]]
if helm upgrade web chart -n "$namespace" --set image=missing.test/none:1 --wait --timeout 6s --rollback-on-failure; then exit 1; fi
[[ "$(value deployment '.spec.template.spec.containers[0].image')" == nginx:1.27 ]]
helm rollback web 1 -n "$namespace" --wait --timeout 90s
[[ "$(value greeting .spec.text)" == hello ]]
helm get manifest web -n "$namespace" | kubectl diff -n "$namespace" -f -
helm uninstall web -n "$namespace" --wait --timeout 60s
kubectl delete namespace "$namespace" --timeout 60s
kubectl delete crd greetings.strangers.test
