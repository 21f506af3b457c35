#!/bin/sh
# deploy/cross.sh TARGET COMMAND…: runs the command with Rust's library for that target, and with `cargo-zigbuild`.
#
# Installs these into target/cross. Zig compiles the C code and links, so no other system's SDK is needed.
# Rust's library comes from rustup, or else with a matching compiler from conda-forge, by `micromamba`.
set -eu
conda_rust=1.94.0 pinned='cargo-zigbuild==0.24.0 ziglang==0.15.2'
target=${1:?usage: deploy/cross.sh TARGET COMMAND…}
shift
folder=$(realpath -m "${CARGO_TARGET_DIR:-$(dirname "$0")/../target}/cross")

# A virtual environment works only at the path where it was made.
if ! grep -qsxF "$folder $pinned" "$folder/zig/installed"; then
  python3 -m venv --clear "$folder/zig" || { echo "cross.sh: Python's venv is missing; on Debian: apt-get install python3-venv" >&2; exit 1; }
  # shellcheck disable=SC2086 # a list of words
  "$folder/zig/bin/pip" install --quiet --disable-pip-version-check --no-compile $pinned
  echo "$folder $pinned" >"$folder/zig/installed"
fi
PATH=$folder/zig/bin:$PATH

has_library() { [ -d "$(rustc --print target-libdir --target "$target")" ]; }
rust=$folder/rust-$conda_rust
if ! has_library && { [ -d "$rust/lib/rustlib/$target" ] || ! rustup target add "$target"; }; then
  if [ ! -d "$rust/lib/rustlib/$target" ]; then
    command -v micromamba >/dev/null || { echo "cross.sh: rustup cannot add $target; mend that, or install micromamba" >&2; exit 1; }
    if [ -d "$rust" ]; then verb=install; else verb=create; fi
    micromamba "$verb" -y -q -p "$rust" -c conda-forge "rust=$conda_rust" "rust-std-$target=$conda_rust"
  fi
  PATH=$rust/bin:$PATH
fi
exec "$@"
