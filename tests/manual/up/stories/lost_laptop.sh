# shellcheck shell=bash
# The laptop and the servers are lost. The secret and the store bring back the state, the settings and the volume.
: "${home:?}"
back=(--secret secret --backups file:///backups --environment keys)
take_new_laptop() {
  new_laptop
  install -o nobody -m 600 secret "$home/site"
  echo STORE_KEY=open >"$home/site/keys"
}
mkdir -p backups/other
boot 1
kagero up root@203.0.113.1 --email me@example.com --set acme-server=https://10.0.0.254:14000/dir \
  --set pod-cidr=172.28.0.0/16 --set service-cidr=172.29.0.0/16 --backups file:///backups
start_database
kagero backup save
cp "$home/.config/kagero/default/secret" secret

step 'a living cluster, an empty store and another secret are refused'
take_new_laptop
boot 2 && boot 3
changes_nothing refused 'n1 at 10.0.0.1.*--take-over' kagero up "${back[@]}" root@203.0.113.2
wipe 1
changes_nothing refused 'file:///backups/other has no backup' kagero up --secret secret --backups file:///backups/other root@203.0.113.2
changes_nothing refused 'add --secret' kagero up --backups file:///backups root@203.0.113.2
changes_nothing refused '.service-cidr. cannot change' kagero up "${back[@]}" --set service-cidr=10.43.0.0/16 root@203.0.113.2

step 'the restore is cut off, and its first machine is lost'
killed_at 'c: the node n3 is ready' "${back[@]}" root@203.0.113.2 c
wipe 2
take_new_laptop
killed_at 'restoring the volumes' "${back[@]}" c
kagero up "${back[@]}" c | tee said
has_row
ready 1
[ "$(laptop kubectl get nodes -o name)" = node/n3 ]
has_setting 3 acme-email me@example.com
has_setting 3 service-cidr 172.29.0.0/16
on 3 'grep STORE_KEY /etc/kagero/environment && ! grep ^init /etc/kagero/config.yaml'
grep -q 'one copy.*site/data' said
changes_nothing kagero up "${back[@]}" c
