//! Reads typed Ingresses: whether Kagero serves one, and which nodes serve them.

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::nodes::{INCARNATION, is_ready, outside_addresses};
use crate::resource::validate::ingress::CLASS_ANNOTATION;

/// The IngressClass that every cluster has.
pub const CLASS: &str = "kagero";
/// The controller name in this class. It stands for the Ingress controller that is built into the nodes.
pub const CONTROLLER: &str = "kagero.dev/ingress";
/// Annotation of a Node that serves Ingresses. Its value is the incarnation that serves them; it does not apply to
/// later incarnations.
pub const SERVES: &str = "kagero.dev/serves-ingress";

/// The class that an Ingress names, if any.
pub fn class_of(ingress: &Ingress) -> Option<&str> {
    let class = ingress.spec.as_ref()?.ingress_class_name.as_deref();
    let annotations = ingress.metadata.annotations.as_ref();
    let from_annotation = || Some(annotations?.get(CLASS_ANNOTATION)?.as_str());
    class.or_else(from_annotation)
}

/// Whether Kagero's nodes serve an Ingress. They ignore it only if its class exists and names another controller. So
/// an Ingress that was written for a cluster with another controller works here, until that controller is installed.
pub fn is_ours<'a>(
    ingress: &Ingress,
    find_class: impl FnOnce(&str) -> Option<&'a IngressClass>,
) -> bool {
    let class = class_of(ingress).and_then(find_class);
    let controller = class.and_then(|class| class.spec.as_ref()?.controller.as_deref());
    controller.is_none_or(|controller| controller == CONTROLLER)
}

/// The addresses at which a node serves Ingresses; `None` if it does not, or is not ready.
pub fn addresses(node: &Node) -> Option<impl Iterator<Item = &str>> {
    let annotations = node.metadata.annotations.as_ref()?;
    let serves = annotations.get(SERVES)?;
    if annotations.get(INCARNATION) != Some(serves) || !is_ready(node) {
        return None;
    }
    Some(outside_addresses(node))
}

/// Whether a Node's annotations say that its current process serves Ingresses.
pub fn serves(meta: &ObjectMeta) -> bool {
    let get = |name: &str| meta.annotations.as_ref()?.get(name);
    get(SERVES).is_some() && get(SERVES) == get(INCARNATION)
}
