# shellcheck shell=bash
# The machines and applications, real object stores, and checks of the backups of the claim `db`.
set -euo pipefail
PATH="$("$(dirname "${BASH_SOURCE[0]}")/../../tools/pinned" backups)/bin:$PATH"
# shellcheck source=tests/operations/applications.sh
source "$(dirname "${BASH_SOURCE[0]}")/../applications.sh"

settings="snapshots: file://$store"
unset "${!AWS_@}"
export XDG_CACHE_HOME="$files/cache" GARAGE_CONFIG_FILE="$files/garage.toml"

use_bucket() {
  settings="snapshots: s3://backups/vps"
  AWS_ACCESS_KEY_ID="GK$(openssl rand -hex 12)" AWS_SECRET_ACCESS_KEY="$(openssl rand -hex 32)"
  export AWS_ENDPOINT=http://10.0.0.254:9000 AWS_ALLOW_HTTP=true AWS_REGION=us-east-1 AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY
  python3 "$tools/../operations/restores/relay.py" "$files" &
  await "the relay listens" sh -c 'ss -Hltn | grep 10.0.0.254:9000'
}

tell_garage() { await "garage $1 $2" garage "$@"; }

start_garage() {
  use_bucket
  cat >"$GARAGE_CONFIG_FILE" <<END
metadata_dir = "$store/meta"
data_dir = "$store/data"
replication_factor = 1
rpc_bind_addr = "127.0.0.1:3901"
rpc_public_addr = "127.0.0.1:3901"
rpc_secret = "$(openssl rand -hex 32)"
s3_api = {s3_region = "$AWS_REGION", api_bind_addr = "127.0.0.1:9001"}
END
  garage server >"$files/store.log" 2>&1 &
  tell_garage node id --quiet
  tell_garage layout assign --zone here --capacity 1G "${said%@*}"
  tell_garage layout apply --version 1
  tell_garage key import --yes "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY"
  tell_garage bucket create backups
  tell_garage bucket allow --read --write --key "$AWS_ACCESS_KEY_ID" backups
}

start_seaweedfs() {
  use_bucket
  # It takes its key from the variables. Its sockets have fixed names in /tmp.
  unshare --mount sh -c 'mount -t tmpfs sockets /tmp && exec /proc/self/fd/3 "$@"' sh server -dir "$store" -ip 127.0.0.1 -s3 -s3.port 9001 \
    -master.telemetry=false -master.volumeSizeLimitMB 64 -volume.max 30 3<"$(command -v weed)" >"$files/store.log" 2>&1 &
  await "SeaweedFS makes the bucket" curl --silent --show-error --fail --request PUT --aws-sigv4 "aws:amz:$AWS_REGION:s3" \
    --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' http://127.0.0.1:9001/backups
}

# It asks as the cluster does, so later backups displace this one.
request_backup() { k annotate pvc db --overwrite "kagero.dev/backup-request=kagero.dev/$EPOCHREALTIME" >/dev/null; }

# back_up_until PATTERN: asks for a backup, and returns when a request of that pattern waits on its way to the bucket.
back_up_until() {
  rm -f "$files/held"
  printf %s "$1" >"$files/hold"
  request_backup
  await "a request like $1" test -f "$files/held"
}
pass_held_requests() { : >"$files/hold"; }
lose_held_requests() { rm "$files/hold"; }

# write_photos MEGABYTES: overwrites the file in place, with data that cannot be compressed.
write_photos() { in_database "dd if=/dev/urandom of=/data/photos bs=1000000 count=$1 iflag=fullblock conv=notrunc"; }

readonly SUM_UP='find . -mindepth 1 | sort | xargs stat -c "%n %f %u:%g"; find . -type f | sort | xargs md5sum'
content() { k exec service/db -- sh -ec "cd /data; $SUM_UP"; }
save() { ask backup save >"$files/saved" 2>&1 || fail "kagero backup save: $(<"$files/saved")"; }
# newest_backup CLAIM
newest_backup() { ask backup list -o json | jq --exit-status --raw-output "[.volumes[] | select(.claim == \"$1\").object] | max"; }

# Makes a backup, and notes in $good what it holds.
save_good() {
  await "the database runs" content
  good="$said"
  save
}

# run_backed_up MEGABYTES: one machine, and the database with photos and a backup.
run_backed_up() {
  cluster 1
  run_database rows
  write_photos "$1"
  k annotate pvc db kagero.dev/backup=1h >/dev/null
  save_good
}

# restores_whole WHEN [FLAG…]: the newest usable backup replaces the database's files, and has $good.
restores_whole() {
  in_database 'echo spoilt >/data/photos'
  ask backup restore --namespace default --claim db "${@:2}" || fail "the restore $1"
  answers "the restored files $1" "$good" content
}

# says PATTERN COMMAND…
says() {
  local output
  output="$("${@:2}" 2>&1)" || true
  grep --ignore-case --extended-regexp -- "$1" <<<"$output" || { echo "$output" && return 1; }
}

# fails_with PATTERN ARGUMENT…: this command of the program exits with 1, and names the cause.
fails_with() {
  local code=0
  ask "${@:2}" >"$files/output" 2>&1 || code=$?
  says "$1" cat "$files/output" || fail "kagero ${*:2} does not say [$1]"
  same "the exit code of kagero ${*:2}" 1 "$code"
}

events() { query /api/v1/namespaces/default/events '.items | map(.reason + ": " + .message) | join("\n")'; }

# failure_is_named PATTERN
failure_is_named() {
  await "an Event names the failure" says "^BackupFailed: .*($1)" events
  await "the status names the failure" says "default/db.*($1)" ask status
}

# restic_restores BACKUP FOLDER: restic finds no fault in the backup's repository, and restores it.
restic_restores() (
  ask backup key "$1" -o json >"$files/key"
  RESTIC_REPOSITORY="$(jq --raw-output '.repository | ltrimstr("file://") | sub("^s3:/"; "s3:\(env.AWS_ENDPOINT)")' "$files/key")"
  RESTIC_PASSWORD="$(jq --raw-output .password "$files/key")"
  export RESTIC_REPOSITORY RESTIC_PASSWORD
  restic --no-lock --no-cache --quiet check --read-data || fail "restic check"
  rm -rf "$2"
  restic --no-lock --no-cache --quiet restore "$(jq --raw-output .snapshot "$files/key")" --target "$2" || fail "restic restore"
)

# restic_agrees WHEN: the newest backup has $good.
restic_agrees() {
  restic_restores "$(newest_backup db)" "$files/restored"
  same "what restic restores $1" "$good" "$(env -C "$files/restored/volume" LC_ALL=C sh -ec "$SUM_UP")"
}
