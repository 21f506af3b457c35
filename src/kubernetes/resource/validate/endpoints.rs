//! Validates Endpoints and EndpointSlices. The rules and error messages are the same as in Kubernetes.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::container::check_port_number;
use super::fields::{check_one_of, items_with_paths};
use super::{Causes, address, check_count, check_name};
use crate::request::names;
use crate::schema::json::{is_non_empty_list, non_empty_str};

const PROTOCOLS: [&str; 3] = ["SCTP", "TCP", "UDP"];
/// The maximum number of endpoints in a slice, as in Kubernetes.
const ENDPOINTS_MAX: usize = 1_000;
/// The maximum number of addresses in an endpoint, as in Kubernetes.
const ADDRESSES_MAX: usize = 100;

/// Validates a `v1 Endpoints` object.
pub(crate) fn endpoints(object: &Value, causes: &mut Causes) {
    const ADDRESS_LISTS: [&str; 2] = ["addresses", "notReadyAddresses"];
    for (path, subset) in items_with_paths(object, "", "subsets") {
        if !ADDRESS_LISTS
            .iter()
            .any(|list| is_non_empty_list(&subset[*list]))
        {
            causes.required(&path, "must specify `addresses` or `notReadyAddresses`");
        }
        for list in ADDRESS_LISTS {
            for (path, entry) in items_with_paths(subset, &path, list) {
                address::check_destination(&entry["ip"], &format!("{path}.ip"), causes);
                check_hostname(entry, &path, causes);
            }
        }
        let is_slice = false;
        check_ports(subset, &path, is_slice, causes);
    }
}

/// Validates a `discovery.k8s.io/v1 EndpointSlice`.
pub(crate) fn slice(object: &Value, causes: &mut Causes) {
    const ADDRESS_TYPES: [&str; 3] = ["FQDN", "IPv4", "IPv6"];
    match non_empty_str(&object["addressType"]) {
        None => causes.required("addressType", ""),
        Some(_) => check_one_of(object, "", "addressType", &ADDRESS_TYPES, causes),
    }
    let endpoints = items_with_paths(object, "", "endpoints");
    check_count(ENDPOINTS_MAX, endpoints.len(), "endpoints", causes);
    for (path, endpoint) in endpoints.iter().take(ENDPOINTS_MAX) {
        let addresses = items_with_paths(endpoint, path, "addresses");
        if addresses.is_empty() {
            let detail = "must contain at least 1 address";
            causes.required(format!("{path}.addresses"), detail);
        }
        check_count(
            ADDRESSES_MAX,
            addresses.len(),
            format_args!("{path}.addresses"),
            causes,
        );
        for (path, address) in &addresses {
            check_address(&object["addressType"], address, path, causes);
        }
        check_hostname(endpoint, path, causes);
    }
    // The number of ports is not checked here, because all ports of any Service must fit into a slice. Only the general
    // limit for lists (`ITEMS_MAX`) applies.
    let is_slice = true;
    check_ports(object, "", is_slice, causes);
}

/// Validates an update of an EndpointSlice.
pub(crate) fn slice_update(new: &Value, current: &Value, causes: &mut Causes) {
    if new["addressType"] != current["addressType"] {
        causes.invalid("addressType", &new["addressType"], "field is immutable");
    }
}

fn check_address(address_type: &Value, address: &Value, path: &str, causes: &mut Causes) {
    let text = address.as_str().unwrap_or_default();
    let is_ipv6 = text.contains(':');
    match address_type.as_str() {
        Some("IPv4") if is_ipv6 => causes.invalid(path, address, "must be an IPv4 address"),
        Some("IPv6") if !is_ipv6 => causes.invalid(path, address, "must be an IPv6 address"),
        Some("IPv4" | "IPv6") => address::check_destination(address, path, causes),
        Some("FQDN") => {
            let name = text.strip_suffix('.').unwrap_or(text);
            check_name(causes, path, name, names::dns_subdomain_error);
        }
        _ => {}
    }
}

fn check_hostname(object: &Value, path: &str, causes: &mut Causes) {
    if let Some(name) = non_empty_str(&object["hostname"]) {
        check_name(
            causes,
            format!("{path}.hostname"),
            name,
            names::dns_label_error,
        );
    }
}

/// Kubernetes accepts any number in a slice, and a repeated name in Endpoints.
fn check_ports(object: &Value, path: &str, is_slice: bool, causes: &mut Causes) {
    let mut seen = BTreeSet::new();
    for (path, port) in items_with_paths(object, path, "ports") {
        let name = port["name"].as_str().unwrap_or_default();
        if !name.is_empty() {
            check_name(causes, format!("{path}.name"), name, names::dns_label_error);
        }
        if !seen.insert(name) {
            causes.own_if(!is_slice && !name.is_empty(), |causes| {
                causes.duplicate(format!("{path}.name"), &json!(name));
            });
        }
        causes.own_if(is_slice, |causes| {
            check_port_number(&port["port"], &format!("{path}.port"), causes);
        });
        check_one_of(port, &path, "protocol", &PROTOCOLS, causes);
        if let Some(protocol) = non_empty_str(&port["appProtocol"]) {
            let path = format!("{path}.appProtocol");
            check_name(causes, path, protocol, names::qualified_name_error);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validate::Check;

    #[test]
    fn each_error_names_the_invalid_field() {
        let slice_with = |endpoint: Value| json!({"addressType": "IPv4", "endpoints": [endpoint]});
        let with_subset = |subset: Value| json!({ "subsets": [subset] });
        let table: [(Check, Value, &[&str]); 11] = [
            (
                endpoints,
                with_subset(json!({"addresses": [{"ip": "10.0.0.1"}], "ports": [{"port": 80}]})),
                &[],
            ),
            (endpoints, with_subset(json!({})), &["subsets[0]"]),
            (
                endpoints,
                with_subset(
                    json!({"notReadyAddresses": [{"ip": "169.254.169.254", "hostname": "A"}]}),
                ),
                &[
                    "subsets[0].notReadyAddresses[0].ip",
                    "subsets[0].notReadyAddresses[0].hostname",
                ],
            ),
            (
                endpoints,
                with_subset(
                    json!({"addresses": [{"ip": "10.0.0.1"}], "ports": [{"port": 0}, {"port": 1}]}),
                ),
                &["subsets[0].ports[0].port", "subsets[0].ports[1].name"],
            ),
            (slice, slice_with(json!({"addresses": ["10.0.0.1"]})), &[]),
            (slice, json!({}), &["addressType"]),
            (slice, json!({"addressType": "IP"}), &["addressType"]),
            (
                slice,
                slice_with(json!({"addresses": []})),
                &["endpoints[0].addresses"],
            ),
            (
                slice,
                slice_with(json!({"addresses": ["fd00::1", "127.0.0.1"]})),
                &["endpoints[0].addresses[0]", "endpoints[0].addresses[1]"],
            ),
            (
                slice,
                json!({"addressType": "FQDN", "endpoints": [{"addresses": ["a b"]}]}),
                &["endpoints[0].addresses[0]"],
            ),
            (
                slice,
                json!({"addressType": "IPv6", "ports": [{"name": "a", "protocol": "ICMP"}]}),
                &["ports[0].protocol"],
            ),
        ];
        for (check, object, expected) in table {
            let mut causes = Causes::default();
            check(&object, &mut causes);
            let fields: Vec<&str> = causes.iter().map(|cause| cause.field.as_str()).collect();
            assert_eq!(fields, expected, "{object}");
        }
    }
}
