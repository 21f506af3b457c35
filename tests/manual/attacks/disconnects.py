"""Attacks by a client that disconnects after each request. The node's limits must still count what it has asked for."""

import json
import socket
import time

from admission import named
from attacker import MERGE_PATCH
from cluster import MAPS, expect
from crowds import DENSE_SPEC, connections
from custom_resources import DEFINITIONS, definition, things
from requests import running_pod


def abandon(attacker, request, wait_seconds, threads, content_type="application/json"):
    """For 20 s, sends a request on new connections, and closes each after `wait_seconds`."""

    def send(_):
        [client] = connections(attacker, 1, content_type=content_type)
        try:
            client.send(*request)
            time.sleep(wait_seconds)
            attacker.codes["abandoned"] += 1
        except OSError:
            attacker.codes["refused"] += 1
        client.answers.close()
        client.socket.close()

    attacker.repeat(send, 1_000_000, threads=threads)
    expect(attacker.codes["abandoned"], "no request was sent")


def dense_writes(attacker):
    """Each body takes 30 MB when it is decoded, and then waits behind slow patches of the same kind."""
    attacker.must("POST", DEFINITIONS, definition())
    attacker.must("POST", things(), named("t", spec=DENSE_SPEC))
    patch = json.dumps({"spec": {"y": DENSE_SPEC}}, separators=(",", ":"))
    abandon(attacker, ("PATCH", f"{things()}/t?dryRun=All", patch), 0.3, 8, MERGE_PATCH)


def small_patches_of_a_dense_object(attacker):
    attacker.must("POST", DEFINITIONS, definition())
    attacker.must("POST", things(), named("t", spec=DENSE_SPEC))
    patch = json.dumps({"spec": {"y": DENSE_SPEC["x"][:25]}}, separators=(",", ":"))
    abandon(attacker, ("PATCH", f"{things()}/t?dryRun=All", patch), 0.05, 32, MERGE_PATCH)


def watches_of_a_future_revision(attacker):
    abandon(attacker, ("GET", f"{MAPS}?watch=1&resourceVersion=999999999"), 0.05, 64)


def bodies_for_a_pod_that_never_reads(attacker):
    """Pods of the process runtime share the machine's network, so the attacker itself can be the pod's server."""
    server = socket.socket()
    server.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1_024)
    server.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 128)
    server.bind(("127.0.0.1", 0))
    server.listen(4_000)
    path = f"{running_pod(attacker)}:{server.getsockname()[1]}/proxy/"
    abandon(attacker, ("POST", path, b"a" * 3_000_000), 0.1, 8)
