//! Prevents privilege escalation. Rejects roles and bindings that grant more than their author may do
//! (`rbac/escalation.rs`), and Services that would take over connections to other servers.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Context;
use crate::resource::kinds::registry;
use crate::resource::rbac::{self, Access, GROUP, Policy, RoleRef, Rule, User};
use crate::resource::request::Status;
use crate::resource::schema::json::remove;
use crate::store::View;

/// Checks a role or a binding before it is written; `stored` is the one that it replaces.
pub(super) fn check(ctx: &Context<'_>, object: &Value, stored: Option<&Value>) -> Result<(), Status> {
    let Some(user) = ctx.limited_user() else {
        return Ok(());
    };
    if ctx.kind.kind == "Service" {
        outside_addresses(ctx, &user, object, stored)?;
        return balanced_ports(ctx, &user, object, stored);
    }
    if ctx.kind.group != GROUP {
        return Ok(());
    }
    if stored.is_some_and(|stored| is_housekeeping(object, stored)) {
        return Ok(());
    }
    let policy = Policy::of(ctx.view);
    let place = ctx.namespace().unwrap_or_default();
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let role = if object["roleRef"].is_object() {
        read(&object["roleRef"])?
    } else {
        RoleRef {
            kind: ctx.kind.kind.to_owned(),
            name: name.to_owned(),
        }
    };
    let is_role = !object["roleRef"].is_object();
    let verb = if is_role { "escalate" } else { "bind" };
    if policy.may_exceed(&user, verb, &role, place) {
        return Ok(());
    }
    let forbidden = |lacks: rbac::escalation::Lacks| {
        let why = format!(
            "{}\nWhoever may {verb:?} the role can do it all the same",
            lacks.text(&user)
        );
        Status::forbidden(ctx.kind, name, &why)
    };
    if is_role {
        let rules: Option<Vec<Rule>> = read(&object["rules"])?;
        let rules = rules.unwrap_or_default();
        policy.has_all(&user, place, &rules).map_err(forbidden)?;
        if object["aggregationRule"].is_object() {
            // An aggregated role may gather any rule of any role, also of future ones.
            policy
                .has_all(&user, "", &Rule::everything())
                .map_err(forbidden)?;
        }
        return Ok(());
    }
    let Some(rules) = policy.rules_of(&role, place) else {
        let plural = if role.kind == "Role" {
            "roles"
        } else {
            "clusterroles"
        };
        let kind = registry::find(GROUP, "v1", plural).expect("roles are in the registry");
        return Err(Status::not_found(kind, &role.name));
    };
    policy.has_all(&user, place, rules).map_err(forbidden)
}

/// All nodes send traffic for a Service's `externalIPs` to its pods, even if the address belongs to another server
/// (CVE-2020-8554). So adding such an address needs the permission for `services/status`, which allows the same.
fn outside_addresses(
    ctx: &Context<'_>,
    user: &User,
    object: &Value,
    stored: Option<&Value>,
) -> Result<(), Status> {
    let addresses = |object: &Value| object["spec"]["externalIPs"].as_array().cloned();
    let before = stored.and_then(addresses).unwrap_or_default();
    let mut now = addresses(object).into_iter().flatten();
    let Some(new) = now.find(|address| !before.contains(address)) else {
        return Ok(());
    };
    if may_divert(ctx, user) {
        return Ok(());
    }
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let why = format!(
        "spec.externalIPs: {new} would take the connections of all pods to that address: only who may update services/status \
         can add one"
    );
    Err(Status::forbidden(ctx.kind, name, &why))
}

fn may_divert(ctx: &Context<'_>, user: &User) -> bool {
    let namespace = ctx.namespace().unwrap_or_default();
    let access = Access::to("update", "", "services/status", namespace);
    Policy::of(ctx.view).allows(user, &access)
}

/// A port's number and protocol.
type Port = (u64, String);

/// A Service of type `LoadBalancer` gets its ports on the nodes' addresses, even ports that another Service has there.
/// So taking a port from another namespace needs the same permission as `externalIPs`.
fn balanced_ports(
    ctx: &Context<'_>,
    user: &User,
    object: &Value,
    stored: Option<&Value>,
) -> Result<(), Status> {
    let before = stored.map(balanced).unwrap_or_default();
    let new = &balanced(object) - &before;
    if new.is_empty() {
        return Ok(());
    }
    let namespace = ctx.namespace().unwrap_or_default();
    let taken = taken_by_others(ctx.view, namespace, &new);
    let Some((number, protocol)) = taken.filter(|_| !may_divert(ctx, user)) else {
        return Ok(());
    };
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let why = format!(
        "spec.ports: a Service of another namespace has {number}/{protocol} at the nodes' addresses: choose another port, \
         or ask somebody who may update services/status"
    );
    Err(Status::forbidden(ctx.kind, name, &why))
}

/// One of these ports that a Service of another namespace has at the nodes' addresses.
fn taken_by_others(view: &View, namespace: &str, wanted: &BTreeSet<Port>) -> Option<Port> {
    let own = format!("services/{namespace}/");
    for (key, record) in view.range("services/") {
        // Most Services have no such port, and are not decoded.
        let text = std::str::from_utf8(&record.value).unwrap_or_default();
        if key.starts_with(&own) || !(text.contains("LoadBalancer") || text.contains("nodePort")) {
            continue;
        }
        let other: Value = serde_json::from_str(text).unwrap_or_default();
        let mut all = balanced(&other)
            .into_iter()
            .chain(ports(&other, "nodePort"));
        if let Some(port) = all.find(|port| wanted.contains(port)) {
            return Some(port);
        }
    }
    None
}

/// The ports of a Service, if the nodes are its load balancer.
fn balanced(service: &Value) -> BTreeSet<Port> {
    let spec = &service["spec"];
    if spec["type"] == "LoadBalancer" && spec["loadBalancerClass"].is_null() {
        ports(service, "port")
    } else {
        BTreeSet::new()
    }
}

fn ports(service: &Value, field: &str) -> BTreeSet<Port> {
    let all = service["spec"]["ports"].as_array().into_iter().flatten();
    let all = all.filter_map(|port| {
        let protocol = port["protocol"].as_str().unwrap_or("TCP");
        Some((port[field].as_u64()?, protocol.to_owned()))
    });
    all.collect()
}

fn read<T: serde::de::DeserializeOwned>(value: &Value) -> Result<T, Status> {
    T::deserialize(value).map_err(|error| Status::bad_request(error.to_string()))
}

/// Whether only owner references and finalizers change, as during garbage collection. Labels must not change, because
/// roles are aggregated by label.
fn is_housekeeping(object: &Value, stored: &Value) -> bool {
    let rest = |object: &Value| {
        let mut rest = object.clone();
        for field in ["ownerReferences", "finalizers"] {
            remove(&mut rest["metadata"], field);
        }
        rest
    };
    rest(object) == rest(stored)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::control::world::World;

    #[test]
    fn a_load_balancer_does_not_get_the_ports_of_another_namespace() {
        let mut world = World::new();
        let ports = json!([{"port": 5432, "nodePort": 30080}]);
        let spec = json!({"type": "LoadBalancer", "ports": ports});
        let meta = json!({"name": "db", "namespace": "default"});
        world.create("services", json!({"metadata": meta, "spec": spec}));
        let is_taken = |namespace: &str, port: Value| {
            let service = json!({"spec": {"type": "LoadBalancer", "ports": [port]}});
            taken_by_others(&world.view(), namespace, &balanced(&service)).is_some()
        };
        assert!(is_taken("other", json!({"port": 5432})));
        assert!(is_taken("other", json!({"port": 30080})));
        assert!(!is_taken("other", json!({"port": 5432, "protocol": "UDP"})));
        assert!(!is_taken("default", json!({"port": 5432})));
    }
}
