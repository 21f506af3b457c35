"""The commands of driver.rs, carried out with Google's SDK."""

from __future__ import annotations

from typing import Any

from google.api_core.exceptions import GoogleAPICallError
from google.auth.compute_engine import _metadata
from google.auth.transport.requests import Request
from google.cloud import compute_v1, resourcemanager_v3, secretmanager
from google.oauth2.credentials import Credentials
from googleapiclient.http import _should_retry_response
from wire import Recorder

ZONE = {"project": "p", "zone": "europe-west1-b"}
GROUP = {**ZONE, "instance_group_manager": "batch"}
OUTCOMES = {
    "notFound": "Deleted",
    "ZONE_RESOURCE_POOL_EXHAUSTED": "capacity",
    "QUOTA_EXCEEDED": "quota",
    "quotaExceeded": "quota",
}


class Gcp:
    Error = GoogleAPICallError

    def __init__(self, recorder: Recorder) -> None:
        def client(kind: Any) -> Any:
            options = {"api_endpoint": recorder.stand_in(f"https://{kind.DEFAULT_ENDPOINT}")}
            return kind(credentials=Credentials(self.login("")), transport="rest", client_options=options)

        # The SDK reads the variable GCE_METADATA_HOST into this name when it is imported.
        server = recorder.stand_in(f"http://{_metadata._GCE_DEFAULT_HOST}")
        _metadata._GCE_METADATA_HOST = server.removeprefix("http://")
        self.instances = client(compute_v1.InstancesClient)
        self.groups = client(compute_v1.InstanceGroupManagersClient)
        self.operations = client(compute_v1.ZoneOperationsClient)
        self.projects = client(resourcemanager_v3.ProjectsClient)
        self.vault = client(secretmanager.SecretManagerServiceClient)

    def outcome_of(self, error: Any) -> str:
        if _should_retry_response(error.code, error.response.content):
            return "throttled"
        return OUTCOMES[error.errors[0]["reason"]]

    def metadata(self, path: str) -> str:
        return _metadata.get(Request(), f"instance/{path}")

    def id(self) -> str:
        self.login("")
        assert self.metadata("attributes/kagero-notice-seconds") == "120"
        assert self.metadata("machine-type").endswith("/e2-small")
        zone = self.metadata("zone").split("/")[-1]
        return f"gce://{_metadata.get_project_id(Request())}/{zone}/{self.metadata('name')}"

    def public(self) -> list[str]:
        return [self.metadata("network-interfaces/0/access-configs/0/external-ip")]

    def notice(self) -> bool:
        return self.metadata("preempted") == "TRUE" or self.metadata("maintenance-event") != "NONE"

    def status(self) -> str:
        return {"RUNNING": "Exists", "TERMINATED": "Stopped"}[self.instances.get(**ZONE, instance="n1").status]

    def list(self, power: str) -> list[str]:
        request = {"project": "p", "max_results": 500, "return_partial_success": True}
        zones = [*self.instances.aggregated_list({**request, "filter": "labels.kagero-pool:*"})]
        for _, zone in self.groups.aggregated_list(request):
            for group in zone.instance_group_managers:
                assert group.all_instances_config.properties.labels["kagero-pool"] == "batch"
        status = {"On": "RUNNING", "Off": "TERMINATED"}.get(power)
        return [vm.name for _, zone in zones for vm in zone.instances if vm.status == status]

    def wait(self, operation: Any) -> str:
        operation = self.operations.get(**ZONE, operation=operation.name)
        assert operation.status == compute_v1.Operation.Status.DONE
        return OUTCOMES[operation.error.errors[0].code] if operation.error else "Yes"

    def start(self, power: str, count: int = 0) -> str:
        names = self.list(power)
        if power == "Awaited":
            members = [*self.groups.list_managed_instances(**GROUP)]
            return OUTCOMES[members[0].last_attempt.errors.errors[0].code]
        if power == "Placeholder":
            return self.wait(self.groups.resize_unary(**GROUP, size=self.groups.get(**GROUP).target_size + count))
        [outcome] = {self.wait(self.instances.start_unary(**ZONE, instance=name)) for name in names}
        return outcome

    def stop(self, power: str, count: int = 0) -> int:
        names = self.list(power)
        if power == "Awaited":
            names = [vm.instance.split("/")[-1] for vm in self.groups.list_managed_instances(**GROUP)][:count]
        if names[0].startswith("n"):
            for name in names:
                self.instances.stop_unary(**ZONE, instance=name)
        else:
            urls = [f"zones/{ZONE['zone']}/instances/{name}" for name in names]
            body = {"instances": urls, "skip_instances_on_validation_error": True}
            request = {**GROUP, "instance_group_managers_delete_instances_request_resource": body}
            self.wait(self.groups.delete_instances_unary(request))
        return len(names)

    def denied(self) -> list[str]:
        self.list("On")
        names = [f"compute.instances.{verb}" for verb in ("get", "list", "start", "stop")]
        names.append("compute.zoneOperations.get")
        granted = self.projects.test_iam_permissions(resource="projects/p", permissions=names).permissions
        return [name for name in names if name not in granted]

    def login(self, _host: str) -> str:
        return _metadata.get_service_account_token(Request())[0]

    def secret(self, _address: str, text: str) -> str:
        name = self.vault.secret_path("safe", "kagero")
        self.vault.add_secret_version(parent=name, payload={"data": text.encode()})
        return self.vault.access_secret_version(name=f"{name}/versions/latest").payload.data.decode()
