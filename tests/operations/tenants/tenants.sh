# shellcheck shell=bash
# The machines, and tenants on them. A case that needs a cloud sources ../clouds/region.sh first.
# shellcheck source=tests/operations/applications.sh
[[ -v story ]] || source "$(dirname "${BASH_SOURCE[0]}")/../applications.sh"
story="tenants-$story"
readonly MEMBERS='pods?labelSelector=kagero.dev/tenant-role%3Dmember'
# shellcheck disable=SC2034 # the cases use it
readonly DEFAULT=/api/v1/namespaces/default
ln -s . "$files/host"

# add_image PROGRAM: machines get the image PROGRAM:1, which is busybox with that program of this machine.
add_image() {
  local path
  path="$(command -v "$1")"
  cp -a "$files/busybox" "$files/image"
  cp --parents --dereference --target-directory "$files/image" "$path"
  "$tools/libraries-of" "$files/image" "$path"
  "$tools/image-of" "$files/image" "$1:1" | "$KAGERO" image import - --image-dir "$images" >/dev/null
  rm -r "$files/image"
}

# refused WHAT PATTERN COMMAND…: it fails, and for the reason that the pattern names.
refused() {
  ! said="$("${@:3}" 2>&1)" || fail "$1: it succeeded: ${said:0:200}"
  grep -qE -- "$2" <<<"$said" || fail "$1: expected [$2], saw [$said]"
  step "ok, refused: $1: ${said//$'\n'/ }"
}

# Tenants

tenant() { ask tenant "$@"; }

# create NAME [FLAG…]
create() { keep_kubeconfig "$1" create "$@"; }

# keep_kubeconfig CLUSTER ARGUMENT…: what `kagero tenant` prints becomes that CLUSTER's kubeconfig.
keep_kubeconfig() {
  mkdir -p "$files/$1"
  tenant "${@:2}" >"$files/$1/kubeconfig" || fail "kagero tenant ${*:2}"
  split_kubeconfig "$files/$1"
  kubectl --kubeconfig "$files/$1/kubeconfig" config view --minify -o 'jsonpath={.clusters[0].cluster.server}' >"$files/$1/url"
  inside "$1" api 1 /api/v1/namespaces/default >/dev/null || fail "$1 does not answer when the command has ended"
  step "$1 answers at $(url_of "$1")"
}

# A CLUSTER below is a tenant's name, or `host`.
url_of() { if [[ "$1" == host ]]; then echo "https://10.0.0.$asked:6443"; else cat "$files/$1/url"; fi; }
# inside CLUSTER COMMAND…: `k`, `api` and all that uses them ask this cluster.
inside() { KUBECONFIG="$files/$1/kubeconfig" api_keys="$files/$1" api_url="$(url_of "$1")" "${@:2}"; }
# listed NAME FILTER: applies the filter to the tenant's entry in `kagero tenant list`.
listed() { tenant list -o json | jq --exit-status --raw-output ".[] | select(.name == \"$1\") | $2"; }
# members NAME FILTER: applies the filter to the array of its members' pods.
members() { query "/api/v1/namespaces/tenant-$1/$MEMBERS" ".items | $2"; }
containers_of() { members "$1" 'map(.status.containerStatuses[0].containerID) | join(" ")'; }

# is_whole NAME COUNT: so many members are ready, vote and answer their leader.
is_whole() {
  members "$1" "length == $2 and all(.[]; .metadata.deletionTimestamp == null and .status.containerStatuses[0].ready)" &&
    inside "$1" query /kagero/v1/status "[.members[] | select(.role != \"learner\" and .silentMs < 2500)] | length == $2"
}

# join_machine NAME N: with the printed line.
join_machine() {
  local line
  line="$(tenant token "$1")" || fail "kagero tenant token $1"
  same "lines that kagero tenant token prints" 1 "$(wc -l <<<"$line")"
  install_with "$2" "$line"
  await "machine $2 is ready in $1" inside "$1" query "/api/v1/nodes/$(name "$2")" \
    'any(.status.conditions[]; .type == "Ready" and .status == "True")'
}

# names PATH: of the objects in a list.
names() { query "$1" '[.items[].metadata.name] | join(" ")'; }
is_gone() { query /api/v1/namespaces "all(.items[]; .metadata.name != \"tenant-$1\")"; }
