//! [`Pods`]: what the command knows of its runners' pods, and the watch that keeps that current.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use kagero_client::client::ClientError;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{Run, items, text};

/// How often a quiet watch is checked, and the pause after a broken one.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A connection can die in silence, for example while a laptop sleeps.
const QUIET_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, PartialEq)]
enum State {
    Running {
        node: String,
    },
    Waiting(String),
    /// Waiting is unlikely to help.
    Stuck(String),
    Ended,
}

#[derive(Default)]
pub struct Pods {
    states: BTreeMap<String, State>,
    /// Running pods that cannot work.
    given_up: BTreeSet<String>,
}

impl Pods {
    pub fn runs(&self, pod: &str) -> bool {
        matches!(self.states.get(pod), Some(State::Running { .. })) && !self.given_up.contains(pod)
    }

    /// The names of each running pod and of its node.
    pub fn running(&self) -> impl Iterator<Item = (&String, &String)> {
        self.states.iter().filter_map(|(pod, state)| match state {
            State::Running { node } if self.runs(pod) => Some((pod, node)),
            _ => None,
        })
    }

    pub fn give_up(&mut self, pod: &str) {
        self.given_up.insert(pod.to_owned());
    }

    pub fn any_may_work(&self) -> bool {
        let mut states = self.states.iter();
        states.any(|(pod, state)| self.runs(pod) || matches!(state, State::Waiting(_)))
    }

    pub fn wait_reason(&self) -> Option<&str> {
        self.states.values().find_map(|state| match state {
            State::Waiting(reason) | State::Stuck(reason) if !reason.is_empty() => Some(&**reason),
            _ => None,
        })
    }

    /// Why a runner cannot start, unless another one runs or is starting.
    pub fn obstacle(&self) -> Option<&str> {
        let mut obstacle = None;
        for state in self.states.values() {
            match state {
                State::Running { .. } => return None,
                State::Waiting(reason) if reason.is_empty() => return None,
                State::Stuck(reason) => obstacle = Some(&**reason),
                _ => {}
            }
        }
        obstacle
    }
}

fn entry(pod: &Value) -> (String, State) {
    (text(&pod["metadata"]["name"]).to_owned(), state(pod))
}

fn state(pod: &Value) -> State {
    let (status, node) = (&pod["status"], text(&pod["spec"]["nodeName"]).to_owned());
    if pod["metadata"]["deletionTimestamp"].is_string() || status["phase"] == "Succeeded" {
        return State::Ended;
    }
    for container in items(&status["initContainerStatuses"])
        .iter()
        .chain(items(&status["containerStatuses"]))
    {
        let (waiting, ended) = (
            &container["state"]["waiting"],
            &container["state"]["terminated"],
        );
        match text(&waiting["reason"]) {
            "" | "ContainerCreating" | "PodInitializing" => {}
            "ErrImageNeverPull" => {
                return State::Stuck(format!(
                    "node {node} is too old for `kagero batch`: upgrade it"
                ));
            }
            reason => {
                return State::Stuck(format!("{reason} on {node}: {}", text(&waiting["message"])));
            }
        }
        if ended.is_object() && ended["exitCode"] != 0 {
            return State::Stuck(format!(
                "{} on {node}: {}",
                text(&ended["reason"]),
                text(&ended["message"])
            ));
        }
    }
    let is_scheduled = |condition: &&Value| condition["type"] == "PodScheduled";
    let scheduled = items(&status["conditions"]).iter().find(is_scheduled);
    match text(&status["phase"]) {
        "Running" => State::Running { node },
        "Failed" => State::Ended,
        _ => State::Waiting(
            scheduled
                .map_or("", |condition| text(&condition["message"]))
                .to_owned(),
        ),
    }
}

pub async fn follow(run: &Run) -> Infallible {
    loop {
        if let Err(error) = list_and_watch(run).await {
            run.trouble
                .replace(format!("watching the runners: {error}"));
        }
        sleep(CHECK_INTERVAL).await;
    }
}

async fn list_and_watch(run: &Run) -> Result<(), ClientError> {
    let path = format!("{}?{}", run.job.pods_path(), run.job.selector());
    let list = run.client.get(&path).await?;
    run.pods.borrow_mut().states = items(&list["items"]).iter().map(entry).collect();
    let path = format!(
        "{path}&watch=true&resourceVersion={}",
        text(&list["metadata"]["resourceVersion"])
    );
    drop(list);
    run.changed.notify_one();
    let mut watch = run.client.watch(&path).await?;
    let (member, mut heard_at) = (run.client.current_address(), Instant::now());
    while member == run.client.current_address() && heard_at.elapsed() < QUIET_MAX {
        let event = match watch.next(CHECK_INTERVAL).await {
            Err(ClientError::Timeout { .. }) => continue,
            event => event?.unwrap_or_default(),
        };
        let (name, state) = entry(&event["object"]);
        match text(&event["type"]) {
            "ADDED" | "MODIFIED" => run.pods.borrow_mut().states.insert(name, state),
            "DELETED" => run.pods.borrow_mut().states.remove(&name),
            _ => break,
        };
        heard_at = Instant::now();
        run.changed.notify_one();
    }
    Ok(())
}
