//! Lists a collection or a selected part of it, in pages if requested.
//!
//! First the records are selected from a view, without copying them. Then they are rendered in chunks while the client
//! reads. Other tasks run between two chunks, because Raft uses the same thread. Records that must be decoded, for a
//! selector or a Table, are processed on other threads.

use std::sync::Arc;
use std::vec;

use actix_web::error::ErrorInternalServerError;
use actix_web::{HttpResponse, web};
use bytes::Bytes;
use futures::stream;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::accept;
use super::answer;
use super::budget::Reservation;
use super::call::Call;
use super::connection::{READ_TIMEOUT, WriteLimitGuard};
use super::context::Context;
use super::continuation::Token;
use super::convert::convert;
use super::read;
use super::render::Renderer;
use super::selection::Selection;
use super::text::{CHUNK_BYTES, Pieces, Text};
use crate::actors::protocol::messages::Consistency;
use crate::resource::Status;
use crate::store::{Revision, View};

/// Remaining records are counted up to this number, which takes about 20 µs. If there are more, the optional
/// `remainingItemCount` is left out.
const COUNT_RECORDS_MAX: usize = 1_000;

/// Kubernetes' message for a continue token whose revision is gone.
const CONTINUE_EXPIRED_MESSAGE: &str = "The provided continue parameter is too old to display a consistent list result. You can start \
    a new list without the continue parameter, or use the continue token in this response to retrieve the remainder of \
    the results. Continuing with the provided token results in an inconsistent list - objects that were created, \
    modified, or deleted between the time the first chunk was returned and now may show up in the list.";

/// Answers a list request.
pub(super) async fn list(call: &Call) -> Result<HttpResponse, Status> {
    let form = accept::form(call.accept())?;
    let renderer = Renderer::new(&call.path.kind, form, &call.query)?;
    let selection = Arc::new(Selection::new(&call.path, &call.query)?);
    let limit = call.query.number("limit")?.filter(|limit| *limit > 0);
    let (view, start) = match find_start(call, &selection).await? {
        Start::At(view, key) => (view, key),
        Start::Expired(response) => return Ok(response),
    };
    let limit = limit.map_or(usize::MAX, |limit| {
        usize::try_from(limit).unwrap_or(usize::MAX)
    });
    let page = select(call, &view, &selection, start, limit).await?;
    if page.next.is_some() {
        call.context.views.insert(&view, call.context.now());
    }
    let (head, tail) = renderer.list_envelope(&page.metadata(view.revision()));
    let writer = Writer {
        context: call.context.clone(),
        renderer,
        items: page.items.into_iter(),
        has_items: false,
        tail: Some(tail),
        _reservation: page.reservation,
        limit: None,
    };
    respond(call, writer, head).await
}

enum Start {
    /// List from this view, starting at this key.
    At(View, String),
    /// The continue token's view is gone; this is the response to send.
    Expired(HttpResponse),
}

/// Finds the view to list from, and the key to start at.
async fn find_start(call: &Call, selection: &Selection) -> Result<Start, Status> {
    let exact = exact_revision(call)?;
    let token = call.query.text("continue");
    if token.is_empty() {
        let view = call.view(read::consistency(&call.query)?).await?;
        let view = match exact {
            Some(revision) if view.revision() != revision => older_view(&call.context, revision)?,
            _ => view,
        };
        return Ok(Start::At(view, selection.range().to_owned()));
    }
    if !["", "0"].contains(&call.query.text("resourceVersion")) {
        let message = "specifying resource version is not allowed when using continue";
        return Err(Status::bad_request(message));
    }
    let token = Token::decode(token, &selection.prefix)?;
    let view = call.context.view(Consistency::Linearizable).await?;
    let view = if token.rv == 0 || token.rv == view.revision() {
        Some(view)
    } else {
        call.context.views.find(token.rv, call.context.now())
    };
    if let Some(view) = view {
        return Ok(Start::At(view, token.start));
    }
    let status = Status::expired(CONTINUE_EXPIRED_MESSAGE);
    let mut body = status.to_json();
    body["metadata"]["continue"] = Token::new(0, token.start).encode().into();
    Ok(Start::Expired(answer::failure_with(&status, body)))
}

/// The revision that `resourceVersionMatch=Exact` requires.
fn exact_revision(call: &Call) -> Result<Option<Revision>, Status> {
    let version_match = call.query.text("resourceVersionMatch");
    let revision = read::revision(&call.query)?;
    match (version_match, revision) {
        ("", _) | ("NotOlderThan", Some(_)) => Ok(None),
        ("Exact", Some(revision)) if revision > 0 => Ok(Some(revision)),
        ("Exact", Some(_)) => Err(Status::bad_request(
            "resourceVersionMatch: Forbidden: resourceVersionMatch \"Exact\" is forbidden for \
             resourceVersion \"0\"",
        )),
        ("Exact" | "NotOlderThan", None) => Err(Status::bad_request(
            "resourceVersionMatch: Forbidden: resourceVersionMatch is forbidden unless \
             resourceVersion is provided",
        )),
        (other, _) => Err(Status::bad_request(format!(
            "resourceVersionMatch: Unsupported value: {other:?}: supported values: \"Exact\", \
             \"NotOlderThan\", \"\""
        ))),
    }
}

/// Returns an older view, if it is still cached for a paginated list.
fn older_view(context: &Context, revision: Revision) -> Result<View, Status> {
    let view = context.views.find(revision, context.now());
    view.ok_or_else(|| {
        Status::expired(format!(
            "The resourceVersion for the provided list is too old: {revision}"
        ))
    })
}

/// The revision and the value of a selected record.
type Item = (Revision, Bytes);

/// A page of a list.
struct Page {
    items: Vec<Item>,
    /// Reserves memory for the items until the client has read them.
    reservation: Reservation,
    /// The first key of the next page.
    next: Option<String>,
    /// How many records follow after this page; `None` if there are too many to count.
    remaining: Option<usize>,
}

impl Page {
    fn metadata(&self, revision: Revision) -> Value {
        let mut metadata = json!({"resourceVersion": revision.to_string()});
        if let Some(next) = &self.next {
            metadata["continue"] = Token::new(revision, next.clone()).encode().into();
        }
        if let Some(remaining) = self.remaining {
            metadata["remainingItemCount"] = remaining.into();
        }
        metadata
    }
}

/// Selects up to `limit` records from `start` on, in steps.
async fn select(
    call: &Call,
    view: &View,
    selection: &Arc<Selection>,
    mut start: String,
    limit: usize,
) -> Result<Page, Status> {
    let mut items = Vec::new();
    let context = &call.context;
    let mut reservation = context.answers.hold(0)?;
    loop {
        let (records, bytes) = selection.batch_size(view, &start, selection.needs_decoding());
        let values = view.range_from(selection.range(), &start).take(records);
        let values = values.map(|(_, record)| record.value.clone());
        convert(context, &call.flow, selection.kind(), values).await?;
        let (items_max, owned_view) = (limit - items.len(), view.clone());
        let owned_selection = selection.clone();
        let scan = move || scan(&owned_view, &owned_selection, &start, (records, items_max));
        let scanned = context.state.workers.run(bytes, scan).await?;
        reservation.grow(scanned.items.len())?;
        items.extend(scanned.items);
        let Some(next) = scanned.next else {
            let (next, remaining) = (None, None);
            return Ok(Page {
                items,
                reservation,
                next,
                remaining,
            });
        };
        if scanned.is_full {
            let is_unfiltered = selection.is_everything();
            let remaining = is_unfiltered.then(|| count_remaining(view, selection.range(), &next));
            return Ok(Page {
                items,
                reservation,
                remaining: remaining.flatten(),
                next: Some(next),
            });
        }
        start = next;
        tokio::task::yield_now().await;
    }
}

/// The result of one step.
struct Scanned {
    items: Vec<Item>,
    /// The key at which the next step begins; `None` at the end.
    next: Option<String>,
    /// Whether the page is full and more records match. The first of those records is at `next`.
    is_full: bool,
}

/// Checks up to `records` records from `start` on, and returns up to `items_max` matching ones.
fn scan(
    view: &View,
    selection: &Selection,
    start: &str,
    (records, items_max): (usize, usize),
) -> Scanned {
    let mut items = Vec::new();
    for (index, (key, record)) in view.range_from(selection.range(), start).enumerate() {
        let is_selected = index < records && selection.matches(key, record);
        let is_full = is_selected && items.len() == items_max;
        if is_full || index == records {
            return Scanned {
                items,
                next: Some(key.to_owned()),
                is_full,
            };
        }
        if is_selected {
            items.push((record.mod_revision, record.value.clone()));
        }
    }
    Scanned {
        items,
        next: None,
        is_full: false,
    }
}

fn count_remaining(view: &View, range: &str, start: &str) -> Option<usize> {
    let counted = view
        .range_from(range, start)
        .take(COUNT_RECORDS_MAX)
        .count();
    (counted < COUNT_RECORDS_MAX).then_some(counted)
}

/// A list that is being sent to its client.
struct Writer {
    context: web::Data<Context>,
    renderer: Renderer,
    items: vec::IntoIter<Item>,
    has_items: bool,
    /// The end of the list's JSON; `None` once it was written.
    tail: Option<&'static str>,
    /// Reserves memory for the items until the client has read them.
    _reservation: Reservation,
    /// The connection's time limit; `None` until the first chunk is complete.
    limit: Option<WriteLimitGuard>,
}

impl Writer {
    /// The next chunk; `None` after the last one.
    async fn next_chunk(&mut self, mut out: Text) -> Result<Option<Pieces>, Status> {
        let Some(tail) = self.tail else {
            return Ok(None);
        };
        while out.len() < CHUNK_BYTES {
            let (items, bytes) = self.next_items();
            if items.is_empty() {
                out.put(tail.as_bytes());
                self.tail = None;
                break;
            }
            let (renderer, now) = (self.renderer.clone(), self.context.wall());
            let has_items = std::mem::replace(&mut self.has_items, true);
            let render = move || renderer.put_items(out, &items, has_items, now);
            let work_bytes = if self.renderer.needs_decoding() {
                bytes
            } else {
                0
            };
            out = self.context.state.workers.run(work_bytes, render).await?;
        }
        out.finish(&self.context.answers).map(Some)
    }

    /// The next piece of this chunk or of the next one; `None` after the last one.
    async fn next_piece(&mut self, chunk: &mut Pieces) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(piece) = chunk.next() {
                if let Some(limit) = &self.limit {
                    limit.extend(None);
                }
                return Ok(Some(piece));
            }
            tokio::task::yield_now().await;
            match self.next_chunk(Text::with_chunk_capacity()).await? {
                Some(next) => *chunk = next,
                None => return Ok(None),
            }
        }
    }

    /// Takes the next items, about [`CHUNK_BYTES`] in total. Returns the items and the work of decoding them.
    fn next_items(&mut self) -> (Vec<Item>, usize) {
        let (mut items, mut bytes) = (Vec::new(), 0);
        while bytes < CHUNK_BYTES
            && let Some(item) = self.items.next()
        {
            bytes += self.renderer.kind().read_bytes(item.1.len());
            items.push(item);
        }
        (items, bytes)
    }
}

/// Sends a response of known length if the list fits into one chunk, otherwise a stream of chunks.
async fn respond(call: &Call, mut writer: Writer, head: String) -> Result<HttpResponse, Status> {
    let mut text = Text::default();
    text.put(head.as_bytes());
    let first = writer.next_chunk(text).await?.unwrap_or_default();
    if writer.tail.is_none() {
        return Ok(answer::in_pieces(first));
    }
    writer.limit = Some(call.limit.set(Instant::now() + READ_TIMEOUT));
    let pieces = stream::unfold((first, writer), |(mut chunk, mut writer)| async move {
        let piece = writer.next_piece(&mut chunk).await.transpose()?;
        Some((piece.map_err(ErrorInternalServerError), (chunk, writer)))
    });
    Ok(HttpResponse::Ok()
        .content_type("application/json")
        .streaming(pieces))
}
