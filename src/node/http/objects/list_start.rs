//! Finds the state that a list shows: the newest one, the one at the revision that the client names, or the one that
//! the list's first page has shown.

use std::collections::BTreeMap;

use actix_web::HttpResponse;
use kagero_protocol::messages::Consistency;
use kagero_resource::Status;
use kagero_store::{Event, RECORD_BYTES, Revision, View};

use super::continuation::{ContinueToken, TOKEN_SECONDS_MAX};
use super::read;
use crate::request::call::Call;
use crate::request::selection::Selection;
use crate::response::answer;

/// Kubernetes' message for a continue token whose revision is gone.
const CONTINUE_EXPIRED_MESSAGE: &str = "The provided continue parameter is too old to display a consistent list result. You can start \
    a new list without the continue parameter, or use the continue token in this response to retrieve the remainder of \
    the results. Continuing with the provided token results in an inconsistent list - objects that were created, \
    modified, or deleted between the time the first chunk was returned and now may show up in the list.";

pub(super) enum ListStart {
    At(Start),
    /// The continue token's state is gone; this is the response to send.
    Expired(HttpResponse),
}

/// Where a page begins.
pub(super) struct Start {
    pub view: View,
    /// False if only the selected keys of `view` are right, so that it cannot serve other lists.
    pub is_whole_store: bool,
    /// The first key to read.
    pub key: String,
    /// When the list's continue tokens expire, as Unix time.
    pub expires: i64,
}

/// Finds the view to list from, and the key to start at.
pub(super) async fn find(
    call: &Call,
    selection: &Selection,
    has_limit: bool,
) -> Result<ListStart, Status> {
    let now = call.context.wall_time().as_second();
    let start_at = |view, key| Start {
        view,
        is_whole_store: true,
        key,
        expires: now + TOKEN_SECONDS_MAX,
    };
    let token = call.query.text("continue");
    if token.is_empty() {
        let view = call.view(read::consistency(&call.query)?).await?;
        let start = start_at(view, selection.scan_prefix().to_owned());
        let Some(revision) = exact_revision(call, has_limit)? else {
            return Ok(ListStart::At(start));
        };
        let start = go_back(call, selection, start, revision).await?;
        return start.map(ListStart::At).ok_or_else(|| {
            Status::expired(format!(
                "The resourceVersion for the provided list is too old: {revision}"
            ))
        });
    }
    if !["", "0"].contains(&call.query.text("resourceVersion")) {
        let message = "specifying resource version is not allowed when using continue";
        return Err(Status::bad_request(message));
    }
    let token = ContinueToken::decode(token, &selection.prefix)?;
    let view = call.context.view(Consistency::Linearizable).await?;
    let mut start = start_at(view, token.start.clone());
    start.expires = token.expires.unwrap_or(start.expires);
    if token.rv == 0 || token.rv == start.view.revision() {
        return Ok(ListStart::At(start));
    }
    if now <= start.expires
        && let Some(start) = go_back(call, selection, start, token.rv).await?
    {
        return Ok(ListStart::At(start));
    }
    let status = Status::expired(CONTINUE_EXPIRED_MESSAGE);
    let mut body = status.to_json();
    // A token with revision 0 continues from the newest state.
    body["metadata"]["continue"] = ContinueToken::new(0, token.start, None).encode().into();
    Ok(ListStart::Expired(answer::failure_with_body(&status, body)))
}

/// The revision whose state the client requires. A limit makes a resourceVersion exact, unless the client says otherwise.
fn exact_revision(call: &Call, has_limit: bool) -> Result<Option<Revision>, Status> {
    let is_exact = match call.query.text("resourceVersionMatch") {
        "" => has_limit,
        version_match => version_match == "Exact",
    };
    let revision = read::requested_revision(&call.query)?;
    Ok(revision.filter(|revision| is_exact && *revision > 0))
}

/// Replaces the view of `start` by the one at `revision`. That is a view which another page has used, or else the
/// present one without the changes in the watch history. `None` if the history does not reach back so far.
async fn go_back(
    call: &Call,
    selection: &Selection,
    mut start: Start,
    revision: Revision,
) -> Result<Option<Start>, Status> {
    let context = &call.context;
    if revision >= start.view.revision() {
        return Ok((revision == start.view.revision()).then_some(start));
    }
    if let Some(view) = context.list_views.find(revision, context.now()) {
        return Ok(Some(Start { view, ..start }));
    }
    let prefix = selection.scan_prefix().to_owned();
    let changes = match context.subscribe(prefix, revision).await {
        Ok(subscription) => subscription.backlog,
        Err(status) if status.code == 410 => return Ok(None),
        Err(status) => return Err(status),
    };
    let _reservation = context.budget.reserve_objects(changes.len())?;
    let work_bytes = changes.len() * RECORD_BYTES as usize;
    let undo_changes = move || {
        undo(&mut start.view, changes, revision);
        start.is_whole_store = false;
        start
    };
    Ok(Some(context.run(work_bytes, undo_changes).await?))
}

/// Gives each key the record that it had before its first change. `changes` are those after `revision`, in order.
fn undo(view: &mut View, changes: Vec<Event>, revision: Revision) {
    let mut records = BTreeMap::new();
    for change in changes {
        records
            .entry(change.key.to_string())
            .or_insert(change.previous);
    }
    view.copy_changes(revision, records);
}
