//! Reads one object, or its subresource `status` or `scale`.

use actix_web::HttpResponse;
use kagero_protocol::messages::Consistency;
use kagero_resource::{Status, scale_of};
use kagero_store::{Record, Revision, View};
use serde_json::Value;

use super::convert::convert_and_cache;
use crate::request::accept::{self, Form};
use crate::request::call::Call;
use crate::request::query::Query;
use crate::request::route::ResourcePath;
use crate::response::answer;
use crate::response::render::{self, Renderer};
use crate::response::text::Text;

/// Answers a `GET` of one object.
pub(crate) async fn get(call: &Call) -> Result<HttpResponse, Status> {
    let format = accept::form(call.accept())?;
    let view = call.view(consistency(&call.query)?).await?;
    let record = find(&view, &call.path)?.clone();
    drop(view); // it keeps replaced objects in memory, and the request may wait for a webhook
    let values = std::iter::once(record.value.clone());
    let conversions = convert_and_cache(&call.context, &call.pass, &call.path.kind, values).await?;
    // The estimated cost decides whether the object is decoded on another thread.
    let work_bytes =
        call.path.kind.decode_work_bytes(record.value.len()) + conversions.work_bytes();
    if call.path.subresource.as_deref() == Some("scale") {
        let kind = call.path.kind.clone();
        let scale = move |object: &Value| Ok(scale_of(&kind.info(), object).to_string());
        let scale = extract(call, record, work_bytes, scale).await?;
        return Ok(answer::json(call.context.budget.hold_text(scale)?));
    }
    let renderer = Renderer::new(&call.path.kind, format, &call.query)?;
    let (value, revision) = (record.value, record.mod_revision);
    let work_bytes = if renderer.needs_decoding() {
        work_bytes
    } else {
        0
    };
    let (has_column_definitions, now) = (format.form == Form::Table, call.context.wall_time());
    let render = move || {
        let mut out = Text::default();
        renderer.put_single(&mut out, &value, revision, now, has_column_definitions);
        out.put(b"\n");
        out
    };
    let out = call.context.run(work_bytes, render).await?;
    Ok(answer::in_pieces(out.finish(&call.context.budget)?))
}

/// The consistency that the query requires. Without a `resourceVersion`, the read is linearizable. With a
/// `resourceVersion`, the state must have at least that revision.
pub(crate) fn consistency(query: &Query) -> Result<Consistency, Status> {
    Ok(match requested_revision(query)? {
        None => Consistency::Linearizable,
        Some(revision) => Consistency::AtLeast(revision),
    })
}

/// The query's `resourceVersion`; `None` if absent or empty.
pub(crate) fn requested_revision(query: &Query) -> Result<Option<Revision>, Status> {
    query.number("resourceVersion")
}

/// Like [`extract`], for the newest version of the object that the request names.
pub(crate) async fn extract_newest<T: Send + 'static>(
    call: &Call,
    select: impl FnOnce(&Value) -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    let view = call.context.view(Consistency::Linearizable).await?;
    let record = find(&view, &call.path)?.clone();
    drop(view);
    let work_bytes = call.path.kind.decode_work_bytes(record.value.len());
    extract(call, record, work_bytes, select).await
}

/// Decodes a record, and returns what `select` takes from the object. A large record is decoded on another thread. The
/// object is dropped there, because it may take 35 MB, and thousands of requests may wait for a webhook or a pod.
async fn extract<T: Send + 'static>(
    call: &Call,
    record: Record,
    work_bytes: usize,
    select: impl FnOnce(&Value) -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    let (value, revision) = (record.value, record.mod_revision);
    let kind = call.path.kind.clone();
    let decode = move || select(&render::decode(&kind, &value, revision));
    call.context.run(work_bytes, decode).await?
}

/// Finds the stored record of the object that `path` names. `view` is a snapshot of the store.
pub(crate) fn find<'a>(view: &'a View, path: &ResourcePath) -> Result<&'a Record, Status> {
    let name = path.name.as_deref().unwrap_or_default();
    let kind = path.kind.info();
    let key = kind.key(path.namespace.as_deref(), name);
    view.get(&key).ok_or_else(|| Status::not_found(&kind, name))
}
