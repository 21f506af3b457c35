"""What the modules of all clouds share: the settings, the first boot and the guards."""

import functools
import http.server
import json
import threading

import yaml
from tofu import BATCH, IPV6, REQUIRED, Json, Module, run

INPUTS: Json = BATCH | {
    "cloud": "gcp",
    "archive_sha256": None,
    "architecture": "amd64",
    "settings": [],
    "pools": {"large": "0-2"},
    "batch_machines": 100,
    "ipv6_only": False,
    "addresses": ["10.0.0.20", "10.0.0.21", "10.0.0.22", "10.0.0.23"],
    "worker_seeds": ["10.0.0.20"],
    "snapshots": "gs://bucket/kagero",
    "fixed": {"region": "here"},
}


def boot_data(module: Module, kind: str) -> Json:
    return json.loads(module.tofu("output", "-json", kind))


def files(module: Module, kind: str) -> Json:
    text = boot_data(module, kind)["user_data"]
    (module.folder / kind).write_text(text)
    run("cloud-init", "schema", "-c", module.folder / kind)
    return {file["path"].split("/")[-1]: file["content"] for file in yaml.safe_load(text)["write_files"]}


def check_common_formats() -> None:
    run("cloud-init", "schema", "-c", "deploy/cloud-init.yaml")
    run("tofu", "fmt", "-check", "-diff", "-recursive", "deploy/cloud")


def check_common_settings_and_that_workers_get_no_secret() -> None:
    module = Module("common")
    module.apply(INPUTS | {"settings": ["dns-upstream:", "  - 10.0.0.2", "manifests: /m"]})
    member, worker = files(module, "member"), files(module, "worker")
    shared = {"cloud": "gcp", "dns-upstream": ["10.0.0.2"]}
    assert yaml.safe_load(worker["settings"]) == shared
    assert yaml.safe_load(member["settings"]) == shared | {
        "manifests": "/m",
        "machines": {"main": 4, "batch": "0-100", "large": "0-2"},
        "snapshots": "gs://bucket/kagero",
        "auto-recover": True,
    }
    assert member["secret"] == REQUIRED["secret"]
    assert "--seeds '10.0.0.20,10.0.0.21,10.0.0.22'" in member["kagero"]
    assert worker["token"] == "join-token\n" and "new-secret" not in str(worker)

    # A node refuses a key that is there twice.
    own = ["cloud: auto", "snapshots: s3://own", "machines: {main: 1}"]
    module.apply(INPUTS | {"settings": own})
    assert files(module, "member")["settings"].splitlines() == own


def check_common_guards() -> None:
    module = Module("common")
    module.apply(INPUTS)
    for change, error in [
        ({"fixed": {"region": "there"}}, "replace all machines"),
        (IPV6, "replace all machines"),
        ({"ipv6_only": True}, "your IPv6 range"),
        (IPV6 | {"archive_url": "https://github.com/me/kagero/releases/kagero.tar.gz"}, "cannot reach github.com"),
        (IPV6 | {"settings": ["manifests: https://api.github.com/repos/me/a/tarball"]}, "cannot reach github.com"),
        ({"archive_url": "kagero-1-linux-arm64.tar.gz"}, "not for amd64"),
        ({"archive_sha256": "abc"}, "64 digits"),
    ]:
        module.set(INPUTS | change)
        module.tofu("plan", error=error)


def check_common_startup_script_installs_an_ipv6_worker_once() -> None:
    module = Module("common")
    folder = module.folder
    (folder / "kagero").write_text("#!/bin/sh\n")
    archive = folder / "kagero.tar.gz"
    run("tar", "-czf", archive, "-C", folder, "kagero", "-C", "../..", "install.sh")
    checksum = run("sha256sum", archive)[:64]
    module.apply(INPUTS | IPV6 | {"worker_seeds": ["fd00:1::1"], "archive_sha256": checksum})
    (folder / "startup").write_text(boot_data(module, "worker")["startup_script"])
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=folder)
    server = http.server.HTTPServer(("127.0.0.1", 8000), handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    machine = """
        for folder in /etc /opt /run /usr/local /var/lib; do mount -t tmpfs empty $folder; done
        hostname I-0123.a.long.domain
        ip address add fd00:1::2/64 dev eth0 nodad
        install -D /dev/null /run/systemd/network/10-eth0.network
        timeout 120 sh "$0" >&2
        grep -q IPv6AcceptRA=yes /etc/systemd/network/10-eth0.network.d/kagero.conf
        echo renewed >/etc/kagero/token
        sh "$0"
        grep -q renewed /etc/kagero/token
        cat /etc/kagero/config.yaml
    """
    config = run("unshare", "--mount", "--uts", "sh", "-ec", machine, folder / "startup")
    assert yaml.safe_load(config) == {
        "token": "/etc/kagero/token",
        "name": "kagero-batch-i-0123",
        "listen": "[fd00:1::2]:7443",
        "api": "[fd00:1::2]:6443",
        "seeds": ["[fd00:1::1]:7443"],
        "cloud": "gcp",
        "pod-cidr": "fd00:42::/56",
        "service-cidr": "fd00:43::/112",
    }, config
