//! Clients that watch ConfigMaps over HTTP. A watcher watches all ConfigMaps, or only those with a label. A watch
//! begins at the revision of a list, or with the initial events, or sometimes at a much older revision. The watcher
//! often reconnects to another node, and then continues from its last revision.
//!
//! Watchers record the events that they receive, and `checkers/watches.rs` checks these events. A watcher has no cache:
//! it remembers only its revision.
//!
//! One [`Watch`] continues over several [`Connection`]s. When a watch cannot continue, the watcher begins a new one.

use std::time::Duration;

use kagero_client::client::{ClientError, WatchStream};
use kagero_store::Revision;
use serde_json::Value;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::contenders::{SIDE_KEY, SIDES, revision};
use super::{CONFIG_MAPS, Environment, random_client};
use crate::history::applied::Content;
use crate::history::{Connection, Watch, WatchEvent, WatcherPosition};

/// Number of watchers; those with an odd number select by label.
const WATCHER_COUNT: usize = 4;
/// Shortest and longest time that a watcher stays connected to one node.
const CONNECTION_DURATION_MS: (u64, u64) = (500, 15_000);
/// Shortest and longest pause between two connections.
const RECONNECT_DELAY_MS: (u64, u64) = (10, 500);
/// How often a watcher checks whether it should disconnect.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A connection that was silent for this long may be dead (the network simulator, turmoil, does not retransmit lost
/// packets).
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// One in this many watches begins at an old revision.
const OLD_START_ONE_IN: u64 = 5;
/// The maximum age of that old revision, counted in revisions.
const OLD_START_REVISIONS_MAX: u64 = 400;

/// Starts the watchers; they stop when [`Environment::should_keep_watching`] becomes false.
pub(crate) fn start(world: &impl Environment) -> Vec<JoinHandle<()>> {
    (0..WATCHER_COUNT)
        .map(|number| {
            // The label has two values, the `SIDES`. Watcher 1 selects the first value, and watcher 3 the second.
            let side = SIDES[number / 2 % 2].to_owned();
            let watcher = Watcher {
                world: world.clone(),
                number,
                selector: (number % 2 == 1).then(|| (SIDE_KEY.to_owned(), side)),
                position: None,
            };
            tokio::task::spawn_local(watcher.run())
        })
        .collect()
}

struct Watcher<W> {
    world: W,
    number: usize,
    /// The key and value of the label that this watcher selects.
    selector: Option<(String, String)>,
    /// The watcher has received all changes up to this revision. `None` until it has all initial objects.
    position: Option<Revision>,
}

/// Why a connection ended.
#[derive(PartialEq, Eq)]
enum ConnectionEnd {
    /// The watcher can continue at another node.
    Resumable,
    /// The watcher must begin a new watch: the server no longer has the needed changes, or the connection ended before
    /// all initial objects had arrived.
    MustRestart,
}

impl<W: Environment> Watcher<W> {
    async fn run(mut self) {
        while self.world.should_keep_watching() {
            let watch = self.run_watch().await;
            self.world.history().watches.push(watch);
            self.world
                .sleep_random(RECONNECT_DELAY_MS.0..=RECONNECT_DELAY_MS.1)
                .await;
        }
    }

    /// Watches until the watcher cannot continue, or the run ends.
    async fn run_watch(&mut self) -> Watch {
        let mut watch = Watch {
            watcher: self.number,
            selector: self.selector.clone(),
            connections: Vec::new(),
        };
        self.position = self.choose_start_revision().await;
        self.record_position();
        while self.world.should_keep_watching() {
            let (connection, end) = self.run_connection().await;
            watch.connections.push(connection);
            if end == ConnectionEnd::MustRestart {
                break;
            }
            self.world
                .sleep_random(RECONNECT_DELAY_MS.0..=RECONNECT_DELAY_MS.1)
                .await;
        }
        watch
    }

    /// Chooses the revision after which a watch begins: an old revision, or the revision of a list. `None` means that
    /// the watch begins with the initial objects.
    async fn choose_start_revision(&mut self) -> Option<Revision> {
        if let Some(position) = self.position
            && self.world.random_in(1..=OLD_START_ONE_IN) == 1
        {
            let revisions_back = self.world.random_in(1..=OLD_START_REVISIONS_MAX);
            self.world.count("watch: begun in the past", 1);
            return Some(position.saturating_sub(revisions_back).max(1));
        }
        if self.world.random_in(0..=1) == 1 {
            return None;
        }
        let (client, _) = random_client(&self.world);
        let list = client
            .get(&format!("{CONFIG_MAPS}?{}", self.selector_query()))
            .await;
        // Before its first write, a cluster is at revision 0. A watch from revision 0 begins with the initial objects.
        let list_revision = list.ok().map(|list| revision(&list));
        list_revision.filter(|revision| *revision > 0)
    }

    fn selector_query(&self) -> String {
        let selector = self.selector.as_ref();
        selector.map_or_else(String::new, |(label, value)| {
            format!("labelSelector={label}%3D{value}")
        })
    }

    async fn run_connection(&mut self) -> (Connection, ConnectionEnd) {
        let (client, node) = random_client(&self.world);
        let mut connection = Connection {
            node,
            after: self.position,
            events: Vec::new(),
            compacted_up_to: None,
        };
        let start_query = self.position.map_or_else(
            || "sendInitialEvents=true&resourceVersionMatch=NotOlderThan".to_owned(),
            |position| format!("resourceVersion={position}"),
        );
        let seconds = self.world.random_in(2..=20);
        let selector_query = self.selector_query();
        let path = format!(
            "{CONFIG_MAPS}?watch=true&allowWatchBookmarks=true&timeoutSeconds={seconds}&{start_query}&{selector_query}"
        );
        let end = match client.watch(&path).await {
            Ok(stream) => self.read_events(stream, &mut connection).await,
            Err(error) if error.code() == Some(410) => {
                self.handle_410_gone(&error.to_string(), &mut connection)
            }
            Err(_) => ConnectionEnd::Resumable,
        };
        self.world.count("watch: connections", 1);
        // A watcher without all initial objects has no revision from which it could continue.
        let end = if self.position.is_none() {
            ConnectionEnd::MustRestart
        } else {
            end
        };
        (connection, end)
    }

    /// Handles a 410 Gone. Its message ends with a revision in parentheses: the oldest revision from which a watch can
    /// continue.
    fn handle_410_gone(&self, message: &str, connection: &mut Connection) -> ConnectionEnd {
        self.world.count("watch: 410 Gone", 1);
        // A server that never restored a snapshot lacks old changes only because the size of its history is limited.
        let is_due_to_history_limit = self.world.was_never_restored(&connection.node);
        self.world.count(
            "watch: 410 from a floor of history",
            u64::from(is_due_to_history_limit),
        );
        connection.compacted_up_to = Some(parse_gone_revision(message).unwrap_or_default());
        ConnectionEnd::MustRestart
    }

    async fn read_events(
        &mut self,
        mut stream: WatchStream,
        connection: &mut Connection,
    ) -> ConnectionEnd {
        let duration = Duration::from_millis(
            self.world
                .random_in(CONNECTION_DURATION_MS.0..=CONNECTION_DURATION_MS.1),
        );
        let disconnect_at = Instant::now() + duration;
        let mut last_received = Instant::now();
        while self.world.should_keep_watching() && Instant::now() < disconnect_at {
            match stream.next(POLL_INTERVAL).await {
                Ok(Some(event)) => {
                    last_received = Instant::now();
                    if event["type"] == "ERROR" {
                        let status = &event["object"];
                        if status["code"] != 410 {
                            return ConnectionEnd::Resumable;
                        }
                        let message = status["message"].as_str().unwrap_or_default();
                        return self.handle_410_gone(message, connection);
                    }
                    self.record_event(&event, connection);
                }
                Err(ClientError::Timeout { .. }) if last_received.elapsed() < IDLE_TIMEOUT => {}
                Ok(None) | Err(_) => return ConnectionEnd::Resumable,
            }
        }
        ConnectionEnd::Resumable
    }

    fn record_event(&mut self, json: &Value, connection: &mut Connection) {
        let Some(event) = parse_event(json) else {
            let message = format!("a watch was sent {json}");
            return self.world.report_violation(message);
        };
        match &event {
            // The revision is 0 if nothing was ever written. A watcher cannot continue from revision 0, because in
            // Kubernetes 0 means "any version": the server would send the initial objects.
            WatchEvent::Bookmark(revision) | WatchEvent::InitialEnd(revision) => {
                self.position = Some(*revision).filter(|revision| *revision > 0);
            }
            WatchEvent::Added(_, revision, _)
            | WatchEvent::Modified(_, revision, _)
            | WatchEvent::Deleted(_, revision, _) => {
                // While initial objects arrive, the position stays `None`, because they are not ordered by revision.
                self.position = self.position.map(|_| *revision);
            }
        }
        self.world.count("watch: lines", 1);
        self.record_position();
        connection.events.push(event);
    }

    fn record_position(&self) {
        if let Some(revision) = self.position {
            let selector = self.selector.clone();
            let position = WatcherPosition { selector, revision };
            let mut history = self.world.history();
            history.positions.insert(self.number, position);
        }
    }
}

/// Parses the revision in the message of a 410 Gone, if there is one. The server still has every change after that
/// revision.
pub(crate) fn parse_gone_revision(message: &str) -> Option<Revision> {
    let (_, after_bracket) = message.rsplit_once('(')?;
    after_bracket.split_once(')')?.0.parse().ok()
}

pub(crate) fn parse_event(event: &Value) -> Option<WatchEvent> {
    let object = &event["object"];
    let revision = revision(object);
    let name = || object["metadata"]["name"].as_str().map(str::to_owned);
    let content = || Content::of(object);
    match event["type"].as_str()? {
        "ADDED" => Some(WatchEvent::Added(name()?, revision, content())),
        "MODIFIED" => Some(WatchEvent::Modified(name()?, revision, content())),
        "DELETED" => Some(WatchEvent::Deleted(name()?, revision, content())),
        "BOOKMARK" => {
            let end = &object["metadata"]["annotations"]["k8s.io/initial-events-end"];
            Some(if end == "true" {
                WatchEvent::InitialEnd(revision)
            } else {
                WatchEvent::Bookmark(revision)
            })
        }
        _ => None,
    }
}
