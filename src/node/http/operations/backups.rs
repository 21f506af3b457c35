//! `/kagero/v1/backups` and `/kagero/v1/restores`: the routes behind `kagero backup`.
//!
//! A snapshot names the objects of all namespaces, and a restore creates any object. So a permission for the path is
//! not enough: the client must be allowed to do everything.

use actix_web::{HttpRequest, HttpResponse, web};
use kagero_interfaces::lanes::OnLane;
use kagero_protocol::messages::Consistency;
use kagero_records::backup_tasks::{MarkedList, TaskCall};
use kagero_records::backups::RestoreRequest;
use kagero_records::claim_backups::ClaimBackups;
use kagero_resource::Status;
use kagero_resource::rbac::Access;
use kagero_volumes::backup::{Backups, NO_STORE, overview};

use crate::auth::identity::Identity;
use crate::context::Context;
use crate::request::body;
use crate::request::query::Query;
use crate::response::answer::Answer;

/// Lists all snapshots and all backups of volumes.
pub(crate) async fn list(request: HttpRequest, context: web::Data<Context>) -> Answer {
    let backups = admit(&request, &context).await?;
    let list = backups.call(async |backups| backups.list().await).await??;
    let view = context.view(Consistency::AtLeast(0)).await?;
    let records = ClaimBackups::all(&view);
    let kinds = backups.call(async move |backups| backups.kinds(&view).await);
    let kinds = kinds.await??;
    let damaged = records.into_iter().flat_map(|record| record.damaged);
    let damaged = damaged
        .map(|(backup, problem)| (backup.object(), problem))
        .collect();
    Ok(HttpResponse::Ok().json(MarkedList {
        list,
        damaged,
        kinds,
    }))
}

/// Describes the data of claims, for a client that may list them all. It needs no object store.
pub(crate) async fn claims(request: HttpRequest, context: web::Data<Context>) -> Answer {
    let access = Access::to("list", "", "persistentvolumeclaims", "");
    let identity = Identity::of(&request)?;
    context.authorize(&identity, &access).await?;
    let (view, now) = (
        context.view(Consistency::Linearizable).await?,
        context.wall_time(),
    );
    let claims = context.compute(move || overview::claims(&view, now)).await;
    Ok(HttpResponse::Ok().json(claims.map_err(|panicked| Status::internal(panicked.to_string()))?))
}

/// Says whether there is an object store, to a client that may ask for backups of the claims in the query's `namespace`.
pub(crate) async fn store(request: HttpRequest, context: web::Data<Context>) -> Answer {
    let query = Query::parse(request.query_string())?;
    let namespace = query.get("namespace").unwrap_or_default();
    let access = Access::to("patch", "", "persistentvolumeclaims", namespace);
    context.authorize(&Identity::of(&request)?, &access).await?;
    let backups = backups_of(&context)?;
    if query.get("list") != Some("true") {
        return Ok(HttpResponse::Ok().json(serde_json::json!({})));
    }
    let view = context.view(Consistency::Linearizable).await?;
    let namespace = namespace.to_owned();
    let names = backups.call(async move |backups| backups.usable(&view, &namespace).await);
    Ok(HttpResponse::Ok().json(serde_json::json!({"backups": names.await??})))
}

/// Handles the POST of a [`TaskCall`].
pub(crate) async fn task(
    request: &HttpRequest,
    context: &Context,
    payload: web::Payload,
) -> Answer {
    let backups = admit(request, context).await?;
    let body = body::read(payload, &context.budget).await?;
    let call: TaskCall = serde_json::from_slice(&body)
        .map_err(|error| Status::bad_request(format!("not a valid task: {error}")))?;
    drop(body);
    let news = backups.call(async move |backups| backups.news(call).await);
    Ok(HttpResponse::Ok().json(news.await??))
}

/// Describes a snapshot. The query may name a `snapshot` and a `namespace`.
pub(crate) async fn show(request: HttpRequest, context: web::Data<Context>) -> Answer {
    let backups = admit(&request, &context).await?;
    let query = Query::parse(request.query_string())?;
    let [snapshot, namespace] =
        ["snapshot", "namespace"].map(|name| query.get(name).map(str::to_owned));
    let content = backups.call(async move |backups| {
        backups
            .show(snapshot.as_deref(), namespace.as_deref())
            .await
    });
    Ok(HttpResponse::Ok().json(content.await??))
}

/// Handles the POST of a [`RestoreRequest`].
pub(crate) async fn restore(
    request: &HttpRequest,
    context: &Context,
    payload: web::Payload,
) -> Answer {
    let backups = admit(request, context).await?;
    let body = body::read(payload, &context.budget).await?;
    let restore: RestoreRequest = serde_json::from_slice(&body)
        .map_err(|error| Status::bad_request(format!("not a valid restore request: {error}")))?;
    drop(body);
    let live = context.view(Consistency::Linearizable).await?;
    // A restore goes on if its client leaves, so that the objects get their owners.
    let restoring = backups.call(|backups| {
        kagero_interfaces::task::spawn(async move { backups.restore(restore, live).await })
    });
    let result = restoring.await?;
    let report = result.map_err(|error| Status::internal(error.to_string()))??;
    Ok(HttpResponse::Ok().json(report))
}

/// Checks that the client is an administrator of the cluster, and that there is an object store.
async fn admit<'a>(
    request: &HttpRequest,
    context: &'a Context,
) -> Result<&'a OnLane<Backups>, Status> {
    let (identity, everything) = (Identity::of(request)?, Access::to("*", "*", "*", ""));
    context.authorize(&identity, &everything).await?;
    backups_of(context)
}

fn backups_of(context: &Context) -> Result<&OnLane<Backups>, Status> {
    let backups = context.state.backups.as_ref();
    backups.ok_or_else(|| Status::new(412, "NoObjectStore", NO_STORE))
}
