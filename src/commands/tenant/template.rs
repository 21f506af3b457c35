//! A tenant's objects on the host.
//!
//! Each member is a Deployment with a claim. The pods of a StatefulSet are killed when the host has no leader for 10 s,
//! which would stop all tenants with it; and they cannot have ports of their own.

use kagero_records::tenants::{ATTEMPT, Spec};
use serde_json::{Value, json};

use crate::address::Door;
use crate::host::Host;
use crate::network::{self, API, PEER, Ports, with_port};
use crate::objects::{BUDGETS, DEPLOYMENTS, Kind, SECRETS, SERVICES, STATEFUL_SETS, kind_of};
use crate::plan::{CONFIG, FILE_PREFIX, Plan, VARIABLE_PREFIX, manifest_key};
use crate::record::{
    Member, Name, PORTS, RECORD, ROLE_LABEL, Record, SECRET, Stored, TENANT_LABEL, Tenant,
};
use crate::{address, digest, token};

const IMAGE_QUOTA: &str = "KAGERO_IMAGE_QUOTA";
pub const MEMBERS_MAX: usize = 3;
/// The roles of objects.
pub const MEMBER: &str = "member";
pub const NESTED: &str = "nested";
pub const PLAN: &str = "plan";
pub const INPUTS: &str = "inputs";
pub const TRIAL: &str = "trial";
/// The label with a member's name.
pub const MEMBER_LABEL: &str = "kagero.dev/tenant-member";
/// The label that tells which template a pod was made from.
pub const REVISION_LABEL: &str = "kagero.dev/tenant-revision";
const SETTINGS_FOLDER: &str = "/etc/kagero";
const USER: u32 = 65_532;
const PRIORITY_CLASS: &str = "kagero-tenant";
/// Above the usual classes of workloads, and below those of the system.
pub const PRIORITY: i64 = 1_000_000;
/// Enough for a member with a small state, also while it starts.
const REQUESTS_DEFAULT: [(&str, &str); 2] = [("cpu", "25m"), ("memory", "32Mi")];

/// All its objects but its namespace and the Secrets that it is made from. Until the host has assigned the ports, there are no pods.
pub fn objects(tenant: &Tenant, stored: &Stored, host: &Host, ports: Option<&Ports>) -> Vec<Value> {
    let Tenant { name, record, .. } = tenant;
    let mut data = stored.to_data();
    if let Some(ports) = ports {
        data[PORTS] = json!(ports).to_string().into();
    }
    let stored = object(name, "v1/ConfigMap", RECORD, json!({"data": data}));
    let mut objects = vec![with_role(RECORD, stored), priority_class()];
    objects.extend(network::services(name, ports));
    let Some(ports) = ports else {
        return objects;
    };
    // Whoever writes the record must not get an address that the host does not offer.
    let door = Some(record.door).filter(|it| it.on(host) == *it);
    objects.extend(door.and_then(|door| network::door_service(name, door, ports)));
    objects.push(network::policy(name, host, ports));
    for (index, member) in record.members.iter().enumerate() {
        let claim = object(
            name,
            "v1/PersistentVolumeClaim",
            &claim_name(index, member.disk),
            json!({"spec": claim("1Gi")}),
        );
        objects.push(with_role(MEMBER, claim));
        let spec = json!({
            "replicas": 1,
            "revisionHistoryLimit": 0,
            "strategy": {"type": "Recreate"},
            "selector": {"matchLabels": {MEMBER_LABEL: member_name(index)}},
            "template": member.pod,
        });
        objects.push(object(
            name,
            "apps/v1/Deployment",
            &member_name(index),
            json!({"spec": spec}),
        ));
    }
    // A budget for members that share a machine would block its drain for ever.
    if record.size > 1 && record.is_spread {
        let spec = json!({"minAvailable": record.size - 1, "selector": {"matchLabels": {ROLE_LABEL: MEMBER}}});
        objects.push(object(
            name,
            "policy/v1/PodDisruptionBudget",
            "members",
            json!({"spec": spec}),
        ));
    }
    if record.nested > 0 && record.is_founded {
        let token = token::sign(tenant, NESTED, "nested-*");
        objects.push(secret(
            name,
            NESTED,
            json!({"token": token, CONFIG: nested_settings(tenant)}),
        ));
        let spec = json!({
            "replicas": record.nested,
            "serviceName": NESTED,
            "podManagementPolicy": "Parallel",
            "selector": {"matchLabels": {ROLE_LABEL: NESTED}},
            "template": nested_pod(tenant, ports),
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim("20Gi")}],
        });
        objects.push(object(
            name,
            "apps/v1/StatefulSet",
            NESTED,
            json!({"spec": spec}),
        ));
    }
    objects
}

/// The objects that other options would give a tenant. Claims are not among them: they go at the end of a rollout.
pub fn unwanted(record: &Record, objects: &[Value]) -> Vec<(Kind, String)> {
    let others = [
        (BUDGETS, "members"),
        (STATEFUL_SETS, NESTED),
        (SECRETS, NESTED),
    ];
    // The host may offer an address again.
    let door = (record.door == Door::Machines).then_some((SERVICES, "address"));
    let others = others.into_iter().chain(door);
    let members = (0..MEMBERS_MAX).map(|index| (DEPLOYMENTS, member_name(index)));
    let is_wanted = |(kind, name): &(Kind, String)| {
        let mut objects = objects.iter();
        objects.any(|it| kind_of(it) == *kind && crate::name_of(it) == name)
    };
    members
        .chain(others.map(|(kind, name)| (kind, name.to_owned())))
        .filter(|it| !is_wanted(it))
        .collect()
}

pub fn member_name(index: usize) -> String {
    format!("member-{}", index + 1)
}

pub fn claim_name(index: usize, disk: u32) -> String {
    format!("{}-disk-{disk}", member_name(index))
}

pub fn namespace(name: &Name) -> Value {
    let metadata = json!({"name": name.namespace(), "labels": {TENANT_LABEL: name.to_string()}});
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
}

pub fn tenant(name: &Name, spec: &Spec) -> Value {
    json!({"apiVersion": "kagero.dev/v1", "kind": "Tenant", "metadata": {"name": name.as_str()}, "spec": spec})
}

fn priority_class() -> Value {
    json!({
        "apiVersion": "scheduling.k8s.io/v1",
        "kind": "PriorityClass",
        "metadata": {"name": PRIORITY_CLASS},
        "description": "For the members of tenants.",
        "value": PRIORITY,
    })
}

pub fn plan(tenant: &Name, name: &str, plan: &Plan) -> Value {
    let mut secret = secret(tenant, name, json!(plan.to_data()));
    secret["immutable"] = json!(true);
    with_role(PLAN, secret)
}

/// Where a member is reached, and where it looks for the others.
pub fn addresses(member: &Member) -> Vec<&str> {
    let arguments = crate::items(&member.pod["spec"]["containers"][0]["args"])
        .iter()
        .map(crate::text);
    let own = arguments.filter(|it| it.starts_with("--advertise") || it.starts_with("--seeds"));
    own.chain([crate::text(
        &member.pod["metadata"]["annotations"]["kagero.dev/tenant-address"],
    )])
    .collect()
}

pub fn secret(tenant: &Name, name: &str, data: Value) -> Value {
    object(tenant, "v1/Secret", name, json!({"stringData": data}))
}

/// `kind` begins with its API version, as in `apps/v1/Deployment`.
pub fn object(tenant: &Name, kind: &str, name: &str, mut body: Value) -> Value {
    let (version, kind) = kind.rsplit_once('/').expect("each caller names a version");
    body["apiVersion"] = json!(version);
    body["kind"] = json!(kind);
    body["metadata"]["name"] = json!(name);
    body["metadata"]["labels"][TENANT_LABEL] = json!(tenant.to_string());
    body
}

pub fn with_role(role: &str, mut object: Value) -> Value {
    object["metadata"]["labels"][ROLE_LABEL] = json!(role);
    object
}

pub fn member(tenant: &Tenant, host: &Host, ports: &Ports, index: usize, disk: u32) -> Member {
    let Tenant {
        name, record, plan, ..
    } = tenant;
    let claim = claim_name(index, disk);
    let has_ipv6 = host.ranges.iter().any(|range| range.contains(':'));
    let any = if has_ipv6 { "[::]" } else { "0.0.0.0" };
    let advertised = |port| ports.advertised(record, host, port, index, "$(HOST_IP)");
    // A new pod's first packets are dropped until its policy is loaded, which costs a second.
    let seeds = match record.size {
        1 => format!("127.0.0.1:{}", PEER.number),
        size => ports.seeds(size),
    };

    let mut variables = Vec::new();
    for key in plan.variables.keys() {
        let source = json!({"name": record.plan, "key": format!("{VARIABLE_PREFIX}{key}")});
        variables.push(json!({"name": key, "valueFrom": {"secretKeyRef": source}}));
    }
    variables.push(field("HOST_IP", "status.hostIP"));
    // The images lie on the host's disks. Unlike a flag, a variable does not stop a release that lacks the setting.
    if !plan.settings.contains_key("image-quota") && !plan.variables.contains_key(IMAGE_QUOTA) {
        variables.push(json!({"name": IMAGE_QUOTA, "value": "10Gi"}));
    }
    if index == 0 {
        // Not in the template, so that taking it back restarts nothing.
        let source = json!({"name": RECORD, "key": "init"});
        variables.push(json!({"name": "KAGERO_INIT", "valueFrom": {"configMapKeyRef": source}}));
    }

    let mut files = vec![json!({"key": CONFIG, "path": CONFIG})];
    files.extend(
        plan.files
            .keys()
            .map(|it| json!({"key": format!("{FILE_PREFIX}{it}"), "path": it})),
    );
    let sources =
        json!([{"secret": {"name": SECRET}}, {"secret": {"name": record.plan, "items": files}}]);
    let mut volumes = vec![
        (
            SETTINGS_FOLDER,
            json!({"name": "settings", "projected": {"defaultMode": 0o440, "sources": sources}}),
        ),
        (
            "/data",
            json!({"name": "data", "persistentVolumeClaim": {"claimName": claim}}),
        ),
    ];
    let add_ons = crate::add_ons::folder(&plan.manifests);
    if !plan.manifests.is_empty() {
        let paths = plan.manifests.keys();
        let items: Vec<_> = paths
            .map(|it| json!({"key": manifest_key(it), "path": it}))
            .collect();
        let source = json!({"secretName": record.plan, "items": items});
        volumes.push((&add_ons, json!({"name": "manifests", "secret": source})));
    }

    let mut requests: Value = REQUESTS_DEFAULT.into_iter().collect();
    for (resource, amount) in &tenant.placement.requests {
        requests[resource] = json!(amount);
    }
    let named_ports =
        [API, PEER].map(|port| json!({"name": port.name_for(index), "containerPort": port.number}));
    let container = json!({
        "args": [
            "run",
            "--runtime=none",
            "--require-init",
            format!("--config={SETTINGS_FOLDER}/{CONFIG}"),
            format!("--secret={SETTINGS_FOLDER}/{SECRET}"),
            format!("--name={}", member_name(index)),
            format!("--machine-id={name}.{claim}"),
            format!("--listen={any}:{}", PEER.number),
            format!("--api={any}:{}", API.number),
            format!("--advertise={}", advertised(PEER)),
            format!("--advertise-api={}", advertised(API)),
            format!("--seeds={seeds}"),
            format!("--voters={}", record.size),
            "--data-dir=/data",
            // The journal must be in memory that outlives the container. `kubectl drain` refuses a pod with an emptyDir.
            "--run-dir=/dev/shm/kagero",
        ],
        "env": variables,
        "ports": named_ports,
        "resources": {"requests": requests, "limits": {"memory": record.memory}},
        "startupProbe": startup_probe(),
    });
    let container = with_cpu_limit(tenant, container);
    let mut pod = confine(pod(tenant, MEMBER, container, &volumes));
    let others = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {ROLE_LABEL: MEMBER}}});
    pod["spec"]["affinity"]["podAntiAffinity"] = if record.is_spread {
        json!({"requiredDuringSchedulingIgnoredDuringExecution": [others]})
    } else {
        json!({"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "podAffinityTerm": others}]})
    };
    pod["spec"]["priorityClassName"] = json!(PRIORITY_CLASS);
    if record.size > 1 {
        pod["spec"]["topologySpreadConstraints"] = json!([{
            "topologyKey": "topology.kubernetes.io/zone",
            "maxSkew": 1,
            "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": {"matchLabels": {ROLE_LABEL: MEMBER}},
        }]);
    }
    let address = address::lasting(record, ports, API);
    pod["metadata"]["labels"][MEMBER_LABEL] = json!(member_name(index));
    pod["metadata"]["annotations"] = json!({
        "kagero.dev/shm-size": record.memory,
        "kagero.dev/tenant-address": address.map_or(format!("*:{}", ports.shared(API)), |it| it.to_string()),
        "kagero.dev/tenant-members": record.size.to_string(),
        "kagero.dev/tenant-version": record.version(),
    });
    Member {
        disk,
        pod: with_revision(pod),
    }
}

/// A pod that succeeds if the image can be pulled, runs here, and knows the flags of a member.
pub fn trial(tenant: &Tenant, attempt: &str) -> Value {
    let container = json!({
        "args": ["run", "--runtime=none", "--require-init", "--help"],
        "resources": {"requests": {"cpu": "1m", "memory": "1Mi"}, "limits": {"memory": "128Mi"}},
    });
    // A quota may ask each pod for a limit.
    let container = with_cpu_limit(tenant, container);
    let mut pod = confine(pod(tenant, TRIAL, container, &[]));
    pod["spec"]["restartPolicy"] = json!("Never");
    pod["metadata"]["annotations"] = json!({ATTEMPT: attempt});
    object(&tenant.name, "v1/Pod", TRIAL, with_revision(pod))
}

fn with_cpu_limit(tenant: &Tenant, mut container: Value) -> Value {
    if let Some(limit) = &tenant.placement.cpu {
        container["resources"]["limits"]["cpu"] = json!(limit);
    }
    container
}

fn nested_pod(tenant: &Tenant, ports: &Ports) -> Value {
    let own = |port| with_port("$(POD_IP)", ports.cluster_ip, port);
    let container = json!({
        "args": [
            "run",
            "--runtime=kagero",
            "--cloud=none",
            format!("--config={SETTINGS_FOLDER}/{CONFIG}"),
            format!("--token={SETTINGS_FOLDER}/token"),
            "--name=$(POD_NAME)",
            format!("--machine-id={}.$(POD_NAME)", tenant.name),
            format!("--listen={}", own(PEER.number)),
            format!("--api={}", own(API.number)),
            format!("--seeds={}", ports.seeds(tenant.record.size)),
        ],
        "env": [field("POD_NAME", "metadata.name"), field("POD_IP", "status.podIP")],
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": tenant.record.nested_memory}},
        "securityContext": {"privileged": true},
        "startupProbe": startup_probe(),
    });
    let volumes = [
        (
            SETTINGS_FOLDER,
            json!({"name": "settings", "secret": {"secretName": NESTED, "defaultMode": 0o400}}),
        ),
        // The StatefulSet puts each pod's claim in the place of this volume.
        (
            "/var/lib/kagero",
            json!({"name": "data", "persistentVolumeClaim": {"claimName": "data"}}),
        ),
        ("/tmp", json!({"name": "tmp", "emptyDir": {}})),
    ];
    let mut pod = pod(tenant, NESTED, container, &volumes);
    // A node reads these only at its start.
    let input = json!([nested_settings(tenant), tenant.secret.fingerprint()]);
    pod["metadata"]["annotations"]["kagero.dev/tenant-settings"] = json!(digest(&input));
    with_revision(pod)
}

fn nested_settings(tenant: &Tenant) -> String {
    let mut settings = tenant.plan.worker_settings();
    // A pod is not in the machines' Ethernet.
    settings.remove("load-balancer-range");
    json!(settings).to_string()
}

/// `volumes` has each volume after its mount point.
fn pod(tenant: &Tenant, role: &str, mut container: Value, volumes: &[(&str, Value)]) -> Value {
    container["name"] = json!("kagero");
    container["image"] = json!(tenant.record.image);
    container["terminationMessagePolicy"] = json!("FallbackToLogsOnError");
    container["volumeMounts"] = volumes
        .iter()
        .map(|(path, it)| json!({"name": it["name"], "mountPath": path}))
        .collect();
    let volumes: Vec<_> = volumes.iter().map(|it| &it.1).collect();
    let mut pod = json!({
        "metadata": {"labels": {TENANT_LABEL: tenant.name.to_string(), ROLE_LABEL: role}},
        "spec": {
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "terminationGracePeriodSeconds": 45,
            "nodeSelector": tenant.record.node_selector,
            "containers": [container],
            "volumes": volumes,
        },
    });
    if !tenant.placement.tolerations.is_empty() {
        pod["spec"]["tolerations"] = json!(tenant.placement.tolerations);
    }
    pod
}

/// Makes a pod meet the Pod Security level `restricted`.
fn confine(mut pod: Value) -> Value {
    pod["spec"]["securityContext"] = json!({
        "runAsNonRoot": true,
        "runAsUser": USER,
        "runAsGroup": USER,
        "fsGroup": USER,
        "seccompProfile": {"type": "RuntimeDefault"},
    });
    pod["spec"]["containers"][0]["securityContext"] = json!({
        "allowPrivilegeEscalation": false,
        "readOnlyRootFilesystem": true,
        "capabilities": {"drop": ["ALL"]},
    });
    pod
}

/// The only probe: the host's leader asks a tenant itself, and `kagero recover` reaches members without a leader. A member
/// may wait for the others for a day before it is restarted.
fn startup_probe() -> Value {
    let request = json!({"scheme": "HTTPS", "port": API.number, "path": "/readyz"});
    json!({"httpGet": request, "periodSeconds": 1, "timeoutSeconds": 5, "failureThreshold": 86_400})
}

fn with_revision(mut pod: Value) -> Value {
    pod["metadata"]["labels"][REVISION_LABEL] = json!(digest(&pod));
    pod
}

fn claim(size: &str) -> Value {
    json!({"storageClassName": "local-path", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}})
}

fn field(name: &str, path: &str) -> Value {
    json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}})
}
