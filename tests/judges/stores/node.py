"""A real node with an object store, and the story that uses each of its calls."""

import json
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

SERVER = "--server=http://127.0.0.1:6443"
WAIT_SECONDS = 120
ANSWER = r"jsonpath={.metadata.annotations.kagero\.dev/backup-answer}"
# The file needs two parts.
SHOP = """
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: shop, annotations: {kagero.dev/backup: 1h, kagero.dev/backup-keep: "1"}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: db, namespace: shop}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  containers:
  - name: db
    image: none
    volumeMounts: [{name: data, mountPath: /data}]
    command: [sh, -ec]
    args:
    - cd $CONTAINER_SANDBOX_MOUNT_POINT/data; [ -e a ] || head -c 9000000 /dev/urandom >a; sha256sum a; exec sleep 600
"""


def until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(0.2)


def output_of(*command: str) -> str:
    """Repeats a command for the cluster until it succeeds and prints something."""
    deadline = time.monotonic() + WAIT_SECONDS
    while True:
        result = subprocess.run([*command, SERVER], capture_output=True, text=True, timeout=WAIT_SECONDS)
        if result.returncode == 0 and result.stdout:
            return result.stdout
        assert time.monotonic() < deadline, result
        time.sleep(0.5)


@contextmanager
def running(command: list[str], variables: dict[str, str]) -> Iterator[Path]:
    """Runs a server in a new folder, and gives its log."""
    log = Path(tempfile.mkdtemp(), "log")
    with log.open("w") as file:
        process = subprocess.Popen(command, cwd=log.parent, env=os.environ | variables, stdout=file, stderr=file)
    try:
        yield log
    except Exception as error:
        error.add_note(log.read_text()[-1500:])
        raise
    finally:
        process.kill()
        process.wait()


def node_command(url: str) -> list[str]:
    """A node with an empty disk."""
    disk = tempfile.mkdtemp()
    flags = "run --name n1 --cloud none --runtime process --seeds 127.0.0.1:7443 --snapshot-interval 1s"
    return [
        os.environ["KAGERO"],
        *flags.split(),
        "--snapshots",
        url,
        "--run-dir",
        f"{disk}/run",
        "--data-dir",
        f"{disk}/data",
    ]


def is_backed_up(request: str) -> bool:
    claim = ("-n", "shop", "pvc", "data")
    output_of("kubectl", "annotate", "--overwrite", *claim, f"kagero.dev/backup-request={request}")

    def answer() -> dict[str, str]:
        return dict(json.loads(output_of("kubectl", "get", *claim, "-o", ANSWER)))

    until("an answer", lambda: answer()["request"] == request)
    return "backup" in answer()


def save_and_restore(url: str, variables: dict[str, str]) -> None:
    kagero = os.environ["KAGERO"]
    Path("shop.yaml").write_text("---" + SHOP)
    with running(node_command(url), variables):
        uid = output_of("kubectl", "create", "namespace", "kept", "-o", "jsonpath={.metadata.uid}")
        output_of("kubectl", "apply", "--validate=false", "-f", "shop.yaml")
        checksum = output_of("kubectl", "logs", "-n", "shop", "db")
        # The store refuses the first. The third displaces the second, so that the store has to delete.
        assert [is_backed_up(f"kagero.dev/{number}") for number in (1, 2, 3)] == [False, True, True]
        output_of(kagero, "backup", "save")
        output_of("kubectl", "delete", "namespace", "shop")
        output_of(kagero, "backup", "restore", "--namespace", "shop")
        assert output_of("kubectl", "logs", "-n", "shop", "db") == checksum
    with running(node_command(url), variables):
        assert output_of("kubectl", "get", "namespace", "kept", "-o", "jsonpath={.metadata.uid}") == uid


def check_says(url: str, variables: dict[str, str], expected: str) -> None:
    with running(node_command(url), variables) as log:
        until("the check of the store", lambda: " its check" in log.read_text())
        assert any(" its check" in line and expected in line for line in log.read_text().splitlines()), expected
