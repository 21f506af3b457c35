# Definitions of custom resources that many people install: each is served and explained, takes an object as in its
# documentation, and refuses a wrong one with the field's name.
set -euxo pipefail
for folder in "$TOOLS"/definitions/*; do
  # They are too long for the annotation of a client-side apply.
  kubectl apply --server-side --recursive -f "$folder" >/dev/null
done
kubectl wait --for condition=established crd --all --timeout 60s >/dev/null
trap 'kubectl delete namespace definitions-task --ignore-not-found; kubectl delete crd --all >/dev/null' EXIT
kubectl create namespace definitions-task
k() { kubectl -n definitions-task "$@"; }
k apply -f files/third-party.yaml
# Kubernetes also reports a change in the route, because its lists have defaults.
k apply -f files/third-party.yaml | grep -c unchanged | grep -x 6

# refused KIND PATCH TEXT: a change that must be refused with this text.
refused() {
  local said
  if said="$(k patch "$1" web --type merge -p "$2" 2>&1)"; then exit 1; fi
  grep -F "$3" <<<"$said"
}
refused podmonitors '{"spec": {"podMetricsEndpoints": 3}}' spec.podMetricsEndpoints
refused certificates.cert-manager.io '{"spec": {"secretName": null}}' spec.secretName
refused ingressroutes.traefik.io '{"spec": {"routes": [{"kind": "Rule"}]}}' 'spec.routes[0].match'
refused gitrepositories '{"spec": {"url": "ftp://example.com"}}' spec.url
refused httproutes '{"spec": {"rules": [{"backendRefs": [{"name": "web"}]}]}}' 'Must have port for Service reference'
refused externalsecrets '{"spec": {"data": [{"remoteRef": {"key": "web"}}]}}' 'spec.data[0].secretKey'
kubectl explain podmonitors.spec.podMetricsEndpoints.port | grep -i port
kubectl explain certificates.cert-manager.io.spec.secretName | grep -i secret
kubectl explain ingressroutes.spec.routes.match | grep -i rule
kubectl explain gitrepositories.spec.url | grep -i repository
kubectl explain externalsecrets.spec.data.secretKey | grep -i secret
kubectl explain httproutes.spec.rules.matches.path | grep -i prefix
