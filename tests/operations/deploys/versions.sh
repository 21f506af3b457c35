# shellcheck shell=bash
# A Compose project `shop` whose site shows its version, and checks of what the commands say.
# shellcheck source=tests/tools/machines.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/machines.sh"
export XDG_CACHE_HOME="$files/cache"
mkdir -p "$files/shop/html"
cd "$files/shop"

compose() { "$KAGERO" compose "$@" </dev/null 2>&1 | tee "$files/output" | sed 's/^/        /'; }
has_said() { grep -qF -- "$1" "$files/output" || fail "the command did not say: $1"; }
site() { curl --silent --show-error --fail --insecure --max-time 20 --resolve shop.test:443:10.0.0.1 https://shop.test; }
inside() { "$KAGERO" compose -p shop exec "$1" sh -c "$2" </dev/null; }
versions() { "$KAGERO" compose -p shop versions --format json | jq --compact-output "$1"; }
pods_of() { query "/api/v1/namespaces/shop/pods?labelSelector=compose.kagero.dev/service%3D$1" '[.items[] | select(.metadata.deletionTimestamp | not).metadata.uid] | join(" ")'; }

# The namespace, with the site's certificate.
prepare_site() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 90 -subj /CN=shop.test \
    -addext subjectAltName=DNS:shop.test -keyout "$files/key" -out "$files/crt" 2>/dev/null
  k create namespace shop
  k --namespace shop create secret tls shop.test-tls --key "$files/key" --cert "$files/crt"
}

# refuses WORDS ARGUMENT…: the command exits with 1, and says this.
refuses() {
  local code=0
  compose "${@:2}" || code=$?
  same "the exit code of ${*:2}" 1 "$code"
  has_said "$1"
}
