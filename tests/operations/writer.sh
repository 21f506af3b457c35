# shellcheck shell=bash
# The machines and applications, and a client that writes all the time and knows what was acknowledged (writer.py).
# shellcheck source=tests/operations/applications.sh
source "$(dirname "${BASH_SOURCE[0]}")/applications.sh"

readonly changes="$files/changes"
readonly WRITER=(python3 -B "$tools/../operations/writer.py" --keys "$files" --log "$changes")
# A power cut may lose changes of a Lease, so a case with one leaves it out.
counters=(Secret Lease)
pause_seconds=0.02

count_lines() { wc -l <"$1"; }
has_lines() { (($(count_lines "$1") >= $2)); }
count_changes() { grep -vc '^deleting' "$changes"; }

# start_writer N…: it asks these machines.
start_writer() {
  [[ -f "$changes" ]] || apply <<END
---
{apiVersion: v1, kind: Namespace, metadata: {name: written}}
---
{apiVersion: v1, kind: Secret, metadata: {name: count, namespace: written, annotations: {count: "0"}}}
---
{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: count, namespace: written, annotations: {count: "0"}}}
END
  touch "$changes"
  "${WRITER[@]}" write "${@/#/10.0.0.}" --pause "$pause_seconds" --counters "${counters[@]}" 2>"$files/refusals" &
  writer=$!
  await_writes
}

await_writes() {
  within "$WAIT_SECONDS" has_lines "$changes" $(($(count_lines "$changes") + 20)) ||
    fail "the cluster takes no writes: $(tail -n 1 "$files/refusals")"
}

stop_writer() {
  kill "$writer" || fail "the writer has ended: $(tail "$files/refusals")"
  wait "$writer" || (($? == 143))
}

# has_lost_nothing WHEN N…: each machine's first answer has all that the stopped writer was promised.
has_lost_nothing() {
  local n
  for n in "${@:2}"; do
    answers "losses among $(count_changes) changes $1, at machine $n" none "${WRITER[@]}" losses "10.0.0.$n" --counters "${counters[@]}"
  done
}

# goes_on WHEN N…: the cluster takes writes without help, and has lost none. Stops the writer.
goes_on() {
  await_writes
  await_readyz "${@:2}"
  stop_writer
  has_lost_nothing "$@"
}

# servers N…: the processes of `run_web` and `run_database` on these machines.
servers() {
  local n
  for n; do echo "$n: $(on "$n" pgrep -d ' ' -x httpd)"; done
}
