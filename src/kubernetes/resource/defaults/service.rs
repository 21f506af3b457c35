//! Kubernetes' defaults for Services, Endpoints and EndpointSlices. Also keeps a Service's allocated addresses and
//! ports when the Service is updated.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::schema::json::{
    ensure_object, is_non_empty_list, items_mut, non_empty_str, remove, set_default,
};

/// The default timeout of session affinity, in seconds.
const AFFINITY_TIMEOUT_SECONDS: i64 = 10_800;

/// Sets the defaults of a Service.
pub(crate) fn service(object: &mut Value) {
    owned_by_writer(object);
    let spec = &mut object["spec"];
    // An old client sends only `clusterIP`, so derive `clusterIPs` from it.
    if !is_non_empty_list(&spec["clusterIPs"]) {
        match non_empty_str(&spec["clusterIP"]).map(str::to_owned) {
            Some(address) => spec["clusterIPs"] = json!([address]),
            None => remove(spec, "clusterIPs"),
        }
    }
}

/// Sets those defaults of a Service that belong to the field manager who has written it.
pub(crate) fn owned_by_writer(object: &mut Value) {
    let spec = ensure_object(object, "spec");
    set_default(spec, "type", "ClusterIP");
    set_default(spec, "sessionAffinity", "None");
    match spec["sessionAffinity"].as_str() {
        Some("None") => remove(spec, "sessionAffinityConfig"),
        Some("ClientIP") => {
            let affinity_config = ensure_object(spec, "sessionAffinityConfig");
            let client_ip = ensure_object(affinity_config, "clientIP");
            set_default(client_ip, "timeoutSeconds", AFFINITY_TIMEOUT_SECONDS);
        }
        _ => {}
    }
    for port in items_mut(spec, "ports") {
        set_default(port, "protocol", "TCP");
        if port["targetPort"] == 0 {
            remove(port, "targetPort");
        }
        let port_number = port["port"].clone();
        set_default(port, "targetPort", port_number);
        if port["nodePort"] == 0 {
            remove(port, "nodePort");
        }
    }
    for field in ["clusterIP", "externalTrafficPolicy"] {
        if spec[field] == "" {
            remove(spec, field);
        }
    }
    if is_externally_accessible(spec) {
        set_default(spec, "externalTrafficPolicy", "Cluster");
    }
    if spec["type"] != "ExternalName" {
        set_default(spec, "internalTrafficPolicy", "Cluster");
    }
    if spec["type"] == "LoadBalancer" {
        set_default(spec, "allocateLoadBalancerNodePorts", true);
    }
}

/// Sets the defaults of an Endpoints object.
pub(crate) fn endpoints(object: &mut Value) {
    for subset in items_mut(object, "subsets") {
        for port in items_mut(subset, "ports") {
            set_default(port, "protocol", "TCP");
        }
    }
}

/// Sets the defaults of an EndpointSlice.
pub(crate) fn endpoint_slice(object: &mut Value) {
    for port in items_mut(object, "ports") {
        set_default(port, "name", "");
        set_default(port, "protocol", "TCP");
    }
}

/// Whether traffic from outside can reach a Service with this spec.
pub(crate) fn is_externally_accessible(spec: &Value) -> bool {
    has_node_ports(spec) || spec["type"] == "ClusterIP" && is_non_empty_list(&spec["externalIPs"])
}

/// Whether a Service of this type uses node ports.
pub(crate) fn has_node_ports(spec: &Value) -> bool {
    matches!(spec["type"].as_str(), Some("NodePort" | "LoadBalancer"))
}

/// Whether the Service needs a `healthCheckNodePort`, on which load balancers ask each node if it has local endpoints.
pub(crate) fn has_health_check(spec: &Value) -> bool {
    spec["type"] == "LoadBalancer" && spec["externalTrafficPolicy"] == "Local"
}

/// If an update omits the addresses and ports that the server allocated, copies them from `current`. This lets a
/// client send the same manifest again.
///
/// If the Service's type has changed, removes the fields that the new type does not use. But if the client has changed
/// one of these fields too, the field is kept, and validation then refuses the update.
pub(crate) fn keep_allocated(new: &mut Value, current: &Value) {
    service(new);
    let old_spec = &current["spec"];
    keep_addresses(&mut new["spec"], old_spec);
    keep_ports(&mut new["spec"], old_spec);
    drop_unused_fields(&mut new["spec"], old_spec);
    if new["spec"]["type"] != "LoadBalancer" {
        new["status"]["loadBalancer"] = json!({});
    }
}

fn keep_addresses(spec: &mut Value, old_spec: &Value) {
    const ALLOCATED_FIELDS: [&str; 4] = ["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy"];
    let needs_address = |spec: &Value| spec["type"] != "ExternalName";
    if needs_address(spec) && needs_address(old_spec) {
        for field in ALLOCATED_FIELDS
            .iter()
            .filter(|field| !old_spec[**field].is_null())
        {
            set_default(spec, field, old_spec[*field].clone());
        }
    }
    // An old client changes only `clusterIP`, so update `clusterIPs` to match.
    if spec["clusterIP"] != old_spec["clusterIP"] && spec["clusterIPs"] == old_spec["clusterIPs"] {
        match non_empty_str(&spec["clusterIP"]).map(str::to_owned) {
            Some(address) => spec["clusterIPs"] = json!([address]),
            None => remove(spec, "clusterIPs"),
        }
    }
}

/// If a port has no `nodePort`, copies the number from the old port with the same name. A number is not copied if the
/// client has assigned it to another port. Also keeps `healthCheckNodePort`.
fn keep_ports(spec: &mut Value, old_spec: &Value) {
    if has_node_ports(spec) && has_node_ports(old_spec) {
        let requested_ports = node_ports(spec);
        let ports = old_spec["ports"].as_array().into_iter().flatten();
        let name = |port: &Value| port["name"].as_str().unwrap_or_default().to_owned();
        let old_node_ports: BTreeMap<String, i64> = ports
            .filter_map(|port| Some((name(port), port["nodePort"].as_i64()?)))
            .filter(|(_, node_port)| !requested_ports.contains(node_port))
            .collect();
        for port in items_mut(spec, "ports") {
            if let Some(node_port) = old_node_ports.get(&name(port)) {
                set_default(port, "nodePort", *node_port);
            }
        }
    }
    let health_check_port = &old_spec["healthCheckNodePort"];
    if has_health_check(spec) && has_health_check(old_spec) && !health_check_port.is_null() {
        if spec["healthCheckNodePort"] == 0 {
            remove(spec, "healthCheckNodePort");
        }
        set_default(spec, "healthCheckNodePort", health_check_port.clone());
    }
}

fn node_ports(spec: &Value) -> BTreeSet<i64> {
    let ports = spec["ports"].as_array().into_iter().flatten();
    ports.filter_map(|port| port["nodePort"].as_i64()).collect()
}

/// A rule of [`drop_unused_fields`]: (predicate, fields). A spec needs the fields only if the predicate is true.
type FieldRule = (fn(&Value) -> bool, &'static [&'static str]);

/// Removes the fields that the old spec needed and the new spec does not need, unless the client has changed them.
fn drop_unused_fields(spec: &mut Value, old_spec: &Value) {
    let rules: [FieldRule; 4] = [
        (
            |spec| spec["type"] != "ExternalName",
            &["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy"],
        ),
        (has_health_check, &["healthCheckNodePort"]),
        (
            |spec| spec["type"] == "LoadBalancer",
            &["allocateLoadBalancerNodePorts", "loadBalancerClass"],
        ),
        (is_externally_accessible, &["externalTrafficPolicy"]),
    ];
    for (needs_fields, fields) in rules {
        if !needs_fields(old_spec) || needs_fields(spec) {
            continue;
        }
        for field in fields.iter().filter(|field| !old_spec[**field].is_null()) {
            if spec[*field] == old_spec[*field] {
                remove(spec, field);
            }
        }
    }
    let stops_using_node_ports = has_node_ports(old_spec) && !has_node_ports(spec);
    if stops_using_node_ports && node_ports(spec).is_subset(&node_ports(old_spec)) {
        for port in items_mut(spec, "ports") {
            remove(port, "nodePort");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_defaults(spec: Value) -> Value {
        let mut object = json!({ "spec": spec });
        service(&mut object);
        let once = object.clone();
        service(&mut object);
        assert_eq!(once, object, "defaulting twice should change nothing");
        object["spec"].clone()
    }

    #[test]
    fn a_service_gets_kubernetes_defaults() {
        let spec = with_defaults(
            json!({"ports": [{"port": 80}, {"port": 53, "targetPort": "dns", "protocol": "UDP"}]}),
        );
        let expected = json!({
            "type": "ClusterIP", "sessionAffinity": "None", "internalTrafficPolicy": "Cluster",
            "ports": [{"port": 80, "targetPort": 80, "protocol": "TCP"},
                {"port": 53, "targetPort": "dns", "protocol": "UDP"}],
        });
        assert_eq!(spec, expected);
        let spec = with_defaults(json!({"type": "LoadBalancer", "sessionAffinity": "ClientIP"}));
        assert_eq!(spec["externalTrafficPolicy"], "Cluster");
        assert_eq!(spec["allocateLoadBalancerNodePorts"], true);
        let config = &spec["sessionAffinityConfig"];
        assert_eq!(config["clientIP"]["timeoutSeconds"], 10_800);
        let spec = with_defaults(json!({"type": "ExternalName", "externalName": "a.example"}));
        assert_eq!(spec.get("internalTrafficPolicy"), None);
        let spec = with_defaults(json!({"clusterIP": "None"}));
        assert_eq!(spec["clusterIPs"], json!(["None"]));
    }

    /// The resulting spec when a client updates a Service's spec from `current` to `new`.
    fn spec_after_update(current: &Value, new: Value) -> Value {
        let mut object = json!({ "spec": new });
        keep_allocated(&mut object, &json!({ "spec": current }));
        service(&mut object);
        object["spec"].clone()
    }

    #[test]
    fn reapplying_a_manifest_keeps_allocated_addresses_and_ports() {
        let manifest = json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local",
            "ports": [{"name": "a", "port": 80}, {"name": "b", "port": 81}]});
        let mut stored = with_defaults(manifest.clone());
        stored["clusterIP"] = json!("10.43.0.7");
        stored["clusterIPs"] = json!(["10.43.0.7"]);
        stored["ports"][0]["nodePort"] = json!(30_001);
        stored["ports"][1]["nodePort"] = json!(30_002);
        stored["healthCheckNodePort"] = json!(30_003);
        assert_eq!(spec_after_update(&stored, manifest.clone()), stored);
        // The client moves the node port of the second port to the first port.
        let mut changed_manifest = manifest;
        changed_manifest["ports"][0]["nodePort"] = json!(30_002);
        let ports = spec_after_update(&stored, changed_manifest)["ports"].clone();
        assert_eq!(ports[0]["nodePort"], 30_002);
        assert_eq!(
            ports[1].get("nodePort"),
            None,
            "the second port must get a new node port"
        );
    }

    #[test]
    fn a_changed_type_drops_unused_fields() {
        let stored = with_defaults(
            json!({"type": "NodePort", "clusterIP": "10.43.0.7", "ipFamilies": ["IPv4"],
            "ipFamilyPolicy": "SingleStack", "ports": [{"port": 80, "nodePort": 30_001}]}),
        );
        let mut new = stored.clone();
        new["type"] = json!("ClusterIP");
        let spec = spec_after_update(&stored, new.clone());
        assert_eq!(spec["ports"][0].get("nodePort"), None);
        assert_eq!(spec.get("externalTrafficPolicy"), None);
        assert_eq!(spec["clusterIP"], "10.43.0.7");
        new["type"] = json!("ExternalName");
        let spec = spec_after_update(&stored, new.clone());
        for field in ["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy"] {
            assert_eq!(spec.get(field), None, "{field}");
        }
        new["clusterIP"] = json!("10.43.0.8");
        let spec = spec_after_update(&stored, new);
        assert_eq!(
            spec["clusterIP"], "10.43.0.8",
            "a changed address should be kept, so that validation refuses it"
        );
    }
}
