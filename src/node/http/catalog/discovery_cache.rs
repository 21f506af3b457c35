//! Caches for discovery responses: those that list custom resources, and those fetched from extension API servers.

use std::collections::BTreeMap;

use bytes::Bytes;
use kagero_store::Revision;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The responses that list all custom resources. They are valid until a CustomResourceDefinition changes.
pub(crate) type CustomDiscoveryCache = Mutex<Option<(DefinitionsVersion, ResponsesByFormat)>>;

/// The cached response for each format. Each entry holds the API groups of the extension servers that the response
/// lists, and the response's body.
type ResponsesByFormat = BTreeMap<&'static str, (Vec<Value>, Bytes)>;

/// The number of CustomResourceDefinitions and their newest revision. This pair changes whenever a definition changes.
/// See [`kagero_resource::custom::definitions_version`].
type DefinitionsVersion = (usize, Revision);

/// The last response of each extension API server, by the name of its APIService.
pub(crate) type ExtensionLists = BTreeMap<String, ServerResources>;

/// The cached resource list of one extension API server.
pub(crate) struct ServerResources {
    /// The revision of the last change of the server's APIService.
    pub(crate) api_service_revision: Revision,
    /// When the list must be fetched again.
    pub(crate) expires_at: Instant,
    pub(crate) resources: Vec<Value>,
    /// If this is false, `resources` is empty or comes from an earlier fetch.
    pub(crate) last_fetch_succeeded: bool,
}
