//! Prevents privilege escalation. Rejects a role or binding if it grants a permission that the writing user does not
//! have (see `rbac/escalation.rs`). Also rejects Services that would capture connections meant for other servers.

use std::collections::BTreeSet;

use kagero_store::View;
use serde_json::Value;

use super::{Context, reach};
use crate::cache::addresses::has_range_in;
use crate::kinds::registry;
use crate::rbac::{self, Access, GROUP, Policy, RoleRef, Rule, User};
use crate::request::Status;
use crate::schema::json::remove;

/// The verb, group and resource of what the leader does for a Tenant. A namespace's labels can allow privileged pods.
const TENANT_WRITES: [(&str, &str, &str); 7] = [
    ("create", "", "namespaces"),
    ("patch", "", "namespaces"),
    ("get", "", "secrets"),
    ("patch", "", "secrets"),
    ("patch", "", "services"),
    ("patch", "apps", "deployments"),
    ("patch", "networking.k8s.io", "networkpolicies"),
];

/// Checks an object before it is written. `stored` is the stored version of the object, if any.
pub(super) fn check(
    ctx: &Context<'_>,
    object: &Value,
    stored: Option<&Value>,
) -> Result<(), Status> {
    let Some(user) = ctx.unprivileged_user() else {
        return Ok(());
    };
    reach::check_global_rules(ctx, object, stored)?;
    stored.map_or(Ok(()), |stored| reach::spare_alarm(ctx, stored))?;
    if ctx.kind.built_in_kind() == "Tenant" {
        return check_tenant(ctx, &user, object, &TENANT_WRITES);
    }
    if ctx.kind.built_in_kind() == "Service" {
        check_external_ips(ctx, &user, object, stored)?;
        return check_load_balancer_ports(ctx, &user, object, stored);
    }
    if ctx.kind.group != GROUP {
        return Ok(());
    }
    if stored.is_some_and(|stored| is_garbage_collection_change(object, stored)) {
        return Ok(());
    }
    let namespace = ctx.namespace().unwrap_or_default();
    let policy = Policy::in_namespace(ctx.view, namespace);
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    // The role that a binding refers to, or the object itself if it is a role.
    let role = if object["roleRef"].is_object() {
        deserialize_field(&object["roleRef"])?
    } else {
        RoleRef {
            kind: ctx.kind.kind.to_owned(),
            name: name.to_owned(),
        }
    };
    let is_role = !object["roleRef"].is_object();
    let verb = if is_role { "escalate" } else { "bind" };
    if policy.has_verb_on_role(&user, verb, &role, namespace) {
        return Ok(());
    }
    let forbidden = |missing: rbac::escalation::MissingPermissions| {
        let why = format!(
            "{}\nWhoever may {verb:?} the role can do it all the same",
            missing.text(&user)
        );
        Status::forbidden(ctx.kind, name, &why)
    };
    if is_role {
        let rules: Option<Vec<Rule>> = deserialize_field(&object["rules"])?;
        let rules = rules.unwrap_or_default();
        policy
            .check_has_permissions(&user, namespace, &rules)
            .map_err(forbidden)?;
        if object["aggregationRule"].is_object() {
            // An aggregated role can take on any rule of any other role, including roles that are created later.
            policy
                .check_has_permissions(&user, "", &Rule::everything())
                .map_err(forbidden)?;
        }
        return Ok(());
    }
    let Some(rules) = policy.rules_of(&role, namespace) else {
        let plural = if role.kind == "Role" {
            "roles"
        } else {
            "clusterroles"
        };
        let kind = registry::find(GROUP, "v1", plural).expect("roles are in the registry");
        return Err(Status::not_found(kind, &role.name));
    };
    policy
        .check_has_permissions(&user, namespace, rules)
        .map_err(forbidden)
}

/// Checks an object before it is deleted. For a Tenant, the user must be allowed to delete its namespace.
pub(super) fn check_deletion(ctx: &Context<'_>, object: &Value) -> Result<(), Status> {
    reach::spare_alarm(ctx, object)?;
    let user = (ctx.kind.built_in_kind() == "Tenant").then(|| ctx.unprivileged_user());
    user.flatten().map_or(Ok(()), |user| {
        check_tenant(ctx, &user, object, &[("delete", "", "namespaces")])
    })
}

/// The leader acts on a Tenant with all rights, so its writer must be allowed to do the same by hand.
fn check_tenant(
    ctx: &Context<'_>,
    user: &User,
    tenant: &Value,
    needs: &[(&str, &str, &str)],
) -> Result<(), Status> {
    let name = tenant["metadata"]["name"].as_str().unwrap_or_default();
    let own_namespace = format!("tenant-{name}");
    for (verb, group, resource) in needs {
        let namespace = if *resource == "namespaces" {
            ""
        } else {
            &own_namespace
        };
        let (policy, access) = (
            Policy::in_namespace(ctx.view, namespace),
            Access::to(verb, group, resource, namespace),
        );
        if !policy.allows(user, &access) {
            let why = format!(
                "the host would {verb} {resource} for this tenant, and {} may not do that",
                user.name
            );
            return Err(Status::forbidden(ctx.kind, name, &why));
        }
    }
    Ok(())
}

/// Refuses a new address in a Service's `externalIPs`, unless the user may update `services/status`.
///
/// All nodes send the traffic for such an address to the Service's pods, even if the address belongs to another server
/// (CVE-2020-8554). A user who may update the status is exempt, because that user can already divert traffic by setting
/// a load balancer address.
fn check_external_ips(
    ctx: &Context<'_>,
    user: &User,
    object: &Value,
    stored: Option<&Value>,
) -> Result<(), Status> {
    let addresses = |object: &Value| object["spec"]["externalIPs"].as_array().cloned();
    let old_ips = stored.and_then(addresses).unwrap_or_default();
    let mut new_ips = addresses(object).into_iter().flatten();
    let Some(added_ip) = new_ips.find(|address| !old_ips.contains(address)) else {
        return Ok(());
    };
    if may_divert_traffic(ctx, user) {
        return Ok(());
    }
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let why = format!(
        "spec.externalIPs: {added_ip} would take the connections of all pods to that address: only who may update services/status \
         can add one"
    );
    Err(Status::forbidden(ctx.kind, name, &why))
}

fn may_divert_traffic(ctx: &Context<'_>, user: &User) -> bool {
    let namespace = ctx.namespace().unwrap_or_default();
    let access = Access::to("update", "", "services/status", namespace);
    Policy::in_namespace(ctx.view, namespace).allows(user, &access)
}

/// A port's number and protocol.
type Port = (u64, String);

/// Refuses to add a port if a Service of another namespace already uses that port, unless the user may update
/// `services/status`.
///
/// The ports of a `LoadBalancer` Service are opened on the nodes' addresses, which all namespaces share. So one Service
/// could take over the traffic of another. With `load-balancer-range`, each has its own address.
fn check_load_balancer_ports(
    ctx: &Context<'_>,
    user: &User,
    object: &Value,
    stored: Option<&Value>,
) -> Result<(), Status> {
    let old_ports = stored.map_or_default(load_balancer_ports);
    let added_ports = &load_balancer_ports(object) - &old_ports;
    if added_ports.is_empty() || has_range_in(ctx.view) {
        return Ok(());
    }
    let namespace = ctx.namespace().unwrap_or_default();
    let taken_port = port_used_elsewhere(ctx.view, namespace, &added_ports);
    let Some((number, protocol)) = taken_port.filter(|_| !may_divert_traffic(ctx, user)) else {
        return Ok(());
    };
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let why = format!(
        "spec.ports: a Service of another namespace has {number}/{protocol} at the nodes' addresses: choose another port, \
         or ask somebody who may update services/status"
    );
    Err(Status::forbidden(ctx.kind, name, &why))
}

/// Finds one of `wanted_ports` that a Service of another namespace already uses on the nodes' addresses.
fn port_used_elsewhere(
    view: &View,
    namespace: &str,
    wanted_ports: &BTreeSet<Port>,
) -> Option<Port> {
    let own_prefix = format!("services/{namespace}/");
    for (key, record) in view.range("services/") {
        // Most Services use no port on the nodes. A text search skips them without decoding their JSON.
        let text = std::str::from_utf8(&record.value).unwrap_or_default();
        if key.starts_with(&own_prefix)
            || !(text.contains("LoadBalancer") || text.contains("nodePort"))
        {
            continue;
        }
        let other: Value = serde_json::from_str(text).unwrap_or_default();
        let mut other_ports = load_balancer_ports(&other)
            .into_iter()
            .chain(ports(&other, "nodePort"));
        if let Some(port) = other_ports.find(|port| wanted_ports.contains(port)) {
            return Some(port);
        }
    }
    None
}

/// The Service's ports if the nodes act as its load balancer. Otherwise the set is empty.
fn load_balancer_ports(service: &Value) -> BTreeSet<Port> {
    let spec = &service["spec"];
    if spec["type"] == "LoadBalancer" && spec["loadBalancerClass"].is_null() {
        ports(service, "port")
    } else {
        BTreeSet::new()
    }
}

/// The ports of a Service. `field` says which number of each port to use: `port` or `nodePort`.
fn ports(service: &Value, field: &str) -> BTreeSet<Port> {
    let ports = service["spec"]["ports"].as_array().into_iter().flatten();
    let ports = ports.filter_map(|port| {
        let protocol = port["protocol"].as_str().unwrap_or("TCP");
        Some((port[field].as_u64()?, protocol.to_owned()))
    });
    ports.collect()
}

fn deserialize_field<T: serde::de::DeserializeOwned>(value: &Value) -> Result<T, Status> {
    T::deserialize(value).map_err(|error| Status::bad_request(error.to_string()))
}

/// Whether only owner references and finalizers change, as during garbage collection. Such a change grants no
/// permissions. A change of labels might, because labels decide which roles are aggregated.
fn is_garbage_collection_change(object: &Value, stored: &Value) -> bool {
    let without_owners_and_finalizers = |object: &Value| {
        let mut copy = object.clone();
        for field in ["ownerReferences", "finalizers", "managedFields"] {
            remove(&mut copy["metadata"], field);
        }
        copy
    };
    without_owners_and_finalizers(object) == without_owners_and_finalizers(stored)
}

#[cfg(test)]
mod tests {
    use crate::world::World;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_load_balancer_does_not_get_the_ports_of_another_namespace() {
        let mut world = World::new();
        let ports = json!([{"port": 5432, "nodePort": 30080}]);
        let spec = json!({"type": "LoadBalancer", "ports": ports});
        let meta = json!({"name": "db", "namespace": "default"});
        world.create("services", json!({"metadata": meta, "spec": spec}));
        let is_taken = |namespace: &str, port: Value| {
            let service = json!({"spec": {"type": "LoadBalancer", "ports": [port]}});
            port_used_elsewhere(&world.view(), namespace, &load_balancer_ports(&service)).is_some()
        };
        assert!(is_taken("other", json!({"port": 5432})));
        assert!(is_taken("other", json!({"port": 30080})));
        assert!(!is_taken("other", json!({"port": 5432, "protocol": "UDP"})));
        assert!(!is_taken("default", json!({"port": 5432})));
    }
}
