//! Serves watches. A watch sends each change as a line of JSON, until the client disconnects or the watch times out.
//!
//! A watch without a revision, or from revision 0, first sends the existing objects as `ADDED`. If an object starts to
//! match the selector, the client sees `ADDED`. If it stops matching, the client sees `DELETED`. If a client is too slow,
//! its subscription ends, and the client reconnects with the last revision that it saw.

mod by_websocket;
pub(crate) mod isolation;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use actix_web::error::ErrorInternalServerError;
use actix_web::http::header::CONNECTION;
use actix_web::{HttpResponse, web};
use bytes::Bytes;
use futures::{TryStreamExt, future, stream};
use jiff::Timestamp;
use kagero_interfaces::memory::Reservation;
use kagero_protocol::messages::Consistency;
use kagero_resource::Status;
use kagero_store::{Event, Record, Revision, View};
use rand::Rng;
use serde_json::{Value, json};
use tokio::sync::mpsc::Receiver;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::time::{Instant, sleep_until};

use super::convert::convert_and_cache;
use super::definition_change::{self, DefinitionChange};
use super::read;
use super::selectable::SelectableCache;
use crate::context::Context;
use crate::limits::gate::Pass;
use crate::operations::metrics::StreamGuard;
use crate::request::accept::{self, Form};
use crate::request::call::{Call, Verb};
use crate::request::selection::Selection;
use crate::response::answer;
use crate::response::render::Renderer;
use crate::response::text::{CHUNK_BYTES, Pieces, Text};
use crate::streams::upgrade::UpgradeRequest;
use crate::transport::connection::WriteTimeoutGuard;

/// A watch without `timeoutSeconds` lasts at least this long and at most twice as long, as in Kubernetes. The duration
/// is random, so that clients do not all reconnect at once.
const DEFAULT_TIMEOUT_SECONDS: u64 = 1_800;
/// The longest duration of any watch.
const TIMEOUT_SECONDS_MAX: u64 = 24 * 3_600;
/// How often a bookmark is sent to a client that asked for bookmarks, as in Kubernetes.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(60);
/// How long a client may take to read the remaining data after its watch has ended.
const END_GRACE_PERIOD: Duration = Duration::from_secs(5);
/// The maximum number of pending changes that are sent together with a bookmark. If more changes are pending, they are
/// sent first, and the bookmark follows later.
const EVENTS_BEFORE_BOOKMARK_MAX: usize = 16;
/// After a watch has sent all changes, it pauses, and then sends the new changes together. The pause is this duration
/// times the number of other watches of the same resource. One write to a socket costs as much CPU time as processing
/// about twenty changes, so without the pause a hundred watches of a busy resource would use a whole CPU. The first
/// change after an idle period is sent at once.
const PAUSE_PER_WATCH: Duration = Duration::from_micros(400);
/// The longest pause between two writes of a watch.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// The shortest pause. A watch skips shorter pauses, because timers count whole milliseconds.
const PAUSE_MIN: Duration = Duration::from_millis(2);

/// Answers a watch request.
pub(crate) async fn watch(call: Call) -> Result<HttpResponse, Status> {
    call.query.check_list(Verb::Watch)?;
    let format = accept::watch_form(call.accept())?;
    let renderer = Renderer::new(&call.path.kind, format, &call.query)?;
    let selection = Arc::new(Selection::new(&call).await?);
    selection.check_watch_limits()?;
    let timeout = watch_timeout(&call)?;
    let revision = read::requested_revision(&call.query)?.unwrap_or(0);
    let send_initial = call.query.optional_flag("sendInitialEvents");
    // A watch that only continues after a revision needs no view (a snapshot of the store) to begin with.
    let view = if revision == 0 || send_initial == Some(true) {
        Some(call.view(read::consistency(&call.query)?).await?)
    } else {
        None
    };
    let after_revision = view.as_ref().map_or(revision, View::revision);
    // The seat keeps one user from filling the queue for the history. But a future revision may never come.
    if view.is_none() && after_revision > call.context.policy_cache.revision() {
        call.pass.release_seat();
    }
    let subscribe_result = call
        .context
        .subscribe(selection.scan_prefix().to_owned(), after_revision)
        .await;
    let websocket = UpgradeRequest::of(call.request.headers())
        .filter(|upgrade| matches!(upgrade, UpgradeRequest::WebSocket { .. }));
    let subscription = match subscribe_result {
        Ok(subscription) => subscription,
        // 410 means that the revision is too old. Kubernetes sends this error as an event of the watch.
        Err(status) if status.code == 410 => {
            let Some(upgrade) = websocket else {
                return Ok(answer::json(error_line(&status)));
            };
            let (error, deadline) = (
                stream::once(future::err(status)),
                Instant::now() + END_GRACE_PERIOD,
            );
            return Ok(by_websocket::accept(&call, &upgrade, error, deadline));
        }
        Err(status) => return Err(status),
    };
    let reservation = call
        .context
        .budget
        .reserve_objects(subscription.backlog.len())?;
    let definition_change = definition_change::subscribe(&call.context, &call.path.kind).await?;
    let (now, write_timeout) = (Instant::now(), &call.context.connection.write_timeout);
    let watcher = Watcher {
        bookmarks: match (call.query.flag("allowWatchBookmarks"), send_initial) {
            (false, _) => Bookmarks::Disabled,
            (true, None | Some(false)) => Bookmarks::Periodic,
            (true, Some(true)) => Bookmarks::WithInitialEnd,
        },
        metrics_guard: call.context.metrics.begin_stream(call.labels),
        write_timeout: write_timeout.set(now + timeout + END_GRACE_PERIOD),
        initial: view
            .filter(|_| send_initial != Some(false))
            .map(|view| InitialObjects {
                next_key: selection.scan_prefix().to_owned(),
                view,
            }),
        context: call.context.clone(),
        encoder: EventEncoder {
            selectables: call.context.selectables.clone(),
            selection,
            renderer,
            has_columns: format.form == Form::Table,
        },
        after_revision,
        revision: subscription.revision.max(after_revision),
        pending: PendingChanges::of(subscription.backlog),
        backlog_reservation: Some(reservation),
        unsent: Pieces::default(),
        events: subscription.events,
        definition_change,
        paused_until: now,
        next_bookmark_at: now + BOOKMARK_INTERVAL,
        ends_at: now + timeout,
        has_ended: false,
    };
    let pieces = stream::unfold(watcher, Watcher::next_piece);
    if let Some(upgrade) = websocket {
        let deadline = now + timeout + END_GRACE_PERIOD;
        return Ok(by_websocket::accept(&call, &upgrade, pieces, deadline));
    }
    let mut response = HttpResponse::Ok();
    if call.context.isolation.is_isolated() {
        // The client's next connection may lead to another member.
        response.insert_header((CONNECTION, "close"));
    }
    // An error aborts the response. The client then lists the objects again and opens a new watch.
    Ok(response
        .content_type("application/json")
        .streaming(pieces.map_err(ErrorInternalServerError)))
}

fn watch_timeout(call: &Call) -> Result<Duration, Status> {
    let requested = call.query.number("timeoutSeconds")?.filter(|s| *s > 0);
    let seconds = requested.unwrap_or_else(|| {
        let mut entropy = call.context.state.entropy.clone();
        entropy.random_range(DEFAULT_TIMEOUT_SECONDS..=2 * DEFAULT_TIMEOUT_SECONDS)
    });
    Ok(Duration::from_secs(seconds.min(TIMEOUT_SECONDS_MAX)))
}

/// The objects that exist when a watch begins, while they are being sent.
struct InitialObjects {
    view: View,
    /// The next key to read.
    next_key: String,
}

/// Which bookmarks the client wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bookmarks {
    Disabled,
    /// A bookmark at regular intervals (`allowWatchBookmarks`).
    Periodic,
    /// Periodic bookmarks, and also a bookmark after the initial objects (`sendInitialEvents`).
    WithInitialEnd,
}

/// An open watch.
///
/// Invariant: every selected change in `(after_revision, revision]` was sent, is in `pending`, or is part of the
/// objects in `initial`.
struct Watcher {
    context: web::Data<Context>,
    encoder: EventEncoder,
    bookmarks: Bookmarks,
    initial: Option<InitialObjects>,
    pending: PendingChanges,
    /// Reserves memory for the backlog (the changes from before the subscription) until the client has read all of it.
    backlog_reservation: Option<Reservation>,
    /// Output that is already built, but that the client has not read yet.
    unsent: Pieces,
    events: Receiver<Arc<Vec<Event>>>,
    /// Completes when the CustomResourceDefinition of the watched kind changes. The watch must then end.
    definition_change: DefinitionChange,
    /// The watch sends only the changes after this revision.
    after_revision: Revision,
    /// The newest revision up to which the watch has received all changes.
    revision: Revision,
    paused_until: Instant,
    next_bookmark_at: Instant,
    ends_at: Instant,
    has_ended: bool,
    /// Counts this watch as open, and knows how many other watches the resource has.
    metrics_guard: StreamGuard,
    write_timeout: WriteTimeoutGuard,
}

/// Changes that were not sent yet, in batches that all watches of a collection share.
#[derive(Default)]
struct PendingChanges {
    batches: VecDeque<Arc<Vec<Event>>>,
    /// How many changes of the first batch were sent.
    sent_count: usize,
}

impl PendingChanges {
    fn of(backlog: Vec<Event>) -> Self {
        let mut changes = Self::default();
        changes.push(Arc::new(backlog));
        changes
    }

    fn push(&mut self, batch: Arc<Vec<Event>>) {
        if !batch.is_empty() {
            self.batches.push_back(batch);
        }
    }

    fn pop(&mut self) -> Option<Event> {
        let first = self.batches.front()?;
        let event = first.get(self.sent_count).cloned();
        self.sent_count += 1;
        if self.sent_count == first.len() {
            self.batches.pop_front();
            self.sent_count = 0;
        }
        event
    }

    fn len(&self) -> usize {
        let total: usize = self.batches.iter().map(|batch| batch.len()).sum();
        total - self.sent_count
    }

    fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }
}

/// Converts changes to lines of JSON.
#[derive(Clone)]
struct EventEncoder {
    selectables: SelectableCache,
    selection: Arc<Selection>,
    renderer: Renderer,
    /// Whether the next event includes the Table's column definitions. Only the first event of a Table watch does.
    has_columns: bool,
}

impl EventEncoder {
    /// Whether values must be decoded.
    fn needs_decoding(&self) -> bool {
        self.selection.needs_decoding() || self.renderer.needs_decoding()
    }

    fn put_event(&mut self, out: &mut Text, event: &Event, now: Timestamp) {
        let is_selected = |record: &&Record| {
            let selectable = || self.selectables.get(self.selection.kind(), record);
            self.selection.matches_with(&event.key, record, selectable)
        };
        let previous = event.previous.as_ref().filter(is_selected);
        let current = event.current.as_ref().filter(is_selected);
        let (event_type, record) = match (previous, current) {
            (None, None) => return,
            (None, Some(record)) => ("ADDED", record),
            (Some(_), Some(record)) => ("MODIFIED", record),
            // Send the last state that matched the selector, with the revision of this change.
            (Some(record), None) => ("DELETED", record),
        };
        put_event_start(out, event_type);
        let has_columns = std::mem::take(&mut self.has_columns);
        (self.renderer).put_single(out, &record.value, event.revision, now, has_columns);
        out.put(b"}\n");
    }
}

type Piece = Result<Bytes, Status>;

impl Watcher {
    /// Returns the next piece of the response. Also returns the watcher, as `stream::unfold` requires.
    async fn next_piece(mut self) -> Option<(Piece, Self)> {
        loop {
            if let Some(piece) = self.unsent.next() {
                self.write_timeout
                    .extend(Some(self.ends_at + END_GRACE_PERIOD));
                return Some((Ok(piece), self));
            }
            if self.has_ended {
                drop((self.metrics_guard, self.write_timeout));
                return None;
            }
            match self.next_lines().await {
                Ok(lines) => self.unsent = lines,
                Err(error) => return Some((Err(error), self)),
            }
            tokio::task::yield_now().await;
        }
    }

    /// Builds the next lines of the response. The result may be empty.
    async fn next_lines(&mut self) -> Result<Pieces, Status> {
        let mut out = Text::default();
        if let Some(initial) = self.initial.take() {
            self.put_initial(initial, &mut out).await?;
        } else if self.pending.is_empty() {
            self.wait(&mut out).await?;
        } else {
            self.put_pending(&mut out).await?;
        }
        out.finish(&self.context.budget)
    }

    /// Writes the next batch of the initial objects to `out`.
    async fn put_initial(&mut self, initial: InitialObjects, out: &mut Text) -> Result<(), Status> {
        let (view, start) = (initial.view, initial.next_key);
        let selection = self.encoder.selection.clone();
        let should_count_bytes = true;
        let (record_count, bytes) = selection.batch_size(&view, &start, should_count_bytes);
        let prefix = selection.scan_prefix().to_owned();
        let (mut events, mut next_key) = (Vec::with_capacity(record_count), None);
        for (key, record) in view.range_from(&prefix, &start) {
            if events.len() == record_count {
                next_key = Some(key.to_owned());
                break;
            }
            events.push(Event {
                revision: record.mod_revision,
                key: key.into(),
                previous: None,
                current: Some(record.clone()),
            });
        }
        self.put_events(events, bytes, out).await?;
        if let Some(next_key) = next_key {
            self.initial = Some(InitialObjects { view, next_key });
        } else if self.bookmarks == Bookmarks::WithInitialEnd {
            self.put_bookmark(
                out,
                view.revision(),
                json!({"k8s.io/initial-events-end": "true"}),
            );
        }
        Ok(())
    }

    /// Waits for a change, the time of the next bookmark, or the end of the watch.
    async fn wait(&mut self, out: &mut Text) -> Result<(), Status> {
        self.backlog_reservation = None;
        let context = self.context.clone();
        tokio::select! {
            biased;
            () = sleep_until(self.ends_at) => {
                self.has_ended = true;
                return self.flush_and_bookmark(out).await;
            }
            () = context.isolation.ending() => self.end_after_queued_changes(),
            () = &mut self.definition_change => self.end_after_queued_changes(),
            () = sleep_until(self.next_bookmark_at), if self.bookmarks != Bookmarks::Disabled => return self.flush_and_bookmark(out).await,
            batch = self.events.recv() => match batch {
                Some(batch) => self.collect_batches(batch).await,
                None => self.has_ended = true,
            }
        }
        Ok(())
    }

    /// Closes the subscription. The watch sends the changes that have already arrived, and then ends.
    fn end_after_queued_changes(&mut self) {
        self.definition_change = definition_change::never();
        self.events.close();
        // Later changes no longer arrive here. A bookmark would make the client skip them when it reconnects.
        self.bookmarks = Bookmarks::Disabled;
    }

    /// Waits until the current pause is over, and queues `batch`. Also queues the batches that have arrived meanwhile,
    /// up to about [`CHUNK_BYTES`].
    async fn collect_batches(&mut self, mut batch: Arc<Vec<Event>>) {
        if Instant::now() < self.paused_until {
            sleep_until(self.paused_until).await;
        }
        let mut bytes = 0;
        loop {
            bytes += batch.iter().map(value_bytes).sum::<usize>();
            self.enqueue(batch);
            if bytes >= CHUNK_BYTES {
                return; // a watch that is behind does not pause
            }
            let Ok(next) = self.events.try_recv() else {
                break;
            };
            batch = next;
        }
        let pause = PAUSE_PER_WATCH.saturating_mul(self.metrics_guard.other_streams());
        if pause >= PAUSE_MIN {
            self.paused_until = Instant::now() + pause.min(PAUSE_MAX);
        }
    }

    fn enqueue(&mut self, batch: Arc<Vec<Event>>) {
        if let Some(last) = batch.last() {
            self.revision = self.revision.max(last.revision);
        }
        self.pending.push(batch);
    }

    /// Writes all earlier changes to `out`, and then a bookmark.
    async fn flush_and_bookmark(&mut self, out: &mut Text) -> Result<(), Status> {
        self.next_bookmark_at = Instant::now() + BOOKMARK_INTERVAL;
        if self.bookmarks == Bookmarks::Disabled {
            return Ok(());
        }
        // A view is returned only after all changes up to its revision were sent to `self.events`. So any change that
        // arrives there later is newer than the view.
        let Ok(view) = self.context.view(Consistency::AtLeast(self.revision)).await else {
            return Ok(());
        };
        let is_disconnected = loop {
            match self.events.try_recv() {
                Ok(batch) => self.enqueue(batch),
                Err(error) => break error == TryRecvError::Disconnected,
            }
        };
        let has_few_pending = self.pending.len() <= EVENTS_BEFORE_BOOKMARK_MAX;
        while has_few_pending && !self.pending.is_empty() && out.len() < CHUNK_BYTES {
            self.put_pending(out).await?;
        }
        if !self.pending.is_empty() {
            // First send the pending changes piece by piece, as the client reads them. Then try the bookmark again.
            self.next_bookmark_at = Instant::now();
            self.has_ended = false;
            return Ok(());
        }
        if is_disconnected {
            // The subscription has ended, so changes may be missing. Send no bookmark, or the client would skip them.
            self.has_ended = true;
            return Ok(());
        }
        self.revision = self.revision.max(view.revision());
        self.put_bookmark(out, self.revision, Value::Null);
        Ok(())
    }

    /// Writes about [`CHUNK_BYTES`] of the pending changes to `out`.
    async fn put_pending(&mut self, out: &mut Text) -> Result<(), Status> {
        let (mut events, mut bytes) = (Vec::new(), 0);
        while bytes < CHUNK_BYTES
            && let Some(event) = self.pending.pop()
        {
            if event.revision > self.after_revision {
                bytes += self
                    .encoder
                    .selection
                    .kind()
                    .decode_work_bytes(value_bytes(&event));
                events.push(event);
            }
        }
        self.put_events(events, bytes, out).await
    }

    /// Writes `events` to `out`. `bytes` is the number of bytes to process if their values must be decoded.
    async fn put_events(
        &mut self,
        events: Vec<Event>,
        bytes: usize,
        out: &mut Text,
    ) -> Result<(), Status> {
        let records = events
            .iter()
            .flat_map(|event| event.previous.iter().chain(&event.current));
        let values = records.map(|record| record.value.clone());
        let kind = self.encoder.selection.kind().clone();
        // Call the conversion webhook, if the kind is a custom resource that has one.
        let conversions = convert_and_cache(&self.context, &Pass::default(), &kind, values).await?;
        let bytes = bytes + conversions.work_bytes();
        let mut encoder = self.encoder.clone();
        let (now, mut text) = (self.context.wall_time(), std::mem::take(out));
        let work_bytes = if encoder.needs_decoding() { bytes } else { 0 };
        let render = move || {
            for event in &events {
                encoder.put_event(&mut text, event, now);
            }
            (encoder, text)
        };
        (self.encoder, *out) = self.context.run(work_bytes, render).await?;
        Ok(())
    }

    fn put_bookmark(&self, out: &mut Text, revision: Revision, annotations: Value) {
        put_event_start(out, "BOOKMARK");
        self.encoder
            .renderer
            .put_bookmark(out, revision, annotations);
        out.put(b"}\n");
    }
}

/// The total length of a change's old and new value.
fn value_bytes(event: &Event) -> usize {
    let records = event.previous.iter().chain(&event.current);
    records.map(|record| record.value.len()).sum()
}

fn put_event_start(out: &mut Text, event_type: &str) {
    out.put(b"{\"type\":\"");
    out.put(event_type.as_bytes());
    out.put(b"\",\"object\":");
}

fn error_line(status: &Status) -> String {
    let line = json!({"type": "ERROR", "object": status.to_json()});
    format!("{line}\n")
}
