# shellcheck shell=bash
# A user's laptop without root, and Pebble as the authority for certificates. Source it in a network namespace of the test's own,
# beside machines.sh or systemd-machines.sh. The user's folder is $home, and $COMPOSE_FOLDER comes from `compose-program`.
: "${home:?}"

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

# start_pebble NAME_SERVER ADDRESS [NAME…]: also starts that name server, which answers each name with the address.
# In the current folder, Pebble's own certificate is pebble.crt, also valid for the names. Its authority's is issuer.crt.
start_pebble() {
  local name names=IP:10.0.0.254
  for name in "${@:3}"; do names+=",DNS:$name"; done
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 -subj /CN=pebble -addext "subjectAltName=$names" \
    -addext basicConstraints=critical,CA:FALSE -keyout pebble.key -out pebble.crt 2>/dev/null
  echo '{"pebble": {"listenAddress": "10.0.0.254:14000", "managementListenAddress": "10.0.0.254:15000",
    "certificate": "pebble.crt", "privateKey": "pebble.key", "httpPort": 80, "tlsPort": 443}}' >pebble.json
  pebble-challtestsrv -defaultIPv4 "$2" -defaultIPv6 '' -dns01 "$1" -http01 '' -https01 '' -tlsalpn01 '' >/dev/null 2>&1 &
  PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config pebble.json -dnsserver "$1" >pebble.log 2>&1 &
  within 30 curl --noproxy '*' --silent --show-error --fail --cacert pebble.crt --output issuer.crt https://10.0.0.254:15000/roots/0
}
