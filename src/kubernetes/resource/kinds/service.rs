//! The API definition of Services. A Service provides a stable name, address and ports for a changing set of pods.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{
    AGE_COLUMN, NAME_COLUMN, VERBS, proxy_subresource, selectable_field, status_subresource,
    text_column, wide_column,
};
use crate::defaults;
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{NONE, age, name, text_or};
use crate::request::names;
use crate::schema::json::non_empty_str;
use crate::validate::service;

pub(super) const KIND: Kind = Kind {
    group: "",
    version: "v1",
    kind: "Service",
    plural: "services",
    singular: "service",
    short_names: &["svc"],
    categories: &["all"],
    namespaced: true,
    verbs: VERBS,
    subresources: &[
        proxy_subresource("ServiceProxyOptions"),
        status_subresource("", "Service"),
    ],
    columns: &[
        NAME_COLUMN,
        text_column("Type", "How it can be reached"),
        text_column("Cluster-IP", "Its address within the cluster"),
        text_column("External-IP", "Its addresses from outside"),
        text_column("Port(s)", "Its ports, each with its port on the nodes"),
        AGE_COLUMN,
        wide_column("Selector", "Labels of its pods"),
    ],
    cells,
    selectable_fields: &[
        selectable_field("spec.clusterIP", &["/spec/clusterIP"]),
        selectable_field("spec.type", &["/spec/type"]),
    ],
    rules: Rules {
        name_format: names::dns_label_error,
        creates_on_update: true,
        returns_deleted_object: true,
        set_defaults: defaults::service::owned_by_writer,
        prepare_for_create: |object| {
            defaults::service::service(object);
            object["status"] = json!({"loadBalancer": {}});
        },
        restore_fields: defaults::service::keep_allocated,
        validate: service::service,
        validate_update: service::service_update,
        warn: service::warnings,
        ..Rules::DEFAULT
    },
};

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let spec = &object["spec"];
    let cluster_ip = spec["clusterIPs"][0].as_str();
    vec![
        name(object),
        text_or(&spec["type"], ""),
        json!(cluster_ip.or(spec["clusterIP"].as_str()).unwrap_or(NONE)),
        json!(external_ips(object)),
        json!(ports(spec)),
        age(object, now),
        json!(selector_text(&spec["selector"])),
    ]
}

/// The cell of the column `External-IP`: the load balancer's addresses and `spec.externalIPs`. For a Service of type
/// ExternalName, returns the external name.
fn external_ips(object: &Value) -> String {
    let spec = &object["spec"];
    if spec["type"] == "ExternalName" {
        return spec["externalName"].as_str().unwrap_or_default().to_owned();
    }
    let ingress = object["status"]["loadBalancer"]["ingress"].as_array();
    let is_load_balancer = spec["type"] == "LoadBalancer";
    let ingress_ips = ingress.into_iter().flatten().filter(|_| is_load_balancer);
    let ingress_ips = ingress_ips
        .filter_map(|entry| non_empty_str(&entry["ip"]).or(non_empty_str(&entry["hostname"])));
    let spec_ips = spec["externalIPs"].as_array().into_iter().flatten();
    let all_ips: Vec<&str> = ingress_ips
        .chain(spec_ips.filter_map(Value::as_str))
        .collect();
    match (all_ips.is_empty(), is_load_balancer) {
        (true, true) => "<pending>".to_owned(),
        (true, false) => NONE.to_owned(),
        _ => all_ips.join(","),
    }
}

/// Formats the ports, for example `80/TCP,443:30443/TCP`.
fn ports(spec: &Value) -> String {
    let ports = spec["ports"].as_array().into_iter().flatten();
    let port_text = |port: &Value| {
        let protocol = port["protocol"].as_str().unwrap_or_default();
        match port["nodePort"].as_i64().filter(|number| *number != 0) {
            Some(node_port) => format!("{}:{node_port}/{protocol}", port["port"]),
            None => format!("{}/{protocol}", port["port"]),
        }
    };
    let ports: Vec<String> = ports.map(port_text).collect();
    if ports.is_empty() {
        return NONE.to_owned();
    }
    ports.join(",")
}

fn selector_text(selector: &Value) -> String {
    let labels = selector.as_object().into_iter().flatten();
    let label =
        |(key, value): (&String, &Value)| format!("{key}={}", value.as_str().unwrap_or_default());
    let labels: Vec<String> = labels.map(label).collect();
    if labels.is_empty() {
        return NONE.to_owned();
    }
    labels.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cells of a Service, by index: 0 name, 1 type, 2 cluster IP, 3 external IPs, 4 ports, 5 age, 6 selector.
    fn cell_texts(spec: Value, status: Value) -> Vec<String> {
        let object = json!({"metadata": {"name": "web"}, "spec": spec, "status": status});
        let cells = cells(&object, Timestamp::UNIX_EPOCH);
        let texts = cells.iter().map(|cell| cell.as_str().unwrap().to_owned());
        texts.collect()
    }

    #[test]
    fn each_service_type_shows_its_addresses_and_ports() {
        let port = json!({"port": 80, "protocol": "TCP"});
        let node_port = json!({"port": 53, "nodePort": 30053, "protocol": "UDP"});
        let row = cell_texts(
            json!({"type": "ClusterIP", "clusterIPs": ["10.43.0.7"], "ports": [port], "selector": {"a": "b", "c": "d"}}),
            json!({}),
        );
        assert_eq!(row[1..5], ["ClusterIP", "10.43.0.7", "<none>", "80/TCP"]);
        assert_eq!(row[6], "a=b,c=d");
        let row = cell_texts(
            json!({"type": "NodePort", "clusterIP": "10.43.0.7", "externalIPs": ["192.0.2.1", "192.0.2.2"],
                "ports": [port, node_port]}),
            json!({}),
        );
        assert_eq!(row[3..5], ["192.0.2.1,192.0.2.2", "80/TCP,53:30053/UDP"]);
        let load_balancer = json!({"type": "LoadBalancer", "clusterIPs": ["10.43.0.7"]});
        assert_eq!(cell_texts(load_balancer.clone(), json!({}))[3], "<pending>");
        let status =
            json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}, {"hostname": "lb.example"}]}});
        assert_eq!(cell_texts(load_balancer, status)[3], "192.0.2.1,lb.example");
        let row = cell_texts(
            json!({"type": "ExternalName", "externalName": "db.example"}),
            json!({}),
        );
        assert_eq!(row[2..5], ["<none>", "db.example", "<none>"]);
    }
}
