# shellcheck shell=bash
# A healthy machine makes way for a new one, and its volumes move: first without a store, then with one.
: "${home:?}" "${work:?}"
mkdir backups
boot 1
kagero up root@203.0.113.1
start_database
sed -i "s|'data:/data'|&, 'logs:/logs'|; s/{data: {}}/{data: {}, logs: {}}/" "$home/site/compose.yaml"
kagero compose up
write_row() { laptop kubectl exec -n site deployment/db -- /busybox sh -c "echo $1 >/logs/last"; }
last_row() { [ "$(laptop kubectl exec -n site deployment/db -- /busybox cat /logs/last)" = "$1" ]; }
pod() { laptop kubectl get pods -n site -o name; }
# in_volume N SCRIPT: runs it with this computer's tools, in the folder of the claim `data` on that machine.
in_volume() {
  local root
  root=/proc/$(pgrep -P "${machines[$1]:?}" -x systemd)/root
  (cd "$root/var/lib/kagero/n$1/storage/"*_site_data* && eval "$2")
}
listing='find . -printf "%p %y %m %U %G %n %l %T@\n" -type f -printf "%s %b\n" -exec sha256sum {} \; -exec getfattr -dm- {} \; | sort
  getfacl -n folder folder/plain'
in_volume 1 'head -c 40M /dev/urandom >large; truncate -s 100M sparse; echo end >>sparse; ln row link; ln -s row symlink; mkfifo pipe
  mkdir folder; touch folder/plain; setfacl -d -m u:70:rwx folder; setfacl -m u:71:r large; setfattr -n trusted.a -v b large
  chown 70:71 row; chmod 4750 row'
before=$(in_volume 1 "$listing")
boot 2
kagero up root@203.0.113.2

step 'a machine without room is refused before a pod stops'
first=$(pod)
# shellcheck disable=SC2016 # the machine's shell expands it
on 2 'mount -o remount,size=$(($(df -m --output=used /var/lib | tail -n 1) * 10 / 9 + 30))m /var/lib'
changes_nothing refused 'site/data.*n2 has room for' kagero remove root@203.0.113.1
on 2 'mount -o remount,size=4g /var/lib'
[ "$(pod)" = "$first" ]

step 'an interrupted move goes back'
signalled_at TERM copying remove root@203.0.113.1
cat said
grep -q 'pods stay on n1' said
within 60 write_row second

step 'a killed move is finished by the next run'
signalled_at KILL copying remove root@203.0.113.1
laptop kubectl get pvc -n site data | grep Pending
kagero remove root@203.0.113.1
on 1 'test ! -e /var/lib/kagero'
within 60 last_row second
diff <(echo "$before") - <<<"$(in_volume 2 "$listing")"
ready 1
kagero status --check

step 'with a store, a moved volume has a backup at once'
wipe 1 && boot 3
kagero up root@203.0.113.3 --backups file:///backups
write_row third
kagero remove root@203.0.113.2
within 60 last_row third
within 60 kagero status --check

step 'a volume that is given up gets a last backup'
wipe 2 && boot 4
kagero up root@203.0.113.4
write_row fourth
kagero remove --with-volumes root@203.0.113.3
kagero backup restore
within 60 last_row fourth
has_row
