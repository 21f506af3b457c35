"""Changes objects until it is ended, and notes each acknowledged change in a log. Or checks a cluster against that log.

It applies ConfigMaps, deletes each third one, and counts in a Secret and in a Lease. Each count is conditional on the
version that was read, as with a lock. So a number that is acknowledged twice shows that the state went back, even if
later writes cover that up. A change without an answer may have happened or not.
"""

import argparse
import http.client
import itertools
import json
import ssl
import sys
import time
from pathlib import Path
from typing import Any

MAPS = "/api/v1/namespaces/written/configmaps"
COUNTERS = {
    "Secret": "/api/v1/namespaces/written/secrets/count",
    "Lease": "/apis/coordination.k8s.io/v1/namespaces/written/leases/count",
}
ANSWER_SECONDS = 30
RETRY_SECONDS = 0.2


class NotAcknowledged(Exception):
    pass


class Api:
    """Asks one server until it fails, and then the next."""

    def __init__(self, keys: Path, hosts: list[str]) -> None:
        tls = ssl.create_default_context(cafile=keys / "ca.crt")
        tls.load_cert_chain(keys / "admin.crt", keys / "admin.key")
        self.connections = itertools.cycle(
            http.client.HTTPSConnection(host, 6443, timeout=ANSWER_SECONDS, context=tls) for host in hosts
        )
        self.connection = next(self.connections)

    def call(self, method: str, path: str, body: object = None) -> Any:
        headers = {"Content-Type": "application/apply-patch+yaml" if method == "PATCH" else "application/json"}
        try:
            self.connection.request(method, path, json.dumps(body) if body else None, headers)
            response = self.connection.getresponse()
            text = response.read().decode()
            if response.status < 300:
                return json.loads(text)
        except (OSError, http.client.HTTPException) as error:
            text = repr(error)
        self.connection.close()
        self.connection = next(self.connections)
        raise NotAcknowledged(f"{method} {path}: {text}")


def count_of(counter: Any) -> int:
    return int(counter["metadata"]["annotations"]["count"])


def write(api: Api, path: Path, counters: list[str], pause_seconds: float) -> None:
    with path.open("a", buffering=1) as log:
        for turn in itertools.count():
            name = str(time.time_ns())
            body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"name": name}}
            try:
                api.call("PATCH", f"{MAPS}/{name}?fieldManager=writer", body)
                log.write(f"applied {name}\n")
                if turn % 3 == 1:
                    log.write(f"deleting {name}\n")
                    api.call("DELETE", f"{MAPS}/{name}")
                    log.write(f"deleted {name}\n")
                for kind in counters:
                    counter = api.call("GET", COUNTERS[kind])
                    counter["metadata"]["annotations"]["count"] = str(count_of(counter) + 1)
                    api.call("PUT", COUNTERS[kind], counter)
                    log.write(f"{kind} {count_of(counter)}\n")
                time.sleep(pause_seconds)
            except NotAcknowledged as error:
                print(error, file=sys.stderr)
                time.sleep(RETRY_SECONDS)


def losses(api: Api, path: Path, counters: list[str]) -> list[str]:
    """The writer must have ended."""
    lines = [line.split() for line in path.read_text().splitlines()]

    def noted(verb: str) -> list[str]:
        return [value for first, value in lines if first == verb]

    found = []
    present = {item.get("data", {}).get("name") for item in api.call("GET", MAPS)["items"]}
    if lost := set(noted("applied")) - set(noted("deleting")) - present:
        found.append(f"{len(lost)} applied ConfigMaps are lost, first {min(lost)}")
    if back := set(noted("deleted")) & present:
        found.append(f"{len(back)} deleted ConfigMaps are back, first {min(back)}")
    for kind in counters:
        items = api.call("GET", COUNTERS[kind].removesuffix("/count"))["items"]
        counts = [*map(int, noted(kind)), sum(map(count_of, items)) + 1]
        found += [f"the {kind} went back from {a} to {b - 1}" for a, b in itertools.pairwise(counts) if b <= a]
    return found + [f"too few writes: no `{verb}` in the log" for verb in ["deleted", *counters] if not noted(verb)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("action", choices=["write", "losses"])
    parser.add_argument("hosts", nargs="+")
    parser.add_argument("--keys", type=Path, required=True, help="a folder from `split_kubeconfig`")
    parser.add_argument("--log", type=Path, required=True)
    parser.add_argument("--counters", nargs="+", choices=COUNTERS, required=True)
    parser.add_argument("--pause", type=float, default=0, help="seconds between two turns")
    options = parser.parse_args()
    api = Api(options.keys, options.hosts)
    if options.action == "write":
        write(api, options.log, options.counters, options.pause)
    else:
        try:
            print("; ".join(losses(api, options.log, options.counters)) or "none")
        except NotAcknowledged as error:
            sys.exit(str(error))


if __name__ == "__main__":
    main()
