# shellcheck shell=bash
# What `kagero up` of the last release has made, on the machines, on the laptop and in the store, goes on without a lost setting.
: "${home:?}" "${program:?}"
files() { on "$1" 'grep -v "^#" /etc/kagero/config.yaml; cat /etc/kagero/environment'; }
mkdir backups
cp "$LAST_KAGERO" "$home/bin/kagero"
boot 1
echo STORE_KEY=open >"$home/site/keys"
kagero up root@203.0.113.1 --email me@example.com --set acme-server=https://10.0.0.254:14000/dir --set max-pods=77 \
  --set node-labels=disk=fast --backups file:///backups --environment keys
start_database
kagero backup save
before=$(files 1)
cp -a backups released-backups
cp -a "$home/.config" released-folder

step 'the new program adopts it'
cp "$program" "$home/bin/kagero"
kagero up
# shellcheck disable=SC2016 # the machine's shell expands it
on 1 'cat /proc/$(systemctl show --value -p MainPID kagero)/exe' | cmp - "$program"
diff <(files 1) - <<<"$before"
has_row
changes_nothing kagero up

step "the release's store has no settings, so the laptop's count"
wipe 1
rm -r backups "$home/.config"
mv released-backups backups
mv released-folder "$home/.config"
boot 2
kagero remove --lost --with-volumes root@203.0.113.1
cp -p "$home/.config/kagero/default/secret" "$home/site"
kagero up --name elsewhere --secret secret --backups file:///backups --dry-run root@203.0.113.2 2>&1 | tee said
grep -q 'has no settings' said
kagero up root@203.0.113.2
has_row
has_setting 2 acme-email me@example.com
has_setting 2 max-pods 77
files 2 | grep STORE_KEY
