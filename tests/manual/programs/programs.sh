# shellcheck shell=bash
# The machines, and images of the layers that `layer` makes. Before a case sources this, it sets `layers` to those that it needs,
# and `published` to the entry of .config/pinned-tools with its chart or manifest. Its first checkout is then in $checkout.
# A case whose programs have no package sets `given` instead, to the files that it needs of the folder $OPERATORS.
here="$(realpath "$(dirname "${BASH_SOURCE[0]}")")"
set -euo pipefail
PROGRAMS_CACHE="$(realpath -m "${PROGRAMS_CACHE:-$here/../../../target/programs}")"
PROGRAMS_SOURCES="$(realpath -m "${PROGRAMS_SOURCES:-$PROGRAMS_CACHE/sources}")"
export PROGRAMS_CACHE PROGRAMS_SOURCES WAIT_SECONDS="${WAIT_SECONDS:-300}"
pinned="${published:+$("$here/../../tools/pinned" --list "$published")}"
checkout_of() { echo "$PROGRAMS_SOURCES/$(basename "${1%%==*}")"; }
# shellcheck disable=SC2034 # for the case
checkout="$(checkout_of "$pinned")"

# The closed host can download nothing.
if [[ -z "${CLOSED_HOST:-}" ]]; then
  mkdir -p "$PROGRAMS_SOURCES"
  for pinned_source in $pinned; do
    repository="${pinned_source%==*}" release="${pinned_source#*==}" folder="$(checkout_of "$pinned_source")"
    [[ -d "$folder" ]] ||
      git -C "$PROGRAMS_SOURCES" -c advice.detachedHead=false clone --quiet --depth 1 --branch "$release" "https://github.com/${pinned_source%==*}"
    if ! git -C "$folder" diff --quiet "$release" --; then
      echo "$folder must be an unchanged checkout of $repository at $release" >&2
      exit 2
    fi
  done
  for file in ${given:-}; do
    if [[ -z "${OPERATORS:-}" || ! -e "$OPERATORS/$file" ]]; then
      echo "\$OPERATORS/$file is missing. Set OPERATORS to a folder like that in tests/manual/operators/README.md" >&2
      exit 2
    fi
  done
  [[ -z "${given:-}" ]] || OPERATORS="$(realpath "$OPERATORS")"
  for layer in ${layers:?}; do "$here/layer" "$layer" >/dev/null; done
fi

# shellcheck source=tests/tools/machines.sh
source "$here/../../tools/machines.sh"
# shellcheck source=tests/tools/manual.sh
source "$tools/manual.sh"
story="programs-$story"
# The programs need the processors.
poll_seconds=2
mkdir "$files/archive"

# image NAME LAYERS CONFIG_JSON: describes an image for `import_images`.
image() {
  local layer hashes=() config="${1//[\/:]/-}.json"
  for layer in $2; do
    ln -sf "$PROGRAMS_CACHE/$layer/layer.tar" "$files/archive/$layer.tar"
    hashes+=("sha256:$(<"$PROGRAMS_CACHE/$layer/hash")")
  done
  jq --arg architecture "$(dpkg --print-architecture)" \
    '{$architecture, os: "linux", config: ., rootfs: {type: "layers", diff_ids: $ARGS.positional}}' --args "${hashes[@]}" <<<"$3" \
    >"$files/archive/$config"
  jq --null-input --arg name "$1" --arg config "$config" --arg layers "$2" \
    '{Config: $config, RepoTags: [$name], Layers: ($layers | split(" ") | map(. + ".tar"))}' >>"$files/described"
}

# In one archive, so that a shared layer is unpacked once. The case's next run uses the result, if its images are the same.
import_images() {
  local kept="$PROGRAMS_CACHE/images/$story" description
  jq --slurp . "$files/described" >"$files/archive/manifest.json"
  description="$(cat "$files"/archive/*.json)"
  if [[ ! -f "$kept.json" || "$(<"$kept.json")" != "$description" ]]; then
    (cd "$files/archive" && tar --dereference -c -- *) | "$KAGERO" image import - --image-dir "$images" >/dev/null
    rm -rf --one-file-system "$kept.json" "$kept"
    mkdir -p "${kept%/*}"
    mv "$images" "$kept"
    echo "$description" >"$kept.json"
  fi
  images="$kept"
  step "the images are imported"
}

PATH="$PROGRAMS_CACHE/helm/root/usr/local/bin:$PATH"
helm() { HOME="$files" command helm "$@"; }

# named FILE NAME: the image that a manifest asks for, with the last part of its name given.
named() { grep --only-matching --max-count 1 --extended-regexp "[a-z0-9./-]+/$2:[A-Za-z0-9.-]+" "$1" || fail "$1 names no image $2" >&2; }

# install_chart NAME FOLDER [ARGUMENT…]: into the namespace `default`.
install_chart() {
  helm install "$@" --wait --timeout "${WAIT_SECONDS}s" >/dev/null ||
    fail "helm install $1"
  step "ok: the chart is installed, and its pods are ready"
}

# pods SELECTOR [JQ_ARGUMENT…] FILTER
pods() { query "/api/v1/namespaces/default/pods?labelSelector=$1" "${@:2}"; }

has_no_restarts() {
  answers "containers that were restarted" "" query /api/v1/pods '[.items[].status.containerStatuses[]? | select(.restartCount > 0).name] | join(" ")'
}

has_no_problems() { await "kagero status --check" ask status --check; }
