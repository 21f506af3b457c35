# shellcheck shell=bash
# The machines, a shop that runs on them, and its visitors. These are on the machines' link, but on none of the machines.
# shellcheck source=tests/tools/machines.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/machines.sh"
here="$(realpath "$(dirname "${BASH_SOURCE[0]}")")"
# shellcheck disable=SC2034 # the cases use them
readonly here SERVICES=/api/v1/namespaces/default/services INGRESSES=/apis/networking.k8s.io/v1/namespaces/default/ingresses
readonly PODS='/api/v1/pods?labelSelector=app%3Dshop' REPLICAS=3
story="front-door-$story"

# The pods mount this machine's /usr, for its Python.
mkdir "$files/shop"
ln -s usr/lib usr/lib64 "$files/shop/"
cp "$here/server.py" "$files/shop/"
"$tools/image-of" "$files/shop" shop:1 | "$KAGERO" image import - --image-dir "$images" >/dev/null

# figure TEXT: for the suite's last line.
figure() { step "figure: $*"; }

# The cluster has IPv4 and IPv6, and addresses that move.
use_moving_addresses() {
  ipv6_prefix=fd00::
  ip address add fd00::254/64 dev br0 nodad
  settings="
pod-cidr: [10.42.0.0/16, 'fd00:42::/56']
service-cidr: [10.43.0.0/16, 'fd00:43::/112']
load-balancer-range: [10.0.0.208/28, 'fd00::200/120']
api-address: [10.0.0.100, 'fd00::100']"
}

# The shop

# has_settled VERSION: all of its pods are ready, and no other is left.
has_settled() {
  query "$PODS" "(.items | length == $REPLICAS) and all(.items[];
    .metadata.labels.version == \"$1\" and .metadata.deletionTimestamp == null and .status.containerStatuses[0].ready)"
}

# run_shop VERSION: starts version 1, or updates it. It has a readiness probe, but no preStop hook.
run_shop() {
  (($1 > 1)) || k label --overwrite namespace default pod-security.kubernetes.io/enforce=privileged >/dev/null
  k apply --server-side --validate=false -f - >/dev/null <<END
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  replicas: $REPLICAS
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop, version: "$1"}}
    spec:
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, nodeTaintsPolicy: Honor,
           labelSelector: {matchLabels: {version: "$1"}}}
      volumes: [{name: usr, hostPath: {path: /usr}}]
      containers:
        - name: main
          image: shop:1
          command: [/usr/bin/python3, /server.py]
          volumeMounts: [{name: usr, mountPath: /usr, readOnly: true}]
          readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1}
---
{apiVersion: v1, kind: Service, metadata: {name: shop}, spec: {selector: {app: shop}, ports: [{port: 80, targetPort: 8080}]}}
END
  await "version $1 of the shop runs" has_settled "$1"
  step "version $1 of the shop runs"
}

# ingress NAME [ADDRESS]: serves the shop under the host NAME.
ingress() {
  apply <<END
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: $1, annotations: {${2:+kagero.dev/address: $2}}}
spec: {rules: [{host: $1, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}]}}]}
END
}

# balancer NAME [FIELDS]: serves the shop at port 80.
balancer() {
  apply <<END
apiVersion: v1
kind: Service
metadata: {name: $1}
spec: {type: LoadBalancer, selector: {app: shop}, ports: [{port: 80, targetPort: 8080}], ${2:-}}
END
}

# addresses_of PATH: fails while the object has none.
addresses_of() { query "$1" '[.status.loadBalancer.ingress[]?.ip] | sort | join(" ") | select(. != "")'; }
has_addresses() { [[ "$(addresses_of "$1")" == "${*:2}" ]]; }
# warning PATTERN: prints the Events whose "OBJECT: MESSAGE" matches.
warning() { query /api/v1/events '.items[] | select(.type == "Warning") | "\(.involvedObject.name): \(.message)"' | grep -E "$1"; }

# Visitors

bracketed() { if [[ "$1" == *:* ]]; then echo "[$1]"; else echo "$1"; fi; }
# page HOST ADDRESS
page() { curl --silent --show-error --fail --max-time 3 --header "Host: $1" "http://$(bracketed "$2")/"; }
is_open() { timeout 1 bash -c ": </dev/tcp/$1/$2" 2>/dev/null; }
# holder ADDRESS: the machine to which visitors send its packets.
holder() {
  # The kernel forgets a neighbour that is not in use.
  busybox ping -c 1 -W 3 "$1" >/dev/null && ip -json neighbour show "$1" | jq --exit-status '.[0].lladdr[-2:] | tonumber'
}

lost=0
# under_load WHAT "HOST@ADDRESS…" COMMAND…: the command must replace a pod. Adds the lost requests to $lost.
under_load() {
  local sites site load
  read -ra sites <<<"$2"
  for site in "${sites[@]}"; do await "$site answers" page "${site%@*}" "${site#*@}"; done
  : >"$files/load.log"
  python3 "$here/load.py" "${sites[@]}" >"$files/load.json" 2>>"$files/load.log" &
  load=$!
  await "the load begins" grep begun "$files/load.log"
  "${@:3}"
  sleep 2
  kill "$load"
  wait "$load" || fail "the visitors: $(<"$files/load.log")"
  sed -n '2,21p' "$files/load.log"
  figure "$1 lost $(jq --raw-output '"\(.lost) of \(.sent)"' "$files/load.json")"
  (($(jq .pods "$files/load.json") > REPLICAS)) || fail "$1: the visitors did not see both old and new pods"
  lost=$((lost + $(jq .lost "$files/load.json")))
}

# give_notice N SECONDS: asks another machine from now on.
give_notice() {
  asked=$((${1:?no machine} % 3 + 1))
  admin evict "$(name "$1")" --in "$2s"
}

is_drained() { query "$PODS" "all(.items[]; .spec.nodeName != \"$(name "$1")\")"; }

# drain_and_cut N: the power goes off when the notice ends, or once the shop has left.
drain_and_cut() {
  give_notice "$1" 30
  within 30 is_drained "$1" || step "the notice is over"
  power_off "$1"
}

# bring_back N…: after a power cut.
bring_back() {
  local n
  boot "$@"
  await_readyz "$@"
  for n; do
    await "machine $n takes pods" takes_pods "$n"
    await "machine $n votes" votes "$n"
  done
  await "three nodes are ready" has_ready_nodes 3
}
