# shellcheck shell=bash
# Which suites there are, the record of their last runs, and the choices of `tests/run --changed` and `--due`.
#
# A line of the record has a suite, a commit, the time of its start in UTC, and the seconds that it takes. The commit is that
# at which it passed. Other runs have a word there: `started`, `failed`, or `uncommitted` for a pass that holds for no commit.
# A merge keeps the lines of both sides, and of a suite's lines the newest counts.

readonly SUITES=tests/suites.txt TRACKED_RECORD=tests/record.txt
readonly record="${SUITE_RECORD:-$TRACKED_RECORD}"
# For a suite that has never run to its end.
readonly ASSUMED_SECONDS=600
# The suites whose programs have no packages, and the variable that names their folder.
declare -rA GIVEN=([drivers]=DRIVERS [operators]=OPERATORS [clients]=OPERATORS)

refuse() {
  echo "$*" >&2
  exit 2
}

suites_of() { awk -v tiers="$1" '/^[a-z]/ && $2 ~ tiers { print $1 }' "$SUITES"; }

# The suites among which --changed and --due choose.
candidates() {
  local suite variable
  for suite in $(suites_of .); do
    variable="${GIVEN[$suite]:-}"
    if [[ -z "$variable" || -n "${!variable:-}" ]]; then
      echo "$suite"
    else
      echo "left out   $suite: $variable is not set; see tests/README.md" >&2
    fi
  done
}

# changes SUITE COMMIT: prints the files that the suite guards, and that are not as in that commit. Fails if git lacks the commit.
# Files are compared, not histories, so a rebase or a reverted change causes no run.
changes() {
  local files
  files="$(git -c core.quotePath=false diff --name-only --no-renames "$2^{commit}" -- 2>/dev/null &&
    git -c core.quotePath=false ls-files --others --exclude-standard)" || return
  awk -v suite="$1" -v record="$TRACKED_RECORD" '
    NR == FNR && /^[a-z]/ { is_ours = $1 == suite }
    NR == FNR { if (is_ours && /^ /) for (at = 1; at <= NF; at++) guards[$at]; next }
    $0 != "" && $0 != record {
      for (guard in guards) if (guard == "." || guard == $0 || (index($0, guard "/") == 1 && !/\.md$/)) { print; next }
    }' "$SUITES" - <<<"$files"
}

is_unchanged() {
  local files
  files="$(changes "$1" "$2")" && [[ -z "$files" ]]
}

# Prints the newest line of each suite.
last_runs() { [[ ! -f "$record" ]] || awk 'NF == 4 && !/^#/' "$record" | LC_ALL=C sort --key 1,1 --key 3,3r --key 4,4nr | awk '!seen[$1]++'; }
last_run() { last_runs | awk -v suite="$1" '$1 == suite'; }

# note SUITE COMMIT TIME SECONDS. A record that cannot be written fails no test.
note() {
  (
    # The simulation's suites run in another process.
    flock 9 || exit
    lines="$({ last_runs | awk -v suite="$1" '$1 != suite' && printf '%-17s %-12s %s %s\n' "$@"; } | LC_ALL=C sort)"
    printf '# The last run of each suite. tests/run writes this file, and tests/tools/suites.sh explains it.\n%s\n' "$lines" >"$record"
  ) 9>>"$record" || echo "the run of $1 is not noted: $record cannot be written" >&2
}

# tests_head SUITE: whether it tests today's commit. The default suites build their own programs. The others may be given one in
# $KAGERO, which must be built from the files that they guard; only `tests` and `sim` are no part of that program.
tests_head() {
  local files
  is_unchanged "$1" HEAD || return
  [[ -n "${KAGERO:-}" ]] && ! grep -qxF "$1" <(suites_of default) || return 0
  [[ "$("$KAGERO" version)" =~ commit\ ([0-9a-f]+) ]] && files="$(changes "$1" "${BASH_REMATCH[1]}")" || return
  ! grep -qvE '^(tests/|sim/|$)' <<<"$files"
}

# Programs are built once for several suites, so a pass holds only for files that are the same from the run's start to its end.
declare -A commit_of
note_tested_commits() {
  local suite
  for suite; do
    if tests_head "$suite" 2>/dev/null; then commit_of[$suite]="$(git rev-parse --short=12 HEAD)"; fi
  done
}

# A start counts as a turn. Otherwise --due would choose a suite that hangs each time, and stop all that follow it.
note_start() {
  read -r _ _ _ earlier_seconds <<<"$(last_run "$1")"
  noted_start=$EPOCHSECONDS noted_time="$(date --utc +%FT%TZ)"
  note "$1" started "$noted_time" "${earlier_seconds:=-}"
}

# note_end SUITE FAILURES
note_end() {
  local commit="${commit_of[$1]:-}" seconds=$((EPOCHSECONDS - noted_start))
  if (($2 > 0)); then
    commit=failed
    # It may have failed early.
    if [[ ! "$earlier_seconds" =~ ^[0-9]+$ ]] || ((earlier_seconds > seconds)); then seconds=$earlier_seconds; fi
  elif [[ -z "$commit" ]] || ! is_unchanged "$1" "$commit"; then
    commit=uncommitted
    echo "$1 passed, but --changed will choose it again: the files that it guards are not those of the tested commit"
  fi
  note "$1" "$commit" "$noted_time" "$seconds"
}

# changed_suites SUITE…: prints those that have not passed with today's files, and tells the reason for each choice.
changed_suites() {
  local suite commit time files reason
  for suite; do
    read -r _ commit time _ <<<"$(last_run "$suite")"
    case "$commit" in
      "") reason="the record has no run of it" ;;
      started) reason="its last run did not end" ;;
      failed) reason="its last run failed" ;;
      uncommitted) reason="its last pass was with uncommitted changes, or with another commit's program" ;;
      *)
        if ! files="$(changes "$suite" "$commit")"; then
          reason="it passed at $commit, which this clone lacks"
        elif [[ -n "$files" ]]; then
          reason="since $commit, $(awk 'NR == 1 { first = $0 } END { print first (NR > 1 ? " and " NR - 1 " more have" : " has") }' <<<"$files") changed"
        else
          echo "left out   $suite: nothing that it guards has changed since it passed at $commit, on ${time%T*}" >&2
          continue
        fi
        ;;
    esac
    echo "changed    $suite: $reason" >&2
    echo "$suite"
  done
}

# due_suites MINUTES: reads names of suites, and prints those whose turn it is.
due_suites() {
  runs="$(last_runs)" awk -v assumed="$ASSUMED_SECONDS" '
    BEGIN {
      count = split(ENVIRON["runs"], lines, "\n")
      for (at = 1; at <= count; at++) {
        split(lines[at], run, " ")
        started[run[1]] = run[3]
        if (run[4] ~ /^[0-9]+$/) takes[run[1]] = run[4]
      }
    }
    { print $1, ($1 in started ? started[$1] : 0), ($1 in takes ? takes[$1] : assumed) }' |
    LC_ALL=C sort --stable --key 2,2 |
    awk -v minutes="$1" '
      $3 > 60 * minutes { too_long = too_long " " $1; next }
      used + $3 <= 60 * minutes { used += $3; chosen++; print $1; next }
      { waiting = waiting " " $1 }
      END {
        if (waiting) print "these wait for a later turn:" waiting >"/dev/stderr"
        if (too_long) print "these never fit into --due " minutes "; allow more, or run them by name:" too_long >"/dev/stderr"
        exit chosen ? 0 : 2
      }'
}
