# shellcheck shell=bash
# A cluster that install.sh of 617c2f7c made is adopted and upgraded.
: "${checkout:?}" "${program:?}"
three=(root@203.0.113.1 root@203.0.113.2 c) jobs=()
step "that release's install.sh makes a cluster"
mkdir old
cp "$EARLY_KAGERO" old/kagero
for file in install.sh kagero.service; do git -C "$checkout" show "617c2f7c:deploy/$file" >old/$file; done
old/kagero secret >old/secret
for n in 1 2 3; do boot $n && cp old/* "n$n/root"; done
for n in 1 2 3; do
  on $n sh install.sh --no-doctor --seeds 10.0.0.1,10.0.0.2,10.0.0.3 --set "'max-pods: 77'" >/dev/null &
  jobs+=($!)
done
wait "${jobs[@]}"
old/kagero kubeconfig --secret old/secret --server 10.0.0.1:6443 >old/kubeconfig
kubectl --kubeconfig old/kubeconfig --cache-dir old/cache create configmap kept

step 'it is adopted and upgraded, cut off twice'
killed_at 'restarting' "${three[@]}"
killed_at 'back after'
kagero up
for n in 1 2 3; do
  # shellcheck disable=SC2016 # the machine's shell expands it
  on $n 'cat /proc/$(systemctl show --value -p MainPID kagero)/exe' | cmp - "$program"
done
laptop kubectl get configmap kept
[ "$(laptop kubectl get node n2 -o jsonpath='{.status.capacity.pods}')" = 77 ]
changes_nothing kagero up

step 'backups, and a wrong setting'
changes_nothing refused "unknown setting \`max-pod\`" kagero up --set max-pod=3
changes_nothing refused 'c: store: ' kagero up --backups file:///backups
