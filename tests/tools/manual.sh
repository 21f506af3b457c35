# shellcheck shell=bash
# Runs the blocks of the manual's pages. Source it after machines.sh. A GUIDE is a path from deploy/docs/guides.
#
# tests/repo/manual/commands.rs counts a block as run if a test follows it. It reads the first two arguments of `follow`,
# so write them as plain or quoted text, or as "$GUIDE" after `GUIDE=NAME`.
: "${files:?}" "${tools:?}"
mkdir -p "$files/laptop-bin"
ln -s "$KAGERO" "$files/laptop-bin/kagero"

# printed GUIDE TEXT: the one block of code in that guide which has this text.
printed() {
  awk -v text="$2" '/^```/ { if (inside && index(block, text)) { printf "%s", block; found++ } inside = !inside; block = ""; next }
    { block = block $0 "\n" } END { exit found != 1 }' "$tools/../../deploy/docs/guides/$1" || fail "not one block of $1 has [$2]" >&2
}

# [workdir=FOLDER] follow GUIDE TEXT [SED_SCRIPT]: runs that block, by default in $files.
# The script may change names and addresses, and put local files in the place of downloads. It must drop no command.
follow() {
  printed "$1" "$2" | sed "${3:-}" >"$files/block" || exit
  HOME="$files" PATH="$files/laptop-bin:$PATH" timeout "$((3 * WAIT_SECONDS))" env -C "${workdir:-$files}" bash -euo pipefail "$files/block" ||
    fail "the guide's block with [$2]"
  step "ok: the guide's block with [$2]"
}
