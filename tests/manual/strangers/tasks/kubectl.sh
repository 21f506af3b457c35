# Everyday commands with kubectl: deploy, inspect, change, undo, debug, delete.
set -euxo pipefail
namespace=kubectl-task
k() { kubectl -n "$namespace" "$@"; }
kubectl version
kubectl create namespace "$namespace"
k apply -k files/kustomize
k rollout status deployment web --timeout 60s
k get all -o wide
k describe deployment web
k diff -k files/kustomize

pod="$(k get pods -l app=web -o 'jsonpath={.items[0].metadata.name}')"
[[ "$(k exec "$pod" -- cat /www/index.html)" == first ]]
code=0
k exec "$pod" -- sh -c 'exit 3' || code=$?
[[ "$code" == 3 ]]
scratch="$(mktemp -d)"
echo copied >"$scratch/there"
k cp "$scratch/there" "$pod:/tmp/copied"
k cp "$pod:/tmp/copied" "$scratch/back"
cmp "$scratch/there" "$scratch/back"
k debug "$pod" --image busybox:1.36 --attach --quiet --profile general -- echo debugging | grep debugging
kubectl -n "$namespace" port-forward "$pod" :80 >"$scratch/forward" &
forward=$!
trap 'rm -rf "$scratch"; kill "$forward" 2>/dev/null || true' EXIT
for _ in {1..100}; do grep -q 127.0.0.1: "$scratch/forward" && break || sleep 0.1; done
curl --fail --silent "localhost:$(sed -n 's/.*127.0.0.1:\([0-9]*\).*/\1/p' "$scratch/forward")" | grep first
kill "$forward"

k set env deployment/web A=b
k rollout status deployment/web --timeout 60s
k rollout undo deployment/web
k rollout status deployment/web --timeout 60s
if k get deployment web -o yaml | grep 'name: A$'; then exit 1; fi
k scale deployment web --replicas 3
k wait deployment web --for=jsonpath='{.status.readyReplicas}'=3 --timeout 60s
k autoscale deployment web --min 1 --max 4 --cpu-percent 80
k expose deployment web --port 80
k run once --image busybox --restart Never --attach --rm --quiet -- wget -qO- http://web/index.html | grep first
k create job count --image busybox -- seq 3
k wait job/count --for condition=complete --timeout 60s
[[ "$(k logs job/count)" == "$(seq 3)" ]]
k create cronjob later --image busybox --schedule '0 0 * * *' -- true
k create job now --from cronjob/later
k wait job/now --for condition=complete --timeout 60s

if k apply --server-side -k files/kustomize --field-manager other; then exit 1; fi
k apply --server-side -k files/kustomize --field-manager other --force-conflicts
k events --for deployment/web | grep ScalingReplicaSet
kubectl top nodes
kubectl auth whoami
k auth can-i create pods
kubectl api-resources -o wide --sort-by name | grep deployments
kubectl explain deployment.spec.strategy.rollingUpdate | grep 'maximum number of pods that can be unavailable'
kubectl cluster-info
k get pods --field-selector status.phase=Running -o custom-columns=N:.metadata.name,IP:.status.podIP --sort-by .metadata.creationTimestamp
k label pods --all x=y
k patch deployment web --subresource scale --type merge -p '{"spec": {"replicas": 2}}'
k create configmap c --from-literal a=b --dry-run=server -o yaml
k create configmap c --from-literal a=b
k replace --force -f - <<<'{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": {"x": "y"}}'
kubectl drain n2 --ignore-daemonsets --delete-emptydir-data --force --timeout 90s
kubectl uncordon n2
k delete all --all --timeout 60s
kubectl delete namespace "$namespace" --timeout 60s
