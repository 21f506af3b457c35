# shellcheck shell=bash
# A project that runs on its server's own folders moves into claims, and comes back from their backups.
: "${home:?}" "${work:?}"
mkdir backups
boot 1
kagero up root@203.0.113.1 --backups file:///backups
busybox_image >"$home/site/app.tar"
mkdir -p n1/srv/site/data/.git
cat >n1/srv/site/compose.yaml <<END
services:
  db: {image: $(kagero image push ./app.tar), volumes: ['./data:/data'], stop_grace_period: 1s, restart: always}
END
echo history >n1/srv/site/data/.git/HEAD
cp "$home/bin/docker-compose" n1/usr/local/bin
kagero kubeconfig --server 10.0.0.1 >n1/srv/kubeconfig
compose() { on 1 "cd /srv/site && KUBECONFIG=/srv/kubeconfig kagero compose $*"; }
in_db() { laptop kubectl exec -n site deployment/db -- /busybox "$@"; }
compose up --yes 2>&1 | tee said
grep -q 'backups do not cover.*--in-claims' said
in_db sh -c 'echo old >/data/row'

step 'the folders move only while no service writes, and only from the home'
refused 'compose down. first' compose up --in-claims
compose down
cp n1/srv/site/compose.yaml "$home/site"
refused 'the data is on n1' kagero compose up --in-claims --same-project
compose up --in-claims
[ "$(in_db cat /data/row)" = old ]
in_db sh -c 'echo kept >/data/row'
compose up
has_row
[ "$(cat n1/srv/site/data/row)" = old ]

step 'they come back on another machine'
kagero backup save
wipe 1 && boot 2
kagero remove --lost --with-volumes root@203.0.113.1
kagero up root@203.0.113.2
within 60 has_row
[ "$(in_db cat /data/.git/HEAD)" = history ]
kagero compose up
has_row
