# Configuration of one Kagero node: kagero run --config /etc/kagero/config.yaml
#
# Keys are the names of `kagero run`'s options. A flag on the command line wins over the environment (KAGERO_<OPTION>,
# e.g. KAGERO_NODE_LABELS), and that over this file. A line that begins with `#key:` shows a setting, with its
# default or, where it has none, an example.

# The node's name: a DNS label (up to 63 of a-z, 0-9, -), unique in the cluster. Default: the host's name at the first start.
#name: n1

# Address for connections from other nodes, HOST:PORT; put an IPv6 address in brackets. Port 0 picks a free port.
#listen: 127.0.0.1:7443

# The address that other nodes connect to, HOST:PORT, if it differs from `listen`, for example behind NAT. Required if `listen`
# means all addresses (0.0.0.0 or [::]). Default: the value of `listen`.
#advertise: n1.example:7443

# Address of the Kubernetes API, HOST:PORT. Every node serves the API, and clients can use any node.
#api: 127.0.0.1:6443

# Where other nodes and pods reach this node's API, IP:PORT, for example behind a Service. Default: the value of `api`.
#advertise-api: 10.0.0.1:31443

# File with the cluster's secret from `kagero secret`, the same on all nodes. It grants cluster membership and administrator
# access, so make it readable by root only. Without a secret, the addresses above must be loopback. Alternatively a cloud
# vault, read with the machine's identity: azure://VAULT/NAME, aws://REGION/NAME, gcp://PROJECT/NAME.
secret: /etc/kagero/secret

# Instead of the secret, on a machine that only runs pods: file with a join token, from `kagero token`.
#token: /etc/kagero/token

# Audit log for this node's API, as JSON on standard error: off, writes (requests that change something, read Secrets,
# connect to a container or are denied) or all.
#audit: off

# User login through an OpenID Connect provider (Keycloak, Dex, Entra ID, Google, …), in addition to kubeconfigs from
# `kagero kubeconfig`. Both settings are required: the issuer URL as it appears in tokens, and the client ID that tokens are
# issued for. All nodes need the same values.
#oidc-issuer-url: https://login.example.com/realms/main
#oidc-client-id: kagero

# Token claims to use as the user name and groups, and their prefixes. By default the name is `sub`, prefixed with the
# issuer URL and #; an email address gets no prefix. `-` disables the user name prefix.
#oidc-username-claim: sub
#oidc-username-prefix: '-'
#oidc-groups-claim: groups
#oidc-groups-prefix: 'oidc:'

# Claims that a token must contain, and CA certificates for the provider's server if this machine does not already trust it.
#oidc-required-claim: {hd: example.com}
#oidc-ca-file: /etc/kagero/login-ca.pem

# Also accept unencrypted snapshots written by earlier versions. Anyone with write access to the bucket can forge them.
#open-snapshots: false

# Allow other addresses than loopback without a secret. DANGEROUS: nothing is encrypted, and anyone who reaches the node,
# including every pod, controls the cluster and its machines.
#insecure-listen: false

# Peer addresses by which nodes find their cluster, usually its first three, this one included. A new cluster forms only
# once all of them answer and none is in a cluster. Nodes also remember the members. Required unless `init`. Default: none.
seeds:
  - 127.0.0.1:7443

# Form a new cluster if no seed that answers is in one. Use it for a cluster of one node, or for the very first start
# if the other seeds come later. Then remove it: with it, a machine that is installed anew and reaches no node of its
# cluster for 5 s would create a second cluster. When newly added, it also gives up on the voters that the nodes remember,
# and on a lost state. Default: false.
#init: false

# Form an empty cluster only with `init`. Seeds that have lost their state then wait, unless they can restore it. Default: false.
#require-init: false

# Number of voting nodes: 1, 3 or 5. The cluster chooses its healthiest nodes as voters; the others are standbys.
#voters: 3

# Whether this node may be a voter: auto, or never (for a machine that is too weak or too far away).
#voter: auto

# Container runtime: kagero (built in, requires root), docker (through /var/run/docker.sock), process (plain host processes,
# not isolated: pods have access to the host), or auto: kagero if supported, otherwise docker, never process.
# With none, the node runs no pods, needs no privileges, and only serves the control plane.
#runtime: auto

# Labels of the Node object, for nodeSelector and spreading. Default: the standard ones only, with zone and region on AWS and
# Google Cloud.
#node-labels: {topology.kubernetes.io/zone: z1}

# Maximum number of pods on this node.
#max-pods: 110

# Address range for pods: a private range unused elsewhere in your network, or one IPv4 and one IPv6 range, as in
# 10.42.0.0/16,fd00:42::/56. Each node is assigned a /24 (253 addresses) or a /64, so a /16 or a /56 is enough for 256
# nodes. The same on all nodes; a node keeps ranges already assigned to it.
#pod-cidr: 10.42.0.0/16

# Address range for Services: one for each pod-cidr range, in the same order, as in 10.43.0.0/16,fd00:43::/112. The same on
# all nodes, and fixed at cluster creation: the ServiceCIDR `kubernetes` keeps the first leader's value.
#service-cidr: 10.43.0.0/16

# The node's addresses, at most one of each family. Without it the node has that of advertise or listen, and if the pods have
# another family, also the address of the default route in that family.
#node-ip: 2001:db8::1

# The addresses at which visitors reach this machine, at most one of each family, or none. LoadBalancers and Ingresses list
# them. Without it the node asks its cloud.
#public-address: 203.0.113.7

# Transport for pod traffic between machines: wireguard (encrypted, UDP port 7444), overlay (VXLAN, UDP port 7443), direct
# (plain routes, if all machines are on one network), or auto: wireguard if either machine has a public address, otherwise
# overlay.
#pod-network: auto

# Free addresses in the machines' network, each range a CIDR or FROM-TO. Every LoadBalancer, and each Ingress that asks, gets
# one, which moves when its machine is lost. Not in Azure, AWS or Google Cloud.
#load-balancer-range: 192.168.1.240/28

# A free address in the machines' network at which one living node serves the API, with the port of api. Not in Azure, AWS or
# Google Cloud.
#api-address: 192.168.1.239

# Pod Security level for namespaces without the label pod-security.kubernetes.io/enforce: privileged (unrestricted),
# warn (the same, with a warning about what baseline forbids), baseline or restricted.
# The same on all nodes. Permission to create a privileged pod gives full control of the machine. A
# pod that needs more than baseline is rejected, and the error shows the command that allows it in its namespace.
#pod-security: baseline

# CPU unavailable to pods: whole or decimal CPUs (1.5) or thousandths (500m).
#reserved-cpu: "0"

# Memory unavailable to pods: bytes, or with Ki, Mi, Gi, Ti, k, M, G, T.
#reserved-memory: "0"

# Memory limit for the cluster state on this node: 16Mi or more. Every member holds the whole state, so the smallest quota
# applies: writes beyond it are rejected (507) until something is deleted. The leader briefly needs up to eight times as
# much. Default: a twelfth of the memory that this process may use, at most 2Gi.
#state-quota: 1Gi

# Directory for files mounted into pods (ConfigMaps, Secrets); use a tmpfs so that they never reach a disk. Default:
# /run/kagero/<name>.
#run-dir: /run/kagero/n1

# Directory for what is on disk: pods' emptyDirs, the folders of PersistentVolumes, and copies of the cluster's state.
# Default: /var/lib/kagero/<name>.
#data-dir: /var/lib/kagero/n1

# Directory for the images of `runtime: kagero`. All nodes of a machine share it.
#image-dir: /var/lib/kagero/images

# With `runtime: kagero`: mirrors to try before the registry itself. For a registry without TLS, list it as its own mirror.
#registry-mirrors: ['docker.io=https://mirror.example', '10.0.0.2:5000=http://10.0.0.2:5000']

# Serve a registry on this loopback port: after `docker push localhost:5000/app` on one node, pods on all nodes can run that
# image. All nodes need the same value. Default: no registry.
#registry-port: 5000

# With `runtime: kagero`: OCI runtime to use instead of the built-in one.
#oci-runtime: /usr/sbin/runc

# With `runtime: kagero`: which pods get a user namespace, so that their root is not the machine's. `requested`: those with
# `hostUsers: false`, as in Kubernetes. `auto`: also those without `hostUsers` that need nothing of the machine.
#user-namespaces: requested

# With `runtime: kagero`: keep containers' logs in /var/log/pods, where log shippers read them. If false, they are in `data-dir`.
#pod-log-files: true

# Upstream DNS servers for pods' queries for names outside the cluster, with a port if it is not 53. Default: those in the
# host's /etc/resolv.conf, which is reread for each query.
#dns-upstream: [1.1.1.1, 9.9.9.9]

# Program that points a DNS name at the living nodes. The leader runs it with $ADDRESSES at each change, so every node that
# may vote needs it. deploy/docs/guides/dns.md has an example.
#dns-command: /etc/kagero/dns.sh

# HTTP and HTTPS listeners for Ingresses: two ports, two ADDRESS:PORT pairs, or off. The ports are bound once an Ingress
# exists.
#ingress: 80,443

# Load balancers or tunnels in front of the nodes. Ingresses take the visitor's address and scheme from their
# X-Forwarded-For and X-Forwarded-Proto. The same on every node. Default: none.
#ingress-trusted-proxies: [10.0.0.0/24, 192.0.2.7]

# File that gets a line for each request to this node's Ingresses, or "-" (with the quotes) for standard output. The file is
# rotated at 20 MiB, and four older ones are kept. Default: none.
#ingress-access-log: /var/log/kagero/access.log

# Its format: combined (as nginx), or json, which also has the host, the Ingress, the endpoint and the duration.
#ingress-access-log-format: combined

# Order certificates for the hosts of Ingresses whose Secret is missing, and renew them. The address is given to the
# certificate authority, and by setting it you agree to its terms. The same on every node. Default: disabled.
#acme-email: me@example.com

# Directory URL of the ACME server that issues the certificates.
#acme-server: https://acme-v02.api.letsencrypt.org/directory

# Keep an encrypted copy of the cluster's state in `data-dir`, so that the cluster comes back after all machines were off.
# Changes are appended as `sync-writes` says, or else within a minute. Nothing is written while the cluster is idle.
#local-snapshots: true

# When the voters have a change on their disks before the client gets its answer: `auto` (with fewer than three voters),
# `always` (for machines that may lose their power together) or `never`. The same on every node.
#sync-writes: auto

# Where backups of the cluster's state are stored, for the loss of all machines with their disks: file:///FOLDER (one that all nodes see),
# s3://BUCKET/PATH, az://CONTAINER/PATH or gs://BUCKET/PATH. Credentials come from the usual variables (AWS_*, AZURE_*,
# GOOGLE_*) or from the machine's identity. The same on every node, and different for every cluster. Default: none.
#snapshots: s3://my-bucket/my-cluster

# Interval between backups, if the state has changed: 1s to 24h. If all machines are lost, the writes of one interval plus
# the duration of one upload may be lost.
#snapshot-interval: 60s

# Form a new cluster from the backups in this store, which is only read: to try them, or to move to another store
# (docs/guides/object-store.md). Default: none.
#restore-from: s3://my-bucket/old-cluster

# Back up every claim of local-path to `snapshots` this often, also on workers: 1m to 365d. A claim's annotation
# kagero.dev/backup overrides it, also with `never`. The same on every node with the secret. Default: none.
#backup-volumes: 6h

# Refuse `kagero image push` at this node if all its pushed images would then take more (docs/guides/images.md).
# Default: none; for a tenant's members 10Gi.
#image-quota: 20Gi

# The version of Kubernetes that the cluster reports: 1.33 to 1.37 (docs/reference/versions.md). The same on every node
# with the secret. Default: a new cluster reports the newest, and an existing one keeps its own.
#kubernetes-version: "1.37"

# Folder of manifests (*.yaml, *.yml, *.json; not its subfolders), in order of name, applied once when the cluster has
# formed: created, or merged into what the snapshot had. The same on every node. Default: none.
# Or a URL that the cluster follows, with subfolders and pruning (docs/guides/git.md): a repository's archive, such as
# https://github.com/me/infra/archive/main.tar.gz#clusters/home, or file:///FOLDER.
#manifests: /etc/kagero/manifests

# File or vault with the token for a private repository. Default: none.
#manifests-token: /etc/kagero/git-token

# How often the leader fetches the repository.
#manifests-interval: 60s

# What succeeds or fails together: each application's folder (folders), or the commit (whole). Default: as the cluster had
# it, and folders for a new one.
#manifests-mode: folders

# The images in which a repository's Kustomizations and charts are rendered (docs/reference/rendering.md).
#manifests-kustomize-image: registry.k8s.io/kustomize/kustomize:v5.8.0
#manifests-helm-image: alpine/helm:3.19.0

# Cloud provider to query for this machine's termination notices and for the state of other machines: azure, aws, gcp, none,
# or auto (detected from the firmware). On other machines, a scheduled or starting shutdown serves as the notice.
#cloud: auto

# Number of machines to run in each pool: fixed (main: 3), or a range that grows while pods wait for capacity (batch: 0-20).
# The leader restarts machines reclaimed by the cloud and stops idle ones. Assign machines to a pool with
# the tag (Google: label) kagero-pool, and permit them to start each other; see deploy/docs/guides/spot.md. The same on all nodes.
# Default: none.
#machines: {main: 3, batch: 0-20}

# How long a machine above its pool's minimum may be without pods before it is stopped; see deploy/docs/guides/pools.md.
#machine-idle-time: 60s

# Hourly price per machine size, in any currency; used by `kagero status --cost`. Default: unknown.
#machine-prices: {default: 2.3, Standard_B2s: 1.3}

# Monthly budget for all machines. Once it is spent, no machine is started until the next month.
# Those above each pool's minimum are stopped. Default: no limit.
#machine-budget: 5000

# After the loss of a majority, continue with the surviving nodes without `kagero recover`, once every missing member is proven dead
# by the cloud or by a new process in its place. The newest writes may be lost. Needs `snapshots`. Default: false.
#auto-recover: false

# Send a message here when a problem has lasted, and when it ends (docs/guides/problems.md). The URL is a secret; this may also be
# the absolute path of a file that has it. The same on every node with the secret. Default: none.
#notify: https://ntfy.sh/a-long-random-name

# What that receiver takes: json, ntfy, slack, discord, or auto (by the URL's host).
#notify-format: auto

# How long a problem must have been on the list before a message tells of it: 5s to 24h.
#notify-after: 2m

# The leader fetches this URL each minute, so that a service outside notices a dead cluster. A secret, like `notify`. Default: none.
#heartbeat: https://hc-ping.com/your-uuid

# Log filter for standard error: error, warn, info, debug, trace, or module=level,… with these levels.
#log: info
