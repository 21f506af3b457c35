# shellcheck shell=bash
# Pebble, the authority for certificates, at 10.0.0.254. Source it beside machines.sh or systemd-machines.sh.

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

# order_from_pebble NAME_SERVER: starts it in $files, for names that lead to machine 1. Later machines order their certificates there.
order_from_pebble() {
  pushd "${files:?}" >/dev/null || return
  start_pebble "$1" 10.0.0.1 || fail "Pebble does not start: ${said:-}"
  popd >/dev/null || return
  export SSL_CERT_FILE="$files/pebble.crt"
  settings+=$'\nacme-email: me@example.com\nacme-server: https://10.0.0.254:14000/dir'
}
