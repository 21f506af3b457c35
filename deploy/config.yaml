# Configuration of one Kagero node: kagero run --config /etc/kagero/config.yaml
#
# This file has the settings of a first cluster, and `kagero run --help` lists all. Keys are the names of the flags. A flag
# wins over the environment (KAGERO_<OPTION>, e.g. KAGERO_NODE_LABELS), and that over this file. A line that begins with
# `#key:` shows a setting, with its default or, where it has none, an example.
#
# <!-- In Kagero's repository, the rest is generated from the table of settings: there, do not edit -->

# The node's name, unique in the cluster [default: the host's name at the first start].
#name: n1

# File with the cluster's secret from `kagero secret`, the same on all nodes and readable only by root. Alternatively a
# cloud vault, read with the machine's identity: `azure://VAULT/NAME`, `aws://REGION/NAME`, `gcp://PROJECT/NAME`.
# Required for non-loopback addresses [default: the systemd credential `kagero-secret`, if present].
secret: /etc/kagero/secret

# Address for connections from other nodes. An IPv6 address stands in brackets, and port 0 picks a free port.
#listen: 127.0.0.1:7443

# Address of the Kubernetes API, which every node serves.
#api: 127.0.0.1:6443

# Peer addresses (--listen) by which nodes find their cluster, usually its first three, this one included. A new cluster
# forms once all of them answer and none is in a cluster. Required without --init.
seeds:
  - 127.0.0.1:7443

# Form a cluster at once if no seed is in one, without waiting for all seeds; from the newest snapshot, if there is one.
# When newly added, it also gives up on the voters that the nodes remember, and on a lost state. Remove it once there
# are several nodes: a machine that is installed anew and reaches none for 5 s would form a second cluster.
#init: false
