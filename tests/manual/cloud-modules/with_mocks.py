"""Plans the modules with `tofu test`. The real providers validate the arguments, and mocks stand for the clouds.

A mock does not know which change replaces a resource. So these checks allow only changes that they name.
"""

import base64
import json
from pathlib import Path

from tofu import BATCH, CHANGED, IPV6, Json, Module, changes, planned


def ssh_key(byte: bytes) -> str:
    return "ssh-ed25519 " + base64.b64encode(b"\0\0\0\x0bssh-ed25519\0\0\0\x20" + byte * 32).decode()


NEEDED: Json = {
    "aws": {"create_network": True},
    "azure": {"ssh_key": ssh_key(b"a")},
    "gcp": {"project": "my-project", "zone": "asia-northeast1-b"},
}


def plans(cloud: str, *steps: tuple[str, Json], released: bool = False) -> list[Json]:
    """Runs steps of `plan` or `apply` with their variables. Returns the result of each `plan`."""
    module = Module(cloud, released)
    module.set(NEEDED[cloud])
    assert json.loads(module.tofu("validate", "-json"))["diagnostics"] == []
    text = Path(__file__).with_name(f"{cloud}.hcl").read_text()
    for number, (command, variables) in enumerate(steps):
        lines = "".join(f"{name} = {json.dumps(value)}\n" for name, value in variables.items())
        text += f'run "step{number}" {{\ncommand = {command}\nvariables {{\n{lines}}}\n}}\n'
    (module.folder / "steps.tftest.hcl").write_text(text)
    output = module.tofu("test", "-json", "-verbose").splitlines()
    return [changes(json.loads(line)["test_plan"]) for line in output if '"test_plan"' in line]


def column(plan: Json, resource: str, name: str) -> list[object]:
    return [each[name] for each in planned(plan, resource)]


def differences(old: Json, new: Json) -> set[str]:
    """The resources of one plan that another defines otherwise. Actions mislead, since mocks invent new ids."""
    return {address.split("[")[0] for address in old if old[address]["after"] != new[address]["after"]}


def differences_from_release(cloud: str, variables: Json) -> set[str]:
    """The resources that the same variables define otherwise than in the released module, or not at all."""
    [old], [new] = (plans(cloud, ("plan", variables), released=released) for released in (True, False))
    assert old.keys() <= new.keys(), old.keys() - new.keys()
    return differences(old, new)


def check_azure_with_mocks() -> None:
    node, workers = "azurerm_linux_virtual_machine.node", "azurerm_linux_virtual_machine_scale_set.batch"
    timer = "azurerm_logic_app_action_custom.start"
    close, zoneless, same, later = plans(
        "azure",
        ("plan", CHANGED | BATCH | {"batch_nat_gateway": True}),
        ("plan", {"zones": [], "backups": False, "timer_minutes": 0}),
        ("apply", BATCH),
        ("plan", BATCH),
        ("plan", CHANGED | BATCH | {"ssh_key": ssh_key(b"b"), "kept_off": ["kagero-2"]}),
    )
    assert column(close, node, "zone") == ["1"] * 3
    assert planned(close, node)[0]["source_image_reference"][0]["sku"] == "13-arm64"
    [disk], [workers_disk] = (planned(close, each)[0]["os_disk"] for each in (node, workers))
    assert (disk["storage_account_type"], disk["disk_size_gb"], workers_disk["disk_size_gb"]) == (
        "StandardSSD_LRS",
        50,
        40,
    )
    assert column(zoneless, node, "zone") == [None] * 3
    assert (
        not planned(zoneless, timer) + planned(zoneless, workers) + planned(zoneless, "azurerm_storage_account.backups")
    )
    assert column(later, node, "zone") == ["1", "2", "3"]
    assert len(set(column(later, node, "size"))) == 3
    assert column(later, timer, "name") == ["start-kagero-1", "start-kagero-3"]
    assert column(later, workers, "tags") == [{"kagero-pool": "batch"}]
    changed = differences(same, later)
    assert changed == {workers, timer}, changed


def check_azure_keeps_the_released_resources() -> None:
    changed = differences_from_release("azure", {"bucket": "released", "size": "Standard_D4as_v5"})
    assert changed == {"azurerm_linux_virtual_machine.node", "azurerm_role_definition.kagero"}, changed


def check_gcp_with_mocks() -> None:
    node, timer = "google_compute_instance.node", "google_cloud_scheduler_job.start"
    change = CHANGED | BATCH | {"zone": "asia-northeast1-c", "kept_off": ["kagero-2"]}
    same, later = plans("gcp", ("apply", BATCH), ("plan", BATCH), ("plan", change))
    assert column(later, node, "zone") == [f"asia-northeast1-{zone}" for zone in "bac"]
    assert column(later, node, "machine_type") == ["e2-small", "n2d-highcpu-2", "e2-small"]
    assert planned(later, node)[0]["metadata"]["kagero-notice-seconds"] == "120"
    assert planned(later, node)[0]["boot_disk"][0]["initialize_params"][0]["type"] == "pd-balanced"
    [disk] = planned(later, "google_compute_instance_template.batch")[0]["disk"]
    assert (disk["disk_type"], disk["disk_size_gb"]) == ("hyperdisk-balanced", 40)
    [bucket] = planned(later, "google_storage_bucket.backups")
    assert bucket["soft_delete_policy"][0]["retention_duration_seconds"] == 0
    assert column(later, "google_project_iam_custom_role.kagero", "role_id") != ["kagero"]
    targets = [job["http_target"][0]["uri"].split("northeast1-")[1] for job in planned(later, timer)]
    assert targets == ["b/instances/kagero-1/start", "c/instances/kagero-3/start"]
    changed = differences(same, later)
    assert changed == {"google_compute_instance_template.batch", timer}, changed


def check_gcp_with_ipv6_and_arm_close_together() -> None:
    variables = CHANGED | BATCH | IPV6
    [plan] = plans("gcp", ("apply", variables), ("plan", variables))
    assert column(plan, "google_compute_instance.node", "zone") == ["asia-northeast1-b"] * 3
    for node in planned(plan, "google_compute_instance.node"):
        [interface] = node["network_interface"]
        assert interface["ipv6_access_config"] and not interface["access_config"]
        disk = node["boot_disk"][0]["initialize_params"][0]
        assert (disk["image"], disk["type"]) == ("debian-cloud/debian-13-arm64", "hyperdisk-balanced")
        assert disk["size"] == 50
    assert not planned(plan, "google_compute_router_nat.batch")


def check_gcp_keeps_the_released_resources() -> None:
    changed = differences_from_release("gcp", {"bucket": "released", "machine_type": "e2-medium"})
    expected = {
        "google_compute_instance.node",
        "google_project_iam_custom_role.kagero",
        "google_storage_bucket.backups",
    }
    assert changed == expected, changed


def check_aws_with_ipv6() -> None:
    """moto ignores an instance's fixed IPv6 address."""
    [plan] = plans("aws", ("plan", BATCH | IPV6 | {"bucket": "backups"}))
    assert not planned(plan, "aws_eip.node")
    assert column(plan, "aws_instance.node", "associate_public_ip_address") == [False] * 3
    user_data = planned(plan, "aws_instance.node")[0]["user_data"]
    assert "--seeds '2001:db8::14,2001:db8:0:1::15,2001:db8:0:2::16'" in user_data
    assert "s3.dualstack.eu-west-1" in user_data
