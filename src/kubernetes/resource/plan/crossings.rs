//! Marks the new ways from an Ingress into another namespace (see `cache/crossings.rs`).

use std::net::IpAddr;

use serde_json::{Value, json};

use super::Context;
use crate::cache::crossings::{LOGIN_NAMESPACE, NEEDS_SHARE, login_host, service_of_dns_name};

const AUTH_URL: &str = "nginx.ingress.kubernetes.io/auth-url";

/// Sets the marks in a new or changed object. Only a way that the object has had without a mark stays without one.
pub(super) fn mark(ctx: &Context<'_>, object: &mut Value, current: Option<&Value>) {
    if ctx.request.passes_on_stored_objects() {
        return;
    }
    let namespace = ctx.namespace().unwrap_or_default();
    match ctx.kind.built_in_kind() {
        "Service" => {
            let target = foreign_target(object, namespace);
            let is_old = current.is_some_and(|old| {
                annotation(old, NEEDS_SHARE).is_none() && foreign_target(old, namespace) == target
            });
            if target.is_some() && (!is_old || annotation(object, NEEDS_SHARE).is_some()) {
                object["metadata"]["annotations"][NEEDS_SHARE] = json!("true");
            } else if let Some(Value::Object(all)) = object.pointer_mut("/metadata/annotations") {
                all.remove(NEEDS_SHARE);
            }
        }
        "Ingress" if annotation(object, LOGIN_NAMESPACE).is_none() => {
            let host_of = |ingress: &Value| login_host(annotation(ingress, AUTH_URL)?);
            let host = host_of(object);
            let is_old = current.is_some_and(|old| {
                annotation(old, LOGIN_NAMESPACE).is_none() && host_of(old) == host
            });
            if host.is_some() && !is_old {
                object["metadata"]["annotations"][LOGIN_NAMESPACE] = json!("");
            }
        }
        _ => {}
    }
}

fn annotation<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    object["metadata"]["annotations"][name].as_str()
}

/// A Service's `externalName`, if it is another namespace's Service, or an address, which may be a pod's.
fn foreign_target<'a>(service: &'a Value, namespace: &str) -> Option<&'a str> {
    let spec = &service["spec"];
    let name = spec["externalName"]
        .as_str()
        .filter(|_| spec["type"] == "ExternalName")?;
    let is_foreign = service_of_dns_name(name).is_some_and(|key| key.namespace != namespace);
    (is_foreign || name.parse::<IpAddr>().is_ok()).then_some(name)
}
