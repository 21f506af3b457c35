# shellcheck shell=bash
# Only port 22 is open, and the third machine is behind a jump host. All commands and kubectl go through ssh.
: "${home:?}"
# Ends the laptop's processes, and leaves their files.
# One may end by itself between the listing and its signal.
reboot_laptop() { until ip netns pids laptop | xargs -r kill -9; do sleep 0.1; done; }
# allow_forwarding N yes|no
allow_forwarding() { on "$1" "echo AllowTcpForwarding $2 >/etc/ssh/sshd_config.d/own.conf; systemctl restart ssh"; }
says() { laptop "${@:2}" 2>&1 | tee said && grep -qE "$1" said; }
logins() { on "$1" journalctl -u ssh | grep -c 'Accepted publickey.* from 198.51.100.2'; }
proxy_url() { laptop kubectl config view --minify --raw -o 'jsonpath={.clusters[0].cluster.proxy-url}'; }
# proxy_answers PROXY TARGET CODE
proxy_answers() { [ "$(laptop curl -sk -m 10 -x "$1" -o /dev/null -w '%{http_connect}' "https://$2/readyz" || true)" = "$3" ]; }

boot 1 && boot 2 && boot 3
nft 'add rule ip router closed iifname wan tcp dport != 22 drop; add rule ip router closed iifname wan ip daddr 203.0.113.3 drop'
printf '%s\n' 'Host inner' 'HostName 10.0.0.3' 'User root' 'ProxyJump root@203.0.113.2' >>"$home/ssh_config"

step 'an sshd that forbids forwarding'
allow_forwarding 1 no
changes_nothing refused 'forbids forwarding.*AllowTcpForwarding' kagero up root@203.0.113.1
allow_forwarding 1 yes

step 'three machines'
says 'a firewall closes TCP 80 and 443 of n1 .*sites will need' kagero up root@203.0.113.1 ssh://root@203.0.113.2:22 inner
says n3 kagero status
within 30 ready 3
says n3 kagero status --server 10.0.0.3

step 'a site whose port is closed is undone work'
busybox_image >"$home/site/app.tar"
cat >"$home/site/compose.yaml" <<END
services:
  web:
    image: $(kagero image push ./app.tar)
    command: [/busybox, sh, -c, 'echo started; /busybox mkdir /www; echo hello >/www/index.html; exec /busybox httpd -f -p 8080 -h /www']
    labels: {traefik.enable: 'true', traefik.http.routers.a.rule: 'Host(\`shop.test\`)', traefik.http.services.a.loadbalancer.server.port: '8080'}
    stop_grace_period: 1s
END
refused 'visitors cannot reach the sites: a firewall closes TCP 80 of n1 .*203.0.113.1' kagero compose up
nft 'insert rule ip router closed tcp dport 80 ip daddr != 203.0.113.3 accept'
kagero compose up

step 'streams'
says '^hello$' kubectl exec -n site deployment/web -- /busybox cat /www/index.html
says '^hello$' env KUBECTL_REMOTE_COMMAND_WEBSOCKETS=false kubectl exec -n site deployment/web -- /busybox cat /www/index.html
says '^hello$' kagero compose exec -T web /busybox cat /www/index.html
"${LAPTOP[@]}" kubectl logs -f -n site deployment/web >followed 2>&1 &
disown
"${LAPTOP[@]}" kubectl port-forward -n site deployment/web 8080 >/dev/null 2>&1 &
disown
within 30 grep -x started followed
within 30 says '^hello$' curl -sm 5 http://127.0.0.1:8080

step 'the proxy serves only its user, and leads only to the API'
url=$(proxy_url)
proxy_answers "$url" 10.0.0.1:6443 200
proxy_answers "http://${url#*@}" 10.0.0.1:6443 407
proxy_answers "$url" 10.0.0.1:22 403

step 'after a reboot, many commands at once need one login'
reboot_laptop
before=$(logins 1) jobs=()
for _ in 1 2 3; do
  laptop kubectl get namespace site &
  jobs+=($!)
  kagero compose ps &
  jobs+=($!)
done
for job in "${jobs[@]}"; do wait "$job"; done
(($(logins 1) == before + 1))

step 'another program has the port'
reboot_laptop
laptop "${debian:?}/bin/busybox" httpd -p "${url#*@}" -h "$home/bin"
# Some builds of kubectl ask for the server's version first, and so repeat by themselves.
laptop kubectl get nodes >said 2>&1 || true
grep 'has taken the port.*repeat the command' said
[ "$(proxy_url)" != "$url" ]
ready 3

step 'the program has moved'
reboot_laptop
mkdir "$home/elsewhere" && mv "$home/bin/kagero" "$home/elsewhere"
refused 'is gone: put kagero into the PATH' laptop kubectl get nodes
laptop env "PATH=$home/elsewhere:$home/bin:/usr/bin:/bin" kubectl get nodes
mv "$home/elsewhere/kagero" "$home/bin"

step 'a key with a passphrase'
reboot_laptop
laptop ssh-keygen -q -p -N 'open sesame' -f "$home/key"
refused 'Permission denied.*ssh-add' laptop setsid -w kubectl get nodes
printf '#!/bin/sh\necho >>~/asked; echo open sesame\n' >"$home/bin/ask" && chmod 755 "$home/bin/ask"
laptop env SSH_ASKPASS=ask SSH_ASKPASS_REQUIRE=force kubectl get nodes
kagero compose ps
[ "$(wc -l <"$home/asked")" = 1 ]
laptop ssh-keygen -q -p -P 'open sesame' -N '' -f "$home/key"

step 'gate and roll'
kagero gate n3 --timeout 60s
# shellcheck disable=SC2016 # `roll` sets it
kagero roll 'ssh $SSH systemctl restart kagero'

step 'commands that take the secret'
secret=$home/.config/kagero/default/secret
says n3 kagero status --secret "$secret" --server 10.0.0.2
refused 'n1, n2, n3' kagero secret rotate --timeout 5s
for n in 1 2 3; do ssh "root@10.0.0.$n" 'cat >/etc/kagero/secret' <"$secret"; done
kagero secret rotate --timeout 90s

step 'the first node is down, and then its machine'
on 1 systemctl stop kagero
within 60 laptop kubectl get namespace site
says n3 kagero status
wipe 1
reboot_laptop
laptop kubectl get namespace site
says n3 kagero status
within 90 ready 2
kagero remove --lost root@203.0.113.1
kagero remove inner
within 60 ready 1

step 'with the port open, the kubeconfig is plain, and nothing is started'
nft flush chain ip router closed
kagero up
reboot_laptop
ready 1
[ -z "$(proxy_url)$(ip netns pids laptop)" ]
