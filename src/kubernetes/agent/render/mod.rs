//! Renders a pod's definition into what a container runtime needs: a sandbox, containers with their environment, and
//! the files of volumes.
//!
//! Rendering is pure: the result depends only on the [`Context`]. As in Kubernetes, missing
//! `optional` references and unknown `$(VAR)`s are ignored. A problem that prevents a container from starting is
//! returned as a [`ConfigError`].

mod check;
mod container;
mod env;
pub mod env_files;
mod expand;
mod field;
mod file_servers;
mod oom_score;
mod volumes;

#[cfg(test)]
mod tests;

pub use super::hash::{fingerprint, spec_hash};
pub use check::{hook, probe};
pub use container::{
    absolute_path, container, init_containers, is_sidecar, limits, main_containers, sandbox,
};
pub use volumes::volumes;

use std::net::IpAddr;
use std::sync::LazyLock;

use k8s_openapi::api::core::v1::{Container, PersistentVolumeSpec, PodSpec};
use kagero_resource::cache::pods::METADATA_SERVICE_ANNOTATION;
use kagero_resource::node_reads::HANDLER_KEY;
use kagero_resource::schema::quantity::QuantityError;

use super::bounds::{FILES_BYTES_MAX, PATH_PARTS_MAX, PROGRAM_BYTES_MAX, STRING_BYTES_MAX};
use super::links::ServiceLinks;
use super::maps::{DRIVER_FOLDERS, Data, TOKENS};
use super::types::Assignment;

/// What the agent knows about its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeInfo {
    /// Its name.
    pub name: String,
    /// Its addresses, the preferred one first.
    pub addresses: Vec<IpAddr>,
    /// The CPU that pods may use, in millicores.
    pub cpu_millis: u64,
    /// The memory that pods may use, in bytes.
    pub memory_bytes: u64,
    /// The maximum number of pods on the node.
    pub pods_max: u64,
    /// The runtime's name. In a pod's status, it is the prefix of each container id: `NAME://ID`.
    pub runtime: &'static str,
    /// The Services for which containers get environment variables.
    pub services: ServiceLinks,
}

/// The inputs for rendering a pod.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// The pod and the objects that it refers to.
    pub assignment: &'a Assignment,
    /// The node that it runs on.
    pub node: &'a NodeInfo,
    /// The pod's addresses; empty before it has a sandbox.
    pub ips: &'a [IpAddr],
}

/// Why a container's configuration cannot be rendered. If the kubelet has the same error, its message is used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// A ConfigMap or Secret does not exist, or a PersistentVolumeClaim is not bound to a volume.
    #[error("{kind} {name:?} not found")]
    Missing {
        /// The kind of the missing object, such as `configmap` or `secret`.
        kind: &'static str,
        /// Its name.
        name: String,
    },
    /// The ConfigMap or Secret does not have that key.
    #[error("couldn't find key {key} in {kind} {namespace}/{name}")]
    MissingKey {
        /// `ConfigMap` or `Secret`.
        kind: &'static str,
        /// Its namespace.
        namespace: String,
        /// Its name.
        name: String,
        /// The key.
        key: String,
    },
    /// A `fieldRef` or `resourceFieldRef` names an unknown field.
    #[error("field path {0:?} is not supported")]
    UnsupportedField(String),
    /// The pod does not define the volume, or the volume's type is not supported.
    #[error("volume {0:?} is not defined or its type is not supported")]
    Volume(String),
    /// A PersistentVolume lacks an attribute that locates its data.
    #[error("the PersistentVolume needs csi.volumeAttributes.{0}")]
    MissingAttribute(String),
    /// A path leads out of its volume.
    #[error("path {0:?} must stay inside its volume")]
    Path(String),
    /// A path has too many components.
    #[error("path {0:?} has more than {PATH_PARTS_MAX} parts")]
    PathTooDeep(String),
    /// `hostPath.type` is unknown.
    #[error("hostPath type {0:?} is not supported")]
    HostPathType(String),
    /// `fsGroup` is not a valid group id.
    #[error("fsGroup {0} is out of range")]
    InvalidGroup(i64),
    /// The amount of a resource is malformed.
    #[error(transparent)]
    Quantity(#[from] QuantityError),
    /// An argument or an environment variable is longer than Linux accepts.
    #[error(
        "{0} is longer than {STRING_BYTES_MAX} bytes, the most that Linux gives to a program in one piece"
    )]
    StringTooLong(String),
    /// All arguments and environment variables together are longer than Linux accepts.
    #[error(
        "arguments and environment are more than {PROGRAM_BYTES_MAX} bytes from {0} on, the most that Linux gives to a program"
    )]
    TotalTooLong(String),
    /// The files of the pod's volumes exceed the size limit for one pod.
    #[error(
        "the files of the pod's volumes are more than {FILES_BYTES_MAX} bytes from volume {0:?} on"
    )]
    FilesTooLarge(String),
    /// This node has not created the pod's tokens yet.
    #[error("waiting for the ServiceAccount's token")]
    TokensNotReady,
    /// A `podCertificate` source has no certificate.
    #[error("no certificate of signer {signer:?}: {why}")]
    Certificate {
        /// The signer's name.
        signer: String,
        /// The state of the certificate request.
        why: String,
    },
    /// The pod's RuntimeClass names a handler that Kagero's nodes do not have.
    #[error(
        "RuntimeClass {class:?} has handler {handler:?}, which this node does not have; it has {SUPPORTED_HANDLER:?}"
    )]
    UnsupportedHandler {
        /// The class.
        class: String,
        /// Its handler.
        handler: String,
    },
    /// `runAsNonRoot` is set, and the user is root.
    #[error("container has runAsNonRoot and runs as root")]
    RunsAsRoot,
}

/// The only RuntimeClass handler that Kagero's nodes have. `runc` is the usual name for ordinary containers.
const SUPPORTED_HANDLER: &str = "runc";

/// Checks that this node has the handler of the pod's RuntimeClass.
pub fn check_handler(context: &Context<'_>) -> Result<(), ConfigError> {
    let Some(class) = &context.spec().runtime_class_name else {
        return Ok(());
    };
    let Some(handler) = context.node_generated_data()?.get(HANDLER_KEY) else {
        return Err(ConfigError::Missing {
            kind: "RuntimeClass",
            name: class.clone(),
        });
    };
    let handler = String::from_utf8_lossy(handler.value);
    if handler == SUPPORTED_HANDLER {
        return Ok(());
    }
    Err(ConfigError::UnsupportedHandler {
        class: class.clone(),
        handler: handler.into_owned(),
    })
}

/// The beginning of a text: at most `bytes_max` bytes, cut between characters.
pub(super) fn truncated(text: &str, bytes_max: usize) -> String {
    let mut end = bytes_max.min(text.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text[..end].to_owned()
}

/// Whether two versions of a pod render to the same result. The pod's status is not compared. Even fields such as
/// `status.podIP` are taken from the [`Context`], not from the pod (see [`field`]).
pub fn renders_the_same(one: &Assignment, other: &Assignment) -> bool {
    let (a, b) = (&one.pod.metadata, &other.pod.metadata);
    one.pod.spec == other.pod.spec
        && (&a.labels, &a.annotations) == (&b.labels, &b.annotations)
        && (&one.config_maps, &one.secrets, &one.claims)
            == (&other.config_maps, &other.secrets, &other.claims)
}

static EMPTY_SPEC: LazyLock<PodSpec> = LazyLock::new(PodSpec::default);

impl<'a> Context<'a> {
    /// The pod's spec, empty if it has none.
    pub fn spec(&self) -> &'a PodSpec {
        self.assignment.pod.spec.as_ref().unwrap_or(&EMPTY_SPEC)
    }

    /// Whether the pod may access the cloud's metadata service.
    fn may_access_metadata_service(&self) -> bool {
        let annotations = self.assignment.pod.metadata.annotations.as_ref();
        let setting = annotations.and_then(|all| all.get(METADATA_SERVICE_ANNOTATION));
        setting.is_some_and(|setting| setting == "allow")
    }

    fn namespace(&self) -> &'a str {
        let namespace = self.assignment.pod.metadata.namespace.as_deref();
        namespace.unwrap_or_default()
    }

    fn container(&self, name: &str) -> Option<&'a Container> {
        let spec = self.spec();
        let init = spec.init_containers.iter().flatten();
        init.chain(&spec.containers).find(|c| c.name == name)
    }

    /// The node's addresses as text.
    pub fn host_ips(&self) -> Vec<String> {
        let addresses = self.node.addresses.iter();
        addresses.map(ToString::to_string).collect()
    }

    /// The pod's addresses as text; the node's addresses if the pod has none of its own.
    pub fn pod_ips(&self) -> Vec<String> {
        if self.ips.is_empty() {
            return self.host_ips();
        }
        self.ips.iter().map(ToString::to_string).collect()
    }

    fn config_map(&self, name: &str) -> Result<&'a Data, ConfigError> {
        let missing = || ConfigError::Missing {
            kind: "configmap",
            name: name.to_owned(),
        };
        let found = self.assignment.config_maps.get(name);
        found.map(|data| &**data).ok_or_else(missing)
    }

    fn secret(&self, name: &str) -> Result<&'a Data, ConfigError> {
        let missing = || ConfigError::Missing {
            kind: "secret",
            name: name.to_owned(),
        };
        let found = self.assignment.secrets.get(name);
        found.map(|data| &**data).ok_or_else(missing)
    }

    /// The data that this node provides for the pod: ServiceAccount tokens, certificates, trust bundles and the
    /// RuntimeClass handler. The data is stored among the pod's Secrets, under the reserved name [`TOKENS`].
    fn node_generated_data(&self) -> Result<&'a Data, ConfigError> {
        let found = self.assignment.secrets.get(TOKENS);
        found.map(|data| &**data).ok_or(ConfigError::TokensNotReady)
    }

    /// Where a storage driver mounts the pod's volume with this name; `None` if no driver does.
    pub(crate) fn driver_folder(&self, volume: &str) -> Option<String> {
        let folder = self.assignment.secrets.get(DRIVER_FOLDERS)?.get(volume)?;
        Some(String::from_utf8_lossy(folder.value).into_owned())
    }

    /// The spec of the PersistentVolume that a PersistentVolumeClaim is bound to.
    fn bound_volume(&self, name: &str) -> Result<PersistentVolumeSpec, ConfigError> {
        let found = self.assignment.claims.get(name);
        let spec = found.and_then(|data| data.volume_spec());
        spec.ok_or_else(|| ConfigError::Missing {
            kind: "volume of persistentvolumeclaim",
            name: name.to_owned(),
        })
    }

    fn missing_key(&self, kind: &'static str, name: &str, key: &str) -> ConfigError {
        ConfigError::MissingKey {
            kind,
            namespace: self.namespace().to_owned(),
            name: name.to_owned(),
            key: key.to_owned(),
        }
    }

    fn config_map_key(&self, name: &str, key: &str) -> Result<Vec<u8>, ConfigError> {
        let map = self.config_map(name)?;
        let text = map.get(key).filter(|pair| pair.is_valid_in_env);
        text.map(|text| text.value.to_vec())
            .ok_or_else(|| self.missing_key("ConfigMap", name, key))
    }

    fn secret_key(&self, name: &str, key: &str) -> Result<Vec<u8>, ConfigError> {
        let secret = self.secret(name)?;
        let pair = secret.get(key);
        pair.map(|pair| pair.value.to_vec())
            .ok_or_else(|| self.missing_key("Secret", name, key))
    }
}
