# shellcheck shell=bash
# The story of one VPS with WordPress, MariaDB, a pushed image and a certificate, which is destroyed. Before that, a worker
# and a CronJob with few rights do their chores, and the database's pod is deleted.
set -euo pipefail
checkout="$(realpath "$(dirname "${BASH_SOURCE[0]}")/../../..")"
if [[ -z "${CLOSED_HOST:-}" ]]; then
  # The closed host cannot download it.
  flock "${BASH_SOURCE[0]}" "$checkout/tests/tools/debian-image" - wordpress "$(<"$checkout/tests/manual/compose/images/packages")"
fi
# shellcheck source=tests/operations/restores/stores.sh
source "$checkout/tests/operations/restores/stores.sh"
# shellcheck source=tests/tools/pebble.sh
source "$tools/pebble.sh"

# blog PATH [CURL_ARGUMENT…]
blog() {
  curl --silent --show-error --fail --max-time 60 --cacert "$files/issuer.crt" --connect-to "::10.0.0.$asked:" "https://blog.example.com$1" "${@:2}"
}
title() { blog '/?rest_route=/&_fields=name' | jq --exit-status --raw-output .name; }
first_post() { blog '/?rest_route=/wp/v2/posts/1&_fields=title' | jq --exit-status --raw-output .title.rendered; }
certificate() { blog /uploads/photo --output /dev/null --write-out '%{certs}' | openssl x509 -noout -fingerprint -sha256; }

# new_vps N: it has the public images, as if it had pulled them. They are linked, since a copy takes 600 MB.
new_vps() {
  seeds="10.0.0.$1:7443" asked=$1
  set_up "$1"
  rm -r "$files/$1/disk/images"
  cp -al "$files/public" "$files/$1/disk/images"
  boot "$1"
  await_readyz "$1"
}

do_chores() {
  local database
  apply <"$checkout/tests/operations/restores/chores.yaml"
  await "the worker is done" query /apis/batch/v1/namespaces/default/jobs/worker '.status.succeeded == 3'
  database="$(k get pod mariadb-0 -o 'jsonpath={.metadata.uid}')"
  k delete pod mariadb-0
  await "the database has a new pod" query /api/v1/namespaces/default/pods/mariadb-0 ".metadata.uid != \"$database\""
  # The schedule's next minute may be a whole minute away.
  within $((60 + WAIT_SECONDS)) query /apis/batch/v1/namespaces/default/cronjobs/refresher .status.lastSuccessfulTime ||
    fail "the CronJob has not succeeded: $(k logs --selector batch.kubernetes.io/job-name 2>&1)"
  await "the CronJob wrote its Secret" query /api/v1/namespaces/default/secrets/registry '.data.password | @base64d | startswith("from refresher-")'
  k delete cronjob refresher
}

# lose_the_vps STORE: the store runs already.
lose_the_vps() {
  local image issued began
  "$checkout/tests/manual/compose/images/make" "$files/public" >/dev/null
  order_from_pebble 127.0.0.1:8053
  new_vps 1
  k create secret generic mariadb --from-literal "password=$tag"
  apply <"$checkout/tests/operations/restores/blog.yaml"
  echo "shop $tag" >"$files/busybox/index.html"
  image="$("$tools/image-of" "$files/busybox" shop:1 '{"Cmd": ["httpd", "-fp", "8080"]}' | ask image push -)"
  k create deployment shop --image "$image"
  expose shop | apply
  await "WordPress answers" blog /wp-admin/install.php
  blog '/wp-admin/install.php?step=2' --data "weblog_title=Blog+$tag&user_name=admin&admin_email=a@example.com" \
    --data "admin_password=$tag&admin_password2=$tag&pw_weak=1" >/dev/null
  k exec service/wordpress -- sh -c "echo photo $tag >/usr/share/wordpress/uploads/photo"
  do_chores
  all_is_served
  issued="$(certificate)"
  save

  power_off 1
  rm -r "$files/1/disk"
  began=$SECONDS settings+=$'\ninit: true'
  new_vps 2
  k delete node "$(name 1)"
  ask backup restore || fail "kagero backup restore"
  all_is_served
  same "the certificate" "$issued" "$(certificate)"
  step "figure: the blog was back from $1 in $((SECONDS - began)) s"
  save
  ask backup verify || fail "the new machine's backups"
}

all_is_served() {
  answers "the blog's title" "Blog $tag" title
  answers "its post, as the worker left it" "Hello world! seen" first_post
  answers "its photo" "photo $tag" blog /uploads/photo
  answers "the pushed shop" "shop $tag" page "$asked" shop
}
