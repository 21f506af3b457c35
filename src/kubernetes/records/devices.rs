//! What nodes and the leader both know about device plug-ins.

use kagero_resource::cache::pods::is_extended;
use kagero_resource::request::names::qualified_name_error;
use serde::{Deserialize, Serialize};

/// The most resources that the plug-ins of one node may offer. Each is in the Node, which every member keeps.
pub const RESOURCES_MAX: usize = 128;

/// The annotation of a Node that lists the resources of its device plug-ins, with commas between them. It outlasts the
/// machine's disk, and tells these resources from those that an operator has added to the status.
pub const PLUGIN_RESOURCES: &str = "kagero.dev/device-plugins";

/// Whether a device plug-in may offer a resource of this name, such as `nvidia.com/gpu`.
pub fn is_device_resource(name: &str) -> bool {
    is_extended(name)
        && name.contains('/')
        && !name.starts_with("hugepages-")
        && !name.starts_with("requests.")
        && qualified_name_error(name).is_none()
}

/// What is wrong with one resource of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceTrouble {
    /// The resource.
    pub resource: String,
    /// What is at fault.
    pub kind: DeviceTroubleKind,
    /// The cause, as a sentence that names the resource.
    pub message: String,
}

/// What is at fault in a [`DeviceTrouble`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DeviceTroubleKind {
    /// The plug-in works, and says that devices do not.
    Unhealthy,
    /// The plug-in is gone, hangs, or answers with errors or nonsense.
    #[serde(other)]
    Plugin,
}
