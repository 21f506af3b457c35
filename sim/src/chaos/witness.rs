//! [`Witnesses`]: watchers that receive all changes of ConfigMaps, from before the first write until after the last.
//! These changes form the reference history, against which the other clients' histories are checked.
//!
//! The simulation reads the reference history directly from the replicas (`history/applied.rs`). That is not possible
//! with real processes. A witness could receive wrong events, so the witnesses are checked in four ways:
//!
//! - All witnesses must receive the same changes, whichever machine they ask (`AppliedHistory` compares them).
//! - The events of each witness must pass the same checks as those of any other watcher (`checkers/watches.rs`).
//! - At least one witness must receive all changes up to the last write, without a gap.
//! - At the end of the run, each machine must list exactly the objects that result from the history.
//!
//! One kind of bug remains undetected: all machines omit the same change from every watch, while their lists and
//! responses stay correct.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use kagero_client::client::{ClientError, WatchStream};
use kagero_store::Revision;
use serde_json::Value;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::testbed::Testbed;
use crate::clients::watchers::parse_event;
use crate::clients::{CONFIG_MAPS, Environment};
use crate::history::applied::{Change, Content, ObjectState};
use crate::history::{Connection, Watch, WatchEvent};

/// Number of witnesses. Each witness first connects to a different machine.
const WITNESS_COUNT: usize = 3;
/// Each watcher has a number in the recorded history. The witnesses' numbers start here, above those of other watchers.
const FIRST_WATCHER_NUMBER: usize = 100;
/// How often a witness checks whether it should stop.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A connection that was silent for this long may be dead; the witness then asks another machine.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause between two connections.
const RECONNECT_DELAY: Duration = Duration::from_millis(50);

/// The witnesses of a run.
pub(super) struct Witnesses {
    /// For each witness, the revision up to which it has received all changes.
    positions: Vec<Rc<Cell<Revision>>>,
    tasks: Vec<JoinHandle<()>>,
}

impl Witnesses {
    /// Starts the witnesses. This must happen before the first write of a ConfigMap.
    pub(super) async fn start(testbed: &Testbed) -> Result<Self> {
        let mut witnesses = Self {
            positions: Vec::new(),
            tasks: Vec::new(),
        };
        for number in 0..WITNESS_COUNT {
            let position = Rc::new(Cell::default());
            let mut witness = Witness {
                testbed: testbed.clone(),
                number,
                known_objects: BTreeMap::new(),
                position: position.clone(),
            };
            witness.list_initial_objects().await?;
            witnesses.positions.push(position);
            let task = tokio::task::spawn_local(witness.run());
            witnesses.tasks.push(task);
        }
        Ok(witnesses)
    }

    /// Whether at least one witness has received all changes up to `revision`.
    pub(super) fn any_has_reached(&self, revision: Revision) -> bool {
        let mut positions = self.positions.iter();
        positions.any(|position| position.get() >= revision)
    }

    /// Waits until the witnesses end, which they do when [`Environment::should_keep_watching`] becomes false.
    pub(super) async fn join(self) -> Result<()> {
        for task in self.tasks {
            task.await.context("a witness panicked")?;
        }
        Ok(())
    }
}

struct Witness {
    testbed: Testbed,
    number: usize,
    /// The last known state of each object.
    known_objects: BTreeMap<String, ObjectState>,
    /// The revision up to which this witness has received all changes.
    position: Rc<Cell<Revision>>,
}

/// The revision of a list, and the objects in it.
pub(super) fn parse_list(list: &Value) -> Option<(Revision, BTreeMap<String, ObjectState>)> {
    let revision = |object: &Value| {
        let text = object["metadata"]["resourceVersion"].as_str()?;
        text.parse::<Revision>().ok()
    };
    let parse_item = |item: &Value| {
        let name = item["metadata"]["name"].as_str()?.to_owned();
        let content = Rc::new(Content::of(item));
        let revision = revision(item)?;
        Some((name, ObjectState { revision, content }))
    };
    let items = list["items"].as_array()?.iter();
    Some((
        revision(list)?,
        items.map(parse_item).collect::<Option<_>>()?,
    ))
}

impl Witness {
    /// The machine that this witness asks in this attempt. Each attempt goes to the next machine.
    fn node_for_attempt(&self, attempt: usize) -> String {
        let machines = self.testbed.machines();
        machines[(self.number + attempt) % machines.len()].clone()
    }

    async fn list_initial_objects(&mut self) -> Result<()> {
        let list = self
            .testbed
            .client(&self.node_for_attempt(0))
            .get(CONFIG_MAPS)
            .await?;
        let (revision, objects) = parse_list(&list).context("the list has no valid revisions")?;
        for (name, state) in &objects {
            let change = Change {
                revision: state.revision,
                name: name.clone(),
                previous: None,
                current: Some(state.clone()),
            };
            self.record_change(change);
        }
        self.known_objects = objects;
        self.position.set(revision);
        Ok(())
    }

    async fn run(mut self) {
        let mut watch = Watch {
            watcher: FIRST_WATCHER_NUMBER + self.number,
            selector: None,
            connections: Vec::new(),
        };
        let mut attempt = 0;
        while self.testbed.should_keep_watching() {
            let connection = self.watch_once(attempt).await;
            watch.connections.push(connection);
            attempt += 1;
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
        self.testbed.history().watches.push(watch);
    }

    /// Watches over one connection until that connection ends, and returns the received events.
    async fn watch_once(&mut self, attempt: usize) -> Connection {
        let (node, after) = (self.node_for_attempt(attempt), self.position.get());
        let path =
            format!("{CONFIG_MAPS}?watch=true&allowWatchBookmarks=true&resourceVersion={after}");
        let client = self.testbed.client(&node).with_timeout(IDLE_TIMEOUT);
        let mut connection = Connection {
            node,
            after: Some(after),
            events: Vec::new(),
            compacted_up_to: None,
        };
        match client.watch(&path).await {
            Ok(stream) => self.read_events(stream, &mut connection).await,
            Err(error) => self.count_if_gone(error.code()),
        }
        connection
    }

    /// Increments a coverage counter if a watch was rejected with 410 Gone. This status is not a failure: the machine
    /// no longer has the requested changes, but another machine may still have them.
    fn count_if_gone(&self, code: Option<u16>) {
        if code == Some(410) {
            self.testbed.count("witness: 410 Gone", 1);
        }
    }

    async fn read_events(&mut self, mut stream: WatchStream, connection: &mut Connection) {
        let mut last_received = Instant::now();
        while self.testbed.should_keep_watching() {
            match stream.next(POLL_INTERVAL).await {
                Ok(Some(event)) => {
                    last_received = Instant::now();
                    if event["type"] == "ERROR" {
                        let code = event["object"]["code"].as_u64();
                        return self.count_if_gone(code.and_then(|code| code.try_into().ok()));
                    }
                    let Some(watch_event) = parse_event(&event) else {
                        let message = format!("a witness received an invalid event: {event}");
                        return self.testbed.report_violation(message);
                    };
                    self.apply_event(&watch_event);
                    connection.events.push(watch_event);
                }
                Err(ClientError::Timeout { .. }) if last_received.elapsed() < IDLE_TIMEOUT => {}
                Ok(None) | Err(_) => return,
            }
        }
    }

    fn apply_event(&mut self, watch_event: &WatchEvent) {
        let (name, revision, current) = match watch_event {
            WatchEvent::Added(name, revision, content)
            | WatchEvent::Modified(name, revision, content) => {
                let state = ObjectState {
                    revision: *revision,
                    content: Rc::new(content.clone()),
                };
                (name, *revision, Some(state))
            }
            WatchEvent::Deleted(name, revision, _) => (name, *revision, None),
            WatchEvent::Bookmark(revision) | WatchEvent::InitialEnd(revision) => {
                return self.position.set(*revision);
            }
        };
        let previous = match &current {
            Some(state) => self.known_objects.insert(name.clone(), state.clone()),
            None => self.known_objects.remove(name),
        };
        self.position.set(revision);
        self.record_change(Change {
            revision,
            name: name.clone(),
            previous,
            current,
        });
    }

    fn record_change(&self, change: Change) {
        let witness_name = format!("witness {}", self.number);
        if let Err(error) = self
            .testbed
            .applied_history()
            .add_watched_change(&witness_name, change)
        {
            self.testbed.report_violation(error.to_string());
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::checkers::judge_history;
    use crate::history::applied::AppliedHistory;
    use crate::history::{Answer, History, Operation, Request};

    fn content(mark: &str) -> Content {
        let data = BTreeMap::from([("mark".to_owned(), mark.to_owned())]);
        Content {
            data,
            ..Content::default()
        }
    }

    /// The creation of the object `a`. `mark` is a text that identifies its content.
    fn creation(revision: Revision, mark: &str) -> Change {
        let content = Rc::new(content(mark));
        Change {
            revision,
            name: "a".to_owned(),
            previous: None,
            current: Some(ObjectState { revision, content }),
        }
    }

    #[test]
    fn a_contradiction_between_witnesses_is_detected() {
        let mut applied_history = AppliedHistory::default();
        assert_eq!(
            applied_history.add_watched_change("0", creation(4, "x")),
            Ok(true),
            "the change should be new"
        );
        assert_eq!(
            applied_history.add_watched_change("1", creation(4, "x")),
            Ok(false),
            "the change should be known already"
        );
        assert!(
            applied_history
                .add_watched_change("1", creation(4, "y"))
                .is_err()
        );
    }

    #[test]
    fn an_acknowledged_write_that_no_witness_saw_is_a_violation() {
        let create = |revision, mark: &str| Operation {
            client: 0,
            node: "n1".to_owned(),
            name: "a".to_owned(),
            called: 1,
            returned: 2,
            request: Request::Create {
                content: content(mark),
            },
            answer: Answer::Written(revision, content(mark)),
        };
        let mut applied_history = AppliedHistory::default();
        applied_history
            .add_watched_change("0", creation(4, "x"))
            .unwrap();
        applied_history.note_revision(9);
        let mut history = History::default();
        history.operations.push(create(4, "x"));
        judge_history(&history, &applied_history, |_, _| {}).unwrap();
        history.operations[0] = create(5, "y");
        let violation = judge_history(&history, &applied_history, |_, _| {}).unwrap_err();
        let expected_reason = "an acknowledged write is not in the replicas' history";
        assert!(
            violation.to_string().contains(expected_reason),
            "{violation}"
        );
    }

    #[test]
    fn parsing_a_list_gives_its_revision_and_objects() {
        let metadata = json!({ "name": "a", "resourceVersion": "4" });
        let item = json!({ "metadata": metadata, "data": { "mark": "x" } });
        let list = json!({ "metadata": { "resourceVersion": "9" }, "items": [item] });
        let (revision, objects) = parse_list(&list).unwrap();
        assert_eq!(revision, 9);
        assert_eq!(Some(&objects["a"]), creation(4, "x").current.as_ref());
        assert!(parse_list(&json!({ "items": [] })).is_none());
    }
}
