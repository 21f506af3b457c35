"""Attacks that fill the state, and then start a node that must read all of it."""

import json
import re
import subprocess
import tempfile
import time

from cluster import KAGERO, MAPS, NODES, expect, until
from judge import MEMORY_MB_MAX, WAIT_SECONDS_MAX, peak_mb

RBAC = "/apis/rbac.authorization.k8s.io/v1"


def start_fourth_node(attacker):
    """Starts a node, which gets a snapshot as after a restart. The judge does not know it, so this function judges it."""
    cluster = attacker.cluster
    own, seeds = tempfile.mkdtemp(dir=cluster.folder), ",".join(f"127.0.0.1:744{node}" for node in NODES)
    command = f"run --name n4 --runtime process --cloud none --listen 127.0.0.1:7444 --api 127.0.0.1:6444 --seeds {seeds} --machine-id n4 --boot-id n4"
    with open(cluster.folder / "n4.log", "a") as log:
        process = subprocess.Popen([KAGERO, *command.split(), "--run-dir", own + "/run", "--data-dir", own + "/data", *cluster.flags], stderr=log)
    until("the node is ready", lambda: attacker.connect(4).must("GET", "/readyz"))
    # The first permission check reads the roles.
    attacker.ask("GET", MAPS, headers="Impersonate-User: eve\r\n", node=4)
    time.sleep(1)
    lags = dict(re.findall(r'^kagero_event_loop_lag_seconds_bucket\{le="(.*)"\} (.*)', attacker.connect(4).must("GET", "/metrics"), re.MULTILINE))
    expect(lags[str(WAIT_SECONDS_MAX)] == lags["+Inf"], f"the new node froze: {lags}")
    expect(peak_mb(process.pid) <= MEMORY_MB_MAX, "the new node took too much memory")


def new_node_with_many_roles(attacker):
    """Dense Roles, ClusterRoles and RoleBindings fill their limits for the whole cluster. Then a node starts."""
    role = {"rules": [{"verbs": ["a"], "apiGroups": [""], "resources": ["a"] * 1_000}] * 45}
    binding = {"roleRef": {"kind": "Role", "name": "a"}, "subjects": [{"kind": "ServiceAccount", "name": "a"}] * 1_000}
    for number in range(20):
        attacker.must("POST", "/api/v1/namespaces", {"metadata": {"name": f"n{number}"}})
    for path, fields, mebibytes in [("clusterroles", role, 8), ("namespaces/n{}/roles", role, 8), ("namespaces/n{}/rolebindings", binding, 16)]:
        create = lambda number: attacker.ask("POST", f"{RBAC}/{path.format(number % 20)}", {"metadata": {"name": f"r{number}"}} | fields)
        attacker.repeat(create, (mebibytes << 20) // len(json.dumps(fields, separators=(",", ":"))), threads=4)
    start_fourth_node(attacker)
