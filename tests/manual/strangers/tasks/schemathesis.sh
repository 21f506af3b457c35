# Requests that are generated from the API's own OpenAPI document. None may be answered with 5xx.
# The proxy of a Service is left out: Kubernetes too answers it with 503 if the Service has no pod.
set -euo pipefail
cd "$TOOLS"
kubectl create serviceaccount fuzz
kubectl create clusterrolebinding fuzz --clusterrole cluster-admin --serviceaccount default:fuzz
token="$(kubectl create token fuzz)"
server="$(kubectl config view --minify -o 'jsonpath={.clusters[0].cluster.server}')"
for group in api/v1 apis/apps/v1 apis/batch/v1; do
  # A watch would not end; the server ignores parameters that it does not know.
  kubectl get --raw "/openapi/v3/$group" | sed 's/"name":"watch"/"name":"watched"/g' >"$TOOLS/openapi.json"
  "$TOOLS/python/bin/schemathesis" run "$TOOLS/openapi.json" --url "$server" --tls-verify false --header "Authorization: Bearer $token" \
    --phases fuzzing --checks not_a_server_error --exclude-method DELETE --exclude-path-regex '/services/[^/]+/proxy' \
    --max-time 30 --seed 1 --suppress-health-check all
done
