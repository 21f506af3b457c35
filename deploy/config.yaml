# Configuration of one Kagero node: kagero run --config /etc/kagero/config.yaml
#
# Keys are the names of `kagero run`'s options. A flag on the command line wins over the environment (KAGERO_<OPTION>,
# e.g. KAGERO_NODE_LABELS), and that over this file. A line that begins with `#key:` shows a setting, with its
# default or, where it has none, an example.

# The node's name: a DNS label (up to 63 of a-z, 0-9, -), unique in the cluster. Default: the host's name.
#name: n1

# Where other nodes reach this one, HOST:PORT; an IPv6 address stands in brackets. Port 0 picks a free one.
#listen: 127.0.0.1:7443

# The address that other nodes connect to, HOST:PORT, if it differs from `listen`, for example behind NAT. Required if `listen`
# means all addresses (0.0.0.0 or [::]). Default: the value of `listen`.
#advertise: n1.example:7443

# Where the Kubernetes API is served, HOST:PORT. Every node serves it and any of them answers.
#api: 127.0.0.1:6443

# File with the cluster's secret, the same on all nodes; `kagero secret` makes it. Whoever has it is a member of the cluster, and
# may make himself its administrator: let only root read it. Without one, the addresses above must be loopback.
# Or a cloud's vault, which is read with the machine's identity: azure://VAULT/NAME, aws://REGION/NAME, gcp://PROJECT/NAME.
secret: /etc/kagero/secret

# Instead of the secret, on a machine that only runs pods: file with a join token, from `kagero token`.
#token: /etc/kagero/token

# Write down who did what on this node's API, as JSON on standard error: off, writes (what changes something, reads Secrets, leads
# into a container or is refused) or all.
#audit: off

# Let people log in by an OpenID Connect provider (Keycloak, Dex, Entra ID, Google, …), besides by kubeconfigs of `kagero kubeconfig`.
# The first two are needed: the provider's address as its tokens have it, and the client for which it makes them. All nodes need the
# same values.
#oidc-issuer-url: https://login.example.com/realms/main
#oidc-client-id: kagero

# Which claims of a token are the user's name and his groups, and what is put before both. By default the name is `sub`, after the
# provider's address and #; nothing is put before an e-mail address. `-` puts nothing before any name.
#oidc-username-claim: sub
#oidc-username-prefix: '-'
#oidc-groups-claim: groups
#oidc-groups-prefix: 'oidc:'

# What a token must say besides. And the authorities that vouch for the provider's server, if this machine does not trust it yet.
#oidc-required-claim: {hd: example.com}
#oidc-ca-file: /etc/kagero/login-ca.pem

# Also start from snapshots that are not encrypted, as earlier versions wrote them. Whoever can write to the bucket can forge them.
#open-snapshots: false

# Peer addresses by which nodes find their cluster, usually its first three, this one included. A new cluster forms only
# once all of them answer and none is in a cluster. Required unless `init`. Default: none.
seeds:
  - 127.0.0.1:7443

# Form a new cluster at once if no seed that answers is in one. Use it for a cluster of one node, or for the very first start
# if the other seeds come later. Then remove it: with it, a restart that reaches no seed and no node of its cluster for 5 s
# would create a second cluster. Default: false.
#init: false

# How many nodes vote: 1, 3 or 5. The cluster keeps that many on its healthiest nodes; the others stand by.
#voters: 3

# Whether this node may be a voter: auto, or never (for a machine that is too weak or too far away).
#voter: auto

# What runs containers: kagero (this program itself, as root), docker (by /var/run/docker.sock), process (plain processes of
# this host, not isolated: pods get the machine), or auto: kagero where it works, otherwise docker, never process.
#runtime: auto

# Labels of the Node object, for nodeSelector and spreading. Default: the standard ones only, with zone and region on AWS and
# Google Cloud.
#node-labels: {topology.kubernetes.io/zone: z1}

# Most pods this node takes.
#max-pods: 110

# Where pods get their addresses from: a private range that nothing else in your network uses, or one of IPv4 and one of IPv6,
# as in 10.42.0.0/16,fd00:42::/56. Each node takes a /24 (253 addresses) or a /64 of it, so a /16 or a /56 is enough for 256
# nodes. The same on all nodes; a node that has its ranges keeps them.
#pod-cidr: 10.42.0.0/16

# Addresses for Services: a range for each one of pod-cidr, in the same order, as in 10.43.0.0/16,fd00:43::/112. The same on all
# nodes, from the cluster's beginning on: the ServiceCIDR `kubernetes` keeps what the first leader had here.
#service-cidr: 10.43.0.0/16

# The node's addresses, at most one of each family. Without it the node has that of advertise or listen, and if the pods have
# another family, also the address of the default route in that family.
#node-ip: 2001:db8::1

# How pods' packets travel between machines: wireguard (encrypted, UDP port 7444), overlay (VXLAN, UDP port 7443), direct (plain
# routes, if all machines are on one network), or auto: wireguard where one of two machines has a public address, otherwise overlay.
#pod-network: auto

# What pods may do in namespaces that do not say it by the label pod-security.kubernetes.io/enforce: privileged (everything),
# baseline or restricted. The same on all nodes. Whoever may create a privileged pod owns the machine. A pod that needs more than
# baseline is refused with the command that allows it for its namespace.
#pod-security: baseline

# CPU kept from pods: whole or decimal CPUs (1.5) or thousandths (500m).
#reserved-cpu: "0"

# Memory kept from pods: bytes, or with Ki, Mi, Gi, Ti, k, M, G, T.
#reserved-memory: "0"

# How much memory the cluster's state may take on this node: 16Mi or more. Every member holds all of it, so the smallest
# quota of them counts: a write beyond it is refused (507) until something is deleted. The leader needs up to eight times as
# much for a moment. Default: a twelfth of the memory that this process may have, at most 2Gi.
#state-quota: 1Gi

# Directory for what pods see as files (ConfigMaps, Secrets); a tmpfs, so that nothing of it reaches a disk.
# Default: /run/kagero/<name>.
#run-dir: /run/kagero/n1

# Directory for pods' emptyDir volumes, the only thing of pods that may be on a disk. The control plane writes nothing there.
# Default: /var/lib/kagero/<name>.
#data-dir: /var/lib/kagero/n1

# Directory for the images of `runtime: kagero`. All nodes of a machine share it.
#image-dir: /var/lib/kagero/images

# With `runtime: kagero`: servers that are asked for a registry's images before the registry itself. A registry without
# encryption is its own mirror.
#registry-mirrors: ['docker.io=https://mirror.example', '10.0.0.2:5000=http://10.0.0.2:5000']

# Serve a registry at this port of loopback: after `docker push localhost:5000/app` on one node, pods on all nodes can run that
# image. All nodes need the same value. Default: no registry.
#registry-port: 5000

# With `runtime: kagero`: the program that makes the containers, if not Kagero itself.
#oci-runtime: /usr/sbin/runc

# Name servers that answer pods for names outside the cluster, with a port if it is not 53. Default: those of the host's
# /etc/resolv.conf, which is read again for each question.
#dns-upstream: [1.1.1.1, 9.9.9.9]

# Where this node serves Ingresses, for HTTP and HTTPS: two ports, or two times ADDRESS:PORT; or off. The ports are taken
# once there is an Ingress.
#ingress: 80,443

# Order certificates for the hosts of Ingresses whose Secret is missing, and renew them. The address is given to the
# certificate authority, and by setting it you agree to its terms. The same on every node. Default: order none.
#acme-email: me@example.com

# The directory of the ACME server where they are ordered.
#acme-server: https://acme-v02.api.letsencrypt.org/directory

# Where backups of the cluster's state are stored, for the loss of all machines at once: file:///FOLDER (one that all nodes see),
# s3://BUCKET/PATH, az://CONTAINER/PATH or gs://BUCKET/PATH. Credentials come from the usual variables (AWS_*, AZURE_*,
# GOOGLE_*) or from the machine's identity. The same on every node, and another one for every cluster. Default: nowhere.
#snapshots: s3://my-bucket/my-cluster

# Time between two backups, if anything has changed: 1s to 24h. After the loss of all machines, the writes of this time and of one
# upload may be lost.
#snapshot-interval: 60s

# Folder of manifests (*.yaml, *.yml, *.json; not its subfolders), in order of name, applied once when the cluster has
# formed: created, or merged into what the snapshot had. The same on every node. Default: none.
#manifests: /etc/kagero/manifests

# The cloud that announces when this machine is taken away, and knows which others are gone: azure, aws, gcp, none, or auto:
# found out from the machine's firmware. On all other machines a planned or beginning shutdown is the announcement.
#cloud: auto

# How many machines of each pool shall run: always (main: 3), or from always to while pods wait for room (batch: 0-20). The
# leader starts again what the cloud has taken, and stops what is idle for 10 minutes. Put machines into a pool by the tag
# (Google: label) kagero-pool, and let them start each other; deploy/README.md says how. The same on all nodes. Default: none.
#machines: {main: 3, batch: 0-20}

# What an hour of a machine costs, by its size, in any currency. For `kagero status --cost`. Default: not known.
#machine-prices: {default: 2.3, Standard_B2s: 1.3}

# What all machines may cost in a month. Then none is started before the next month; those that run go on. Default: no limit.
#machine-budget: 5000

# After the loss of a majority, continue with the surviving nodes without `kagero recover`, once every missing member is proven dead
# by the cloud or by a new process in its place. The newest writes may be lost. Needs `snapshots`. Default: false.
#auto-recover: false

# What is logged to standard error: error, warn, info, debug, trace, or module=level,… of these.
#log: info
