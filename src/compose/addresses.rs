//! The table at the end of `up`: where each service is reached.

use kagero_client::output::table;
use serde_json::Value;

use crate::json::{items, number, service, text};
use crate::translate::Workload;

/// A LoadBalancer may list every node.
const HOSTS_SHOWN_MAX: usize = 3;

pub fn summary(workloads: &[Workload], objects: &[Value]) -> String {
    let mut rows = table(&["SERVICE", "RUNS AS", "ADDRESSES"]);
    for workload in workloads {
        let own = objects
            .iter()
            .filter(|object| service(object) == workload.service);
        rows.add_row([
            workload.service.clone(),
            format!("{}/{}", workload.kind.to_lowercase(), workload.name),
            own.flat_map(addresses).collect::<Vec<_>>().join(" "),
        ]);
    }
    rows.trim_fmt() + "\n"
}

/// `NODE` stands for a node's address.
fn addresses(object: &Value) -> Vec<String> {
    let spec = &object["spec"];
    let rules = items(&spec["rules"]);
    let mut found: Vec<_> = rules
        .map(|rule| format!("https://{}", text(&rule["host"])))
        .collect();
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
    use serde_json::json;

    use super::*;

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
                json!({"spec": {"rules": [{"host": "a.test"}]}, "status": status}),
                "https://a.test",
            ),
        ] {
            assert_eq!(addresses(&object).join(" "), expected);
        }
    }
}
