# kubectl 1.21, which reads all types from /openapi/v2, and checks objects against them itself.
set -euxo pipefail
PATH="$TOOLS/oldest/bin:$PATH"
kubectl version
kubectl explain deployment.spec.strategy.rollingUpdate | grep maxSurge
scratch="$(mktemp -d)"
trap 'rm -rf "$scratch"; kubectl delete namespace oldest-task --ignore-not-found' EXIT
kubectl create namespace oldest-task
kubectl create deployment web --image busybox:1.36 --dry-run=client -o yaml -- sleep infinity |
  grep -v creationTimestamp >"$scratch/web.yaml" # a null there makes every apply a change
k() { kubectl -n oldest-task "$@"; }
k apply -f "$scratch/web.yaml" --dry-run=server
k apply -f "$scratch/web.yaml"
k rollout status deployment web --timeout 60s
k expose deployment web --port 80 --target-port http
k apply -f "$scratch/web.yaml" | grep unchanged
sed 's/replicas:/replicaz:/' "$scratch/web.yaml" >"$scratch/wrong.yaml"
if k apply -f "$scratch/wrong.yaml" 2>"$scratch/error"; then exit 1; fi
grep 'unknown field "replicaz" in io.k8s.api.apps.v1.DeploymentSpec' "$scratch/error"
k apply -f files/greetings.yaml
k delete deployment web
