//! Validates NetworkPolicies.

use std::net::IpAddr;

use serde_json::Value;

use super::container::check_port_number_or_name;
use super::fields::{check_one_of, items_with_paths};
use super::{Causes, address};
use crate::schema::json::non_empty_str;
use crate::selector::Labels;

const PROTOCOLS: [&str; 3] = ["SCTP", "TCP", "UDP"];

/// Validates a `networking.k8s.io/v1 NetworkPolicy`.
pub(crate) fn network_policy(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    check_selector(&spec["podSelector"], "spec.podSelector", causes);
    for (direction, peers_field) in [("ingress", "from"), ("egress", "to")] {
        for (path, rule) in items_with_paths(spec, "spec", direction) {
            for (path, port) in items_with_paths(rule, &path, "ports") {
                check_port(port, &path, causes);
            }
            for (path, peer) in items_with_paths(rule, &path, peers_field) {
                check_peer(peer, &path, causes);
            }
        }
    }
    let types = items_with_paths(spec, "spec", "policyTypes");
    if types.len() > 2 {
        let detail = "may not specify more than two policyTypes";
        causes.invalid("spec.policyTypes", &spec["policyTypes"], detail);
    }
    for (path, value) in types {
        if value != "Ingress" && value != "Egress" {
            causes.not_supported(path, value, &["Egress", "Ingress"]);
        }
    }
}

fn check_selector(selector: &Value, path: &str, causes: &mut Causes) {
    if let Err(error) = Labels::from_json(selector) {
        causes.invalid(path, selector, &error.to_string());
    }
}

fn check_port(port: &Value, path: &str, causes: &mut Causes) {
    check_one_of(port, path, "protocol", &PROTOCOLS, causes);
    check_port_number_or_name(&port["port"], &format!("{path}.port"), causes);
    let Some(end) = port["endPort"].as_i64() else {
        return;
    };
    let end_path = format!("{path}.endPort");
    match port["port"].as_i64() {
        None if port["port"].is_null() => {
            causes.required(
                format!("{path}.port"),
                "must be specified when endPort is specified",
            );
        }
        None => {
            let detail = "must not be specified when `port` is not numeric";
            causes.invalid(end_path, &port["endPort"], detail);
        }
        Some(start) if end < start => {
            let detail = "must be greater than or equal to `port`";
            causes.invalid(end_path, &port["endPort"], detail);
        }
        Some(_) => super::container::check_port_number(&port["endPort"], &end_path, causes),
    }
}

fn check_peer(peer: &Value, path: &str, causes: &mut Causes) {
    let mut has_selector = false;
    for field in ["podSelector", "namespaceSelector"] {
        if !peer[field].is_null() {
            has_selector = true;
            check_selector(&peer[field], &format!("{path}.{field}"), causes);
        }
    }
    let block = &peer["ipBlock"];
    if block.is_null() {
        if !has_selector {
            causes.required(path, "must specify a peer");
        }
        return;
    }
    if has_selector {
        let detail = "may not specify both ipBlock and another peer";
        causes.forbidden(path, detail);
    }
    let path = format!("{path}.ipBlock");
    let Some(cidr) = non_empty_str(&block["cidr"]) else {
        return causes.required(format!("{path}.cidr"), "");
    };
    address::check_cidr(cidr, &format!("{path}.cidr"), causes);
    let cidr = parse_cidr(cidr);
    for (path, except) in items_with_paths(block, &path, "except") {
        let text = except.as_str().unwrap_or_default();
        address::check_cidr(text, &path, causes);
        if let (Some(cidr), Some(excluded)) = (cidr, parse_cidr(text))
            && !is_strict_subset(excluded, cidr)
        {
            let detail = "must be a strict subset of `cidr`";
            causes.invalid(path, except, detail);
        }
    }
}

/// Parses a range such as `10.0.0.0/8` into its address and its prefix length.
fn parse_cidr(text: &str) -> Option<(IpAddr, u32)> {
    let (address, prefix_length) = text.split_once('/')?;
    Some((address.parse().ok()?, prefix_length.parse().ok()?))
}

/// Whether the range `inner` is inside the range `outer` and is smaller. Each range is an address and a prefix length.
fn is_strict_subset(
    (inner, inner_prefix_length): (IpAddr, u32),
    (outer, outer_prefix_length): (IpAddr, u32),
) -> bool {
    let network_part = |address: IpAddr| {
        let (number, address_bits) = match address {
            IpAddr::V4(v4) => (u128::from(v4.to_bits()), 32),
            IpAddr::V6(v6) => (v6.to_bits(), 128),
        };
        number
            .checked_shr(address_bits - outer_prefix_length.min(address_bits))
            .unwrap_or(0)
    };
    inner.is_ipv4() == outer.is_ipv4()
        && inner_prefix_length > outer_prefix_length
        && network_part(inner) == network_part(outer)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn invalid_fields(spec: Value) -> Vec<String> {
        let mut causes = Causes::default();
        network_policy(&json!({ "spec": spec }), &mut causes);
        causes.iter().map(|cause| cause.field.clone()).collect()
    }

    #[test]
    fn errors_name_the_invalid_field() {
        let with_port = |port: Value| json!({"podSelector": {}, "ingress": [{"ports": [port]}]});
        let with_peer = |peer: Value| json!({"podSelector": {}, "egress": [{"to": [peer]}]});
        let block = |cidr: &str, except: &str| {
            with_peer(json!({"ipBlock": {"cidr": cidr, "except": [except]}}))
        };
        let table: [(Value, &[&str]); 14] = [
            (
                json!({"podSelector": {}, "policyTypes": ["Ingress", "Egress"]}),
                &[],
            ),
            (
                json!({"podSelector": {}, "policyTypes": ["All"]}),
                &["spec.policyTypes[0]"],
            ),
            (
                json!({"podSelector": {"matchLabels": {"a b": "c"}}}),
                &["spec.podSelector"],
            ),
            (with_port(json!({"protocol": "TCP", "port": "http"})), &[]),
            (
                with_port(json!({"port": 0})),
                &["spec.ingress[0].ports[0].port"],
            ),
            (with_port(json!({"port": 80, "endPort": 90})), &[]),
            (
                with_port(json!({"port": 80, "endPort": 79})),
                &["spec.ingress[0].ports[0].endPort"],
            ),
            (
                with_port(json!({"port": "a", "endPort": 79})),
                &["spec.ingress[0].ports[0].endPort"],
            ),
            (
                with_port(json!({"endPort": 79})),
                &["spec.ingress[0].ports[0].port"],
            ),
            (with_peer(json!({})), &["spec.egress[0].to[0]"]),
            (
                with_peer(json!({"podSelector": {}, "ipBlock": {"cidr": "10.0.0.0/8"}})),
                &["spec.egress[0].to[0]"],
            ),
            (block("10.0.0.0/8", "10.1.0.0/16"), &[]),
            (
                block("10.0.0.0/8", "11.0.0.0/16"),
                &["spec.egress[0].to[0].ipBlock.except[0]"],
            ),
            (
                block("0.0.0.0/0", "0.0.0.0/0"),
                &["spec.egress[0].to[0].ipBlock.except[0]"],
            ),
        ];
        for (spec, expected) in table {
            assert_eq!(invalid_fields(spec.clone()), expected, "{spec}");
        }
    }
}
