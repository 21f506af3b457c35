#!/bin/sh
# deploy/licenses.sh TARGET: prints Kagero's licence, and those of all that its program for this Rust target is built from.
set -eu
cd "$(dirname "$0")/.."
export LC_ALL=C
target=${1:?name a target, such as x86_64-unknown-linux-gnu}
sources=${CARGO_HOME:-$HOME/.cargo}/registry/src

tree=$(cargo tree --locked --quiet --color never -p kagero --target "$target" --edges normal --prefix none --format '{p}: {l}')
# Kagero's own crates are shown with their paths.
crates=$(echo "$tree" | sed '\| (/|d; s/ (\*)$//; s/ (proc-macro)//; s/ v/-/' | sort -u)
set --
for crate in $(echo "$crates" | cut -d : -f 1); do
  for folder in "$sources"/*/"$crate"; do
    [ -d "$folder" ] || { echo "licenses.sh: $crate is not in $sources; run: cargo fetch" >&2; exit 1; }
  done
  set -- "$@" "${folder#"$sources"/}"
done

cat LICENSE - <<END

================================================================================
The program contains Rust's standard library (MIT OR Apache-2.0, by the Rust
Project Contributors). A packaged one also has LLVM's libunwind (Apache-2.0 WITH
LLVM-exception) and Zig's compiler runtime (MIT, by the Zig contributors).

It is built from these crates, unchanged. Their source is in Rust's public
registry, under these names and versions. Their licence files follow.

$crates
END

cd "$sources"
# Also in subfolders, where crates keep the C libraries that they bring along.
sums=$(find "$@" -type f ! -name '*.rs' \( -iname '*licen[cs]e*' -o -iname 'copying*' -o -iname 'copyright*' -o -iname 'notice*' \) \
  -exec sha256sum {} +)
# Equal texts are printed once, below all their names.
echo "$sums" | sort | awk '
  function print_text(line) { print ""; while ((getline line <file) > 0) print line; close(file) }
  $1 != sum { if (file) print_text(); print "\n================================================================================" }
  { sum = $1; file = substr($0, length(sum) + 3); print substr(file, index(file, "/") + 1) }
  END { print_text() }'
