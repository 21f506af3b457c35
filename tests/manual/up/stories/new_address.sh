# shellcheck shell=bash
# A server whose address has changed is taken back by naming it, with its volume.

# move N TO: machine N is at 10.0.0.TO from now on.
move() {
  ip -n "n$1" -4 address flush dev eth0
  printf '%s\n' "address add 10.0.0.$2/24 dev eth0" 'route add default via 10.0.0.254' | ip -n "n$1" -batch -
  ip neighbour flush dev lan
  within 30 on "$2" true
}
: "${home:?}"
mkdir backups
boot 1
kagero up root@203.0.113.1 --backups file:///backups
start_database

step 'the only server moves, and its node starts again in vain'
move 1 4
on 4 systemctl restart --no-block kagero
refused 'If it has a new address, name that' kagero up
record=$home/.config/kagero/default/cluster.json
cp "$record" outdated.json
kagero up root@203.0.113.4
within 60 has_row
kagero backup save

step 'a computer that has missed the move learns it in the same way'
cp outdated.json "$record"
kagero up root@203.0.113.4

step 'one of two moves while its node runs, so the other has no majority'
boot 2
kagero up root@203.0.113.2
move 1 1
kagero up root@203.0.113.1
ready 2

step 'one of three moves'
boot 3
kagero up c
move 1 4
kagero up root@203.0.113.4
ready 3
within 60 has_row
on 2 '! grep 10.0.0.1 /etc/kagero/config.yaml'
kagero up | grep -c 'nothing to change' | grep -x 3
