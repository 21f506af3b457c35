# shellcheck shell=sh
# Makes and enters the folder in which `kagero up` runs its scripts. Programs can start there, unlike in a hardened /tmp.
# A power cut leaves such a folder behind.
find /usr/local -maxdepth 1 -name '.kagero-up.*' -mmin +60 -exec rm -rf {} +
# shellcheck disable=SC2164 # the caller reads the exit code
stage=$(mktemp -d /usr/local/.kagero-up.XXXXXX) && trap 'rm -rf "$stage"' EXIT && trap 'exit 1' HUP PIPE TERM && cd "$stage"
