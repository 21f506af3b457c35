//! The verdict on each key of the Compose specification that is not translated. Any other such key is refused.

use super::Field;
use Verdict::{Ignored, Refused, Settled};

#[derive(Clone, Copy)]
enum Verdict {
    /// Compose has acted on the key, or it only describes something.
    Settled,
    /// The service runs without the key. The text says what holds instead.
    Ignored(&'static str),
    /// The service would not work, or would lack a protection. The text has the cause and the remedy.
    Refused(&'static str),
}

const NO_DEVICES: Verdict = Refused(
    "a Compose project gets no devices from device plug-ins; name the device's file in `devices`",
);
const NO_FIXED_ADDRESS: Verdict =
    Refused("each new pod gets a new address; remove the key, and reach the service by its name");
const NO_MODELS: Verdict =
    Refused("only Docker runs these; run the program as a service with an `image`");
const PROCESS_LIMIT: Verdict = Ignored("a container may have a quarter of its node's process IDs");
const ONE_NETWORK: Verdict =
    Ignored("all pods have one interface, with addresses from the cluster's range");
const HOOK_AS_SERVICE: Verdict = Refused(
    "a hook runs with the service's own settings; remove the key, or set it in the hook's command",
);
const PLAIN_FILES: Verdict =
    Refused("the cluster has no such drivers; give the finished content with `file`");

/// (the parent's path without indexes and chosen names, keys, verdict)
const VERDICTS: &[(&str, &str, Verdict)] = &[
    ("", "version include", Settled),
    ("", "models", NO_MODELS),
    (
        "services",
        "build env_file extends label_file profiles",
        Settled,
    ),
    (
        "services",
        "attach develop",
        Ignored("it is for Compose's own commands"),
    ),
    (
        "services",
        "logging",
        Ignored("the node keeps and rotates the log, and `kagero compose logs` shows it"),
    ),
    (
        "services",
        "stop_signal",
        Ignored("the container gets its image's STOPSIGNAL, or else SIGTERM"),
    ),
    (
        "services",
        "ulimits",
        Ignored("a container may open 1,048,576 files, and has its node's other limits"),
    ),
    ("services", "pids_limit", PROCESS_LIMIT),
    (
        "services",
        "dns",
        Ignored("the node answers, and asks the servers of its `--dns-upstream`"),
    ),
    (
        "services",
        "domainname",
        Ignored("a pod's domain is the cluster's"),
    ),
    (
        "services",
        "pull_refresh_after",
        Ignored("`kagero compose pull` looks for newer images"),
    ),
    (
        "services",
        "mem_swappiness memswap_limit",
        Ignored("containers get no swap"),
    ),
    (
        "services",
        "blkio_config cgroup_parent cpu_count cpu_percent cpu_shares cpuset oom_kill_disable oom_score_adj storage_opt",
        Ignored("a node is shared by `deploy.resources`"),
    ),
    (
        "services",
        "cpu_rt_period cpu_rt_runtime",
        Refused("nodes grant no real-time share; use `deploy.resources.reservations`"),
    ),
    (
        "services",
        "credential_spec isolation",
        Refused("this is for Windows, and the nodes run Linux; remove the key"),
    ),
    ("services", "device_cgroup_rules gpus", NO_DEVICES),
    (
        "services",
        "external_links",
        Refused("join an `external` network instead, and use the service's name"),
    ),
    ("services", "mac_address", NO_FIXED_ADDRESS),
    ("services", "models provider", NO_MODELS),
    (
        "services.pre_start",
        "privileged",
        Refused("make the step a service, and depend on it with `service_completed_successfully`"),
    ),
    (
        "services",
        "use_api_socket",
        Refused("a cluster has no Docker API; remove the key"),
    ),
    (
        "services",
        "uts",
        Refused("a pod has its node's name only with `network_mode: host`; remove the key"),
    ),
    (
        "services.deploy.update_config",
        "delay failure_action monitor parallelism",
        Ignored("a Job is replaced as a whole, and a service in another's pod with that pod"),
    ),
    (
        "services.deploy",
        "rollback_config",
        Ignored("the way back uses the earlier version's `update_config`"),
    ),
    (
        "services.deploy.update_config",
        "max_failure_ratio",
        Ignored("one failed pod fails the update"),
    ),
    (
        "services.deploy.restart_policy",
        "delay max_attempts window",
        Ignored("restarts go on, with growing pauses"),
    ),
    ("services.deploy.resources.limits", "pids", PROCESS_LIMIT),
    (
        "services.deploy.resources.reservations",
        "devices generic_resources",
        NO_DEVICES,
    ),
    (
        "services.networks",
        "link_local_ips mac_address",
        NO_FIXED_ADDRESS,
    ),
    (
        "services.networks",
        "driver_opts gw_priority interface_name priority",
        ONE_NETWORK,
    ),
    ("services.ports", "app_protocol name", Settled),
    (
        "services.post_start",
        "environment privileged user working_dir",
        HOOK_AS_SERVICE,
    ),
    (
        "services.pre_stop",
        "environment privileged user working_dir",
        HOOK_AS_SERVICE,
    ),
    ("services.volumes", "consistency", Settled),
    (
        "services.volumes.bind",
        "propagation recursive",
        Ignored("the node chooses the options of this mount"),
    ),
    // Containers have no SELinux labels of their own, so there is nothing to relabel for.
    ("services.volumes.bind", "selinux create_host_path", Settled),
    (
        "services.volumes.tmpfs",
        "mode",
        Ignored("all users of the container can write to a tmpfs"),
    ),
    ("services.volumes.volume", "labels", Settled),
    ("networks", "attachable labels", Settled),
    ("networks", "enable_ipv4 enable_ipv6 ipam", ONE_NETWORK),
    (
        "networks",
        "driver_opts",
        Ignored(
            "the nodes' `--pod-network` decides how packets travel, and whether they are encrypted",
        ),
    ),
    (
        "volumes",
        "driver_opts",
        Refused(
            "create a PersistentVolume for that share or folder and a claim for it, and use `external: true`",
        ),
    ),
    ("secrets", "labels name", Settled),
    ("secrets", "driver driver_opts template_driver", PLAIN_FILES),
    ("configs", "labels name", Settled),
    ("configs", "template_driver", PLAIN_FILES),
];

/// The mappings whose keys the user chooses. As in Compose, an entry that no service uses has no effect.
const NAMED: [&str; 6] = [
    "services",
    "services.networks",
    "networks",
    "volumes",
    "secrets",
    "configs",
];

/// Gives its verdict to each key that the translation has not read.
pub fn judge_unread(root: &Field<'_>) {
    judge(root, "");
}

fn judge(field: &Field<'_>, parent: &str) {
    // A refused value may have been read only in part. A service is refused for its name alone.
    if field.is_refused() && parent != "services" {
        return;
    }
    if field.value.is_array() {
        for item in field.items() {
            judge(&item, parent);
        }
    }
    for (key, child) in children(field) {
        let path = format!("{parent}.{key}");
        let path = path.trim_start_matches('.');
        if NAMED.contains(&path) {
            for (_, entry) in children(&child).filter(|(_, entry)| entry.was_read()) {
                judge(&entry, path);
            }
        } else if child.was_read() {
            judge(&child, path);
        } else if !key.starts_with("x-") {
            match verdict(parent, key) {
                Settled => {}
                Ignored(instead) => child.warn(format!("has no effect in a cluster: {instead}")),
                Refused(reason) => child.refuse(reason),
            }
        }
    }
}

fn children<'a>(field: &Field<'a>) -> impl Iterator<Item = (&'a str, Field<'a>)> {
    let entries = field.value.as_object().into_iter().flatten();
    entries
        .map(|(key, _)| (key.as_str(), field.peek(key)))
        .filter(|(_, child)| child.is_set())
}

fn verdict(parent: &str, key: &str) -> Verdict {
    let row = VERDICTS
        .iter()
        .find(|(path, keys, _)| *path == parent && keys.split(' ').any(|known| known == key));
    row.map_or(
        Refused("Kagero does not know this key here; remove it"),
        |row| row.2,
    )
}
