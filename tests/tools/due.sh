# shellcheck shell=bash
# The record of when each suite ran, and the choice of `tests/run --due`.
# A line has a suite and its start in seconds since 1970. A second line adds the seconds that it took.

readonly record="${SUITE_RECORD:-${CARGO_TARGET_DIR:-target}/suite-record}"
# For a suite that has never run to its end.
readonly ASSUMED_SECONDS=600

# A start counts as a turn. Otherwise a suite that hangs would be chosen each time, and stop all that follow it.
note_start() {
  noted_start=$EPOCHSECONDS
  mkdir -p "$(dirname "$record")"
  echo "$1 $noted_start" >>"$record"
}

note_end() { echo "$1 $noted_start $((EPOCHSECONDS - noted_start))" >>"$record"; }

# due_suites MINUTES: reads the names of all suites, and prints those whose turn it is.
due_suites() {
  if [[ ! "$1" =~ ^[1-9][0-9]*$ ]]; then
    echo "--due needs a number of minutes, such as \`--due 60\`" >&2
    return 2
  fi
  # The longer of the last two runs counts, because one may have failed early.
  awk -v record="$record" -v assumed="$ASSUMED_SECONDS" '
    BEGIN {
      while ((getline <record) > 0) {
        started[$1] = $2
        if (NF == 3) { takes[$1] = $3 >= last[$1] ? $3 : last[$1]; last[$1] = $3 }
      }
    }
    { print $1, ($1 in started ? started[$1] : 0), ($1 in takes ? takes[$1] : assumed) }' |
    sort --stable --key 2,2n |
    awk -v minutes="$1" '
      $3 > 60 * minutes { too_long = too_long " " $1 }
      used + $3 <= 60 * minutes { used += $3; chosen++; print $1 }
      END {
        if (too_long) print "these never fit into --due " minutes "; allow more, or run them by name:" too_long >"/dev/stderr"
        exit chosen ? 0 : 2
      }'
}
