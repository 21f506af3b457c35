# shellcheck shell=bash
# A cluster of the earlier program, whose nodes change programs under a writer.
: "${OLD_KAGERO:?start the cases with tests/operations/upgrade/run}"
# shellcheck source=tests/operations/writer.sh
source "$(dirname "${BASH_SOURCE[0]}")/../writer.sh"

program_of() { on "$1" readlink "/proc/$(<"$files/$1/pid")/exe"; }

# earlier_cluster N…: with pods on each machine.
earlier_cluster() {
  local n
  ! cmp -s "$OLD_KAGERO" "$KAGERO" || fail "KAGERO names the earlier program"
  # The earlier program must have made all that is on the disks.
  machines=("$@") program="$OLD_KAGERO" images="$files/earlier-images" pause_seconds=0.1
  "$tools/image-of" "$files/busybox" busybox:1.36 | "$program" image import - --image-dir "$images" >/dev/null
  cluster "$@"
  for n; do
    k run "on-$n" --image busybox:1.36 --overrides "{\"spec\": {\"nodeName\": \"$(name "$n")\"}}" -- httpd -f
  done
  run_database rows
  await "all pods run" query /api/v1/namespaces/default/pods 'all(.items[]; .status.phase == "Running")'
  first_servers="$(servers "$@")" first_pods="$(pods_and_restarts)"
}

has_same_pods() {
  answers "the database" rows page 1 db
  same "the pods' processes" "$first_servers" "$(servers "${machines[@]}")"
  answers "the pods and their restarts" "$first_pods" pods_and_restarts
}

# change WHAT PROGRAM N…: `kagero roll` restarts these nodes with the program. The writer goes on until they have taken writes.
change() {
  local n
  start_writer "${machines[@]}"
  roll "$2" --nodes "$(for n in "${@:3}"; do name "$n"; done | paste -sd ,)"
  has_rolled "${@:3}"
  goes_on "after $1" "${machines[@]}"
  for n in "${@:3}"; do
    same "the program of node $n" "$2" "$(program_of "$n")"
    await "node $n takes pods" takes_pods "$n"
  done
  has_same_pods
}

# The upgraded cluster keeps the promises of a new one.
survives_a_crash() {
  start_writer "${machines[@]}"
  crash "${machines[@]}"
  goes_on "after a crash of all" "${machines[@]}"
  # A node that did not know its pods would have ended them by then.
  sleep 10
  has_same_pods
}
