//! The API definitions of Endpoints and EndpointSlices: the addresses behind a Service.
//!
//! An Endpoints object has all addresses of its Service. An EndpointSlice has at most a hundred addresses, so a change
//! to one pod needs only a small write.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{AGE_COLUMN, NAME_COLUMN, VERBS, text_column};
use crate::defaults;
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{NONE, age, name, text_or};
use crate::validate::endpoints;

/// The maximum number of addresses or ports that `kubectl get` shows in one table cell.
const ITEMS_SHOWN_MAX: usize = 3;

pub(super) const ENDPOINTS: Kind = Kind {
    group: "",
    version: "v1",
    kind: "Endpoints",
    plural: "endpoints",
    singular: "endpoints",
    short_names: &["ep"],
    categories: &[],
    namespaced: true,
    verbs: VERBS,
    subresources: &[],
    columns: &[
        NAME_COLUMN,
        text_column("Endpoints", "Addresses that are ready"),
        AGE_COLUMN,
    ],
    cells: |object, now| {
        let addresses = ready_addresses(object);
        vec![name(object), json!(addresses), age(object, now)]
    },
    selectable_fields: &[],
    rules: Rules {
        creates_on_update: true,
        set_defaults: defaults::service::endpoints,
        validate: endpoints::endpoints,
        ..Rules::DEFAULT
    },
};

pub(super) const ENDPOINT_SLICE: Kind = Kind {
    group: "discovery.k8s.io",
    version: "v1",
    kind: "EndpointSlice",
    plural: "endpointslices",
    singular: "endpointslice",
    short_names: &[],
    categories: &[],
    namespaced: true,
    verbs: VERBS,
    subresources: &[],
    columns: &[
        NAME_COLUMN,
        text_column("AddressType", "Kind of its addresses"),
        text_column("Ports", "Ports of each address"),
        text_column("Endpoints", "Its addresses, ready or not"),
        AGE_COLUMN,
    ],
    cells: slice_cells,
    selectable_fields: &[],
    rules: Rules {
        has_generation: true,
        generation_fields: &["/endpoints", "/ports", "/metadata/labels"],
        set_defaults: defaults::service::endpoint_slice,
        validate: endpoints::slice,
        validate_update: endpoints::slice_update,
        ..Rules::DEFAULT
    },
};

/// Shows `address:port` for each ready address and each port. If there are no ports, shows only the addresses.
fn ready_addresses(object: &Value) -> String {
    let (mut shown, mut count) = (Vec::new(), 0);
    for subset in object["subsets"].as_array().into_iter().flatten() {
        let addresses = subset["addresses"].as_array().into_iter().flatten();
        let addresses: Vec<&str> = addresses.filter_map(|a| a["ip"].as_str()).collect();
        let ports = subset["ports"].as_array().map_or(&[][..], Vec::as_slice);
        // There may be millions of pairs, so only the first are formatted.
        let pairs = addresses.len() * ports.len().max(1);
        for index in 0..pairs.min(ITEMS_SHOWN_MAX - shown.len()) {
            let address = addresses[index % addresses.len()];
            shown.push(match ports.get(index / addresses.len()) {
                None => address.to_owned(),
                Some(port) if address.contains(':') => format!("[{address}]:{}", port["port"]),
                Some(port) => format!("{address}:{}", port["port"]),
            });
        }
        count += pairs;
    }
    abbreviated_list(&shown, count, NONE)
}

fn slice_cells(object: &Value, now: Timestamp) -> Vec<Value> {
    const UNSET: &str = "<unset>";
    let items = |field: &str| object[field].as_array().cloned().unwrap_or_default();
    let port_text = |port: &Value| match (&port["port"], port["name"].as_str()) {
        (Value::Number(number), _) => number.to_string(),
        (_, Some(name)) => name.to_owned(),
        _ => "*".to_owned(),
    };
    let ports: Vec<String> = items("ports").iter().map(port_text).collect();
    let mut addresses = Vec::new();
    for endpoint in items("endpoints") {
        let texts = endpoint["addresses"].as_array().into_iter().flatten();
        addresses.extend(texts.filter_map(|text| text.as_str().map(str::to_owned)));
    }
    vec![
        name(object),
        text_or(&object["addressType"], ""),
        json!(abbreviated_list(&ports, ports.len(), UNSET)),
        json!(abbreviated_list(&addresses, addresses.len(), UNSET)),
        age(object, now),
    ]
}

/// Joins the first few of `count` items: `a,b,c + 2 more...`. Returns `placeholder` if there are no items.
fn abbreviated_list(items: &[String], count: usize, placeholder: &str) -> String {
    if items.is_empty() {
        return placeholder.to_owned();
    }
    let shown = items[..items.len().min(ITEMS_SHOWN_MAX)].join(",");
    match count.saturating_sub(ITEMS_SHOWN_MAX) {
        0 => shown,
        more => format!("{shown} + {more} more..."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_three_addresses_are_shown_and_the_others_are_counted() {
        let address = |n: usize| json!({"ip": format!("10.42.0.{n}")});
        let addresses: Vec<Value> = (1..=3).map(address).collect();
        let ports = json!([{"name": "a", "port": 80}, {"name": "b", "port": 443}]);
        let cell = |subsets: Value| {
            let object = json!({"metadata": {"name": "e"}, "subsets": subsets});
            (ENDPOINTS.cells)(&object, Timestamp::UNIX_EPOCH)[1].clone()
        };
        assert_eq!(cell(json!([])), "<none>");
        assert_eq!(
            cell(json!([{"addresses": addresses, "ports": ports}])),
            "10.42.0.1:80,10.42.0.2:80,10.42.0.3:80 + 3 more..."
        );
        assert_eq!(
            cell(json!([{"addresses": addresses}])),
            "10.42.0.1,10.42.0.2,10.42.0.3"
        );
        let ipv6 = json!([{"addresses": [{"ip": "fd00::1"}], "ports": [{"port": 80}]}]);
        assert_eq!(cell(ipv6), "[fd00::1]:80");
        // Regression test: the cell formatted all pairs. This object has 400 million.
        let many = json!({"addresses": vec![address(2); 20_000], "ports": vec![&ports[1]; 20_000]});
        assert_eq!(
            cell(json!([{"addresses": [address(1)], "ports": ports}, many])),
            "10.42.0.1:80,10.42.0.1:443,10.42.0.2:443 + 399999999 more..."
        );
    }

    #[test]
    fn a_slice_shows_ports_and_addresses() {
        let cells = |object: Value| {
            let cells = slice_cells(&object, Timestamp::UNIX_EPOCH);
            Value::from(cells[1..4].to_vec())
        };
        let slice = json!({"metadata": {"name": "s"}, "addressType": "IPv4", "ports": [{"port": 80}],
            "endpoints": [{"addresses": ["10.42.0.1"]}, {"addresses": ["10.42.0.2"]}]});
        assert_eq!(cells(slice), json!(["IPv4", "80", "10.42.0.1,10.42.0.2"]));
        let empty = json!({"metadata": {"name": "s"}, "addressType": "IPv4"});
        assert_eq!(cells(empty), json!(["IPv4", "<unset>", "<unset>"]));
    }
}
