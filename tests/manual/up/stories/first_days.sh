# shellcheck shell=bash
# Bad days, interruptions, a site, and machines that come and go.
: "${home:?}" "${program:?}" "${work:?}"
three=(root@203.0.113.1 ubuntu@203.0.113.2 c) odd="it's \$(touch /pwned) \"text\""
start_pebble 127.0.0.1:8053 10.0.0.1
for n in 1 2 3; do boot $n && cp pebble.crt "n$n/etc/pebble.crt"; done
on 2 'useradd -m ubuntu && cp -r .ssh /home/ubuntu && chown -R ubuntu /home/ubuntu'
printf 'SSL_CERT_FILE=/etc/pebble.crt\r\nODD=%s\r\n' "$odd" >"$home/site/variables"
three+=(--email me@example.com --set acme-server=https://10.0.0.254:14000/dir --environment variables)

step 'bad days change nothing'
changes_nothing refused 'ubuntu@203.0.113.2: .*sudo' kagero up "${three[@]}"
on 2 'echo "ubuntu ALL=(ALL) NOPASSWD: ALL" >/etc/sudoers.d/ubuntu'
changes_nothing refused 'root@203.0.113.4: cannot log in' kagero up "${three[@]}" root@203.0.113.4
nft add rule bridge switch closed ip daddr 10.0.0.3 tcp dport 7443 drop
on 1 systemd-run --quiet --unit other busybox httpd -f -p 80
changes_nothing refused 'cannot reach c at 10.0.0.3:7443' kagero up "${three[@]}" >said
cat said && grep -q 'port 80 is taken' said
nft flush chain bridge switch closed
on 1 systemctl stop other
changes_nothing kagero up "${three[@]}" --dry-run

step 'the first command, cut off three times'
killed_at 'sending the binary' "${three[@]}"
killed_at '113.1: installing' "${three[@]}"
killed_at 'c: installing' "${three[@]}"
nft add rule bridge switch closed ip daddr 10.0.0.3 udp dport 7443 drop
refused 'cannot reach those of n3. Open UDP' kagero up "${three[@]}"
nft flush chain bridge switch closed
kagero up "${three[@]}" | tee said
grep -q 'add --backups' said
ready 3
[ "$(stat -c %a "$home/.config/kagero/default/secret" "$home/.kube/config" | sort -u)" = 600 ]
# shellcheck disable=SC2016 # the machine's shell expands it
on 2 'test ! -e /pwned && cat /proc/$(systemctl show --value -p MainPID kagero)/environ' | grep -qzxF "ODD=$odd"
changes_nothing kagero up "${three[@]}"
kagero kubeconfig alice >alice.yaml
[ "$(grep -c 'server: .*203.0.113' alice.yaml)" = 3 ]

step 'the second and the third command'
busybox_image >"$home/site/app.tar"
cat >"$home/site/compose.yaml" <<END
services:
  web:
    image: $(kagero image push ./app.tar)
    command: [/busybox, sh, -c, 'echo hello >/index.html; exec /busybox httpd -f -p 8080 -h /']
    labels: {kagero.dev/host: 'shop.example.com:8080'}
    restart: always
    stop_grace_period: 1s
    deploy: {replicas: 3}
END
kagero compose up | tee said
grep -q https://shop.example.com said
site 2
"${LAPTOP[@]}" timeout 20 kagero ui --no-open >page 2>&1 &
within 15 grep -q http:// page
laptop curl -fsS -L -b '' "$(grep -o 'http://[^ ]*' page | head -n 1)" >said
grep -qi '<html' said

step 'one more machine; one of another cluster is refused'
boot 4 && cp pebble.crt n4/etc/pebble.crt
mkdir n4/etc/kagero && "$program" secret >n4/etc/kagero/secret
changes_nothing refused '113.4: it belongs to another cluster' kagero up root@203.0.113.4
rm -r n4/etc/kagero
kagero up root@203.0.113.4
ready 4
within 30 site 4

step 'a machine whose volume no other may take stays, another one goes'
echo '{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
  "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}' >claim.json
laptop kubectl create -f "$work/claim.json"
laptop kubectl run db --image=kagero.test/none --overrides='{"spec": {"nodeSelector": {"kubernetes.io/hostname": "n3"},
  "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}}'
laptop kubectl wait pvc/data --for=jsonpath='{.status.phase}'=Bound --timeout=60s
changes_nothing refused 'only current copy of the volumes default/data' kagero remove c
kagero remove root@203.0.113.1
on 1 'test ! -e /etc/kagero && test ! -e /var/lib/kagero'
ready 3
site 2
changes_nothing kagero up

step 'a machine is switched off'
wipe 2
within 30 site 3
kagero status
refused 'kagero remove --lost ubuntu@203.0.113.2' kagero up
within 60 kagero remove --lost ubuntu@203.0.113.2
ready 2
site 4
