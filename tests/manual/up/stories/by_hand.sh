# shellcheck shell=bash
# Changes by hand beside `kagero up`: an edited config.yaml, and a secret whose replacement is interrupted.
: "${home:?}"
boot 1 && boot 2
kagero up root@203.0.113.1 root@203.0.113.2
max_pods() { laptop kubectl get nodes -o 'jsonpath={.items[*].status.capacity.pods}'; }
have_max_pods() { [ "$(max_pods)" = "$1" ]; }

step 'a setting that is only in the file comes into force'
on 1 'echo "max-pods: 44" >>/etc/kagero/config.yaml'
on 2 'systemctl restart kagero; sleep 2; echo "max-pods: 44" >>/etc/kagero/config.yaml'
kagero up --set max-pods=44
within 30 have_max_pods '44 44'
changes_nothing kagero up

step 'a mistyped line is named before it stops the node, and can be removed'
on 2 'echo "max-podz: 3" >>/etc/kagero/config.yaml'
changes_nothing refused '/etc/kagero/config.yaml: unknown setting .max-podz' kagero up
kagero up --set max-podz=

step 'nodes that differ are work left undone'
on 2 'echo "pod-security: privileged" >>/etc/kagero/config.yaml'
refused 'do not agree on .pod-security' kagero up
kagero up --set pod-security=

step 'each step of a rotation goes on after an interruption'
copy_secret() { for n in 1 2; do on "$n" "printf '%s\n' $(xargs <"$home/.config/kagero/default/secret") >/etc/kagero/secret"; done; }
refused 'run the command again' kagero secret rotate --timeout 2s
changes_nothing refused 'being replaced' kagero up
copy_secret
kagero secret rotate --timeout 60s
refused 'has only the new secret' kagero secret rotate --finish --timeout 15s
refused 'run the command again' kagero secret rotate --finish --timeout 2s
(sleep 5 && copy_secret) &
kagero secret rotate --finish --timeout 60s | grep 'not accepted any more'
wait $!
refused 'no node accepts another' kagero secret rotate --finish
kagero up
within 30 ready 2
