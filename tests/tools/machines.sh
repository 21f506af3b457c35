# shellcheck shell=bash
# Machines for a story. Each has its own network, processes, /run, disk and boot id, and the settings that deploy/install.sh writes.
# Machine N has the address 10.0.0.N. Source this first: it starts the script again on a `closed-host`, which no packet leaves.
#
# Needs root, kubectl, curl, jq, iproute2, nftables and a static busybox. The program is $KAGERO, or target/release/kagero.
# After a failure the nodes' logs are in target/stories/NAME, or in $LOGS/NAME.
# systemd is imitated. A power cut ends all processes at once, but what they wrote without fsync is not lost.
set -euo pipefail
tools="$(realpath "$(dirname "${BASH_SOURCE[0]}")")"
KAGERO="$(realpath -e "${KAGERO:-$tools/../../target/release/kagero}")"
export KAGERO
[[ -n "${CLOSED_HOST:-}" ]] || exec "$tools/closed-host" "$0" "$@"

# Each wait ends as soon as its condition holds, so this is long enough for a debug build on busy cores.
readonly WAIT_SECONDS="${WAIT_SECONDS:-120}"
# TimeoutStopSec of deploy/kagero.service.
readonly STOP_SECONDS=45
files="$(mktemp -d)"
# Part of each node's name. That determines its cgroup, and all stories that run at once share the cgroups.
tag="$(cut -c -6 /proc/sys/kernel/random/uuid)"
readonly tools files tag store="$files/store"
export KUBECONFIG="$files/kubeconfig" KUBECACHEDIR="$files/cache"

# What `set_up` gives a machine. A story may change them.
program="$KAGERO"
identity="secret: $files/secret"
seeds=""
settings=""
cloud=none
# With a prefix such as fd00::, machine N also has the address fd00::N/64.
ipv6_prefix=""
images="$files/images"
# The name of the folder for the logs.
story="$(basename "$0")"
# The machine that the commands below ask.
asked=1
# For another cluster than the machines' own: the URL that `k` and `api` ask instead, and a folder from `split_kubeconfig`.
api_url=""
api_keys="$files"

# Checks

step() { printf '%4d s  %s\n' "$SECONDS" "$*"; }

fail() {
  step "FAILED: $*"
  exit 1
}

# within SECONDS COMMAND…: repeats the command until it succeeds. Its last output is in $said.
within() {
  local deadline=$((SECONDS + $1))
  shift
  until said="$("$@" 2>&1)"; do
    ((SECONDS < deadline)) || return 1
    sleep "${poll_seconds:-0.5}"
  done
}

# await WHAT COMMAND…
await() { within "$WAIT_SECONDS" "${@:2}" || fail "not within $WAIT_SECONDS s: $1${said:+ ($said)}"; }

# same WHAT EXPECTED ACTUAL
same() {
  [[ "$2" == "$3" ]] || fail "$1: expected [$2], saw [$3]"
  step "ok: $1"
}

# answers WHAT EXPECTED COMMAND…: waits until the command succeeds. That first answer must be the right one.
answers() {
  await "$1" "${@:3}"
  same "$1" "$2" "$said"
}

# The cluster

name() { echo "m$1-$tag"; }
k() { kubectl --server "${api_url:-https://10.0.0.$asked:6443}" ${api_url:+--tls-server-name kagero} --request-timeout=20s "$@"; }
apply() { k apply --validate=false -f - >/dev/null; }
# Some commands of the program take --api, and others --server.
admin() { "$KAGERO" "$@" --secret "$files/secret" --api "10.0.0.$asked:6443"; }
ask() { timeout "$WAIT_SECONDS" "$KAGERO" "$@" --secret "$files/secret" --server "https://10.0.0.$asked:6443"; }

# api N PATH [CURL_ARGUMENT…]: costs much less processor time than kubectl.
api() {
  local target=("https://10.0.0.$1:6443$2")
  # Kubeconfigs expect this name too, at any address.
  [[ -z "$api_url" ]] || target=(--connect-to "::${api_url#https://}" "https://kagero$2")
  curl --silent --show-error --fail --max-time 5 --cacert "$api_keys/ca.crt" --cert "$api_keys/admin.crt" --key "$api_keys/admin.key" \
    "${target[@]}" "${@:3}"
}

# split_kubeconfig FOLDER: writes the keys of FOLDER/kubeconfig beside it, for curl.
split_kubeconfig() {
  local part
  for part in certificate-authority:ca.crt client-certificate:admin.crt client-key:admin.key; do
    sed -n "s/.*${part%:*}-data\"\?: \"\?\([A-Za-z0-9+/=]*\).*/\1/p" "$1/kubeconfig" | base64 -d >"$1/${part#*:}"
  done
}

# query PATH [JQ_ARGUMENT…] FILTER: fails if the result is false or null.
query() { api "$asked" "$1" | jq --exit-status --raw-output "${@:2}"; }

epoch() { query /kagero/v1/status .epoch; }
leader() { query /kagero/v1/status '.leader | capture("^m(?<n>[0-9]+)-").n'; }
role() { query /kagero/v1/status ".members[] | select(.name == \"$(name "$1")\").role"; }
is_no_member() { query /kagero/v1/status "all(.members[]; .name != \"$(name "$1")\")"; }
votes() { [[ "$(role "$1")" =~ ^(leader|voter)$ ]]; }
incarnation() { query "/api/v1/nodes/$(name "$1")" '.metadata.annotations["kagero.dev/incarnation"]'; }
has_ready_nodes() { query /api/v1/nodes "[.items[].status.conditions[] | select(.type == \"Ready\" and .status == \"True\")] | length == $1"; }
# Neither cordoned nor marked for an eviction.
takes_pods() { query "/api/v1/nodes/$(name "$1")" '.spec.unschedulable or .metadata.annotations["kagero.dev/eviction"] | not'; }
pods_and_restarts() { query /api/v1/namespaces/default/pods --compact-output '[.items[] | [.metadata.uid, .status.containerStatuses[].restartCount]]'; }
pod_of() { query "/api/v1/pods?labelSelector=app%3D$1" '[.items[].metadata.uid] | join(" ")'; }
machine_of() { query "/api/v1/pods?labelSelector=app%3D$1" '.items[0].spec.nodeName | capture("^m(?<n>[0-9]+)-").n'; }
# has_left APPLICATION N: its pod runs on another machine.
has_left() { query "/api/v1/pods?labelSelector=app%3D$1" "any(.items[]; .status.phase == \"Running\" and .spec.nodeName != \"$(name "$2")\")"; }

# await_readyz N…: after that, the next node may be restarted.
await_readyz() {
  local n
  for n; do poll_seconds=0.05 await "machine $n answers /readyz" api "$n" /readyz; done
}

has_saved() { query /kagero/v1/status ".snapshots | .time != \"\" and .revision >= $1"; }

# Waits until `kagero status` reports that the object store has all writes so far.
await_snapshot() {
  await "the cluster's revision" query /kagero/v1/status .revision
  await "a snapshot of revision $said" has_saved "$said"
}

# Machines

# on N COMMAND…
on() { nsenter --target "$(<"$files/$1/init")" --net --mount --pid --uts "${@:2}"; }

# set_up N…: writes the program and the configuration. A second call keeps the disk.
set_up() {
  local n machine
  for n; do
    machine="$files/$n"
    if [[ ! -d "$machine" ]]; then
      mkdir -p "$machine"/{disk,var-log}
      cp -a "$images" "$machine/disk/images"
      tr -d - </proc/sys/kernel/random/uuid >"$machine/id"
    fi
    ln -sf "$program" "$machine/kagero"
    printf '%s\n' "$identity" "listen: 10.0.0.$n:7443" "api: 10.0.0.$n:6443" "seeds: [$seeds]" "$settings" >"$machine/config.yaml"
  done
}

# install_with N LINE: boots a new machine without a node, and runs the line in the folder of an unpacked release.
install_with() {
  local machine="$files/$1"
  set_up "$1"
  mkdir "$machine"/{etc,etc-work,local-bin,release}
  # An overlay does not show the mounts below it.
  cp /etc/{hosts,resolv.conf} "$machine/etc/"
  cp "$tools"/../../deploy/{install.sh,kagero.service} "$machine/release/"
  mv "$machine/kagero" "$machine/release/"
  ln -sf /usr/local/bin/kagero /etc/kagero/config.yaml "$machine/"
  touch "$machine/disabled"
  boot "$1"
  on "$1" env -i -C "$machine/release" machine="$machine" PATH="$files/bin:$PATH" KAGERO_CLOUD="$cloud" sh -c "$2" >>"$machine/log" 2>&1 ||
    fail "the installation on machine $1: $(tail "$machine/log")"
}

attach_disk() { mount --bind "$machine/disk" /var/lib/kagero; }
run_node() { exec "$machine/kagero" run --config "$machine/config.yaml" --cloud "$cloud"; }

# first_process NAME ADDRESS [IPV6_ADDRESS]: like the systemd unit, it starts the node again 1 s after it has ended.
first_process() {
  hostname "$1"
  mount -t tmpfs run /run
  mkdir -p /run/systemd/system /run/proc
  # A user namespace may mount /proc only if one mount of it has no part covered, as the boot id is below.
  mount -t proc proc /run/proc
  attach_disk
  mount --bind "$machine/var-log" /var/log
  [[ ! -d "$machine/kubelet" ]] || mount --bind "$machine/kubelet" /var/lib/kubelet
  mount --bind "$machine/boot" /proc/sys/kernel/random/boot_id
  if [[ -d "$machine/etc" ]]; then
    mount -t overlay -o "lowerdir=/etc,upperdir=$machine/etc,workdir=$machine/etc-work,index=off" etc /etc
    mount --bind "$machine/local-bin" /usr/local/bin
  fi
  [[ ! -f /etc/machine-id ]] || mount --bind "$machine/id" /etc/machine-id
  mount --make-rshared /
  until [[ -f "$machine/wired" ]]; do sleep 0.1; done
  ip link set lo up
  ip address add "$2/24" dev eth0
  [[ -z "${3:-}" ]] || ip address add "$3/64" dev eth0 nodad
  ip link set eth0 up
  ip route add default via 10.0.0.254
  until [[ -f "$machine/off" ]]; do
    [[ ! -f "$machine/disabled" ]] || echo none >"$machine/pid"
    while [[ -f "$machine/disabled" ]]; do sleep 0.1; done
    run_node &
    echo $! >"$machine/pid"
    wait $! || echo "the node ended with code $?"
    [[ -f "$machine/off" ]] || sleep 1
  done
}

# boot N…
boot() {
  local n machine script parent
  for n; do
    machine="$files/$n"
    rm -f "$machine"/{off,stopping,wired,pid}
    cat /proc/sys/kernel/random/uuid >"$machine/boot"
    echo "-- boot" >>"$machine/log"
    # Expanded here, so that the job's only child is the machine's first process.
    script="$(declare -f attach_disk run_node first_process); first_process $(name "$n") 10.0.0.$n ${ipv6_prefix:+$ipv6_prefix$n}"
    machine="$machine" cloud="$cloud" PATH="$files/bin:$PATH" unshare --net --mount --uts --pid --fork --kill-child --mount-proc \
      bash -ec "$script" >>"$machine/log" 2>&1 </dev/null &
    parent=$!
    disown
    poll_seconds=0.05 await "machine $n starts" pgrep -P "$parent"
    echo "$said" >"$machine/init"
    ip link add "v$n" type veth peer name eth0 address "02:00:00:00:00:$(printf %02x "$n")" netns "$said"
    plug "$n"
    touch "$machine/wired"
  done
  for n; do poll_seconds=0.05 await "machine $n starts its node" test -s "$files/$n/pid"; done
}

plug() { ip link set "v$1" master br0 up; }
unplug() { ip link set "v$1" nomaster; }
terminate() { on "$1" bash -c "kill $(<"$files/$1/pid")"; }
has_other_process() { [[ "$(<"$files/$1/pid")" != "$2" ]]; }
is_off() { [[ ! -d "/proc/$(<"$files/$1/init")" ]]; }

# The cgroups of containers outlive their machine.
note_cgroups() { grep -ahosE 'kagero/[0-9a-f]{16}' /proc/[0-9]*/{cmdline,cgroup} >>"$files/cgroups" || true; }

# restart N: as `systemctl restart kagero` does.
restart() {
  local old
  old="$(<"$files/$1/pid")"
  terminate "$1"
  poll_seconds=0.05 within "$STOP_SECONDS" has_other_process "$1" "$old" || fail "node $1 did not stop within $STOP_SECONDS s"
}

# crash N…: kills these nodes at the same moment, and waits for their next processes. The machines and their pods run on.
crash() {
  local n killed=() nodes=()
  for n; do
    killed[n]="$(<"$files/$n/pid")"
    nodes+=("$(pgrep --parent "$(<"$files/$n/init")" --full 'kagero run --config')")
  done
  kill -KILL "${nodes[@]}"
  for n; do poll_seconds=0.05 await "node $n starts again" has_other_process "$n" "${killed[n]}"; done
}

# power_off N…
power_off() {
  local n
  note_cgroups
  # A machine that is off closes no connections. The link of one that has shut down may be gone already.
  for n; do unplug "$n" 2>/dev/null || true; done
  for n; do is_off "$n" || kill -KILL "$(<"$files/$n/init")"; done
  for n; do
    ip link delete "v$n" 2>/dev/null || true
    poll_seconds=0.05 await "machine $n is off" is_off "$n"
    rm "$files/$n/init"
  done
}

# stop N…: `systemctl stop kagero`, and then the power goes off.
stop() {
  local n
  note_cgroups
  for n; do
    touch "$files/$n/off"
    terminate "$n"
  done
  for n; do
    within "$STOP_SECONDS" is_off "$n" || fail "node $n did not stop within $STOP_SECONDS s"
    power_off "$n"
  done
}

# shut_down N…: as `poweroff` does. The node learns from `systemctl` that its machine stops.
shut_down() {
  local n
  for n; do touch "$files/$n/stopping"; done
  stop "$@"
}

# roll PROGRAM [FLAG…]: `kagero roll` restarts each node with that program.
roll() {
  cat >"$files/restart" <<END
echo "\$NODE \$ADDRESS" >>"$files/rolled"
machine="$files/\${ADDRESS##*.}"
ln -sf "$1" "\$machine/kagero"
nsenter --target "\$(cat "\$machine/init")" --mount --pid sh -c "kill \$(cat "\$machine/pid")"
END
  rm -f "$files/rolled"
  admin roll ". $files/restart" "${@:2}" || fail "kagero roll"
}

# has_rolled N…: the last `roll` ran its command once for each of these machines, with its name and address, and for no other.
has_rolled() {
  local n
  same "the rolled nodes" "$(for n; do echo "$(name "$n") 10.0.0.$n"; done | sort)" "$(sort "$files/rolled")"
}

# evict APPLICATION N: the machine gets a notice of 30 s. It goes off when that ends, or once the application runs elsewhere.
evict() {
  admin evict "$(name "$2")" --in 30s
  within 30 has_left "$1" "$2" || step "the notice is over"
  power_off "$2"
}

# cluster N…: these machines are the seeds.
cluster() {
  seeds="$(printf '10.0.0.%s:7443,' "$@")"
  seeds="${seeds%,}" asked=$1
  set_up "$@"
  boot "$@"
  await "$# nodes are ready" has_ready_nodes $#
  await_readyz "$@"
  step "machines $* are a cluster"
}

# add_machine N COUNT: one more machine, which makes COUNT.
add_machine() {
  set_up "$1"
  boot "$1"
  await "$2 nodes are ready" has_ready_nodes "$2"
}

keep_logs() {
  local folder log
  folder="$(realpath -m "${LOGS:-$tools/../../target/stories}/$story")"
  rm -rf "$folder"
  mkdir -p "$folder"
  for log in "$files"/[0-9]*/log; do
    [[ ! -f "$log" ]] || cp "$log" "$folder/machine-$(basename "${log%/log}").log"
    [[ ! -d "${log%/log}/var-log/pods" ]] || cp -r "${log%/log}/var-log/pods" "$folder/"
    [[ ! -f "${log%/log}/init" ]] || cp "/proc/$(<"${log%/log}/init")/mounts" "$folder/mounts-$(basename "${log%/log}")"
  done
  {
    ask status && k get nodes,pods,pvc,pv,events --all-namespaces -o wide
    find "$files"/[0-9]*/disk "$store" -maxdepth 4 \( -name images -o -name c \) -prune -o -printf '%TT %9s %p\n'
  } >"$folder/state" 2>&1 || true
  echo "the logs are in $folder"
}

finish() {
  local code=$? first group
  set +e
  ((code == 0)) || keep_logs
  for first in "$files"/[0-9]*/init; do
    [[ ! -f "$first" ]] || power_off "$(basename "${first%/init}")"
  done
  note_cgroups
  sort -u "$files/cgroups" | while read -r group; do
    find /sys/fs/cgroup/{,*/}"$group" -depth -type d -delete 2>/dev/null
  done
  exit "$code"
}
trap finish EXIT

ip link add br0 address 02:00:00:00:00:fe type bridge
ip address add 10.0.0.254/24 dev br0
ip link set br0 up
mkdir -p "$store" "$files"/{bin,busybox/bin,busybox/tmp}
cat >"$files/bin/systemctl" <<'END'
#!/bin/sh
case $1 in
  daemon-reload | enable) ;;
  start) rm "$machine/disabled" ;;
  disable)
    touch "$machine/disabled"
    kill "$(cat "$machine/pid")"
    until grep -q none "$machine/pid"; do sleep 0.1; done ;;
  is-active) [ ! -f "$machine/disabled" ] ;;
  *) if [ -f "$machine/stopping" ]; then echo stopping; else echo running; fi ;;
esac
END
chmod +x "$files/bin/systemctl"

(umask 077 && "$KAGERO" secret >"$files/secret" 2>/dev/null)
"$KAGERO" kubeconfig --secret "$files/secret" --server 10.0.0.1:6443 >"$KUBECONFIG" 2>/dev/null
split_kubeconfig "$files"

cp "$(command -v busybox)" "$files/busybox/bin/"
chroot "$files/busybox" /bin/busybox --install -s /bin
"$tools/image-of" "$files/busybox" busybox:1.36 | "$KAGERO" image import - --image-dir "$images" >/dev/null
