//! The registry rows of Ingresses, which route external requests to Services, and of IngressClasses, which name the
//! controller that serves them.

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{AGE, NAME, VERBS, status, text};
use crate::resource::kinds::row::{Kind, Rules};
use crate::resource::kinds::table::{NONE, age, name, text_or};
use crate::resource::schema::json::{ensure_object, is_non_empty_list, non_empty_str, set_default};
use crate::resource::validate::ingress;

/// The maximum number of hosts that the table lists. Further hosts are only counted.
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
    subresources: &[status("networking.k8s.io", "Ingress")],
    columns: &[
        NAME,
        text("Class", "The IngressClass that names its controller"),
        text("Hosts", "Host names in its rules"),
        text("Address", "Where it is served"),
        text("Ports", "Port 80, and also 443 if it has certificates"),
        AGE,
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
            json!(hosts(&spec["rules"])),
            json!(addresses(&object["status"]["loadBalancer"]["ingress"])),
            json!(ports),
            age(object, now),
        ]
    },
    fields: &[],
    rules: Rules {
        generation: true,
        validate: ingress::ingress,
        warn: ingress::warnings,
        ..Rules::NONE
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
        NAME,
        text("Controller", "Who serves its Ingresses"),
        text("Parameters", "An object with the controller's settings"),
        AGE,
    ],
    cells: class_cells,
    fields: &[],
    rules: Rules {
        generation: true,
        default: |object| {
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
        ..Rules::NONE
    },
};

fn class_cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let spec = &object["spec"];
    let parameters = &spec["parameters"];
    let text = |field: &str| non_empty_str(&parameters[field]).unwrap_or_default();
    let reference = match non_empty_str(&parameters["apiGroup"]) {
        _ if parameters.is_null() => NONE.to_owned(),
        Some(group) => format!("{}.{group}/{}", text("kind"), text("name")),
        None => format!("{}/{}", text("kind"), text("name")),
    };
    vec![
        name(object),
        text_or(&spec["controller"], ""),
        json!(reference),
        age(object, now),
    ]
}

fn hosts(rules: &Value) -> String {
    let rules = rules.as_array().map_or(&[][..], Vec::as_slice);
    let mut hosts = rules.iter().filter_map(|rule| non_empty_str(&rule["host"]));
    let shown: Vec<&str> = hosts.by_ref().take(HOSTS_SHOWN_MAX).collect();
    match rules.len().saturating_sub(HOSTS_SHOWN_MAX) {
        _ if shown.is_empty() => "*".to_owned(),
        more if shown.len() == HOSTS_SHOWN_MAX && more > 0 => {
            format!("{} + {more} more...", shown.join(","))
        }
        _ => shown.join(","),
    }
}

fn addresses(entries: &Value) -> String {
    let entries = entries.as_array().into_iter().flatten();
    let address = |entry: &Value| {
        let address = non_empty_str(&entry["ip"]).or(non_empty_str(&entry["hostname"]));
        address.map(str::to_owned)
    };
    let sorted: BTreeSet<String> = entries.filter_map(address).collect();
    sorted.into_iter().collect::<Vec<_>>().join(",")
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
        let bare = cells(json!({"rules": [{}]}), Value::Null);
        assert_eq!(bare, json!(["<none>", "*", "", "80"]));
        let rules: Vec<Value> = ["a", "b", "c", "d", "e"].map(host).into();
        let full = cells(
            json!({"ingressClassName": "kagero", "rules": rules, "tls": [{}]}),
            json!([{"ip": "10.0.0.2"}, {"ip": "10.0.0.1"}, {"hostname": "n"}]),
        );
        let expected = [
            "kagero",
            "a,b,c + 2 more...",
            "10.0.0.1,10.0.0.2,n",
            "80, 443",
        ];
        assert_eq!(full, json!(expected));
    }

    #[test]
    fn a_class_shows_its_controller_and_parameters() {
        let cells = |parameters: Value| {
            let object = json!({"metadata": {"name": "x"}, "spec": {"controller": "a.b/c", "parameters": parameters}});
            Value::from(class_cells(&object, Timestamp::UNIX_EPOCH)[1..3].to_vec())
        };
        assert_eq!(cells(Value::Null), json!(["a.b/c", "<none>"]));
        let full = json!({"apiGroup": "k.io", "kind": "P", "name": "n"});
        assert_eq!(cells(full), json!(["a.b/c", "P.k.io/n"]));
    }
}
