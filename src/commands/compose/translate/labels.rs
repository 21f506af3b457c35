//! Kagero's own labels. A mistyped one could leave a site open or a volume without backups, so it is refused.

use kagero_resource::cache::ingress_hosts::HTTPS_REDIRECT;
use kagero_resource::cache::sleep::{HEALTH_PATHS, SLEEP_AFTER};

use super::Field;

pub const HOST: &str = "kagero.dev/host";
pub const REDIRECT_FROM: &str = "kagero.dev/redirect-from";
pub const PASSWORD: &str = "kagero.dev/password";
pub const SCHEDULE: &str = "kagero.dev/schedule";
/// These describe a service's site, and become no annotations: a change needs no new pod.
pub const OF_SITES: [&str; 4] = [REDIRECT_FROM, PASSWORD, HTTPS_REDIRECT, HEALTH_PATHS];

/// Those after the first seven act as annotations of the pod or of its workload.
const OF_SERVICES: [&str; 12] = [
    HOST,
    REDIRECT_FROM,
    PASSWORD,
    HTTPS_REDIRECT,
    HEALTH_PATHS,
    SCHEDULE,
    SLEEP_AFTER,
    "kagero.dev/may-run-twice",
    "kagero.dev/metadata-service",
    "kagero.dev/shm-size",
    "kagero.dev/silence",
    "kagero.dev/spread",
];
/// They act as annotations of the claim.
const OF_VOLUMES: [&str; 8] = [
    "kagero.dev/backup",
    "kagero.dev/backup-keep",
    "kagero.dev/backup-request",
    "kagero.dev/failover-after",
    "kagero.dev/follow",
    "kagero.dev/restore-from",
    "kagero.dev/silence",
    "kagero.dev/use-folder",
];

/// The two places of a service's labels.
pub fn of<'a>(service: &Field<'a>) -> [Field<'a>; 2] {
    [service.get("labels"), service.get("deploy").get("labels")]
}

/// A service's label, from either place. An empty one is there too: its variable may be missing.
pub fn find<'a>(service: &Field<'a>, key: &str) -> Option<Field<'a>> {
    let [short, long] = of(service).map(|labels| labels.get(key));
    if short.is_set() && long.is_set() && short.value != long.value {
        long.refuse(format!("differs from {}; remove one of them", short.path));
    }
    [short, long].into_iter().find(Field::is_set)
}

pub fn check(root: &Field<'_>) {
    for section in ["services", "volumes", "networks", "secrets", "configs"] {
        let members = root.peek(section);
        for key in members
            .value
            .as_object()
            .into_iter()
            .flat_map(|it| it.keys())
        {
            let member = members.peek(key);
            match section {
                "services" => {
                    check_keys(&member.peek("labels"), &OF_SERVICES);
                    check_keys(&member.peek("deploy").peek("labels"), &OF_SERVICES);
                    check_annotations(&member.peek("annotations"));
                }
                "volumes" => check_keys(&member.peek("labels"), &OF_VOLUMES),
                _ => check_keys(&member.peek("labels"), &[]),
            }
        }
    }
}

fn check_annotations(annotations: &Field<'_>) {
    let keys = OF_SITES.into_iter().chain([SCHEDULE, SLEEP_AFTER]);
    for misplaced in keys.map(|key| annotations.peek(key)).filter(Field::is_set) {
        misplaced.refuse("acts only as a label; move it to the service's `labels`");
    }
}

fn check_keys(labels: &Field<'_>, known: &[&str]) {
    for key in labels
        .value
        .as_object()
        .into_iter()
        .flat_map(|it| it.keys())
    {
        let lower = key.trim().to_ascii_lowercase();
        let is_own = lower.starts_with("kagero.") || lower.starts_with("kagero/");
        if !is_own || known.contains(&key.as_str()) {
            continue;
        }
        labels
            .peek(key)
            .refuse(if OF_VOLUMES.contains(&key.as_str()) {
                "is a label of a volume; put it under the volume's name in the file's `volumes`"
                    .to_owned()
            } else if OF_SERVICES.contains(&key.as_str()) {
                "is a label of a service; put it there".to_owned()
            } else if known.is_empty() {
                "only services and volumes have labels of Kagero; remove it".to_owned()
            } else {
                format!("Kagero has no such label; use one of {}", known.join(", "))
            });
    }
}
