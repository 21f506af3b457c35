//! Watches: sends each change as a line of JSON, as long as the client stays.
//!
//! A watch without a revision, or from 0, begins with the existing objects as `ADDED`. If a change makes an object
//! match the selector, or no longer match it, the client sees `ADDED` or `DELETED`. If a client is too slow, its
//! subscription ends, and the client reconnects with the last revision that it saw.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use actix_web::error::ErrorInternalServerError;
use actix_web::{HttpResponse, web};
use bytes::Bytes;
use futures::stream;
use jiff::Timestamp;
use rand::Rng;
use serde_json::{Value, json};
use tokio::sync::mpsc::Receiver;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::time::{Instant, sleep_until};

use super::accept::{self, Form};
use super::answer;
use super::budget::Reservation;
use super::call::Call;
use super::connection::WriteLimitGuard;
use super::context::Context;
use super::convert::convert;
use super::flow::Flow;
use super::metrics::StreamGuard;
use super::read;
use super::render::Renderer;
use super::selection::Selection;
use super::text::{CHUNK_BYTES, Pieces, Text};
use crate::actors::protocol::messages::Consistency;
use crate::resource::Status;
use crate::resource::kinds::registry::AnyKind;
use crate::store::{Event, Record, Revision, View};

/// The shortest duration of a watch without `timeoutSeconds`; the longest is twice this, as in Kubernetes. It is
/// random, so that clients do not all reconnect at once.
const DEFAULT_SECONDS: u64 = 1_800;
/// The longest duration of any watch.
const SECONDS_MAX: u64 = 24 * 3_600;
/// How often a quiet watch with bookmarks gets one, as in Kubernetes.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(60);
/// How long after the watch's end a client may take to read what was sent before.
const END_GRACE: Duration = Duration::from_secs(5);
/// The most changes that are sent in one piece with the bookmark that follows them.
const MARKED_EVENTS_MAX: usize = 16;
/// After a watch has sent all changes, it pauses this long for each other watch of its resource, and then sends the new
/// changes together. One write to a socket costs as much as about twenty changes, so without the pause a hundred
/// watches of a busy resource would use a whole CPU. The first change after an idle period is sent at once.
const PAUSE_PER_WATCH: Duration = Duration::from_micros(400);
/// The longest such pause.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// A shorter pause is left out, because timers count whole milliseconds.
const PAUSE_MIN: Duration = Duration::from_millis(2);

/// Answers a watch request.
pub(super) async fn watch(call: Call) -> Result<HttpResponse, Status> {
    let form = accept::form(call.accept())?;
    let renderer = Renderer::new(&call.path.kind, form, &call.query)?;
    let selection = Arc::new(Selection::new(&call.path, &call.query)?);
    selection.check_watched()?;
    let lasts = duration(&call)?;
    let plan = Plan::of(&call)?;
    let view = match plan.read {
        Some(consistency) => Some(call.view(consistency).await?),
        None => None,
    };
    call.flow.leave();
    let after = view.as_ref().map_or(plan.after, View::revision);
    let subscribed = call
        .context
        .subscribe(selection.range().to_owned(), after)
        .await;
    let subscription = match subscribed {
        Ok(subscription) => subscription,
        // Kubernetes sends this error as an event of the watch.
        Err(status) if status.code == 410 => return Ok(answer::json(error_line(&status))),
        Err(status) => return Err(status),
    };
    let waiting = call.context.answers.hold(subscription.backlog.len())?;
    let now = Instant::now();
    let watcher = Watcher {
        bookmarks: match (call.query.flag("allowWatchBookmarks"), plan.announce) {
            (false, _) => Bookmarks::Unwanted,
            (true, false) => Bookmarks::Wanted,
            (true, true) => Bookmarks::InitialToo,
        },
        guard: call.context.metrics.stream(call.label),
        limit: call.limit.set(now + lasts + END_GRACE),
        initial: view.filter(|_| plan.initial).map(|view| Initial {
            start: selection.range().to_owned(),
            view,
        }),
        context: call.context,
        lines: Lines {
            selection,
            renderer,
            columns: form == Form::Table,
        },
        after,
        revision: subscription.revision.max(after),
        waiting: Changes::of(subscription.backlog),
        held: Some(waiting),
        sending: Pieces::default(),
        events: subscription.events,
        paused_until: now,
        next_bookmark: now + BOOKMARK_INTERVAL,
        end: now + lasts,
        ended: false,
    };
    Ok(HttpResponse::Ok()
        .content_type("application/json")
        .streaming(stream::unfold(watcher, Watcher::step)))
}

/// Where a watch begins.
struct Plan {
    /// The view to begin with, if any.
    read: Option<Consistency>,
    /// Without a view, the revision to begin after.
    after: Revision,
    /// Whether the view's objects are sent.
    initial: bool,
    /// Whether a bookmark marks the end of the initial objects (`sendInitialEvents`).
    announce: bool,
}

impl Plan {
    fn of(call: &Call) -> Result<Self, Status> {
        let revision = read::revision(&call.query)?;
        let send_initial = call.query.optional_flag("sendInitialEvents");
        let version_match = call.query.text("resourceVersionMatch");
        if send_initial.is_some() && version_match != "NotOlderThan" {
            return Err(Status::bad_request(
                "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
            ));
        }
        if send_initial.is_none() && !version_match.is_empty() {
            return Err(Status::bad_request(
                "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
            ));
        }
        let announce = send_initial == Some(true);
        let from_now = Consistency::Linearizable;
        let (read, after, initial) = match revision {
            None => (Some(from_now), 0, send_initial != Some(false)),
            Some(0) => (
                Some(Consistency::AtLeast(0)),
                0,
                send_initial != Some(false),
            ),
            Some(revision) if announce => (Some(Consistency::AtLeast(revision)), 0, true),
            Some(revision) => (None, revision, false),
        };
        Ok(Self {
            read,
            after,
            initial,
            announce,
        })
    }
}

fn duration(call: &Call) -> Result<Duration, Status> {
    let asked = call.query.number("timeoutSeconds")?.filter(|s| *s > 0);
    let seconds = asked.unwrap_or_else(|| {
        let mut entropy = call.context.state.entropy.clone();
        entropy.random_range(DEFAULT_SECONDS..=2 * DEFAULT_SECONDS)
    });
    Ok(Duration::from_secs(seconds.min(SECONDS_MAX)))
}

/// The objects that exist when a watch begins, while they are being sent.
struct Initial {
    view: View,
    /// The next key to read.
    start: String,
}

/// Which bookmarks the client wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bookmarks {
    Unwanted,
    /// One from time to time (`allowWatchBookmarks`).
    Wanted,
    /// In addition, one after the initial objects (`sendInitialEvents`).
    InitialToo,
}

/// An open watch.
///
/// Invariant: every selected change in `(after, revision]` was sent, is in `waiting`, or is part of the objects in
/// `initial`.
struct Watcher {
    context: web::Data<Context>,
    lines: Lines,
    bookmarks: Bookmarks,
    initial: Option<Initial>,
    waiting: Changes,
    /// Counts the backlog until the client has read all of it.
    held: Option<Reservation>,
    /// The pieces of the last lines that the client has not read yet.
    sending: Pieces,
    events: Receiver<Arc<Vec<Event>>>,
    after: Revision,
    revision: Revision,
    paused_until: Instant,
    next_bookmark: Instant,
    end: Instant,
    ended: bool,
    guard: StreamGuard,
    limit: WriteLimitGuard,
}

/// Changes that were not sent yet, in batches that all watches of a collection share.
#[derive(Default)]
struct Changes {
    batches: VecDeque<Arc<Vec<Event>>>,
    /// How many changes of the first batch were sent.
    sent: usize,
}

impl Changes {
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
        let event = first.get(self.sent).cloned();
        self.sent += 1;
        if self.sent == first.len() {
            self.batches.pop_front();
            self.sent = 0;
        }
        event
    }

    fn len(&self) -> usize {
        let all: usize = self.batches.iter().map(|batch| batch.len()).sum();
        all - self.sent
    }

    fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }
}

/// Converts changes to lines.
#[derive(Clone)]
struct Lines {
    selection: Arc<Selection>,
    renderer: Renderer,
    /// Whether the next Table has column definitions.
    columns: bool,
}

impl Lines {
    /// Whether values must be decoded.
    fn decode(&self) -> bool {
        self.selection.decodes() || self.renderer.decodes()
    }

    fn put_event(&mut self, out: &mut Text, event: &Event, now: Timestamp) {
        let selected = |record: &&Record| self.selection.matches(&event.key, record);
        let was = event.previous.as_ref().filter(selected);
        let is = event.current.as_ref().filter(selected);
        let (event_type, record) = match (was, is) {
            (None, None) => return,
            (None, Some(record)) => ("ADDED", record),
            (Some(_), Some(record)) => ("MODIFIED", record),
            // The last state that matched, with the revision at which it changed.
            (Some(record), None) => ("DELETED", record),
        };
        open(out, event_type);
        let columns = std::mem::take(&mut self.columns);
        (self.renderer).alone(out, &record.value, event.revision, now, columns);
        out.put(b"}\n");
    }
}

type Piece = Result<Bytes, actix_web::Error>;

impl Watcher {
    /// The next piece, and the watcher for the one after it.
    async fn step(mut self) -> Option<(Piece, Self)> {
        loop {
            if let Some(piece) = self.sending.next() {
                self.limit.extend(Some(self.end + END_GRACE));
                return Some((Ok(piece), self));
            }
            if self.ended {
                drop((self.guard, self.limit));
                return None;
            }
            match self.lines().await {
                Ok(lines) => self.sending = lines,
                // The client lists again and opens a new watch.
                Err(error) => return Some((Err(ErrorInternalServerError(error)), self)),
            }
            tokio::task::yield_now().await;
        }
    }

    /// The next lines; may be empty.
    async fn lines(&mut self) -> Result<Pieces, Status> {
        let mut out = Text::default();
        if self.initial.is_some() {
            self.put_initial(&mut out).await?;
        } else if self.waiting.is_empty() {
            self.wait(&mut out).await?;
        } else {
            self.put_waiting(&mut out).await?;
        }
        out.finish(&self.context.answers)
    }

    /// Adds some of the initial objects.
    async fn put_initial(&mut self, out: &mut Text) -> Result<(), Status> {
        let Some(Initial { view, start }) = self.initial.take() else {
            return Ok(());
        };
        let selection = self.lines.selection.clone();
        let (records, bytes) = selection.step(&view, &start, true);
        let range = selection.range().to_owned();
        let (mut present, mut next) = (Vec::with_capacity(records), None);
        for (key, record) in view.range_from(&range, &start) {
            if present.len() == records {
                next = Some(key.to_owned());
                break;
            }
            present.push(Event {
                revision: record.mod_revision,
                key: key.into(),
                previous: None,
                current: Some(record.clone()),
            });
        }
        self.put_events(present, bytes, out).await?;
        if let Some(start) = next {
            self.initial = Some(Initial { view, start });
        } else if self.bookmarks == Bookmarks::InitialToo {
            self.put_bookmark(
                out,
                view.revision(),
                json!({"k8s.io/initial-events-end": "true"}),
            );
        }
        Ok(())
    }

    /// Waits for a change, the next bookmark, or the end.
    async fn wait(&mut self, out: &mut Text) -> Result<(), Status> {
        self.held = None;
        tokio::select! {
            biased;
            () = sleep_until(self.end) => {
                self.ended = true;
                return self.mark(out).await;
            }
            () = sleep_until(self.next_bookmark), if self.bookmarks != Bookmarks::Unwanted => return self.mark(out).await,
            batch = self.events.recv() => match batch {
                Some(batch) => self.gather(batch).await,
                None => self.ended = true,
            }
        }
        Ok(())
    }

    /// Takes this batch, pauses, and then takes up to a chunk of the batches that have arrived meanwhile.
    async fn gather(&mut self, mut batch: Arc<Vec<Event>>) {
        if Instant::now() < self.paused_until {
            sleep_until(self.paused_until).await;
        }
        let mut bytes = 0;
        loop {
            bytes += batch.iter().map(value_bytes).sum::<usize>();
            self.take(batch);
            if bytes >= CHUNK_BYTES {
                return; // a watch that is behind does not pause
            }
            let Ok(next) = self.events.try_recv() else {
                break;
            };
            batch = next;
        }
        let pause = PAUSE_PER_WATCH.saturating_mul(self.guard.others());
        if pause >= PAUSE_MIN {
            self.paused_until = Instant::now() + pause.min(PAUSE_MAX);
        }
    }

    fn take(&mut self, batch: Arc<Vec<Event>>) {
        if let Some(last) = batch.last() {
            self.revision = self.revision.max(last.revision);
        }
        self.waiting.push(batch);
    }

    /// Adds a bookmark, and before it all changes that came earlier.
    async fn mark(&mut self, out: &mut Text) -> Result<(), Status> {
        self.next_bookmark = Instant::now() + BOOKMARK_INTERVAL;
        if self.bookmarks == Bookmarks::Unwanted {
            return Ok(());
        }
        // A view is only returned after the changes up to it were sent to the channel, so changes that are not in the
        // channel now are later.
        let Ok(view) = self.context.view(Consistency::AtLeast(self.revision)).await else {
            return Ok(());
        };
        let cut_off = loop {
            match self.events.try_recv() {
                Ok(batch) => self.take(batch),
                Err(error) => break error == TryRecvError::Disconnected,
            }
        };
        let is_few = self.waiting.len() <= MARKED_EVENTS_MAX;
        while is_few && !self.waiting.is_empty() && out.len() < CHUNK_BYTES {
            self.put_waiting(out).await?;
        }
        if !self.waiting.is_empty() {
            // First send these changes piece by piece, as the client reads them. Then try the bookmark again.
            self.next_bookmark = Instant::now();
            self.ended = false;
            return Ok(());
        }
        if cut_off {
            // Changes may be missing, and after a bookmark the client would never ask for them.
            self.ended = true;
            return Ok(());
        }
        self.revision = self.revision.max(view.revision());
        self.put_bookmark(out, self.revision, Value::Null);
        Ok(())
    }

    /// Adds some of the waiting changes.
    async fn put_waiting(&mut self, out: &mut Text) -> Result<(), Status> {
        let (mut events, mut bytes) = (Vec::new(), 0);
        while bytes < CHUNK_BYTES
            && let Some(event) = self.waiting.pop()
        {
            if event.revision > self.after {
                bytes += value_bytes(&event);
                events.push(event);
            }
        }
        self.put_events(events, bytes, out).await
    }

    /// Adds changes. `bytes` is the total length of their values.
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
        let kind = self.lines.selection.kind().clone();
        convert(&self.context, &Flow::default(), &kind, values).await?;
        let mut lines = self.lines.clone();
        let (now, mut text) = (self.context.wall(), std::mem::take(out));
        let work = if lines.decode() { bytes } else { 0 };
        let print = move || {
            for event in &events {
                lines.put_event(&mut text, event, now);
            }
            (lines, text)
        };
        (self.lines, *out) = self.context.state.workers.run(work, print).await?;
        if let AnyKind::Custom(resource) = kind {
            resource.clear_conversions();
        }
        Ok(())
    }

    fn put_bookmark(&self, out: &mut Text, revision: Revision, annotations: Value) {
        open(out, "BOOKMARK");
        self.lines.renderer.bookmark(out, revision, annotations);
        out.put(b"}\n");
    }
}

/// The length of a change's old and new value.
fn value_bytes(event: &Event) -> usize {
    let records = event.previous.iter().chain(&event.current);
    records.map(|record| record.value.len()).sum()
}

fn open(out: &mut Text, event_type: &str) {
    out.put(b"{\"type\":\"");
    out.put(event_type.as_bytes());
    out.put(b"\",\"object\":");
}

fn error_line(status: &Status) -> String {
    let line = json!({"type": "ERROR", "object": status.to_json()});
    format!("{line}\n")
}
