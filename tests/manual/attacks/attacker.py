"""The client that attacks use. It has an administrator's rights, and counts the answers that it gets."""

import collections
import copy
import json
import threading
import time

from cluster import NODES, Broken, Client, expect

MERGE_PATCH = "application/merge-patch+json"
PODS = "/api/v1/namespaces/default/pods"
RETRY_AFTER_SECONDS = 1


def pod_spec(**fields):
    """The spec of a pod that only waits."""
    return {"terminationGracePeriodSeconds": 0, "containers": [{"name": "c", "image": "i", "command": ["sleep", "600"]}]} | fields


class Attacker:
    client_type = Client

    def __init__(self, cluster):
        self.cluster, self.leader = cluster, cluster.leader()
        self.follower = next((node for node in NODES if node != self.leader), self.leader)
        self.tls = cluster.tls
        self.codes, self.refusals, self.own = collections.Counter(), {}, threading.local()

    def connect(self, node=None):
        """A new connection, by default to the leader."""
        return self.client_type(node or self.leader, self.tls)

    def other_user(self) -> "Attacker":
        """The same client with the login of the user who must not be delayed."""
        other = copy.copy(self)
        other.tls, other.own = self.cluster.other_tls, threading.local()
        return other

    def ask(self, method, path, body="", content_type="application/json", headers="", node=None):
        """Returns the status code and the answer; the code is 0 if the connection broke. Each thread keeps its own connections.

        `body` is text, bytes, or a value for JSON. Each line of `headers` ends with CR LF.
        """
        if not isinstance(body, (str, bytes)):
            body = json.dumps(body, separators=(",", ":"))
        clients, node = vars(self.own), node or self.leader
        try:
            client = clients.pop(node, None) or self.connect(node)
            client.headers = f"Host: localhost\r\nContent-Type: {content_type}\r\n{headers}"
            code, answer = client.ask(method, path, body)
            if code < 400:
                clients[node] = client
        except (OSError, Broken) as error:
            code, answer = 0, str(error).encode()
        self.codes[code] += 1
        if not 200 <= code < 400:
            self.refusals.setdefault(code, answer[:300].decode(errors="replace"))
        return code, answer

    def must(self, *request, **options):
        """Like `ask`, for a request that an attack depends on. Returns the decoded answer.

        A node may delay the attacker with 429 for as long as it likes, so this repeats the request until the judge ends the attack.
        """
        code, answer = self.ask(*request, **options)
        while code == 429:
            time.sleep(RETRY_AFTER_SECONDS)
            code, answer = self.ask(*request, **options)
        expect(200 <= code < 300, f"{request[0]} {request[1][:100]}: {code} {answer[:500]}")
        return json.loads(answer)

    def repeat(self, action, times, threads=8, seconds=20):
        """Calls `action` with each number below `times`, in several threads. Starts no call after `seconds`."""
        end, numbers, errors = time.monotonic() + seconds, iter(range(times)), []

        def work():
            try:
                for number in numbers:
                    if errors or time.monotonic() > end:
                        return
                    action(number)
            except Exception as error:
                errors.append(error)

        workers = [threading.Thread(target=work) for _ in range(threads)]
        for worker in workers:
            worker.start()
        for worker in workers:
            worker.join()
        if errors:
            raise errors[0]


def make_privileged(attacker: Attacker) -> None:
    """Allows the pods that Pod Security refuses by default, such as those whose probes name a host."""
    privileged = {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "privileged"}}}
    attacker.must("PATCH", "/api/v1/namespaces/default", privileged, MERGE_PATCH)
