//! The API definitions of Ingresses, which route external requests to Services, and of IngressClasses. An IngressClass
//! names the controller that serves the Ingresses of that class.

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{AGE_COLUMN, NAME_COLUMN, VERBS, status_subresource, text_column};
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{NONE, age, name, text_or};
use crate::schema::json::{ensure_object, is_non_empty_list, non_empty_str, set_default};
use crate::validate::ingress;

/// The maximum number of hosts that `kubectl get` shows. Further hosts are only counted.
const HOSTS_SHOWN_MAX: usize = 3;

pub(super) const INGRESS: Kind = Kind {
    group: "networking.k8s.io",
    version: "v1",
    kind: "Ingress",
    plural: "ingresses",
    singular: "ingress",
    short_names: &["ing"],
    categories: &[],
    namespaced: true,
    verbs: VERBS,
    subresources: &[status_subresource("networking.k8s.io", "Ingress")],
    columns: &[
        NAME_COLUMN,
        text_column("Class", "The IngressClass that names its controller"),
        text_column("Hosts", "Host names in its rules"),
        text_column("Address", "Where it is served"),
        text_column("Ports", "Port 80, and also 443 if it has certificates"),
        AGE_COLUMN,
    ],
    cells: |object, now| {
        let spec = &object["spec"];
        let ports = if is_non_empty_list(&spec["tls"]) {
            "80, 443"
        } else {
            "80"
        };
        vec![
            name(object),
            text_or(&spec["ingressClassName"], NONE),
            json!(hosts_cell(&spec["rules"])),
            json!(load_balancer_addresses(
                &object["status"]["loadBalancer"]["ingress"]
            )),
            json!(ports),
            age(object, now),
        ]
    },
    selectable_fields: &[],
    rules: Rules {
        has_generation: true,
        validate: ingress::ingress,
        warn: ingress::warnings,
        ..Rules::DEFAULT
    },
};

pub(super) const INGRESS_CLASS: Kind = Kind {
    group: "networking.k8s.io",
    version: "v1",
    kind: "IngressClass",
    plural: "ingressclasses",
    singular: "ingressclass",
    short_names: &[],
    categories: &[],
    namespaced: false,
    verbs: VERBS,
    subresources: &[],
    columns: &[
        NAME_COLUMN,
        text_column("Controller", "Who serves its Ingresses"),
        text_column("Parameters", "An object with the controller's settings"),
        AGE_COLUMN,
    ],
    cells: class_cells,
    selectable_fields: &[],
    rules: Rules {
        has_generation: true,
        set_defaults: |object| {
            if object["spec"]["parameters"].is_object() {
                set_default(
                    ensure_object(&mut object["spec"], "parameters"),
                    "scope",
                    "Cluster",
                );
            }
        },
        validate: ingress::class,
        validate_update: ingress::class_update,
        ..Rules::DEFAULT
    },
};

fn class_cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let spec = &object["spec"];
    let parameters = &spec["parameters"];
    let text = |field: &str| non_empty_str(&parameters[field]).unwrap_or_default();
    let parameters_cell = match non_empty_str(&parameters["apiGroup"]) {
        _ if parameters.is_null() => NONE.to_owned(),
        Some(group) => format!("{}.{group}/{}", text("kind"), text("name")),
        None => format!("{}/{}", text("kind"), text("name")),
    };
    vec![
        name(object),
        text_or(&spec["controller"], ""),
        json!(parameters_cell),
        age(object, now),
    ]
}

/// Lists the first few hosts of the rules, and counts the other rules. Returns `*` if no rule has a host.
fn hosts_cell(rules: &Value) -> String {
    let rules = rules.as_array().map_or(&[][..], Vec::as_slice);
    let mut hosts = rules.iter().filter_map(|rule| non_empty_str(&rule["host"]));
    let shown_hosts: Vec<&str> = hosts.by_ref().take(HOSTS_SHOWN_MAX).collect();
    match rules.len().saturating_sub(HOSTS_SHOWN_MAX) {
        _ if shown_hosts.is_empty() => "*".to_owned(),
        more if shown_hosts.len() == HOSTS_SHOWN_MAX && more > 0 => {
            format!("{} + {more} more...", shown_hosts.join(","))
        }
        _ => shown_hosts.join(","),
    }
}

fn load_balancer_addresses(entries: &Value) -> String {
    let entries = entries.as_array().into_iter().flatten();
    let address = |entry: &Value| {
        let address = non_empty_str(&entry["ip"]).or(non_empty_str(&entry["hostname"]));
        address.map(str::to_owned)
    };
    let sorted_addresses: BTreeSet<String> = entries.filter_map(address).collect();
    sorted_addresses.into_iter().collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ingress_shows_class_hosts_addresses_and_ports() {
        let cells = |spec: Value, entries: Value| {
            let object = json!({"metadata": {"name": "x"}, "spec": spec, "status": {"loadBalancer": {"ingress": entries}}});
            let cells = (INGRESS.cells)(&object, Timestamp::UNIX_EPOCH);
            Value::from(cells[1..5].to_vec())
        };
        let host = |host: &str| json!({ "host": host });
        let minimal_cells = cells(json!({"rules": [{}]}), Value::Null);
        assert_eq!(minimal_cells, json!(["<none>", "*", "", "80"]));
        let rules: Vec<Value> = ["a", "b", "c", "d", "e"].map(host).into();
        let full_cells = cells(
            json!({"ingressClassName": "kagero", "rules": rules, "tls": [{}]}),
            json!([{"ip": "10.0.0.2"}, {"ip": "10.0.0.1"}, {"hostname": "n"}]),
        );
        let expected = [
            "kagero",
            "a,b,c + 2 more...",
            "10.0.0.1,10.0.0.2,n",
            "80, 443",
        ];
        assert_eq!(full_cells, json!(expected));
    }

    #[test]
    fn a_class_shows_its_controller_and_parameters() {
        let cells = |parameters: Value| {
            let object = json!({"metadata": {"name": "x"}, "spec": {"controller": "a.b/c", "parameters": parameters}});
            Value::from(class_cells(&object, Timestamp::UNIX_EPOCH)[1..3].to_vec())
        };
        assert_eq!(cells(Value::Null), json!(["a.b/c", "<none>"]));
        let parameters = json!({"apiGroup": "k.io", "kind": "P", "name": "n"});
        assert_eq!(cells(parameters), json!(["a.b/c", "P.k.io/n"]));
    }
}
