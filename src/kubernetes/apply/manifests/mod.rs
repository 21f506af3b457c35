//! What `--manifests` names: a [`source`] gives a [`tree`] of files, and a [`record`] says what became of them. A plain
//! folder is a list of [`Manifest`]s.
//!
//! A tree is applied as one set, or as [`folders`]. Those may need a [`rendering`] by a tool in one of the [`jobs`].
//! What it has [`printed`] is stored in the [`memory`].

pub mod checkout;
pub mod file;
pub mod folders;
mod helm_chart;
pub mod jobs;
mod layout;
mod lookup;
pub mod memory;
mod passwords;
pub mod printed;
pub mod record;
pub mod rendering;
pub mod retired;
pub mod source;
mod traefik_config;
pub mod tree;

use kagero_resource::ResourceName;
use kagero_resource::kinds::registry;
use serde_json::Value;

use crate::sealed;

/// The namespace for an object that does not specify a namespace, as in kubectl.
pub const NAMESPACE_DEFAULT: &str = "default";
/// Namespace of the ConfigMap that marks that the manifests were applied.
pub const MARKER_NAMESPACE: &str = "kube-system";

/// One object of a manifest.
#[derive(Clone, Debug)]
pub struct Manifest {
    /// The file and document from which the object was read, for use in messages. For example: `web.yaml, document 2`.
    pub origin: String,
    #[doc(hidden)]
    pub resource: ResourceName,
    #[doc(hidden)]
    pub is_custom: bool,
    #[doc(hidden)]
    pub namespace: String,
    #[doc(hidden)]
    pub name: String,
    object: Value,
}

/// Why a document is not a manifest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    /// A field is missing.
    #[error("expected an object with apiVersion, kind and metadata.name; {0} is missing")]
    Missing(&'static str),
    /// The API server does not serve the document's kind.
    #[error(
        "{kind} of {api_version} is not served; a custom resource needs its CustomResourceDefinition in the same folder"
    )]
    NotServed {
        /// Its `apiVersion`.
        api_version: String,
        /// Its `kind`.
        kind: String,
    },
}

impl Manifest {
    /// Reads a manifest from a document.
    pub fn new(origin: String, object: Value) -> Result<Self, ManifestError> {
        Self::with_definitions(origin, object, &[])
    }

    /// Like [`Self::new`], but the kind may also be that of one of these CustomResourceDefinitions.
    pub fn with_definitions(
        origin: String,
        object: Value,
        definitions: &[Value],
    ) -> Result<Self, ManifestError> {
        let text_at = |pointer: &str, field| {
            let text = object.pointer(pointer).and_then(Value::as_str);
            let text = text.filter(|text| !text.is_empty());
            text.map(str::to_owned).ok_or(ManifestError::Missing(field))
        };
        let api_version = text_at("/apiVersion", "apiVersion")?;
        let kind = text_at("/kind", "kind")?;
        let name = text_at("/metadata/name", "metadata.name")?;
        let mut kinds = registry::kinds().iter();
        let built_in = if sealed::is_sealed(&object) {
            registry::find("", "v1", "secrets")
        } else {
            kinds.find(|info| info.kind == kind && info.api_version() == api_version)
        };
        let (resource, is_namespaced) = built_in
            .map(|info| (info.resource_name(), info.namespaced))
            .or_else(|| custom_resource(definitions, &api_version, &kind))
            .ok_or(ManifestError::NotServed { api_version, kind })?;
        let namespace = match text_at("/metadata/namespace", "metadata.namespace") {
            _ if !is_namespaced => String::new(),
            specified => specified.unwrap_or_else(|_| NAMESPACE_DEFAULT.to_owned()),
        };
        Ok(Self {
            origin,
            resource,
            is_custom: built_in.is_none(),
            namespace,
            name,
            object,
        })
    }

    /// Whether the object is a Namespace. Namespaces are applied first, because other objects need them.
    pub fn is_namespace(&self) -> bool {
        !self.is_custom && self.object["kind"] == "Namespace"
    }

    /// The object as it was read. A sealed Secret is still sealed.
    pub fn object(&self) -> &Value {
        &self.object
    }
}

/// The resource that one of the definitions declares for a kind, and whether it is namespaced.
fn custom_resource(
    definitions: &[Value],
    api_version: &str,
    kind: &str,
) -> Option<(ResourceName, bool)> {
    let (group, version) = api_version.split_once('/')?;
    let mut specs = definitions.iter().map(|definition| &definition["spec"]);
    let spec = specs.rfind(|spec| spec["group"] == group && spec["names"]["kind"] == kind)?;
    let is_served = spec["versions"]
        .as_array()?
        .iter()
        .any(|one| one["name"] == version && one["served"] == true);
    let resource = ResourceName::new(group, version, spec["names"]["plural"].as_str()?);
    is_served.then_some((resource, spec["scope"] == "Namespaced"))
}

/// The store key of a ConfigMap in [`MARKER_NAMESPACE`].
pub fn marker_key(name: &str) -> String {
    let config_maps = registry::find("", "v1", "configmaps").expect("ConfigMaps are registered");
    config_maps.key(Some(MARKER_NAMESPACE), name)
}
