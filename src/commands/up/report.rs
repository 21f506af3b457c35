//! The end of `kagero up`'s output: what the cluster is not yet protected against.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Pod, Service};
use kagero_client::client::Client;

use crate::home::Home;
use crate::prepare::Target;
use crate::settings::{STORE, Settings, VOLUME_INTERVAL};
use crate::volumes::Claims;
use crate::{cluster, network};

/// So many voters outlive the loss of one.
const MACHINES_WANTED: usize = 3;
/// A risk names at most so many volumes or ports.
const NAMES_MAX: usize = 5;

/// Each setting, and what is at risk without it.
const PROTECTIONS: [(&str, &str); 5] = [
    (
        STORE,
        "the loss of all disks: add --backups s3://BUCKET/PATH --environment FILE",
    ),
    (
        VOLUME_INTERVAL,
        "the loss of a disk with volumes: --backups saves them too",
    ),
    ("notify", "trouble that nobody sees: add --notify URL"),
    (
        "heartbeat",
        "the silent end of all machines: add --heartbeat URL",
    ),
    (
        "acme-email",
        "browsers' warnings, because sites get no certificates: add --email ADDRESS",
    ),
];

/// `settings` are those that all machines have.
pub async fn risks(
    client: &Client,
    targets: &[Target],
    settings: &Settings,
    claims: &Claims,
) -> anyhow::Result<Vec<String>> {
    let mut risks = Vec::new();
    if targets.len() < MACHINES_WANTED {
        risks.push("the loss of one machine, which stops the cluster: three outlive it".to_owned());
    }
    let missing = PROTECTIONS
        .iter()
        .filter(|(key, _)| !settings.contains_key(*key));
    risks.extend(missing.map(|(_, risk)| (*risk).to_owned()));
    let folders = claims.folders_counted_on();
    if let Some(names) = some_of(folders.map(|it| format!("{} on {}", it.claim, it.node))) {
        risks.push(format!(
            "the loss of a volume's one copy, with all writes since its last backup: {names}"
        ));
    }
    let services = cluster::list(client, "services").await?;
    let pods = cluster::list(client, "pods").await?;
    if let Some(names) = some_of(published_ports(&services, &pods).into_iter()) {
        risks.push(format!(
            "strangers at published ports, which pass the machines' own firewall, such as ufw: {names}. Close them in your \
             provider's firewall, or do not publish them"
        ));
    }
    let shut_in = targets
        .iter()
        .filter(|it| network::shuts_pods_in(&it.machine.facts, &it.step.settings));
    if let Some(names) = some_of(shut_in.map(|it| it.entry.destination.clone())) {
        risks.push(format!(
            "pods that reach no outside host, because they have only IPv4: give {names} an IPv4 route"
        ));
    }
    Ok(risks)
}

/// The ports that the nodes forward to pods, each with its namespace.
fn published_ports(services: &[Service], pods: &[Pod]) -> BTreeSet<String> {
    let mut ports = BTreeSet::new();
    let mut add = |namespace: &Option<String>, port: Option<i32>| {
        let namespace = namespace.as_deref().unwrap_or_default();
        ports.extend(port.map(|port| format!("{port} of {namespace}")));
    };
    for Service { metadata, spec, .. } in services {
        let Some(spec) = spec else { continue };
        let is_balanced = spec.type_.as_deref() == Some("LoadBalancer");
        for port in spec.ports.iter().flatten() {
            add(&metadata.namespace, is_balanced.then_some(port.port));
            add(&metadata.namespace, port.node_port);
        }
    }
    for Pod { metadata, spec, .. } in pods {
        // The firewall sees the ports of the machine's own network.
        let forwarded = spec.iter().filter(|it| it.host_network != Some(true));
        let containers = forwarded.flat_map(|it| &it.containers);
        for port in containers.flat_map(|it| it.ports.iter().flatten()) {
            let address = port.host_ip.as_deref().and_then(|it| it.parse().ok());
            let is_local = address.is_some_and(|it: std::net::IpAddr| it.is_loopback());
            add(&metadata.namespace, port.host_port.filter(|_| !is_local));
        }
    }
    ports
}

/// `None` if there are no names.
fn some_of(mut names: impl Iterator<Item = String>) -> Option<String> {
    let first: Vec<_> = names.by_ref().take(NAMES_MAX).collect();
    let rest = match names.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    (!first.is_empty()).then(|| first.join(", ") + &rest)
}

/// With `is_done`, it says that the cluster runs.
pub fn summary(home: &Home, risks: &[String], is_done: bool) -> anyhow::Result<String> {
    let (mut lines, context) = (Vec::new(), home.context());
    if is_done {
        lines.push(format!(
            "The cluster `{}` runs. Next: `kagero compose up`, `kagero ui` or kubectl.",
            home.name
        ));
    }
    if let Some(current) = home
        .current_context()?
        .filter(|it| !it.starts_with(&context))
    {
        lines.push(format!(
            "The current context stays `{current}`, so other commands need --context {context}."
        ));
    }
    lines.push(format!(
        "Keep a copy of {} in a safe place: it opens the cluster and its backups.",
        home.secret_path().display()
    ));
    if !risks.is_empty() {
        lines.push("Not yet protected against".to_owned());
        lines.extend(risks.iter().map(|risk| format!("  - {risk}")));
    }
    Ok(lines.join("\n") + "\n")
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn only_ports_that_are_forwarded_from_outside_count_as_published() {
        let service = |spec| from_value(json!({"metadata": {"namespace": "a"}, "spec": spec}));
        let services = [
            json!({"ports": [{"port": 1}]}),
            json!({"type": "LoadBalancer", "ports": [{"port": 5432}]}),
            json!({"type": "NodePort", "ports": [{"port": 2, "nodePort": 30002}]}),
        ];
        let ports = json!([{"containerPort": 3}, {"containerPort": 4, "hostPort": 8004},
            {"containerPort": 5, "hostPort": 8005, "hostIP": "127.0.0.1"}]);
        let pod = json!({"metadata": {"namespace": "b"}, "spec": {"containers": [{"name": "c", "ports": ports}]}});
        let found = published_ports(
            &services.map(|it| service(it).unwrap()),
            &[from_value(pod).unwrap()],
        );
        assert_eq!(
            Vec::from_iter(found),
            ["30002 of a", "5432 of a", "8004 of b"]
        );
    }
}
