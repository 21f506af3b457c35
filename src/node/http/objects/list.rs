//! Lists a collection or a selected part of it, in pages if requested.
//!
//! First the records are selected from a view (a snapshot of the store), without copying them. Then they are rendered
//! in chunks while the client reads. Other clients are served between two chunks. Records
//! that must be decoded, for a selector or for kubectl's Table format, are processed on other threads.
//!
//! A conversion webhook is called for each chunk, so that a list never holds all its converted objects. If the webhook
//! fails after the first chunk, the response is aborted.

use std::sync::Arc;
use std::vec;

use actix_web::error::ErrorInternalServerError;
use actix_web::{HttpResponse, web};
use bytes::Bytes;
use futures::stream;
use kagero_interfaces::memory::Reservation;
use kagero_resource::Status;
use kagero_store::{Revision, View};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::continuation::ContinueToken;
use super::convert::convert_and_cache;
use super::list_start::{self, ListStart};
use crate::context::Context;
use crate::limits::gate::Pass;
use crate::limits::memory::UNREAD_OBJECT_BYTES;
use crate::request::accept;
use crate::request::call::{Call, Verb};
use crate::request::selection::Selection;
use crate::response::answer;
use crate::response::render::Renderer;
use crate::response::text::{CHUNK_BYTES, Pieces, Text};
use crate::transport::connection::{STALL_TIMEOUT, WriteTimeoutGuard};
use crate::transport::connections::Wait;

/// The records after a page are counted up to this number, which takes about 20 µs. If there are more, the optional
/// field `remainingItemCount` is left out.
const COUNT_RECORDS_MAX: usize = 1_000;

/// Answers a list request.
pub(crate) async fn list(call: &Call) -> Result<HttpResponse, Status> {
    call.query.check_list(Verb::List)?;
    let format = accept::list_form(call.accept())?;
    let renderer = Renderer::new(&call.path.kind, format, &call.query)?;
    let selection = Arc::new(Selection::new(call).await?);
    let limit = call.query.signed_number("limit")?;
    let limit = limit.and_then(|limit| usize::try_from(limit).ok());
    let limit = limit.filter(|limit| *limit > 0);
    let start = match list_start::find(call, &selection, limit.is_some()).await? {
        ListStart::At(start) => start,
        ListStart::Expired(response) => return Ok(response),
    };
    let (wait, view) = (call.context.connection.begin_wait(), start.view);
    let page = select_page(
        call,
        &view,
        &selection,
        start.key,
        limit.unwrap_or(usize::MAX),
    )
    .await?;
    if page.next.is_some() && start.is_whole_store {
        call.context.list_views.insert(&view, call.context.now());
    }
    let (head, tail) = renderer.list_envelope(&page.metadata(view.revision(), start.expires));
    let writer = ListWriter {
        context: call.context.clone(),
        renderer,
        items: page.items.into_iter(),
        has_written_items: false,
        tail: Some(tail),
        _reservation: page.reservation,
        _wait: wait,
        write_timeout: None,
    };
    respond(call, writer, head).await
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
    fn metadata(&self, revision: Revision, expires: i64) -> Value {
        let mut metadata = json!({"resourceVersion": revision.to_string()});
        if let Some(next) = &self.next {
            let token = ContinueToken::new(revision, next.clone(), Some(expires));
            metadata["continue"] = token.encode().into();
        }
        if let Some(remaining) = self.remaining {
            metadata["remainingItemCount"] = remaining.into();
        }
        metadata
    }
}

/// Selects up to `limit` records, beginning at the key `start`. Scans the records in batches, and yields between
/// batches.
async fn select_page(
    call: &Call,
    view: &View,
    selection: &Arc<Selection>,
    mut start: String,
    limit: usize,
) -> Result<Page, Status> {
    let mut items = Vec::new();
    let context = &call.context;
    let mut reservation = context.budget.reserve_objects(0)?;
    let next = loop {
        let (batch_len, bytes) = selection.batch_size(view, &start, selection.needs_decoding());
        // Only a selector needs the converted objects here.
        let values = view
            .range_from(selection.scan_prefix(), &start)
            .take(batch_len)
            .take_while(|_| selection.needs_decoding());
        let values = values.map(|(_, record)| record.value.clone());
        let conversions = convert_and_cache(context, &call.pass, selection.kind(), values).await?;
        let bytes = bytes + conversions.work_bytes();
        let (items_max, owned_view) = (limit - items.len(), view.clone());
        let owned_selection = selection.clone();
        let scan = move || scan(&owned_view, &owned_selection, &start, batch_len, items_max);
        let scan_result = context.run(bytes, scan).await?;
        reservation.grow(scan_result.items.len() * UNREAD_OBJECT_BYTES)?;
        items.extend(scan_result.items);
        match scan_result.next {
            Some(next) if !scan_result.is_page_full => start = next,
            next => break next,
        }
        tokio::task::yield_now().await;
    };
    let unfiltered = next.as_ref().filter(|_| selection.is_everything());
    let remaining =
        unfiltered.and_then(|next| count_remaining(view, selection.scan_prefix(), next));
    Ok(Page {
        items,
        reservation,
        next,
        remaining,
    })
}

/// The result of scanning one batch.
struct ScanResult {
    items: Vec<Item>,
    /// The key at which the next batch begins; `None` at the end.
    next: Option<String>,
    /// Whether the page is full and more records match. The first of those records is at `next`.
    is_page_full: bool,
}

/// Checks up to `batch_len` records, beginning at the key `start`. Returns up to `items_max` matching records.
fn scan(
    view: &View,
    selection: &Selection,
    start: &str,
    batch_len: usize,
    items_max: usize,
) -> ScanResult {
    let mut items = Vec::new();
    for (index, (key, record)) in view.range_from(selection.scan_prefix(), start).enumerate() {
        let is_selected = index < batch_len && selection.matches(key, record);
        let is_page_full = is_selected && items.len() == items_max;
        if is_page_full || index == batch_len {
            return ScanResult {
                items,
                next: Some(key.to_owned()),
                is_page_full,
            };
        }
        if is_selected {
            items.push((record.mod_revision, record.value.clone()));
        }
    }
    ScanResult {
        items,
        next: None,
        is_page_full: false,
    }
}

fn count_remaining(view: &View, prefix: &str, start: &str) -> Option<usize> {
    let count = view
        .range_from(prefix, start)
        .take(COUNT_RECORDS_MAX)
        .count();
    (count < COUNT_RECORDS_MAX).then_some(count)
}

/// A list that is being sent to its client.
struct ListWriter {
    context: web::Data<Context>,
    renderer: Renderer,
    items: vec::IntoIter<Item>,
    /// Whether an item was already written, so that the next item needs a comma.
    has_written_items: bool,
    /// The end of the list's JSON; `None` once it was written.
    tail: Option<&'static str>,
    /// Reserves memory for the items until the client has read them.
    _reservation: Reservation,
    /// A list waits for many turns, and keeps the objects of its view all the time.
    _wait: Wait,
    /// Extends the connection's write timeout while the client reads; `None` until the first chunk is complete.
    write_timeout: Option<WriteTimeoutGuard>,
}

impl ListWriter {
    /// Renders the next chunk, by appending items to `out`. Returns `None` after the last chunk. `pass` has the
    /// request's seat, which is given up while a conversion webhook works.
    async fn next_chunk(&mut self, mut out: Text, pass: &Pass) -> Result<Option<Pieces>, Status> {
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
            let values = items.iter().map(|(_, value)| value.clone());
            let conversions =
                convert_and_cache(&self.context, pass, self.renderer.kind(), values).await?;
            let (renderer, now) = (self.renderer.clone(), self.context.wall_time());
            let has_written_items = std::mem::replace(&mut self.has_written_items, true);
            let render = move || renderer.put_items(out, &items, has_written_items, now);
            let work_bytes = if self.renderer.needs_decoding() {
                bytes + conversions.work_bytes()
            } else {
                0
            };
            out = self.context.run(work_bytes, render).await?;
        }
        out.finish(&self.context.budget).map(Some)
    }

    /// A chunk is a sequence of byte buffers, called pieces. Returns the next piece of `chunk`, and renders a new chunk
    /// when `chunk` is used up. Returns `None` at the end of the list.
    async fn next_piece(&mut self, chunk: &mut Pieces) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(piece) = chunk.next() {
                if let Some(write_timeout) = &self.write_timeout {
                    write_timeout.extend(None);
                }
                return Ok(Some(piece));
            }
            tokio::task::yield_now().await;
            let no_seat = Pass::default();
            match self
                .next_chunk(Text::with_chunk_capacity(), &no_seat)
                .await?
            {
                Some(next) => *chunk = next,
                None => return Ok(None),
            }
        }
    }

    /// Takes the next items, about [`CHUNK_BYTES`] in total. Returns the items and their estimated decoding cost,
    /// measured in bytes.
    fn next_items(&mut self) -> (Vec<Item>, usize) {
        let (mut items, mut bytes) = (Vec::new(), 0);
        while bytes < CHUNK_BYTES
            && let Some(item) = self.items.next()
        {
            bytes += self.renderer.kind().decode_work_bytes(item.1.len());
            items.push(item);
        }
        (items, bytes)
    }
}

/// Sends a response of known length if the list fits into one chunk, otherwise a stream of chunks.
async fn respond(
    call: &Call,
    mut writer: ListWriter,
    head: String,
) -> Result<HttpResponse, Status> {
    let mut text = Text::default();
    text.put(head.as_bytes());
    let first = writer.next_chunk(text, &call.pass).await?;
    let first = first.unwrap_or_default();
    if writer.tail.is_none() {
        return Ok(answer::in_pieces(first));
    }
    let write_timeout = &call.context.connection.write_timeout;
    writer.write_timeout = Some(write_timeout.set(Instant::now() + STALL_TIMEOUT));
    let pieces = stream::unfold((first, writer), |(mut chunk, mut writer)| async move {
        let piece = writer.next_piece(&mut chunk).await.transpose()?;
        Some((piece.map_err(ErrorInternalServerError), (chunk, writer)))
    });
    Ok(HttpResponse::Ok()
        .content_type("application/json")
        .streaming(pieces))
}
