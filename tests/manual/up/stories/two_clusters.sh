# shellcheck shell=bash
# The current context chooses the cluster, and only a new cluster takes the context.
: "${home:?}"
context_is() { [ "$(laptop kubectl config current-context)" = "$1" ]; }
boot 1 && boot 2
laptop kubectl config set-context work --cluster work
laptop kubectl config use-context work
kagero up root@203.0.113.1
context_is default.kagero
kagero up --name staging root@203.0.113.2
kagero up --set max-pods=60
has_setting 2 max-pods 60
on 1 '! grep max-pods /etc/kagero/config.yaml'
kagero up --context default.kagero --set max-pods=50
has_setting 1 max-pods 50
context_is staging.kagero

step 'the current context may be in a later file of KUBECONFIG'
laptop env "KUBECONFIG=first.yaml:$home/.kube/config" kagero up 2>&1 | grep 'cluster: staging'
[ "$(laptop env "KUBECONFIG=first.yaml:$home/.kube/config" kubectl config current-context)" = staging.kagero ]
laptop env "KUBECONFIG=second.yaml:$home/.kube/config" kagero up --name default
[ "$(laptop env "KUBECONFIG=second.yaml:$home/.kube/config" kubectl config current-context)" = staging.kagero ]
changes_nothing refused 'no current context.*--name' laptop env KAGERO_KUBECONFIG=none.yaml kagero up

step 'a context that up does not manage chooses none'
laptop kubectl config use-context work
changes_nothing refused 'context is .work.*--name' kagero up --set max-pods=40
changes_nothing kagero up root@203.0.113.1
context_is work
