//! Fetches the resource lists of extension API servers, for discovery.
//!
//! Each client asks for all groups at once, so a server that is slow to answer must not delay them: it is asked seldom.

use std::collections::BTreeMap;
use std::time::Duration;

use actix_web::web;
use futures::StreamExt;
use futures::stream;
use http_body_util::{BodyExt, Full, Limited};
use hyper::StatusCode;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIResourceList;
use serde_json::Value;
use tokio::time::{Instant, timeout};

use super::{Context, send};
use crate::http::discovery_cache::ServerResources;
use crate::resource::discovery::extensions::{self, Extension};
use crate::resource::rbac::{MASTERS, User};
use crate::store::View;

/// How long all servers together may take to say what they have.
const ANSWERS_MAX: Duration = Duration::from_secs(1);
/// An answer counts for so long. Servers get new resources only when they are replaced.
const FRESH: Duration = Duration::from_secs(30);
/// After a failure a server is not asked for so many times the time that was lost.
const LOST_TIMES: u32 = 60;
/// The longest answer in bytes: some 200 resources.
const LIST_BYTES_MAX: usize = 64 << 10;
/// How many are asked; clients know the others only by their group and version.
const ASKED_MAX: usize = 64;
/// How many are asked at once.
const AT_ONCE_MAX: usize = 16;
/// Who asks, with the rights that the other server may demand.
const USER: &str = "system:kube-aggregator";

/// The groups of other servers with their resources, for the aggregated form of `/apis`.
pub(in crate::http) async fn aggregated(
    context: &web::Data<Context>,
    view: &View,
    servers: &[Extension],
) -> Vec<Value> {
    if servers.is_empty() {
        return Vec::new();
    }
    let mut lists = context.extension_discovery.0.lock().await;
    let asked = &servers[..servers.len().min(ASKED_MAX)];
    let began = Instant::now();
    lists.retain(|name, known| {
        let is = |one: &Extension| one.name == *name && one.changed == known.changed;
        asked.iter().any(is)
    });
    let is_due = |one: &&Extension| {
        lists
            .get(&one.name)
            .is_none_or(|known| known.until <= began)
    };
    let due: Vec<&Extension> = asked.iter().filter(is_due).collect();
    let mut heard = BTreeMap::new();
    let answers = stream::iter(&due).map(|one| async move {
        let resources = ask(context, view, one).await;
        (&one.name, resources, began.elapsed())
    });
    let answers = answers.buffer_unordered(AT_ONCE_MAX);
    let note = answers.for_each(|(name, resources, took)| {
        heard.insert(name, (resources, took));
        std::future::ready(())
    });
    // Who has not answered by then has failed.
    let _ = timeout(ANSWERS_MAX, note).await;
    for one in due {
        let (resources, took) = heard.remove(&one.name).unwrap_or((None, ANSWERS_MAX));
        let is_current = resources.is_some();
        let before = lists.remove(&one.name).map(|known| known.resources);
        let pause = if is_current { FRESH } else { took * LOST_TIMES };
        let known = ServerResources {
            changed: one.changed,
            until: Instant::now() + pause,
            resources: resources.or(before).unwrap_or_default(),
            is_current,
        };
        lists.insert(one.name.clone(), known);
    }
    extensions::aggregated(servers, |one| match lists.get(&one.name) {
        Some(known) => (known.resources.clone(), known.is_current),
        None => (Vec::new(), false),
    })
}

/// Asks a server for its resources. `None` if its answer is none.
async fn ask(context: &Context, view: &View, server: &Extension) -> Option<Vec<Value>> {
    let request = hyper::Request::get(format!("/apis/{}", server.group_version()));
    let request = request.header("accept", "application/json");
    let user = User::new(USER, &[MASTERS]);
    let answer = send(
        context,
        view,
        server,
        &user,
        request.body(Full::default()).ok()?,
    );
    let answer = answer.await.inspect_err(|error| {
        tracing::debug!(server = server.name, %error, "an API server does not say what it has");
    });
    let answer = answer.ok()?;
    if answer.status() != StatusCode::OK {
        return None;
    }
    let body = Limited::new(answer.into_body(), LIST_BYTES_MAX);
    let body = body.collect().await.ok()?.to_bytes();
    // With its types, because a client that cannot read one group may give up on all.
    let list: APIResourceList = serde_json::from_slice(&body).ok()?;
    Some(extensions::resources(server, &list.resources))
}
