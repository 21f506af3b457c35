//! `/kagero/v1/evictions`: announces that a node's machine will be taken away soon.
//!
//! The handler only writes the announcement to the Node object. The cluster then reacts as it does to a cloud
//! provider's termination notice.

use std::time::Duration;

use actix_web::{HttpRequest, HttpResponse, web};
use k8s_openapi::api::core::v1::Node;
use kagero_protocol::messages::{Consistency, EVICT_MS_MAX, Evict, Evicted};
use kagero_protocol::registration::{
    SHUTDOWN_QUERY, announce_shutdown, announce_termination, read_registration,
};
use kagero_resource::Status;
use kagero_resource::cache::nodes::{TerminationNotice, termination_notice_of};

use crate::auth::identity::Identity;
use crate::context::{Context, WriteNeeds};
use crate::request::body;
use crate::response::answer::Answer;

/// Handles the POST of an [`Evict`] request. The response describes the termination notice that was written.
pub(crate) async fn evict(
    request: &HttpRequest,
    context: &Context,
    payload: web::Payload,
) -> Answer {
    let body = body::read(payload, &context.budget).await?;
    let Evict { node, in_ms } = serde_json::from_slice(&body)
        .map_err(|error| Status::bad_request(format!("not a valid eviction request: {error}")))?;
    if in_ms > EVICT_MS_MAX {
        let why = format!("inMs: {in_ms} is more than {EVICT_MS_MAX}, a day");
        return Err(Status::bad_request(why));
    }
    // The notice applies only to the node's current process (its incarnation).
    let (incarnation, in_force) = current_incarnation(context, &node).await?;
    let since = context.wall_time();
    let notice = TerminationNotice {
        incarnation,
        since,
        deadline: since + Duration::from_millis(in_ms),
    };
    if let Some(earlier) =
        in_force.filter(|earlier| earlier.deadline > since && !notice.is_in_force())
    {
        let why = format!(
            "node {node:?} is already being drained, for {:.0}; a later notice would end that",
            earlier.deadline
        );
        return Err(Status::new(409, "Conflict", why));
    }
    let announcement = if request.query_string() == SHUTDOWN_QUERY {
        announce_shutdown(&node, &notice)
    } else {
        announce_termination(&node, Some(&notice))
    };
    let write_request = Identity::of(request)?.sign(announcement);
    context
        .submit(write_request, None, &WriteNeeds::default())
        .await?;
    tracing::warn!(
        node,
        in_ms,
        "an operator announced that a node's machine will be taken away"
    );
    Ok(HttpResponse::Ok().json(Evicted {
        node,
        incarnation: notice.incarnation,
        since: notice.since.to_string(),
        deadline: notice.deadline.to_string(),
    }))
}

/// The incarnation of a node: the ID of its current process. If the node restarts before the announcement is written,
/// the announcement does not apply to the new process.
async fn current_incarnation(
    context: &Context,
    name: &str,
) -> Result<(String, Option<TerminationNotice>), Status> {
    let view = context.view(Consistency::Linearizable).await?;
    let not_found = || Status::new(404, "NotFound", format!("nodes {name:?} not found"));
    let record = view.get(&format!("nodes//{name}")).ok_or_else(not_found)?;
    let node: Node = serde_json::from_slice(&record.value)
        .map_err(|error| Status::internal(format!("node {name:?} cannot be read: {error}")))?;
    let (incarnation, _) = read_registration(&node).ok_or_else(|| {
        let why = format!("node {name:?} has no kagero process: delete it instead");
        Status::new(409, "Conflict", why)
    })?;
    Ok((incarnation.to_string(), termination_notice_of(&node)))
}
