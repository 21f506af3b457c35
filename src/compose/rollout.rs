//! [`Rollout`]: waits for a project's objects, says what for, and decides when to give up.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::anyhow;
use kagero_client::client::ClientError;
use kagero_client::output::print_stderr;
use kagero_client::wait::{self, Deadline, TimedOut, Unmet, Wait, not_yet};
use serde_json::Value;
use tokio::time::Instant;

use crate::json::{key, kind, name, service};
use crate::namespace::Namespace;
use crate::readiness::{Snapshot, State};

/// Each look lists several kinds.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A state counts once it has lasted this long: without a health check, a program that fails at once is briefly ready.
pub const SETTLING_TIME: Duration = Duration::from_secs(2);
/// Time for a second pull, or for a port's last owner to go.
const STUCK_TIME_MAX: Duration = Duration::from_secs(30);
const LOG_LINES: usize = 10;

pub struct Rollout<'a> {
    namespace: &'a Namespace,
    deadline: Deadline,
    /// By kind and name: each object's state, and when it began.
    states: BTreeMap<(&'a str, &'a str), (State, Instant)>,
    said: BTreeSet<String>,
}

impl<'a> Rollout<'a> {
    pub fn new(namespace: &'a Namespace, deadline: Deadline) -> Self {
        Self {
            namespace,
            deadline,
            states: BTreeMap::new(),
            said: BTreeSet::new(),
        }
    }

    /// Returns the workloads, Services and Ingresses with their status.
    pub async fn await_all(&mut self, objects: &[&'a Value]) -> anyhow::Result<Vec<Value>> {
        let is_done = |_: &Value, state: &State, is_settled| {
            *state == State::Complete || *state == State::Ready && is_settled
        };
        self.follow(objects, &is_done).await
    }

    /// Reports on all `objects`, since a Job may wait for them.
    pub async fn await_jobs(
        &mut self,
        objects: &[&'a Value],
        jobs: &[&String],
    ) -> anyhow::Result<()> {
        let is_awaited = |object: &Value| jobs.iter().any(|job| key(object) == ("Job", job));
        self.follow(objects, &|object, state, _| {
            !is_awaited(object) || *state == State::Complete
        })
        .await
        .map(drop)
    }

    async fn follow(
        &mut self,
        objects: &[&'a Value],
        is_done: &dyn Fn(&Value, &State, bool) -> bool,
    ) -> anyhow::Result<Vec<Value>> {
        let wait = Wait::new(self.deadline).every(POLL_INTERVAL).quietly();
        let done = wait.until(async || self.check(objects, is_done).await);
        done.await.map_err(|error| {
            if error.is::<TimedOut>() {
                error.context("the services are not ready, and the cluster keeps trying")
            } else {
                error
            }
        })
    }

    /// Prints each new state, and returns the cluster's objects if all are done.
    async fn check(
        &mut self,
        objects: &[&'a Value],
        is_done: &dyn Fn(&Value, &State, bool) -> bool,
    ) -> Result<Vec<Value>, Unmet> {
        let snapshot = self.look(objects).await.map_err(|error| {
            let error =
                anyhow!(error).context("the changes are made, but their progress cannot be read");
            let line = format!("waiting: {error:#}");
            if wait::may_pass(&error) && self.said.insert(line.clone()) {
                print_stderr(line);
            }
            error
        })?;
        let mut unfinished = Vec::new();
        for &object in objects {
            let Some(state) = snapshot.state_of(object) else {
                continue;
            };
            let age = self.note(object, &state);
            let (is_settled, mut line) = (
                age >= SETTLING_TIME,
                format!("{}: {state}", service(object)),
            );
            if kind(object) == "Job" && state == State::Ready {
                line = format!("{}: running", service(object));
            }
            if matches!(state, State::Failed(_))
                || matches!(state, State::Stuck(_)) && age >= STUCK_TIME_MAX
            {
                return Err(Unmet::Failed(anyhow!(
                    "{line}{}\nThe objects stay in the cluster. Mend the cause, and run `up` again",
                    self.log(&snapshot, object).await
                )));
            }
            let is_dull = kind(object) == "Service" && state == State::Ready;
            if is_settled && !is_dull && self.said.insert(line.clone()) {
                print_stderr(format!("{line}{}", self.log(&snapshot, object).await));
            }
            if !is_done(object, &state, is_settled) {
                let is_young = state == State::Ready && !is_settled;
                unfinished.push(line + if is_young { ", but only just" } else { "" });
            }
        }
        if unfinished.is_empty() {
            Ok(snapshot.objects)
        } else {
            not_yet(unfinished.join("; "))
        }
    }

    /// Returns how long the object has been in this state.
    fn note(&mut self, object: &'a Value, state: &State) -> Duration {
        let fresh = (state.clone(), Instant::now());
        let known = self.states.entry(key(object)).or_insert(fresh.clone());
        // The words for a failed pull alternate.
        if known.0 != *state && !matches!((&known.0, state), (State::Stuck(_), State::Stuck(_))) {
            *known = fresh;
        }
        known.1.elapsed()
    }

    async fn look(&self, objects: &[&Value]) -> Result<Snapshot, ClientError> {
        let is_wanted = |wanted: &str| {
            matches!(
                wanted,
                "Deployment" | "DaemonSet" | "Job" | "Service" | "Ingress"
            ) && objects.iter().any(|object| kind(object) == wanted)
        };
        let (objects, pods, warnings) = futures::try_join!(
            self.namespace.list_kinds(is_wanted),
            self.namespace.pods(),
            self.namespace.warnings(),
        )?;
        Ok(Snapshot {
            objects,
            pods,
            warnings,
        })
    }

    /// The last lines of the workload's container that has failed, if there is one, each after a line break.
    async fn log(&self, snapshot: &Snapshot, workload: &Value) -> String {
        let Some((pod, container)) = snapshot.failed_container(workload) else {
            return String::new();
        };
        let query = format!(
            "pods/{}/log?container={container}&tailLines={LOG_LINES}",
            name(pod)
        );
        let log = self
            .namespace
            .client
            .text(&self.namespace.path("api/v1", &query))
            .await;
        let log = log.unwrap_or_else(|error| format!("(no log: {error})"));
        log.lines().flat_map(|line| ["\n  | ", line]).collect()
    }
}
