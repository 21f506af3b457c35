"""One function for each security guarantee. Each prints what it observed. Called by `run`."""

import contextlib
import glob
import json
import select
import socket
import ssl
import statistics
import struct
import subprocess
import sys
import time

from cluster import KAGERO, MAPS, NODES, Broken, Client, Cluster, Writers, api, expect, run, stranger, until

DAY_SECONDS = 86_400


def streams(packets):
    """What was sent in each direction of each connection, from a pcap file of TCP over IPv4 and Ethernet."""
    found, starts, at = {}, {}, 24
    while at < len(packets):
        size, = struct.unpack_from("=I", packets, at + 8)
        tcp, at = packets[at + 16 + 14 + 20:at + 16 + size], at + 16 + size
        ports, number, head, flags = struct.unpack_from("!4sI4xBB", tcp)
        if flags & 2:  # SYN
            starts[ports] = number + 1
        elif data := tcp[(head >> 4) * 4:]:
            stream, offset = found.setdefault((ports, starts[ports]), bytearray()), (number - starts[ports]) % 2**32
            stream += bytes(max(0, offset - len(stream)))
            stream[offset:offset + len(data)] = data
    return list(found.values())


def is_tls(stream):
    """Whether the data consists only of TLS 1.3 records: hellos and encrypted records."""
    at = 0
    while at + 6 <= len(stream):
        kind, major, size, first = struct.unpack_from("!BBxHB", stream, at)
        if major != 3 or not (kind == 23 or (kind, size) == (20, 1) or (kind == 22 and first in [1, 2])):
            return False
        at += 5 + size
    return at > 0


def capture():
    """The same is done without a secret, to show that the check detects plain text."""
    word, last = "a-word-that-nobody-shall-read", socket.inet_aton("127.77.88.99")
    for is_secure in [False, True]:
        with Cluster(is_secure) as cluster, open(file := cluster.folder / "packets", "wb") as packets:
            dump = subprocess.Popen("tcpdump -i lo -B 65536 -U -w - ip and tcp".split(), stdout=packets, stderr=subprocess.PIPE, text=True)
            expect("listening" in (line := dump.stderr.readline()), line)
            cluster.start()
            cluster.kubectl(1, "run", "pod", "--image=none", "--restart=Never", "--command", "--", "echo", word)
            for node in NODES:
                until("the pod's log", lambda: word in cluster.kubectl(node, "logs", "pod"))
                cluster.kubectl(node, "create", "secret", "generic", f"{word}-{node}")
                cluster.metric(node, "kagero_raft_term")
            cluster.kill()
            socket.socket().connect_ex((socket.inet_ntoa(last), 1))
            until("the last packet", lambda: last in file.read_bytes())
            dump.terminate()
            expect("\n0 packets dropped by kernel" in dump.communicate()[1], "tcpdump has lost packets")
            sent = streams(file.read_bytes())
        readable, words = sum(not is_tls(one) for one in sent), sum(one.count(word.encode()) for one in sent)
        print(f"  {'with' if is_secure else 'without'} a secret: {len(sent)} streams, {readable} are not TLS, the word is read {words} times")
        expect(sent and (readable == 0) == (words == 0) == is_secure, "only a cluster without a secret may be readable")
    for flag in ["--listen", "--api"]:
        ran = subprocess.run([KAGERO, "run", "--init", flag, "0.0.0.0:7000"], capture_output=True, text=True, timeout=30)
        expect(ran.returncode == 2 and "is not loopback" in ran.stderr, f"{flag} is open without a secret")


def loss():
    """Rights are objects, so those of the ServiceAccount come from --manifests."""
    account = {"name": "ci", "namespace": "default"}
    binding = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "subjects": [{"kind": "ServiceAccount", **account}],
               "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "edit"}}
    with Cluster() as cluster:
        (manifests := cluster.folder / "manifests").mkdir()
        for made in [{"apiVersion": "v1", "kind": "ServiceAccount"}, binding]:
            (manifests / f"{made['kind']}.json").write_text(json.dumps({"metadata": account, **made}))
        cluster.flags += ["--manifests", manifests]
        cluster.start()
        token = until("a token", lambda: cluster.kubectl(1, "create", "token", "ci", "--duration=24h")).strip()
        lost = cluster.client(1).create()
        cluster.kill()
        formed = cluster.start()
        for node in NODES:
            until("the old token works", lambda: Client(node, stranger(), token).create())
        names = cluster.kubectl(1, "get", "configmaps")
        seconds = time.monotonic() - formed
        print(f"  the old kubeconfig and the old token work {seconds:.1f} s after the new cluster has formed")
        expect(lost not in names, "the state was not lost")
        expect(seconds < 5, "that is more than 5 s")


def rotation():
    with Cluster() as cluster:
        cluster.start()
        old = cluster.tls
        rotate = [KAGERO, "secret", "rotate", "--secret", cluster.secret, "--api", "%s:%d" % api(1)]
        with Writers(cluster, 1_000) as writers:
            run(*rotate)
            kept, watch = cluster.client(1), cluster.client(1)
            kept.must("GET", MAPS)
            watch.send("GET", "/api/v1/secrets?watch=1")
            expect((code := watch.head()[0]) == 200, f"a watch is answered with {code}")
            cluster.log_in()
            until("all write with the new kubeconfig", writers.have_the_newest_kubeconfig)
            run(*rotate, "--finish")
        print(f"  {len(writers.seconds)} writes, {writers.rate:.0f} a second, none failed")
        expect(all(process.poll() is None for process in cluster.processes.values()), "a node has ended")
        expect(all(Client(node, old).ask("GET", MAPS)[0] == 401 for node in NODES), "the old kubeconfig still works")
        with contextlib.suppress(ConnectionError, ssl.SSLEOFError):
            kept.send("GET", MAPS)
            expect(b" 200 " not in kept.answers.readline(), "the old kubeconfig still works on a connection that stayed open")
        cluster.kubectl(1, "create", "secret", "generic", "new")
        expect(watch.answers.readline() == b"", "a watch of the old kubeconfig goes on")
        expect(writers.rate > 950, "this machine is too busy for 1,000 writes a second")


def clocks():
    libraries = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    expect(libraries, "missing: the package libfaketime")
    ahead = {1: 0, 2: DAY_SECONDS, 3: -DAY_SECONDS}
    with Cluster() as cluster:
        fake = {"LD_PRELOAD": libraries[0], "FAKETIME_DONT_FAKE_MONOTONIC": "1", "FAKETIME_FORCE_MONOTONIC_FIX": "0"}
        cluster.start({node: fake | {"FAKETIME": f"{seconds:+}"} for node, seconds in ahead.items() if seconds})
        for node in NODES:
            cluster.kubectl(node, "create", "configmap", f"through-n{node}")
            run(KAGERO, "status", "--secret", cluster.secret, "--server", "https://%s:%d" % api(node))
        leader = cluster.leader()
        others = [node for node in NODES if node != leader]
        until("the condition ClockSkew", lambda: cluster.nodes_with("ClockSkew") == others)
        log = (cluster.folder / f"n{leader}.log").read_text().splitlines()
        for node in others:
            seconds = cluster.metric(leader, f'kagero_clock_ahead_seconds{{node="n{node}"}}')
            print(f"  n{node} serves kubectl, and is reported as {seconds:+.0f} s from its leader")
            expect(abs(seconds - ahead[node] + ahead[leader]) < 30, "that is the wrong figure")
            expect(any("timedatectl" in line and f"n{node}" in line for line in log), "the leader's log does not say so")


def greet(node, per_second, seconds):
    """Sends one hello again and again, and leaves at the answer. The node computes a key and a signature for each, the sender nothing.
    Returns how many were answered."""
    written = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        stranger().wrap_bio(ssl.MemoryBIO(), written).do_handshake()
    hello, waiting, answers = written.read(), {}, select.epoll()
    begun, sent, answered = time.monotonic(), 0, 0
    while (passed := time.monotonic() - begun) < seconds:
        while sent < passed * per_second and len(waiting) < 100:
            # From many addresses, because a node limits each one.
            one = socket.create_connection(api(node), source_address=(f"127.0.1.{1 + sent % 250}", 0))
            one.sendall(hello)
            answers.register(one, select.EPOLLIN)
            waiting[one.fileno()], sent = one, sent + 1
        for number, _ in answers.poll(0.002):
            with waiting.pop(number) as one, contextlib.suppress(ConnectionError):
                answered += one.recv(1) == b"\x16"
    return answered


def flood():
    with Cluster() as cluster:
        cluster.start()
        leader = cluster.leader()
        # More than the kernel keeps for a connection, so that the node must wait for these clients.
        for _ in range(16):
            cluster.client(leader).create("x" * 500_000)
        terms = cluster.total("kagero_raft_term")
        deaf = [cluster.client(leader) for _ in range(200)]
        for number, client in enumerate(deaf):
            client.send("GET", MAPS + ("?watch=1" if number % 2 else ""))
            expect(client.head()[0] == 200, "a client that reads nothing was refused")
        with Writers(cluster, 200) as writers:
            rate = greet(leader, 2_000, 10) / 10
        slow = statistics.quantiles(writers.seconds, n=100)[98] * 1e3
        print(f"  {rate:.0f} handshakes a second at the leader; 99 % of {len(writers.seconds)} writes took less than {slow:.0f} ms")
        expect(cluster.total("kagero_raft_term") == terms, "there was an election")
        expect(slow < 100, "that is more than 100 ms")
        expect(rate > 1_900, "this machine is too busy for 2,000 handshakes a second")


def main():
    checks = {check.__name__: check for check in [capture, loss, rotation, clocks, flood]}
    if not set(sys.argv[1:]) <= set(checks):
        sys.exit("expected some of: " + " ".join(checks))
    failed = []
    for name in sys.argv[1:] or checks:
        print(name)
        try:
            checks[name]()
        except (Broken, OSError, subprocess.TimeoutExpired) as problem:
            print(f"  FAILED: {problem}")
            failed.append(name)
    sys.exit("failed: " + " ".join(failed) if failed else 0)


if __name__ == "__main__":
    main()
