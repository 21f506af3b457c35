# shellcheck shell=bash
# A user's laptop without root, and Pebble as the authority for certificates. Source it in a network namespace of the test's own,
# beside machines.sh or systemd-machines.sh. The user's folder is $home, and $COMPOSE_FOLDER comes from `compose-program`.
: "${home:?}"
# shellcheck source=tests/tools/pebble.sh
source "$(dirname "${BASH_SOURCE[0]}")/pebble.sh"

# The laptop is 198.51.100.2, and this side is its router.
connect_laptop() {
  ip netns add laptop
  ip link add wan up type veth peer name eth0 netns laptop
  ip address add 198.51.100.1/24 dev wan
  printf '%s\n' 'link set lo up' 'link set eth0 up' 'address add 198.51.100.2/24 dev eth0' 'route add default via 198.51.100.1' | ip -n laptop -batch -
  echo 1 >/proc/sys/net/ipv4/ip_forward
}

# make_laptop PROGRAM SSH_KEY [LINE_OF_SSH_CONFIG…]
make_laptop() {
  rm -rf "$home"
  mkdir -p "$home"/{bin,site}
  cp "$1" "$home/bin/kagero"
  cp "$COMPOSE_FOLDER/docker-compose" "$(command -v kubectl)" "$home/bin"
  cp "$2" "$home/key"
  printf '%s\n' "IdentityFile $home/key" 'StrictHostKeyChecking no' 'UserKnownHostsFile /dev/null' 'LogLevel error' "${@:3}" >"$home/ssh_config"
  printf '#!/bin/sh\nexec /usr/bin/ssh -F %s/ssh_config "$@"\n' "$home" >"$home/bin/ssh"
  chmod +x "$home/bin/ssh"
  chown -R nobody "$home"
}
readonly LAPTOP=(ip netns exec laptop setpriv --reuid nobody --regid nogroup --clear-groups
  env -i -C "$home/site" "HOME=$home" "PATH=$home/bin:/usr/bin:/bin")
laptop() { "${LAPTOP[@]}" timeout 600 "$@" </dev/null; }
