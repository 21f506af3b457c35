//! Decides about the devices of a node's device plug-ins: which container gets which, and what that adds to it.
//!
//! A *resource* is a name such as `nvidia.com/gpu`, under which one plug-in offers devices. `kagero_interfaces::devices` talks
//! to the plug-ins.

pub mod cdi;
mod edits;
mod ledger;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Container;
use kagero_records::devices::is_device_resource;
use kagero_resource::schema::quantity::Quantity;

pub use edits::{Attachments, DeviceFile, Edits, Grant, Hook, Owner};
pub use ledger::{Amounts, Choice, Holding, Holdings, Ledger, Shortage};

use super::types::Uid;

/// The devices that one container asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wish {
    /// Its pod.
    pub uid: Uid,
    /// Its name in the pod.
    pub container: String,
    /// Whether it ends before the pod's later containers start, so that they can have its devices.
    pub is_init: bool,
    /// How many of each resource; never 0. Some resources may have no plug-in, because an operator has advertised them.
    pub counts: BTreeMap<String, usize>,
}

/// The resources that a container's limits name, and that a plug-in could offer.
pub(crate) fn counts_of(container: &Container) -> impl Iterator<Item = (&String, usize)> {
    let limits = container
        .resources
        .iter()
        .flat_map(|it| it.limits.iter().flatten());
    limits
        .filter(|(name, _)| is_device_resource(name))
        .filter_map(|(name, amount)| {
            Some((name, Quantity::parse(&amount.0).ok()?.value() as usize))
        })
        .filter(|(_, count)| *count > 0)
}
