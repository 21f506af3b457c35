#!/bin/sh
# helm.sh ARGUMENT…: prints what `helm template` makes with the answers of `answer.sh`, and names those that it got.
here=${0%/*} nc=

# Without BusyBox, and before Helm 3.13, `lookup` finds nothing.
for program in nc "busybox nc"; do
  case $($program --help 2>&1) in *BusyBox*persistent*) nc=$program ;; esac
done
case $(helm template --help) in *--dry-run=server*) ;; *) nc= ;; esac

: >"$here/given"
if [ -n "$nc" ]; then
  read -r key </proc/sys/kernel/random/uuid || exit
  port=$((20000 + 0x${key%%-*} % 10000))
  $nc -ll -p $port -e sh "$here/answer.sh" "$key" </dev/null >/dev/null &
  server=$!
  trap 'kill $server' EXIT
  tries=0
  until $nc 127.0.0.1 $port </dev/null >/dev/null 2>&1; do
    tries=$((tries + 1))
    [ $tries -lt 100 ] || { echo "Error: \`nc\` does not listen on the port $port, which \`lookup\` needs" >&2 && exit 1; }
    sleep 0.1
  done
  export HELM_KUBEAPISERVER="http://127.0.0.1:$port/$key"
  set -- --dry-run=server --disable-openapi-validation "$@"
fi

# Helm 4 has the server check what it prints, which fails for a kind that is yet to come. It does not check files.
helm template --output-dir="$here/output" "$@" >/dev/null || exit
[ -z "$nc" ] || echo kagero-lookup-served >&2
while read -r path; do echo "kagero-lookup: $path" >&2; done <"$here/given"

print() {
  for path in "$1"/* "$1"/.[!.]*; do
    if [ -d "$path" ]; then
      print "$path"
    elif [ -f "$path" ]; then
      cat "$path" || exit
    fi
  done
}
print "$here/output"
