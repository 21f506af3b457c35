//! Where each service is reached.

use anyhow::{Context, bail};
use kagero_apply::Api;
use kagero_client::output::{print_stderr, table};
use kagero_resource::cache::dns_aliases::ALIAS_PLACES;
use kagero_resource::cache::ingress_hosts::{HOST_PLACES, HostOwners};
use kagero_resource::{PatchType, ResourceName, Verb, Writer};
use serde_json::{Value, json};

use crate::json::{containers, is_terminating, items, kind, name, number, service, text};
use crate::namespace::Namespace;

/// A LoadBalancer may list every node.
const HOSTS_SHOWN_MAX: usize = 3;

/// `objects` and `pods` are those of the cluster.
pub fn summary<'a>(
    workloads: impl Iterator<Item = &'a Value>,
    objects: &[Value],
    pods: &[Value],
) -> String {
    let mut rows = table(&["SERVICE", "RUNS AS", "ADDRESSES"]);
    for workload in workloads {
        let is_own =
            |object: &&Value| service(object) == service(workload) && !is_terminating(object);
        let mut addresses = objects
            .iter()
            .filter(is_own)
            .flat_map(of_object)
            .collect::<Vec<_>>();
        addresses.extend(pods.iter().filter(is_own).flat_map(on_home));
        rows.add_row([
            containers(workload)
                .map(|it| text(&it["name"]))
                .collect::<Vec<_>>()
                .join(" "),
            format!("{}/{}", kind(workload).to_lowercase(), name(workload)),
            addresses.join(" "),
        ]);
    }
    rows.trim_fmt() + "\n"
}

/// Names the aliases of these Services that others had first. Only the API sees all of them, and warns at a dry run.
pub async fn warn_of_lost_aliases(namespace: &Namespace, objects: &[Value]) -> anyhow::Result<()> {
    let is_queued = |it: &&Value| it["metadata"]["annotations"][ALIAS_PLACES].is_string();
    for object in objects
        .iter()
        .filter(|it| kind(it) == "Service")
        .filter(is_queued)
    {
        let mut request = Writer { user: "compose" }.request(
            ResourceName::new("", "v1", "services"),
            &namespace.name,
            Some(name(object)),
            Verb::Patch(PatchType::Merge, json!({})),
        );
        request.options.dry_run = true;
        let written = namespace.client.write(request).await;
        let written = written.map_err(|status| anyhow::Error::msg(status.message));
        let written =
            written.with_context(|| format!("checking the aliases of {}", service(object)))?;
        for warning in written.warnings {
            print_stderr(format_args!("warning: {warning}"));
        }
    }
    Ok(())
}

/// Fails if another namespace has the host of one of these Ingresses.
pub async fn check_hosts(namespace: &Namespace, objects: &[Value]) -> anyhow::Result<()> {
    for ingress in objects
        .iter()
        .filter(|it| it["metadata"]["annotations"][HOST_PLACES].is_string())
    {
        let host = text(&ingress["spec"]["rules"][0]["host"]);
        let mut all = match namespace
            .client
            .get("/apis/networking.k8s.io/v1/ingresses")
            .await
        {
            Err(error) if error.code() == Some(403) => {
                print_stderr(format_args!(
                    "warning: another namespace had the host {host} first; `kagero status` says whether your site is served"
                ));
                continue;
            }
            all => all?,
        };
        let all: Vec<_> = serde_json::from_value(all["items"].take())?;
        if let Some(refusal) = HostOwners::new(all.iter()).refusal(&namespace.name, host) {
            bail!("{} runs, but without its site: {refusal}", service(ingress));
        }
    }
    Ok(())
}

/// Names the published ports, if there are any. Their packets are forwarded to pods, which a machine's rules for
/// incoming connections do not see.
pub fn past_firewalls(objects: &[Value]) -> Option<String> {
    let published = objects.iter().filter_map(|object| {
        let spec = &object["spec"];
        let field = match text(&spec["type"]) {
            "LoadBalancer" => "port",
            "NodePort" => "nodePort",
            _ => return None,
        };
        let place = match text(&spec["externalTrafficPolicy"]) {
            "Local" => "its machines",
            _ => "all machines",
        };
        let ports = items(&spec["ports"]).map(|port| port[field].to_string());
        let ports = ports.collect::<Vec<_>>().join(", ");
        Some(format!("{} has {ports} on {place}", service(object)))
    });
    let published = published.collect::<Vec<_>>().join("; ");
    (!published.is_empty()).then(|| format!(
        "published ports are open past ufw and firewalld, as with Docker: {published}. To close one, remove it from `ports`, or put 127.0.0.1: before it"
    ))
}

/// The ports that a pod has at single addresses of its node.
pub fn on_home(pod: &Value) -> Vec<String> {
    let ports = containers(pod).flat_map(|container| items(&container["ports"]));
    let shown =
        ports.flat_map(|port| with_ports(text(&port["hostIP"]), &json!([port]), "hostPort"));
    let node = text(&pod["spec"]["nodeName"]);
    shown
        .map(|address| format!("{address} (on {node})"))
        .collect()
}

/// Those of a Service or an Ingress. `NODE` stands for a node's address.
pub fn of_object(object: &Value) -> Vec<String> {
    let spec = &object["spec"];
    let scheme = if spec["tls"].is_array() {
        "https"
    } else {
        "http"
    };
    let mut found = Vec::new();
    for rule in items(&spec["rules"]) {
        let paths = items(&rule["http"]["paths"]).map(|it| text(&it["path"]).trim_end_matches('/'));
        found.extend(paths.map(|path| format!("{scheme}://{}{path}", text(&rule["host"]))));
    }
    for host in items(&object["status"]["loadBalancer"]["ingress"]).take(HOSTS_SHOWN_MAX) {
        let host = host["ip"].as_str().unwrap_or(text(&host["hostname"]));
        found.extend(with_ports(host, &spec["ports"], "port"));
    }
    if spec["type"] == "NodePort" {
        found.extend(with_ports("NODE", &spec["ports"], "nodePort"));
    }
    found
}

fn with_ports(host: &str, ports: &Value, field: &str) -> Vec<String> {
    let host = if host.contains(':') {
        format!("[{host}]")
    } else {
        host.to_owned()
    };
    let open = items(ports).filter(|port| number(&port[field]) > 0);
    open.map(|port| match text(&port["protocol"]) {
        "" | "TCP" => format!("{host}:{}", port[field]),
        protocol => format!("{host}:{}/{}", port[field], protocol.to_lowercase()),
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_that_pass_the_firewall_are_named() {
        let service = |kind: &str, policy: &str| {
            let spec = json!({"type": kind, "externalTrafficPolicy": policy, "ports": [{"port": 5432, "nodePort": 30001}]});
            json!({"metadata": {"labels": {crate::translate::SERVICE_LABEL: "db"}}, "spec": spec})
        };
        assert_eq!(past_firewalls(&[service("ClusterIP", "")]), None);
        for (kind, policy, expected) in [
            ("LoadBalancer", "Cluster", "db has 5432 on all machines"),
            ("LoadBalancer", "Local", "db has 5432 on its machines"),
            ("NodePort", "Cluster", "db has 30001 on all machines"),
        ] {
            let warning = past_firewalls(&[service(kind, policy)]).unwrap();
            assert!(warning.contains(expected), "{warning}");
        }
    }

    #[test]
    fn only_published_ports_have_an_address() {
        let ports = json!([{"port": 53, "nodePort": 30053, "protocol": "UDP"}]);
        let status = json!({"loadBalancer": {"ingress": [{"ip": "10.0.0.1"}, {"ip": "fd00::1"}]}});
        for (object, expected) in [
            (json!({"spec": {"ports": ports}}), ""),
            (
                json!({"spec": {"ports": ports}, "status": status}),
                "10.0.0.1:53/udp [fd00::1]:53/udp",
            ),
            (
                json!({"spec": {"type": "NodePort", "ports": ports}}),
                "NODE:30053/udp",
            ),
            (
                json!({"spec": {"rules": [{"host": "a.test", "http": {"paths": [{"path": "/"}]}}], "tls": []}, "status": status}),
                "https://a.test",
            ),
        ] {
            assert_eq!(of_object(&object).join(" "), expected);
        }
    }
}
