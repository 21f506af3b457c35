# shellcheck shell=bash
# The machines, and a private repository on their link. The working directory is its checkout.
# shellcheck source=tests/tools/machines.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/machines.sh"
story="git-$story"
settings="
manifests: https://10.0.0.254:3000/me/infra/archive/main.tar.gz
manifests-token: $files/git-token
manifests-interval: 1s"
export SSL_CERT_FILE="$files/forge.crt" GIT_CONFIG_GLOBAL=/dev/null
[[ -z "${LOGS:-}" ]] || LOGS="$(realpath -m "$LOGS")"

# certificate NAME ALTERNATIVE_NAME
certificate() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 -subj "/CN=$1" -addext "subjectAltName=$2" \
    -addext basicConstraints=critical,CA:FALSE -keyout "$files/$1.key" -out "$files/$1.crt" 2>/dev/null
}

commit() { git add --all && git -c user.name=me -c user.email=me@example.test commit --quiet --message "$1"; }
# state FILTER: prints what `kagero status` says about the repository, and fails unless the filter is true.
state() { ask status -o json | jq --exit-status --compact-output ".manifests | ., ($1)"; }
await_head() { await "the newest commit is applied" state ".commit == \"$(git rev-parse HEAD)\" and .problem == \"\""; }

certificate forge IP:10.0.0.254
cat /proc/sys/kernel/random/uuid >"$files/git-token"
git init --quiet --initial-branch main "$files/repository"
cd "$files/repository" || exit
python3 "$tools/../operations/git/forge.py" "$files" 10.0.0.254 >"$files/forge.log" 2>&1 &
disown
