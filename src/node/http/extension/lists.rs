//! Fetches the resource lists of extension API servers, for discovery.
//!
//! Clients request all groups at once, so one slow server would delay all discovery. Results are therefore cached.
//! After a failed fetch, the delay before the retry is proportional to the time that the fetch took.

use std::collections::BTreeMap;
use std::time::Duration;

use actix_web::web;
use futures::StreamExt;
use futures::stream;
use http_body_util::{BodyExt, Full, Limited};
use hyper::StatusCode;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIResourceList;
use kagero_resource::discovery::extensions::{self, Extension};
use kagero_resource::rbac::{MASTERS, User};
use kagero_resource::schema::json::memory_bytes;
use serde_json::Value;
use tokio::time::{Instant, timeout};

use super::{Context, send};
use crate::catalog::discovery_cache::{ExtensionLists, ServerResources};

/// The timeout for fetching the lists of all servers.
const FETCH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a list is cached. Lists rarely change: a server only gets new resource types when it is redeployed.
const CACHE_TTL: Duration = Duration::from_secs(30);
/// After a failure, the next attempt waits this many times as long as the failed attempt took.
const BACKOFF_FACTOR: u32 = 60;
/// The maximum length of a response, in bytes. This is enough for about 200 resources.
const LIST_BYTES_MAX: usize = 64 << 10;
/// The most entries in a response. The time to find each resource's subresources grows with the square of this number.
const LIST_ENTRIES_MAX: usize = 512;
/// The memory for the decoded lists of all servers, in bytes. Each discovery request copies them. About 2,000 resources fit.
const ALL_LISTS_BYTES_MAX: usize = 4 << 20;
/// The most servers whose lists are fetched. For any other server, clients only see the group and version.
const SERVERS_MAX: usize = 64;
/// The most servers that are queried concurrently.
const CONCURRENT_FETCHES_MAX: usize = 16;
/// The user name for these requests. The user is in the group `system:masters`, because the server may require
/// permissions.
const USER: &str = "system:kube-aggregator";

/// The API groups of the extension servers, each with its resources, for the aggregated form of `/apis`.
pub(crate) async fn aggregated_groups(
    context: &web::Data<Context>,
    servers: &[Extension],
    cached_lists: &mut ExtensionLists,
) -> Vec<Value> {
    if servers.is_empty() {
        return Vec::new();
    }
    let listed_servers = &servers[..servers.len().min(SERVERS_MAX)];
    let started_at = Instant::now();
    cached_lists.retain(|name, cached| {
        let is_unchanged = |server: &Extension| {
            server.name == *name && server.mod_revision == cached.api_service_revision
        };
        listed_servers.iter().any(is_unchanged)
    });
    let needs_refresh = |server: &&Extension| {
        cached_lists
            .get(&server.name)
            .is_none_or(|cached| cached.expires_at <= started_at)
    };
    let servers_to_refresh: Vec<&Extension> = listed_servers.iter().filter(needs_refresh).collect();
    let mut results = BTreeMap::new();
    let fetches = stream::iter(&servers_to_refresh).map(|server| async move {
        let resources = fetch_resources(context, server).await;
        (&server.name, resources, started_at.elapsed())
    });
    let fetches = fetches.buffer_unordered(CONCURRENT_FETCHES_MAX);
    let collect_results = fetches.for_each(|(name, resources, elapsed)| {
        results.insert(name, (resources, elapsed));
        std::future::ready(())
    });
    // Servers that do not respond within the timeout count as failed.
    let _ = timeout(FETCH_TIMEOUT, collect_results).await;
    for server in servers_to_refresh {
        let (resources, elapsed) = results
            .remove(&server.name)
            .unwrap_or((None, FETCH_TIMEOUT));
        let previous_resources = cached_lists
            .remove(&server.name)
            .map(|cached| cached.resources);
        let has_answered = resources.is_some();
        let resources = resources.filter(|resources| fits(&server.name, resources, cached_lists));
        let last_fetch_succeeded = resources.is_some();
        let ttl = if has_answered {
            CACHE_TTL
        } else {
            elapsed * BACKOFF_FACTOR
        };
        let cached = ServerResources {
            api_service_revision: server.mod_revision,
            expires_at: Instant::now() + ttl,
            resources: resources.or(previous_resources).unwrap_or_default(),
            last_fetch_succeeded,
        };
        cached_lists.insert(server.name.clone(), cached);
    }
    extensions::aggregated(servers, |server| match cached_lists.get(&server.name) {
        Some(cached) => (cached.resources.clone(), cached.last_fetch_succeeded),
        None => (Vec::new(), false),
    })
}

/// Whether a server's resources fit into [`ALL_LISTS_BYTES_MAX`] beside those of the other servers.
fn fits(server: &str, resources: &[Value], others: &BTreeMap<String, ServerResources>) -> bool {
    let others = others.values().flat_map(|cached| &cached.resources);
    let bytes: usize = others.chain(resources).map(memory_bytes).sum();
    if bytes > ALL_LISTS_BYTES_MAX {
        tracing::warn!(
            server,
            "the extension API servers list too many resources, so discovery marks this one as stale; delete APIServices that you do not need"
        );
    }
    bytes <= ALL_LISTS_BYTES_MAX
}

/// Fetches the resources of a server. Returns `None` if the request fails or the response is invalid.
async fn fetch_resources(context: &Context, server: &Extension) -> Option<Vec<Value>> {
    let request = hyper::Request::get(format!("/apis/{}", server.group_version()));
    let request = request.header("accept", "application/json");
    let user = User::new(USER, &[MASTERS]);
    let response = send(context, server, &user, request.body(Full::default()).ok()?);
    let response = response.await.inspect_err(|error| {
        tracing::debug!(server = server.name, %error, "cannot fetch the resources of an API server");
    });
    let response = response.ok()?;
    if response.status() != StatusCode::OK {
        return None;
    }
    let body = Limited::new(response.into_body(), LIST_BYTES_MAX);
    let body = body.collect().await.ok()?.to_bytes();
    // Validate the list by parsing it as an `APIResourceList`, because a client that cannot parse one group may reject
    // all groups.
    let list: APIResourceList = serde_json::from_slice(&body).ok()?;
    if list.resources.len() > LIST_ENTRIES_MAX {
        tracing::warn!(
            server = server.name,
            "an API server lists more than {LIST_ENTRIES_MAX} resources, so discovery marks it as stale"
        );
        return None;
    }
    Some(extensions::aggregated_resources(server, &list.resources))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lists_of_all_servers_share_one_limit() {
        let resources = vec![Value::from("x".repeat(ALL_LISTS_BYTES_MAX * 2 / 3))];
        assert!(fits("b", &resources, &BTreeMap::new()));
        let other = ServerResources {
            api_service_revision: 1,
            expires_at: Instant::now(),
            resources: resources.clone(),
            last_fetch_succeeded: true,
        };
        assert!(!fits("b", &resources, &[("a".to_owned(), other)].into()));
    }
}
