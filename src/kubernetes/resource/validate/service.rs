//! Validates Services, with the same rules and error messages as Kubernetes.
//!
//! This file does not check whether an address or a port is free. `plan/allocation.rs` does that check when it
//! allocates the address or port.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::{Map, Value, json};

use super::container::{check_port_number, check_port_number_or_name};
use super::fields::{check_one_of, items_with_paths};
use super::{Causes, address, check_count, check_labels, check_name};
use crate::cache::ports::{LISTEN_ON, POOL_LABEL, SOURCE_RANGES};
use crate::defaults::service::{has_health_check, is_externally_accessible};
use crate::limits::SELECTOR_REQUIREMENTS_MAX;
use crate::request::names;
use crate::schema::json::{is_non_empty_list, non_empty_str};

const PROTOCOLS: [&str; 3] = ["SCTP", "TCP", "UDP"];
/// The maximum timeout of session affinity, in seconds.
const AFFINITY_SECONDS_MAX: i64 = 86_400;

/// The limit for a Service's number of ports multiplied by its number of addresses. Every node keeps a forwarding rule
/// for each pair of address and port.
const ADDRESS_PORT_PAIRS_MAX: usize = 1_024;

/// Validates a `v1 Service`.
pub(crate) fn service(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    let types = ["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];
    check_one_of(spec, "spec", "type", &types, causes);
    match spec["type"].as_str() {
        Some("ExternalName") => check_external_name(spec, causes),
        Some("LoadBalancer" | "NodePort") if is_headless(spec) => {
            let kind = spec["type"].as_str().unwrap_or_default();
            let detail = format!("may not be set to 'None' for {kind} services");
            causes.invalid("spec.clusterIPs[0]", &json!("None"), &detail);
        }
        _ => check_cluster_ips(spec, causes),
    }
    check_ports(spec, causes);
    check_labels(&spec["selector"], "spec.selector", causes);
    let label_count = spec["selector"].as_object().map_or(0, Map::len);
    check_count(
        SELECTOR_REQUIREMENTS_MAX,
        label_count,
        "spec.selector",
        causes,
    );
    check_session_affinity(spec, causes);
    for (path, address) in items_with_paths(spec, "spec", "externalIPs") {
        address::check_destination(address, &path, causes);
    }
    check_traffic_policies(spec, causes);
    check_load_balancer(object, causes);
    check_annotations(object, causes);
    let count = |list: &Value| list.as_array().map_or(0, Vec::len);
    let balancer_ips = &object["status"]["loadBalancer"]["ingress"];
    // The addresses are the cluster IP, the external IPs and the load balancer's IPs.
    let address_count = 1 + count(&spec["externalIPs"]) + count(balancer_ips);
    let pair_count = address_count * count(&spec["ports"]);
    if pair_count > ADDRESS_PORT_PAIRS_MAX {
        let detail = format!(
            "may have at most {ADDRESS_PORT_PAIRS_MAX} ports; a port counts once per address"
        );
        causes.invalid("spec.ports", &json!(pair_count), &detail);
    }
}

/// Validates a change of a Service. An allocated address cannot change, unless the type changes from or to
/// ExternalName.
pub(crate) fn service_update(new: &Value, current: &Value, causes: &mut Causes) {
    let (spec, old_spec) = (&new["spec"], &current["spec"]);
    let is_external_name = |spec: &Value| spec["type"] == "ExternalName";
    let is_or_was_external_name = is_external_name(spec) || is_external_name(old_spec);
    let stays_headless = is_headless(spec) && is_headless(old_spec);
    if !is_or_was_external_name && !stays_headless {
        check_dual_stack_list_unchanged(spec, old_spec, "clusterIPs", causes);
        check_dual_stack_list_unchanged(spec, old_spec, "ipFamilies", causes);
    }
    let is_true_for_old_and_new =
        |predicate: fn(&Value) -> bool| predicate(spec) && predicate(old_spec);
    if is_true_for_old_and_new(has_health_check)
        && spec["healthCheckNodePort"] != old_spec["healthCheckNodePort"]
    {
        causes.forbidden("spec.healthCheckNodePort", "field is immutable");
    }
    if is_true_for_old_and_new(|spec| spec["type"] == "LoadBalancer")
        && spec["loadBalancerClass"] != old_spec["loadBalancerClass"]
    {
        let detail = "may not change once set";
        causes.invalid("spec.loadBalancerClass", &spec["loadBalancerClass"], detail);
    }
}

/// Checks that the existing values in `spec[field]`, a list with one value for each IP family, do not change. A client
/// may add a second value, and may remove the second value if `ipFamilyPolicy` is `SingleStack`.
fn check_dual_stack_list_unchanged(
    spec: &Value,
    old_spec: &Value,
    field: &str,
    causes: &mut Causes,
) {
    let list = |spec: &Value| spec[field].as_array().cloned().unwrap_or_default();
    let (new_values, old_values) = (list(spec), list(old_spec));
    for (index, value) in old_values.iter().enumerate() {
        let path = format!("spec.{field}[{index}]");
        match new_values.get(index) {
            None if index == 0 => causes.invalid(path, &spec[field], "may not be unset"),
            None if spec["ipFamilyPolicy"] != "SingleStack" => {
                let detail = format!("must be 'SingleStack' to release the second of {field}");
                causes.invalid("spec.ipFamilyPolicy", &spec["ipFamilyPolicy"], &detail);
            }
            Some(new_value) if new_value != value => {
                causes.invalid(path, &spec[field], "may not change once set");
            }
            _ => {}
        }
    }
}

fn is_headless(spec: &Value) -> bool {
    spec["clusterIPs"][0] == "None"
}

fn check_external_name(spec: &Value, causes: &mut Causes) {
    for field in ["clusterIPs", "ipFamilies", "ipFamilyPolicy"] {
        if is_non_empty_list(&spec[field]) || non_empty_str(&spec[field]).is_some() {
            let detail = "may not be set for ExternalName services";
            causes.forbidden(format!("spec.{field}"), detail);
        }
    }
    let name = spec["externalName"].as_str().unwrap_or_default();
    // A trailing dot marks a fully qualified name.
    match name.strip_suffix('.').unwrap_or(name) {
        "" => causes.required("spec.externalName", ""),
        name => check_name(
            causes,
            "spec.externalName",
            name,
            names::dns_subdomain_error,
        ),
    }
}

/// Validates the Service's cluster IPs and their IP families.
fn check_cluster_ips(spec: &Value, causes: &mut Causes) {
    const POLICIES: [&str; 3] = ["PreferDualStack", "RequireDualStack", "SingleStack"];
    check_one_of(spec, "spec", "ipFamilyPolicy", &POLICIES, causes);
    let mut families = BTreeSet::new();
    for (path, family) in items_with_paths(spec, "spec", "ipFamilies") {
        if family != "IPv4" && family != "IPv6" {
            causes.not_supported(path, family, &["IPv4", "IPv6"]);
        } else if !families.insert(family.as_str()) {
            causes.duplicate(path, family);
        }
    }
    let list = spec["clusterIPs"].as_array().map_or(&[][..], Vec::as_slice);
    let first = list.first().unwrap_or(&Value::Null);
    if non_empty_str(&spec["clusterIP"]) != non_empty_str(first) {
        let detail = "first value must match `clusterIP`";
        causes.invalid("spec.clusterIPs", &spec["clusterIPs"], detail);
    }
    if first == "None" {
        if list.len() > 1 {
            let detail = "'None' must be the first and only value";
            causes.invalid("spec.clusterIPs", &spec["clusterIPs"], detail);
        }
        return;
    }
    let mut seen_families = BTreeSet::new();
    for (index, value) in list.iter().enumerate() {
        let path = format!("spec.clusterIPs[{index}]");
        let Some(address) = address::check_ip(value, &path, causes) else {
            continue;
        };
        let family = family_of(address);
        if !seen_families.insert(family) {
            let detail = "may specify no more than one IP for each IP family";
            return causes.invalid("spec.clusterIPs", &spec["clusterIPs"], detail);
        }
        let declared_family = &spec["ipFamilies"][index];
        if !declared_family.is_null() && declared_family != family {
            let detail = format!(
                "expected an {} value",
                declared_family.as_str().unwrap_or_default()
            );
            causes.invalid(path, value, &detail);
        }
    }
}

/// The address's family, as in `spec.ipFamilies`.
pub(crate) fn family_of(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "IPv4" } else { "IPv6" }
}

fn check_ports(spec: &Value, causes: &mut Causes) {
    let ports = items_with_paths(spec, "spec", "ports");
    if ports.is_empty() && !is_headless(spec) && spec["type"] != "ExternalName" {
        causes.required("spec.ports", "");
    }
    let is_single_port = ports.len() == 1;
    let (mut names_seen, mut ports_seen, mut node_ports_seen) =
        (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for (path, port) in &ports {
        match non_empty_str(&port["name"]) {
            None if !is_single_port => causes.required(format!("{path}.name"), ""),
            None => {}
            Some(name) => {
                check_name(causes, format!("{path}.name"), name, names::dns_label_error);
                if !names_seen.insert(name) {
                    causes.duplicate(format!("{path}.name"), &json!(name));
                }
            }
        }
        if port["port"].is_null() {
            causes.required(format!("{path}.port"), "");
        }
        check_port_number(&port["port"], &format!("{path}.port"), causes);
        check_one_of(port, path, "protocol", &PROTOCOLS, causes);
        check_port_number_or_name(&port["targetPort"], &format!("{path}.targetPort"), causes);
        if let Some(protocol) = non_empty_str(&port["appProtocol"]) {
            let path = format!("{path}.appProtocol");
            check_name(causes, path, protocol, names::qualified_name_error);
        }
        let key = |number: &Value| (port["protocol"].to_string(), number.as_i64());
        if !ports_seen.insert(key(&port["port"])) {
            causes.duplicate(
                path,
                &json!({"port": port["port"], "protocol": port["protocol"]}),
            );
        }
        let node_port = &port["nodePort"];
        if node_port.is_null() {
            continue;
        }
        let path = format!("{path}.nodePort");
        if spec["type"] == "ClusterIP" {
            causes.forbidden(path, "may not be used when `type` is 'ClusterIP'");
        } else if !node_ports_seen.insert(key(node_port)) {
            causes.duplicate(path, node_port);
        }
    }
}

fn check_session_affinity(spec: &Value, causes: &mut Causes) {
    let kinds = ["ClientIP", "None"];
    check_one_of(spec, "spec", "sessionAffinity", &kinds, causes);
    let seconds = &spec["sessionAffinityConfig"]["clientIP"]["timeoutSeconds"];
    let is_valid = |seconds: i64| (1..=AFFINITY_SECONDS_MAX).contains(&seconds);
    if seconds.as_i64().is_some_and(|seconds| !is_valid(seconds)) {
        let path = "spec.sessionAffinityConfig.clientIP.timeoutSeconds";
        let detail = format!("must be greater than 0 and less than {AFFINITY_SECONDS_MAX}");
        causes.invalid(path, seconds, &detail);
    }
}

fn check_traffic_policies(spec: &Value, causes: &mut Causes) {
    const POLICIES: [&str; 2] = ["Cluster", "Local"];
    check_one_of(spec, "spec", "internalTrafficPolicy", &POLICIES, causes);
    let external_policy = &spec["externalTrafficPolicy"];
    if is_externally_accessible(spec) {
        check_one_of(spec, "spec", "externalTrafficPolicy", &POLICIES, causes);
    } else if !external_policy.is_null() {
        let detail = "may only be set for externally-accessible services";
        causes.invalid("spec.externalTrafficPolicy", external_policy, detail);
    }
    let health_port = &spec["healthCheckNodePort"];
    if has_health_check(spec) {
        check_port_number(health_port, "spec.healthCheckNodePort", causes);
    } else if health_port.as_i64().is_some_and(|port| port != 0) {
        let detail =
            "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
        causes.invalid("spec.healthCheckNodePort", health_port, detail);
    }
    let distributions = ["PreferClose", "PreferSameZone", "PreferSameNode"];
    check_one_of(spec, "spec", "trafficDistribution", &distributions, causes);
}

/// The warnings for the client that writes a Service.
pub(crate) fn warnings(object: &Value, current: Option<&Value>) -> Vec<String> {
    let mut warnings = super::ingress::service_warnings(object, current);
    let meta = &object["metadata"];
    for (name, wrong, right) in [
        (POOL_LABEL, "annotations", "labels"),
        (LISTEN_ON, "labels", "annotations"),
    ] {
        if meta[wrong][name].is_string() && meta[right][name].is_null() {
            warnings.push(format!(
                "metadata.{wrong}[{name}] has no effect: move it to metadata.{right}"
            ));
        }
    }
    warnings
}

/// Validates the annotations that say who reaches a load balancer.
fn check_annotations(object: &Value, causes: &mut Causes) {
    let text = |name: &str| {
        object["metadata"]["annotations"][name]
            .as_str()
            .map(str::trim)
    };
    let path = |name: &str| format!("metadata.annotations[{name}]");
    let choices = ["all", "node"];
    if let Some(other) = text(LISTEN_ON).filter(|text| !choices.contains(text)) {
        causes.own(|causes| causes.not_supported(path(LISTEN_ON), &json!(other), &choices));
    }
    let spec = &object["spec"];
    let is_used =
        spec["type"] == "LoadBalancer" && !is_non_empty_list(&spec["loadBalancerSourceRanges"]);
    if let Some(ranges) = text(SOURCE_RANGES).filter(|text| is_used && !text.is_empty()) {
        for range in ranges.split(',') {
            address::check_cidr(range.trim(), &path(SOURCE_RANGES), causes);
        }
    }
}

/// Validates the fields that only a Service of type LoadBalancer may have. Also validates the addresses in
/// `status.loadBalancer`.
fn check_load_balancer(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    if spec["type"] != "LoadBalancer" {
        for field in [
            "allocateLoadBalancerNodePorts",
            "loadBalancerClass",
            "loadBalancerSourceRanges",
        ] {
            let is_empty = spec[field].as_array().is_some_and(Vec::is_empty);
            if !spec[field].is_null() && !is_empty {
                let detail = "may only be used when `type` is 'LoadBalancer'";
                causes.forbidden(format!("spec.{field}"), detail);
            }
        }
    }
    if let Some(class) = spec["loadBalancerClass"].as_str() {
        check_name(
            causes,
            "spec.loadBalancerClass",
            class,
            names::qualified_name_error,
        );
    }
    for (path, range) in items_with_paths(spec, "spec", "loadBalancerSourceRanges") {
        // Spaces around a range are allowed, because Kubernetes once read these ranges from a comma-separated
        // annotation.
        let range = range.as_str().unwrap_or_default().trim();
        address::check_cidr(range, &path, causes);
    }
    let status = &object["status"]["loadBalancer"];
    for (path, ingress) in items_with_paths(status, "status.loadBalancer", "ingress") {
        if non_empty_str(&ingress["ip"]).is_some() {
            address::check_ip(&ingress["ip"], &format!("{path}.ip"), causes);
        }
        if let Some(name) = non_empty_str(&ingress["hostname"]) {
            check_name(
                causes,
                format!("{path}.hostname"),
                name,
                names::dns_subdomain_error,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::defaults;

    fn service_with_defaults(spec: &Value) -> Value {
        let mut object = json!({ "spec": spec });
        defaults::service::service(&mut object);
        object
    }

    /// The validation errors of a Service that has one port, after `fields` is merged into its spec.
    fn errors(fields: Value) -> String {
        let mut spec = json!({"ports": [{"port": 80}]});
        json_patch::merge(&mut spec, &fields);
        let mut causes = Causes::default();
        service(&service_with_defaults(&spec), &mut causes);
        causes.to_string()
    }

    fn assert_errors(table: &[(Value, &str)]) {
        for (fields, expected) in table {
            let errors = errors(fields.clone());
            assert_eq!(errors.is_empty(), expected.is_empty(), "{fields}: {errors}");
            assert!(errors.contains(expected), "{fields}: {errors}");
        }
    }

    #[test]
    fn a_label_and_an_annotation_in_each_others_place_get_warnings() {
        let (pool, listen_on) = (json!({POOL_LABEL: "edge"}), json!({LISTEN_ON: "node"}));
        let right = json!({"metadata": {"labels": pool, "annotations": listen_on}});
        let swapped = json!({"metadata": {"labels": listen_on, "annotations": pool}});
        assert_eq!(warnings(&right, None).len(), 0);
        assert_eq!(warnings(&swapped, None).len(), 2);
    }

    #[test]
    fn the_annotations_of_a_load_balancer_are_checked() {
        for (name, value, is_valid) in [
            (LISTEN_ON, "node\n", true),
            (LISTEN_ON, "eth0", false),
            (SOURCE_RANGES, "10.0.0.0/8, fd00::/8\r\n", true),
            (SOURCE_RANGES, "10.0.0.0/8,10.0.0.1", false),
        ] {
            let mut object =
                service_with_defaults(&json!({"type": "LoadBalancer", "ports": [{"port": 80}]}));
            object["metadata"] = json!({"annotations": {name: value}});
            let mut causes = Causes::default();
            service(&object, &mut causes);
            assert_eq!(causes.to_string().contains(name), !is_valid, "{value}");
        }
    }

    #[test]
    fn addresses_must_match_the_service_type() {
        assert_errors(&[
            (json!({}), ""),
            (json!({"clusterIP": "None", "ports": null}), ""),
            (
                json!({"type": "ExternalName", "externalName": "db.example.", "ports": null}),
                "",
            ),
            (json!({"ports": null}), "spec.ports: Required value"),
            (
                json!({"type": "Other"}),
                "spec.type: Unsupported value: \"Other\"",
            ),
            (
                json!({"type": "ExternalName"}),
                "spec.externalName: Required value",
            ),
            (
                json!({"type": "ExternalName", "externalName": "a.example", "clusterIP": "10.43.0.1"}),
                "spec.clusterIPs: Forbidden: may not be set for ExternalName services",
            ),
            (
                json!({"type": "NodePort", "clusterIP": "None"}),
                "spec.clusterIPs[0]: Invalid value: \"None\": may not be set to 'None' for NodePort services",
            ),
            (
                json!({"clusterIP": "10.43"}),
                "spec.clusterIPs[0]: Invalid value: \"10.43\"",
            ),
            (
                json!({"clusterIP": "10.43.0.1", "clusterIPs": ["10.43.0.2"]}),
                "spec.clusterIPs: Invalid value: [\"10.43.0.2\"]: first value must match `clusterIP`",
            ),
            (
                json!({"clusterIP": "10.43.0.1", "clusterIPs": ["10.43.0.1", "10.43.0.2"]}),
                "may specify no more than one IP for each IP family",
            ),
            (
                json!({"ipFamilies": ["IPv5"]}),
                "spec.ipFamilies[0]: Unsupported value",
            ),
        ]);
    }

    #[test]
    fn ports_need_unique_names_and_valid_numbers() {
        let port = |overrides: Value| {
            let mut port = json!({"port": 80});
            json_patch::merge(&mut port, &overrides);
            json!({"type": "NodePort", "ports": [port, {"name": "b", "port": 81, "nodePort": 30_001}]})
        };
        assert_errors(&[
            (port(json!({})), "spec.ports[0].name: Required value"),
            (
                port(json!({"name": "b"})),
                "spec.ports[1].name: Duplicate value: \"b\"",
            ),
            (
                port(json!({"name": "a", "port": 81})),
                "spec.ports[1]: Duplicate value",
            ),
            (
                port(json!({"name": "a", "port": 0})),
                "spec.ports[0].port: Invalid value: 0",
            ),
            (
                port(json!({"name": "a", "targetPort": "no name"})),
                "spec.ports[0].targetPort: Invalid value",
            ),
            (
                port(json!({"name": "a", "nodePort": 30_001})),
                "spec.ports[1].nodePort: Duplicate value: 30001",
            ),
            (
                port(json!({"name": "a", "nodePort": 30_001, "protocol": "UDP"})),
                "",
            ),
            (
                json!({"ports": [{"port": 80, "nodePort": 30_001}]}),
                "spec.ports[0].nodePort: Forbidden: may not be used when `type` is 'ClusterIP'",
            ),
        ]);
    }

    #[test]
    fn a_selector_has_a_limited_number_of_labels() {
        let labels = |count| {
            let selector: Map<_, _> = (0..count).map(|n| (format!("k{n}"), json!("v"))).collect();
            json!({ "selector": selector })
        };
        assert_errors(&[
            (labels(SELECTOR_REQUIREMENTS_MAX), ""),
            (
                labels(SELECTOR_REQUIREMENTS_MAX + 1),
                "spec.selector: Invalid value: 101: must have at most 100 items",
            ),
        ]);
    }

    #[test]
    fn policy_fields_must_be_valid_for_the_service_type() {
        assert_errors(&[
            (
                json!({"sessionAffinity": "Cookie"}),
                "spec.sessionAffinity: Unsupported value",
            ),
            (
                json!({"sessionAffinity": "ClientIP", "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 0}}}),
                "spec.sessionAffinityConfig.clientIP.timeoutSeconds: Invalid value: 0",
            ),
            (
                json!({"externalIPs": ["127.0.0.1"]}),
                "spec.externalIPs[0]: Invalid value",
            ),
            (
                json!({"externalTrafficPolicy": "Local"}),
                "may only be set for externally-accessible services",
            ),
            (
                json!({"externalIPs": ["192.0.2.1"], "externalTrafficPolicy": "Local"}),
                "",
            ),
            (
                json!({"internalTrafficPolicy": "Near"}),
                "spec.internalTrafficPolicy: Unsupported value",
            ),
            (
                json!({"healthCheckNodePort": 30_001}),
                "spec.healthCheckNodePort: Invalid value",
            ),
            (
                json!({"loadBalancerClass": "example.com/x"}),
                "spec.loadBalancerClass: Forbidden",
            ),
            (
                json!({"type": "LoadBalancer", "loadBalancerSourceRanges": ["10.0.0.0/8 ", "all"]}),
                "spec.loadBalancerSourceRanges[1]: Invalid value: \"all\"",
            ),
        ]);
    }

    #[test]
    fn assigned_addresses_are_immutable() {
        let current = json!({"clusterIP": "10.43.0.1", "clusterIPs": ["10.43.0.1", "fd00::1"],
            "ipFamilies": ["IPv4", "IPv6"], "ipFamilyPolicy": "RequireDualStack"});
        let errors = |changes: Value| {
            let mut new = current.clone();
            json_patch::merge(&mut new, &changes);
            let mut causes = Causes::default();
            let (new, current) = (service_with_defaults(&new), service_with_defaults(&current));
            service_update(&new, &current, &mut causes);
            causes.to_string()
        };
        assert_eq!(errors(json!({"selector": {"a": "b"}})), "");
        let errors_for_new_ip =
            errors(json!({"clusterIP": "10.43.0.2", "clusterIPs": ["10.43.0.2", "fd00::1"]}));
        assert!(
            errors_for_new_ip.starts_with("spec.clusterIPs[0]: Invalid value"),
            "{errors_for_new_ip}"
        );
        let ipv4_only = json!({"clusterIPs": ["10.43.0.1"], "ipFamilies": ["IPv4"]});
        assert!(errors(ipv4_only.clone()).contains("spec.ipFamilyPolicy: Invalid value"));
        let mut single_stack = ipv4_only;
        single_stack["ipFamilyPolicy"] = json!("SingleStack");
        assert_eq!(errors(single_stack), "");
        assert_eq!(
            errors(
                json!({"type": "ExternalName", "clusterIP": null, "clusterIPs": null, "ipFamilies": null})
            ),
            ""
        );
    }
}
