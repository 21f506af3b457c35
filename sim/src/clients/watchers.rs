//! Clients that watch ConfigMaps over HTTP. A watcher watches all ConfigMaps, or only those with a label. It begins
//! with a list or with the initial events. It reconnects to other nodes and continues from its last revision, or
//! sometimes from a much older revision.
//!
//! They record the events that they receive; `checkers/watches.rs` judges them. A watcher has no cache: it remembers
//! only its revision.
//!
//! A chain is one watch that is continued over several connections. A leg is one of these connections.

use std::time::Duration;

use kagero::cli::client::{ClientError, Lines};
use kagero::store::Revision;
use serde_json::Value;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::contenders::{SIDE, revision};
use super::{CONFIG_MAPS, Environment, random_machine};
use crate::history::applied::Content;
use crate::history::{Chain, Leg, Line, Position};

/// Number of watchers; the odd ones select by label.
const WATCHERS: usize = 4;
/// How long a watcher stays connected to one node.
const CONNECTION_DURATION_MS: (u64, u64) = (500, 15_000);
/// Pause between two connections.
const RECONNECT_DELAY_MS: (u64, u64) = (10, 500);
/// How often a watcher checks whether it should disconnect.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A connection that was silent for this long may be dead (turmoil does not retransmit).
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// One in this many chains begins at an old revision.
const OLD_START_ONE_IN: u64 = 5;
/// How many revisions back such a chain begins at most.
const OLD_START_REVISIONS_MAX: u64 = 400;

/// Starts the watchers; they stop when [`Environment::watching`] becomes false.
pub(crate) fn start(world: &impl Environment) -> Vec<JoinHandle<()>> {
    (0..WATCHERS)
        .map(|number| {
            let side = SIDE.1[number / 2 % 2].to_owned();
            let watcher = Watcher {
                world: world.clone(),
                number,
                selector: (number % 2 == 1).then(|| (SIDE.0.to_owned(), side)),
                position: None,
            };
            tokio::task::spawn_local(watcher.run())
        })
        .collect()
}

struct Watcher<W> {
    world: W,
    number: usize,
    selector: Option<(String, String)>,
    /// The watcher has received all changes up to this revision. `None` until it has all initial objects.
    position: Option<Revision>,
}

/// Why a connection ended.
#[derive(PartialEq, Eq)]
enum ConnectionEnd {
    /// The watcher can continue at another node.
    Resumable,
    /// The server's history begins after the watcher's revision, or the initial objects were incomplete.
    MustRestart,
}

impl<W: Environment> Watcher<W> {
    async fn run(mut self) {
        while self.world.watching() {
            let chain = self.watch_chain().await;
            self.world.history().chains.push(chain);
            self.world
                .sleep_random(RECONNECT_DELAY_MS.0..=RECONNECT_DELAY_MS.1)
                .await;
        }
    }

    /// Watches until the watcher cannot continue, or the run ends.
    async fn watch_chain(&mut self) -> Chain {
        let mut chain = Chain {
            watcher: self.number,
            selector: self.selector.clone(),
            legs: Vec::new(),
        };
        self.position = self.choose_start_revision().await;
        self.note_position();
        while self.world.watching() {
            let (leg, end) = self.watch_once().await;
            chain.legs.push(leg);
            if end == ConnectionEnd::MustRestart {
                break;
            }
            self.world
                .sleep_random(RECONNECT_DELAY_MS.0..=RECONNECT_DELAY_MS.1)
                .await;
        }
        chain
    }

    /// Where a chain begins: at an old revision, at a list's revision or, with `None`, with the initial objects.
    async fn choose_start_revision(&mut self) -> Option<Revision> {
        if let Some(position) = self.position
            && self.world.draw_from(1..=OLD_START_ONE_IN) == 1
        {
            let back = self.world.draw_from(1..=OLD_START_REVISIONS_MAX);
            self.world.count("watch: begun in the past", 1);
            return Some(position.saturating_sub(back).max(1));
        }
        if self.world.draw_from(0..=1) == 1 {
            return None;
        }
        let (client, _) = random_machine(&self.world);
        let list = client
            .get(&format!("{CONFIG_MAPS}?{}", self.selector_query()))
            .await;
        // A watch from revision 0, which a cluster has before its first write, begins with the initial objects.
        let listed = list.ok().map(|list| revision(&list));
        listed.filter(|revision| *revision > 0)
    }

    fn selector_query(&self) -> String {
        let selector = self.selector.as_ref();
        selector.map_or_else(String::new, |(label, value)| {
            format!("labelSelector={label}%3D{value}")
        })
    }

    async fn watch_once(&mut self) -> (Leg, ConnectionEnd) {
        let (client, node) = random_machine(&self.world);
        let mut leg = Leg {
            node,
            after: self.position,
            lines: Vec::new(),
            gone: None,
        };
        let from = self.position.map_or_else(
            || "sendInitialEvents=true&resourceVersionMatch=NotOlderThan".to_owned(),
            |position| format!("resourceVersion={position}"),
        );
        let seconds = self.world.draw_from(2..=20);
        let selector_query = self.selector_query();
        let path = format!(
            "{CONFIG_MAPS}?watch=true&allowWatchBookmarks=true&timeoutSeconds={seconds}&{from}&{selector_query}"
        );
        let end = match client.watch(&path).await {
            Ok(lines) => self.read_events(lines, &mut leg).await,
            Err(error) if error.code() == Some(410) => self.on_gone(&error.to_string(), &mut leg),
            Err(_) => ConnectionEnd::Resumable,
        };
        self.world.count("watch: connections", 1);
        // A watcher without all initial objects has no revision from which it could continue.
        let end = if self.position.is_none() {
            ConnectionEnd::MustRestart
        } else {
            end
        };
        (leg, end)
    }

    /// Handles a 410 Gone. Its message ends with the oldest revision from which a watch can continue, in brackets.
    fn on_gone(&self, message: &str, leg: &mut Leg) -> ConnectionEnd {
        self.world.count("watch: 410 Gone", 1);
        // A server that never restored a snapshot lacks old changes only because the size of its history is limited.
        let is_due_to_bounds = self.world.was_never_restored(&leg.node);
        self.world.count(
            "watch: 410 from a floor of history",
            u64::from(is_due_to_bounds),
        );
        leg.gone = Some(parse_floor(message).unwrap_or_default());
        ConnectionEnd::MustRestart
    }

    async fn read_events(&mut self, mut lines: Lines, leg: &mut Leg) -> ConnectionEnd {
        let duration = Duration::from_millis(
            self.world
                .draw_from(CONNECTION_DURATION_MS.0..=CONNECTION_DURATION_MS.1),
        );
        let disconnect_at = Instant::now() + duration;
        let mut last_received = Instant::now();
        while self.world.watching() && Instant::now() < disconnect_at {
            match lines.next(POLL_INTERVAL).await {
                Ok(Some(event)) => {
                    last_received = Instant::now();
                    if event["type"] == "ERROR" {
                        let status = &event["object"];
                        if status["code"] != 410 {
                            return ConnectionEnd::Resumable;
                        }
                        let message = status["message"].as_str().unwrap_or_default();
                        return self.on_gone(message, leg);
                    }
                    self.record_event(&event, leg);
                }
                Err(ClientError::Deadline { .. }) if last_received.elapsed() < IDLE_TIMEOUT => {}
                Ok(None) | Err(_) => return ConnectionEnd::Resumable,
            }
        }
        ConnectionEnd::Resumable
    }

    fn record_event(&mut self, event: &Value, leg: &mut Leg) {
        let Some(line) = parse_event(event) else {
            let message = format!("a watch was sent {event}");
            return self.world.report_broken(message);
        };
        match &line {
            // A watcher that continues from revision 0, when nothing was ever written, receives the initial objects
            // instead (Kubernetes: "any" version). It cannot continue from there later.
            Line::Bookmark(revision) | Line::InitialEnd(revision) => {
                self.position = Some(*revision).filter(|revision| *revision > 0);
            }
            Line::Added(_, revision, _)
            | Line::Modified(_, revision, _)
            | Line::Deleted(_, revision, _) => {
                // An initial object's revision says nothing about the other initial objects.
                self.position = self.position.map(|_| *revision);
            }
        }
        self.world.count("watch: lines", 1);
        self.note_position();
        leg.lines.push(line);
    }

    fn note_position(&self) {
        if let Some(revision) = self.position {
            let selector = self.selector.clone();
            let position = Position { selector, revision };
            let mut history = self.world.history();
            history.positions.insert(self.number, position);
        }
    }
}

/// The revision in a 410 Gone after which the server still has every change, if the message names one.
pub(crate) fn parse_floor(message: &str) -> Option<Revision> {
    let (_, last) = message.rsplit_once('(')?;
    last.split_once(')')?.0.parse().ok()
}

pub(crate) fn parse_event(event: &Value) -> Option<Line> {
    let object = &event["object"];
    let revision = revision(object);
    let name = || object["metadata"]["name"].as_str().map(str::to_owned);
    let content = || Content::of(object);
    match event["type"].as_str()? {
        "ADDED" => Some(Line::Added(name()?, revision, content())),
        "MODIFIED" => Some(Line::Modified(name()?, revision, content())),
        "DELETED" => Some(Line::Deleted(name()?, revision, content())),
        "BOOKMARK" => {
            let end = &object["metadata"]["annotations"]["k8s.io/initial-events-end"];
            Some(if end == "true" {
                Line::InitialEnd(revision)
            } else {
                Line::Bookmark(revision)
            })
        }
        _ => None,
    }
}
