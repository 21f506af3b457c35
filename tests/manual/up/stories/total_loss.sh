# shellcheck shell=bash
# The only machine is lost, and three take over with what the laptop has kept.
three=(root@203.0.113.2 c root@203.0.113.4)
mkdir backups
step 'one machine gets a volume, and then backups'
boot 1
kagero up root@203.0.113.1
start_database
kagero up --backups file:///backups
changes_nothing kagero up --backups file:///backups >said 2>&1
! grep saving said || fail 'a repeated command saved the volumes again'

step 'three new machines take over, one with the name of the lost one'
wipe 1
boot 2 n1 && boot 3 && boot 4
changes_nothing refused 'kagero remove --lost root@203.0.113.1' kagero up "${three[@]}"
kagero remove --lost --with-volumes root@203.0.113.1
killed_at 'c: installing' "${three[@]}"
kagero up "${three[@]}"
has_row
on 2 '! grep ^init /etc/kagero/config.yaml'
ready 3
changes_nothing kagero up >said
grep -q 'runs. Next' said
