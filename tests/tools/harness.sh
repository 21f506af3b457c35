# shellcheck shell=bash
# What `tests/run` runs its suites with: set-up, counting, and cleaning up. Leftovers are stopped and removed, even after a failure.

readonly ENGINE_WAIT_SECONDS=60
memory=/dev/shm
[[ -w "$memory" ]] || memory="${TMPDIR:-/tmp}"
scratch="$(mktemp -d -p "$memory" kagero-tests-XXXXXX)"
# Clusters keep their directories in here. The path also identifies their processes and containers as ours.
readonly memory scratch runs="$scratch/run"
mkdir -m 0700 "$runs"
engine_pid=""
simulation_pid=""
# The results are kept in files, because the simulation's suites run in another process.
readonly summary_file="$scratch/summary" failed_lines_file="$scratch/failed-lines" failures_file="$scratch/failures"
touch "$summary_file" "$failed_lines_file" "$failures_file"
suite_began=0 suite_failures=0

# Lists leftovers, one `kind id …` per line. Processes are recognised by their environment, and pods by their directory.
# Do not use it in a pipe: it would find the pipe's own processes.
left_behind() {
  local entry found words
  # A process may end while it is being listed. `env` keeps grep from finding itself.
  found="$(find /proc/[0-9]*/cwd -maxdepth 0 -lname "$runs/*" 2>/dev/null || true)"
  found+=$'\n'"$(env -u XDG_RUNTIME_DIR grep -slzxF "XDG_RUNTIME_DIR=$runs" /proc/[0-9]*/environ || true)"
  while read -r entry; do
    { words="$(tr '\0' ' ' <"/proc/$entry/cmdline")"; } 2>/dev/null || continue
    echo "process $entry $words"
  done < <(grep -oE '[0-9]+' <<<"$found" | sort -u)
  docker ps --all --format 'container {{.ID}} {{.Label "kagero.dev/scope"}}' 2>/dev/null | grep -F " $runs/" || true
  for entry in "$runs"/*; do
    [[ ! -e "$entry" ]] || echo "directory ${entry##*/}"
  done
}

# Stops and removes leftovers; fails if there were any.
sweep() {
  local left kind id rest
  left="$(left_behind)"
  [[ -n "$left" ]] || return 0
  echo "left behind:"
  echo "$left"
  while read -r kind id rest; do
    case "$kind" in
      process) kill -KILL "$id" 2>/dev/null ;;
      container) docker rm --force "$id" >/dev/null ;;
      directory) rm -rf "${runs:?}/$id" ;;
    esac || true
  done <<<"$left"
  return 1
}

finish() {
  local code=$?
  trap '' INT TERM
  sweep || true
  if [[ -n "$simulation_pid" ]]; then
    kill -- "-$simulation_pid" 2>/dev/null || true
    wait "$simulation_pid" 2>/dev/null || true
  fi
  stop_engine
  rm -rf "$scratch"
  exit "$code"
}
trap finish EXIT
trap 'exit 130' INT TERM

# need COMMAND[:PACKAGE]…: installs the Debian package of each missing command. For a package without a command, write `:PACKAGE`.
need() {
  local entry missing=()
  for entry; do
    PATH="$PATH:/usr/sbin:/sbin" command -v "${entry%%:*}" >/dev/null ||
      [[ "$(dpkg-query -Wf '${db:Status-Status}' "${entry##*:}" 2>/dev/null)" == installed ]] || missing+=("${entry##*:}")
  done
  ((${#missing[@]} > 0)) || return 0
  if ((EUID != 0)) || ! command -v apt-get >/dev/null; then
    echo "missing; on Debian: apt-get install ${missing[*]}" >&2
    exit 1
  fi
  echo "installing ${missing[*]}"
  apt-get update -qq
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
}

need_rust() {
  need cc:gcc git
  if ! command -v cargo >/dev/null; then
    echo "missing: cargo (https://rustup.rs)" >&2
    exit 1
  fi
}

# Cargo would prefer a nextest in its own folder to one on the PATH, so this one is called directly.
pinned_nextest() {
  local folder
  folder="$(tests/tools/pinned nextest)" && "$folder/bin/cargo-nextest" nextest "$@"
}

engine_answers() { docker version >/dev/null 2>&1; }

start_engine() {
  need docker:docker.io
  engine_answers && return
  if ((EUID != 0)); then
    echo "no Docker engine answers; start one, or run this as root" >&2
    exit 1
  fi
  need dockerd:docker.io
  PATH="$PATH:/usr/sbin:/sbin" env -u XDG_RUNTIME_DIR dockerd >"$scratch/dockerd.log" 2>&1 &
  engine_pid=$!
  local until=$((SECONDS + ENGINE_WAIT_SECONDS))
  until engine_answers; do
    if ((SECONDS >= until)) || ! kill -0 "$engine_pid" 2>/dev/null; then
      echo "dockerd does not come up:" >&2
      tail -n 20 "$scratch/dockerd.log" >&2
      exit 1
    fi
    sleep 0.2
  done
}

stop_engine() {
  [[ -n "$engine_pid" ]] || return 0
  kill "$engine_pid" 2>/dev/null || true
  wait "$engine_pid" 2>/dev/null || true
  engine_pid=""
}

open() {
  suite_began=$SECONDS
  echo "== $1"
}

# close SUITE PASSED FAILED [FIGURES]
close() {
  local line="$1: $2 passed, $3 failed"
  echo "$line, in $((SECONDS - suite_began)) s${4:+; $4}" >>"$summary_file"
  echo "$line, $SECONDS s after the start"
  echo "$3" >>"$failures_file"
  suite_failures=$((suite_failures + $3))
}

begin_suite() {
  suite_failures=0
  note_start "$1"
}

end_suite() { note_end "$1" "$suite_failures"; }

# tell_again SUITE PATTERN LOG: prints the log's lines about failures once more at the very end, for readers who see only
# the end of the output.
tell_again() {
  local line
  while read -r line; do
    echo "$1: $line" >>"$failed_lines_file"
  done < <(grep -E "$2" "$3" | awk '!seen[$0]++' | head -n 20 | cut -c 1-3000)
}

# check NAME COMMAND…: one check, passed or failed.
check() {
  local name=$1 failed=0 log="$scratch/$BASHPID.log"
  shift
  open "$name"
  # Into a file, not a pipe: `left_behind` would find the pipe's other process.
  "$@" >"$log" 2>&1 || failed=1
  cat "$log"
  ((failed == 0)) || tell_again "$name" '^error|^warning|^ +--> |^Diff in|^(process|container|directory) ' "$log"
  close "$name" $((1 - failed)) "$failed"
}

# The number before WORD in a test runner's summary line, 0 if it has none.
counted() { grep -oE "[0-9]+ $1" <<<"$2" | grep -oE '[0-9]+' | head -n 1 || echo 0; }

# nextest NAME ARGUMENTS…: a suite of many tests.
nextest() {
  local name=$1 code=0 log="$scratch/$BASHPID.log" summary passed failed
  shift
  open "$name"
  pinned_nextest run --no-fail-fast "$@" 2>&1 | tee "$log" || code=$?
  summary="$(grep -E '^ +Summary ' "$log" | tail -n 1 || true)"
  passed="$(counted passed "$summary")"
  failed=$(($(counted failed "$summary") + $(counted 'timed out' "$summary")))
  # It did not compile, found nothing to run, or was interrupted: a failure that the summary does not show.
  if ((code != 0 && failed == 0)) || ((passed + failed == 0)); then failed=1; fi
  ((failed == 0)) || tell_again "$name" '^ +(FAIL|TIMEOUT|SIG[A-Z]+) |^error' "$log"
  close "$name" "$passed" "$failed"
}

# tallied NAME COMMAND…: a suite that prints its own counts.
tallied() {
  local name=$1 code=0 log="$scratch/$BASHPID.log" tally passed failed
  shift
  open "$name"
  "$@" 2>&1 | tee "$log" || code=$?
  tally="$(grep -E '[0-9]+ passed, [0-9]+ failed(; |$)' "$log" | tail -n 1 || true)"
  passed="$(counted passed "$tally")"
  failed="$(counted failed "$tally")"
  # It was not built, was interrupted, or never reached a fault that it covers: a failure that its counts do not show.
  if ((code != 0 && failed == 0)) || ((passed + failed == 0)); then failed=1; fi
  ((failed == 0)) || tell_again "$name" 'FAILED|panicked at|^repeat it|^try it|^its bytes' "$log"
  close "$name" "$passed" "$failed" "$(sed -n 's/^[^;]* failed; //p' <<<"$tally")"
}

# start_simulation COMMAND…: runs it with the processor time that the other suites leave, since those have deadlines. It has
# its own process group, so that one signal ends all of it.
start_simulation() {
  touch "$scratch/simulation.log"
  set -m
  (
    renice -n 19 -p "$BASHPID" >/dev/null
    "$@"
  ) </dev/null >>"$scratch/simulation.log" 2>&1 &
  simulation_pid=$!
  set +m
}

# Prints the output of that command until it has ended.
await_simulation() {
  [[ -n "$simulation_pid" ]] || return 0
  # Only root may raise the priority again. For other users it stays low, which matters only on a busy machine.
  renice -n 0 -g "$simulation_pid" >/dev/null 2>&1 || true
  tail --pid="$simulation_pid" --lines=+1 --follow "$scratch/simulation.log"
  wait "$simulation_pid" || close "the simulation's suites ran to their end" 0 1
  simulation_pid=""
}

# Prints a line for each suite, and fails if one has failed.
summarise() {
  local failures
  echo
  echo "== summary"
  cat "$summary_file"
  # The time of all ended children. It tells idle processors from more work.
  awk -v ticks="$(getconf CLK_TCK)" -v cores="$(nproc)" \
    '{ printf "processor time: %d s, on %d cores\n", ($16 + $17) / ticks, cores }' "/proc/$$/stat"
  failures="$(awk '{ sum += $1 } END { print sum }' "$failures_file")"
  if ((failures > 0)); then
    cat "$failed_lines_file"
    echo "FAILED: $failures, after $SECONDS s" >&2
    exit 1
  fi
  echo "all passed in $SECONDS s"
}
