//! Caches for discovery responses: those that list custom resources, and those fetched from extension API servers.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::store::Revision;

/// The responses that list all custom resources. They are valid until a definition changes.
#[derive(Default)]
pub(super) struct CustomDiscoveryCache(
    pub(super) Mutex<Option<(DefinitionsVersion, ResponsesByFormat)>>,
);

/// For each response format: the groups of extension API servers that the response includes, and its body.
type ResponsesByFormat = BTreeMap<&'static str, (Vec<Value>, Bytes)>;

/// The number of CustomResourceDefinitions and their newest revision. See
/// [`crate::resource::custom::definitions_version`].
type DefinitionsVersion = (usize, Revision);

/// The last response of each extension API server, by the name of its APIService. The mutex lets only one request at a
/// time refresh the responses.
#[derive(Default)]
pub(super) struct ExtensionDiscoveryCache(pub(super) Mutex<BTreeMap<String, ServerResources>>);

/// The cached resource list of one extension API server.
pub(super) struct ServerResources {
    /// The revision of the last change of the server's APIService.
    pub(super) api_service_revision: Revision,
    /// When the list must be fetched again.
    pub(super) expires_at: Instant,
    pub(super) resources: Vec<Value>,
    /// Whether the last fetch succeeded.
    pub(super) is_current: bool,
}
