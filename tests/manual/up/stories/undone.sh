# shellcheck shell=bash
# What is left undone is a list and exit code 1, and keeps nothing else from being done.
: "${home:?}"
mkdir backups
boot 1
kagero up root@203.0.113.1
changes_nothing refused 'settings: .*notify' kagero up --notify ftp://host/hunter2 >said
! grep hunter2 said || fail 'it prints a secret'
start_database
sed 's/restart: always/&, ports: ["5432:5432"]/' "$home/site/compose.yaml" >"$home/site/other.yaml"
kagero compose -p other -f other.yaml up

step 'a volume without its data does not keep the other from being saved'
laptop kubectl scale -n other deployment/db --replicas=0
laptop kubectl wait -n other pod --all --for=delete --timeout=60s
on 1 'rm -r /var/lib/kagero/n1/storage/*other*'
refused 'left undone' kagero up --backups file:///backups >said
cat said
grep -q '^  - .*other/data' said
grep -q 'published ports.*5432 of other' said
! grep 'runs. Next' said || fail 'it reports success'
kagero backup list | grep -w site

step 'after a loss, the saved volume comes back, and the other is named'
wipe 1 && boot 2
kagero remove --lost --with-volumes root@203.0.113.1
refused 'other/data is not restored' kagero up root@203.0.113.2
within 60 has_row
refused 'other/data lacks its data' kagero up
