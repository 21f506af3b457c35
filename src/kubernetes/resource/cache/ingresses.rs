//! Decides whether Kagero serves an Ingress, and finds the nodes that serve Ingresses.

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_store::View;

use super::nodes::{INCARNATION, is_ready, outside_addresses};
use crate::validate::ingress::CLASS_ANNOTATION;

/// The name of the IngressClass that every cluster has.
pub const CLASS: &str = "kagero";
/// The `spec.controller` of the class [`CLASS`]. It names the Ingress controller that is built into the nodes.
pub const CONTROLLER: &str = "kagero.dev/ingress";
/// Annotation of a Node that serves Ingresses. The value is the node's incarnation: an ID that changes at each restart
/// of the node's process. The annotation counts only while it equals the annotation [`INCARNATION`].
pub const SERVES_INGRESS: &str = "kagero.dev/serves-ingress";
/// Like [`SERVES_INGRESS`], for a node that can serve Ingresses at addresses of their own.
pub const SERVES_OWN_ADDRESSES: &str = "kagero.dev/serves-ingress-addresses";
/// Label of an EndpointSlice: its Service has no ready pod, but one is on its way. The Ingress holds requests for it.
pub const AWAITS_POD: &str = "kagero.dev/awaits-pod";

/// The class that an Ingress names, if any.
pub fn class_of(ingress: &Ingress) -> Option<&str> {
    let class = ingress.spec.as_ref()?.ingress_class_name.as_deref();
    let annotations = ingress.metadata.annotations.as_ref();
    let from_annotation = || Some(annotations?.get(CLASS_ANNOTATION)?.as_str());
    class.or_else(from_annotation)
}

/// Whether Kagero's nodes serve an Ingress. The nodes ignore an Ingress only if its IngressClass exists and names
/// another controller. For example, Kagero serves an Ingress of the class `nginx` until that class is installed.
pub fn is_served_by_kagero<'a>(
    ingress: &Ingress,
    find_class: impl FnOnce(&str) -> Option<&'a IngressClass>,
) -> bool {
    let class = class_of(ingress).and_then(find_class);
    let controller = class.and_then(|class| class.spec.as_ref()?.controller.as_deref());
    controller.is_none_or(|controller| controller == CONTROLLER)
}

/// The addresses at which a node serves Ingresses; `None` if the node serves no Ingresses or is not ready.
pub fn serving_addresses(node: &Node) -> Option<impl Iterator<Item = &str>> {
    let annotations = node.metadata.annotations.as_ref()?;
    let serving_incarnation = annotations.get(SERVES_INGRESS)?;
    if annotations.get(INCARNATION) != Some(serving_incarnation) || !is_ready(node) {
        return None;
    }
    Some(outside_addresses(node))
}

/// Whether a Node's annotations say that its current process serves Ingresses.
pub fn serves_ingresses(meta: &ObjectMeta) -> bool {
    names_incarnation(meta, SERVES_INGRESS)
}

/// Whether a Node's annotations say that its current process can serve Ingresses at addresses of their own.
pub fn serves_own_addresses(meta: &ObjectMeta) -> bool {
    names_incarnation(meta, SERVES_OWN_ADDRESSES)
}

fn names_incarnation(meta: &ObjectMeta, name: &str) -> bool {
    let annotation = |name: &str| meta.annotations.as_ref()?.get(name);
    annotation(name).is_some() && annotation(name) == annotation(INCARNATION)
}

/// [`is_served_by_kagero`] with the classes of a stored state.
pub fn is_served_in(view: &View, ingress: &Ingress) -> bool {
    let key = class_of(ingress).map(|name| format!("ingressclasses.networking.k8s.io//{name}"));
    let class: Option<IngressClass> =
        key.and_then(|key| serde_json::from_slice(&view.get(&key)?.value).ok());
    is_served_by_kagero(ingress, |_| class.as_ref())
}

/// The addresses in an Ingress' status.
pub fn status_addresses(ingress: &Ingress) -> impl Iterator<Item = &str> {
    let balancer = ingress
        .status
        .as_ref()
        .and_then(|s| s.load_balancer.as_ref());
    let entries = balancer.and_then(|balancer| balancer.ingress.as_deref());
    let entries = entries.unwrap_or_default().iter();
    entries.map(|entry| entry.ip.as_deref().unwrap_or_default())
}
