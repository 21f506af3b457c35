#!/bin/sh
# deploy/cross.sh TARGET COMMAND…: runs the command with Rust's library for that target, and with `cargo-zigbuild`.
#
# .config/pinned-tools has their versions. Zig compiles the C code and links, so no other system's SDK is needed.
# Rust's library comes from rustup, or else with a matching compiler from conda-forge, by `micromamba`, into target/cross.
set -eu
target=${1:?usage: deploy/cross.sh TARGET COMMAND…}
shift
folder=$(realpath -m "${CARGO_TARGET_DIR:-$(dirname "$0")/../target}/cross")

tools=$(dirname "$0")/../tests/tools
zig=$("$tools/pinned" zig)
pinned_rust=$("$tools/pinned" --list cross-rust)
PATH=$zig/bin:$PATH

has_library() { [ -d "$(rustc --print target-libdir --target "$target")" ]; }
rust=$folder/rust-${pinned_rust#*==}
if ! has_library && { [ -d "$rust/lib/rustlib/$target" ] || ! rustup target add "$target"; }; then
  if [ ! -d "$rust/lib/rustlib/$target" ]; then
    command -v micromamba >/dev/null || { echo "cross.sh: rustup cannot add $target; fix that, or install micromamba" >&2; exit 1; }
    if [ -d "$rust" ]; then verb=install; else verb=create; fi
    micromamba "$verb" -y -q -p "$rust" -c conda-forge "$pinned_rust" "rust-std-$target==${pinned_rust#*==}"
  fi
  PATH=$rust/bin:$PATH
fi
exec "$@"
