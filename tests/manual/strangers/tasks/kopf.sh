# An operator made with kopf: handlers, a timer, a daemon, an index, Events and a finalizer.
set -euxo pipefail
namespace=kopf-task
k() { kubectl -n "$namespace" "$@"; }
kubectl create namespace "$namespace"
kubectl apply -f files/greetings.yaml
kubectl wait crd/greetings.strangers.test --for condition=established
"$TOOLS/python/bin/kopf" run files/operator.py -n "$namespace" --standalone --verbose >"$TOOLS/logs/operator" 2>&1 &
operator=$!
trap 'kill "$operator"; tail -n 40 "$TOOLS/logs/operator"' EXIT
k create -f - <<'YAML'
apiVersion: strangers.test/v1
kind: Greeting
metadata: {name: one, labels: {by: kopf}}
spec: {text: hello}
YAML
k wait greeting/one --for=jsonpath='{.status.create.made}'=true --timeout 30s
[[ "$(k get configmap one-made -o 'jsonpath={.data.text}')" == hello ]]
k patch greeting one --type merge -p '{"spec": {"text": "bye"}}'
k wait configmap/one-made --for=jsonpath='{.data.before}'=hello --timeout 30s
k wait greeting/one --for=jsonpath='{.status.ticks}'=3 --timeout 30s
k events --for greeting/one | grep "made its ConfigMap"
k delete greeting one --timeout 30s
k get configmap one-goodbye
k wait configmap/one-made --for=delete --timeout 30s
kill -INT "$operator"
wait "$operator"
trap - EXIT
if grep -E 'Traceback|ERROR' "$TOOLS/logs/operator"; then exit 1; fi
kubectl delete namespace "$namespace" --timeout 60s
kubectl delete crd greetings.strangers.test
