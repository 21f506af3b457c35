//! [`Rollout`]: waits for a project's objects, says what for, and gives up when one of them has failed.

mod last_look;
mod occasion;
mod proof;
mod room;
mod signs;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::anyhow;
use kagero_client::client::ClientError;
use kagero_client::output::print_stderr;
use kagero_client::wait::{self, Deadline, TimedOut, Unmet, Wait, not_yet};
use serde_json::Value;
use tokio::time::Instant;

pub use self::last_look::last_look;
use self::occasion::{Occasion, is_unproven};
pub use self::watch::seconds;
use self::watch::{Fault, Watch};
use crate::json::{is_workload, key, kind, service};
use crate::namespace::Namespace;
use crate::plan::Plan;
use crate::readiness::{Snapshot, State};
use crate::stages::is_same_revision;
use crate::translate::UpdateRules;

/// Each look lists several kinds.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// For what has no trial. It is enough to notice a program that fails at once.
const FIRST_START_TIME: Duration = Duration::from_secs(2);
/// Time for a third pull, or for a port's last owner to go.
const STUCK_TIME_MAX: Duration = Duration::from_secs(30);

/// Why the wait has ended, with the last lines of the logs.
#[derive(Debug, thiserror::Error)]
#[error("{words}")]
struct Failure {
    words: String,
    stays: bool,
}

/// Whether the error is about a service whose `failure_action` wants no way back.
pub fn must_stay(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(|it: &Failure| it.stays)
}

/// The error of a rollout in which all is ready, but for services that had failed before it and keep their pods.
#[derive(Debug, thiserror::Error)]
#[error("{words}")]
pub struct StillFailing {
    words: String,
    pub services: BTreeSet<String>,
}

type Key<'a> = (&'a str, &'a str);

pub struct Rollout<'a> {
    namespace: &'a Namespace,
    deadline: Deadline,
    /// The namespace before the command. Without it, all pods are tried.
    before: Option<Snapshot>,
    /// Whether the user has said how long to wait.
    has_given_limit: bool,
    /// The workloads whose failure does not end the wait for the others.
    excused: BTreeSet<Key<'a>>,
    /// Why those have failed at the last look, by service.
    still_failing: BTreeMap<String, String>,
    /// Each object's state, and when it began.
    states: BTreeMap<Key<'a>, (State, Instant)>,
    /// Those of Deployments and DaemonSets.
    watches: BTreeMap<Key<'a>, Watch>,
    /// The last look, and the objects that were not done in it.
    last: (Snapshot, Vec<&'a Value>),
    said: BTreeSet<String>,
}

impl<'a> Rollout<'a> {
    /// Tries all pods that have not proved good, and lets them start slowly.
    pub fn new(namespace: &'a Namespace, deadline: Deadline) -> Self {
        Self {
            namespace,
            deadline,
            before: None,
            has_given_limit: true,
            excused: BTreeSet::new(),
            still_failing: BTreeMap::new(),
            states: BTreeMap::new(),
            watches: BTreeMap::new(),
            last: Default::default(),
            said: BTreeSet::new(),
        }
    }

    /// For `start` and `restart`, which have their own time limit.
    pub fn renewing(namespace: &'a Namespace, before: Snapshot) -> Self {
        Self {
            before: Some(before),
            ..Self::new(namespace, namespace.deadline)
        }
    }

    /// Call [`Self::conclude`] at the end.
    pub fn of_plan(namespace: &'a Namespace, plan: &'a Plan, before: Snapshot) -> Self {
        let has_given_limit = plan.has_given_limit;
        let own_time = |workload: &Value| {
            let rules = UpdateRules::of(workload);
            let start = if has_given_limit {
                0
            } else {
                rules.start_seconds
            };
            seconds(start)
                + seconds(rules.monitor_seconds)
                    * u32::from(Occasion::of(&before, workload) != Occasion::Start)
        };
        let longest = plan.workloads().map(own_time).max().unwrap_or_default();
        let limit = plan.step_limit.saturating_add(longest + FIRST_START_TIME);
        let has_failed = |it: &&Value| {
            let live = plan.live(it);
            live.is_some_and(|live| is_same_revision(live, it) && is_unproven(&before, live))
        };
        Self {
            excused: plan.workloads().filter(has_failed).map(key).collect(),
            before: Some(before),
            has_given_limit,
            ..Self::new(namespace, namespace.deadline.or_after(limit))
        }
    }

    /// Fails with [`StillFailing`] if the wait has left a service behind.
    pub fn conclude(self) -> anyhow::Result<()> {
        let (services, lines): (BTreeSet<_>, Vec<_>) = self.still_failing.into_iter().unzip();
        let words = lines.join("\n");
        anyhow::ensure!(services.is_empty(), StillFailing { words, services });
        Ok(())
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
        self.excused
            .retain(|(kind, name)| *kind != "Job" || !jobs.iter().any(|job| job == name));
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
        match wait
            .until(async || self.check(objects, is_done).await)
            .await
        {
            Err(error) if error.is::<TimedOut>() => {
                let (failure, (snapshot, unfinished)) = (self.timed_out(&error).await, &self.last);
                let is_excused = |it: &&Value| self.excused.contains(&key(it));
                if unfinished.is_empty() || !unfinished.iter().all(is_excused) {
                    return Err(failure.into());
                }
                // The failure's words name them all.
                let mut words = Some(failure.words);
                for object in unfinished {
                    let line = words
                        .take()
                        .unwrap_or_else(|| format!("{}: is not ready", service(object)));
                    self.still_failing.insert(service(object).to_owned(), line);
                }
                Ok(snapshot.objects.clone())
            }
            other => other,
        }
    }

    async fn timed_out(&self, error: &anyhow::Error) -> Failure {
        let (snapshot, unfinished) = &self.last;
        let mut lines = vec![format!("the services are not ready: {error:#}")];
        for object in unfinished {
            let log = signs::log(self.namespace, snapshot.culprit(object)).await;
            if !log.is_empty() {
                lines.push(format!("{}:{log}", service(object)));
            }
        }
        Failure {
            words: lines.join("\n"),
            stays: unfinished.iter().any(|it| UpdateRules::of(it).stays),
        }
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
            if wait::may_pass(&error) {
                self.say_once(format!("waiting: {error:#}"));
            }
            error
        })?;
        self.watch(&snapshot, objects).await?;
        let (mut unfinished, mut lines) = (Vec::new(), Vec::new());
        let mut known = std::mem::take(&mut self.still_failing);
        for &object in objects {
            let Some(state) = snapshot.state_of(object) else {
                continue;
            };
            let age = self.note(object, &state);
            if let Some(fault) = self.fault(&snapshot, object, &state, age) {
                let name = service(object);
                let words = if let Some(words) = known.remove(name) {
                    words
                } else {
                    let log = signs::log(self.namespace, fault.culprit).await;
                    format!("{name}: {}{log}", fault.words)
                };
                let is_needed =
                    |it: &&Value| !self.excused.contains(&key(it)) && snapshot.awaits(it, name);
                if self.excused.contains(&key(object)) && !objects.iter().any(is_needed) {
                    self.still_failing.insert(name.to_owned(), words);
                    continue;
                }
                return Err(Unmet::Failed(anyhow!(Failure {
                    words,
                    stays: UpdateRules::of(object).stays,
                })));
            }
            if self.excused.contains(&key(object))
                && self
                    .still_failing
                    .keys()
                    .any(|it| snapshot.awaits(object, it))
            {
                let name = service(object);
                self.still_failing
                    .insert(name.to_owned(), format!("{name}: {state}"));
                continue;
            }
            // What replaces no pod, such as a Job or an address, has the time of a first start. So has a message.
            let watch = self.watches.get(&key(object));
            let watch = watch.filter(|_| state == State::Ready);
            let occasion = watch.map(Watch::occasion);
            let is_settled = !watch.is_some_and(Watch::is_on_trial)
                && (occasion.is_some_and(Occasion::is_tried) || age >= FIRST_START_TIME);
            let line = match (kind(object), &state) {
                ("Job", State::Ready) => format!("{}: running", service(object)),
                ("CronJob", State::Complete) => format!("{}: scheduled", service(object)),
                _ if is_settled && occasion == Some(Occasion::Start) => {
                    format!("{}: ready so far, at its first start", service(object))
                }
                _ => format!("{}: {state}", service(object)),
            };
            let is_dull = kind(object) == "Service" && state == State::Ready;
            if is_settled && !is_dull && self.said.insert(line.clone()) {
                let ended = snapshot.culprit(object).filter(|it| it.has_ended());
                print_stderr(format!("{line}{}", signs::log(self.namespace, ended).await));
            }
            if !is_done(object, &state, is_settled) {
                let is_young = state == State::Ready && !is_settled;
                lines.push(line + if is_young { ", but only just" } else { "" });
                unfinished.push(object);
            }
        }
        if unfinished.is_empty() {
            return Ok(snapshot.objects);
        }
        self.last = (snapshot, unfinished);
        not_yet(lines.join("; "))
    }

    /// Shows the new look to each workload's [`Watch`], and does what that asks for.
    async fn watch(&mut self, snapshot: &Snapshot, objects: &[&'a Value]) -> Result<(), Unmet> {
        for &object in objects {
            let is_watched = matches!(kind(object), "Deployment" | "DaemonSet");
            let Some(live) = snapshot.find(object).filter(|_| is_watched) else {
                continue;
            };
            let watch = self.watches.entry(key(object)).or_insert_with(|| {
                let before = self.before.as_ref();
                let occasion = before.map_or(Occasion::Recovery, |it| Occasion::of(it, live));
                Watch::new(UpdateRules::of(live), occasion, self.has_given_limit)
            });
            watch.observe(snapshot, live, Instant::now());
            let mut news = Vec::new();
            for culprit in watch.unclear(snapshot, live) {
                let signs = signs::read(self.namespace, culprit).await;
                news.extend(watch.learn(culprit, signs));
            }
            if watch.may_make_room(snapshot, live)
                && let Some(old) = room::in_the_way(self.namespace, snapshot, live).await?
            {
                room::stop(self.namespace, snapshot, live, old).await?;
                watch.has_made_room();
                news.push("there is no room for both versions, so the old one stops first".into());
            }
            for words in news {
                self.say_once(format!("{}: {words}", service(object)));
            }
        }
        Ok(())
    }

    fn fault<'s>(
        &mut self,
        snapshot: &'s Snapshot,
        object: &'a Value,
        state: &State,
        age: Duration,
    ) -> Option<Fault<'s>> {
        let others = self.watches.iter().filter(|(it, _)| **it != key(object));
        let company = others.map(|(_, watch)| watch.company()).max();
        let watch = self.watches.get_mut(&key(object));
        let stuck_time = watch.as_ref().and_then(|it| it.stuck_time());
        if matches!(state, State::Failed(_))
            || matches!(state, State::Stuck(_)) && age >= stuck_time.unwrap_or(STUCK_TIME_MAX)
        {
            let culprit = snapshot.culprit(object).filter(|_| is_workload(object));
            let words = state.to_string();
            return Some(Fault { words, culprit });
        }
        watch?.fault(
            snapshot,
            snapshot.find(object)?,
            company.unwrap_or_default(),
        )
    }

    fn say_once(&mut self, line: String) {
        if self.said.insert(line.clone()) {
            print_stderr(line);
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
                "Deployment" | "DaemonSet" | "Job" | "CronJob" | "Service" | "Ingress"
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
}
