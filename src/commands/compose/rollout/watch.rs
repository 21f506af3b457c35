//! [`Watch`]: follows the new pods of a Deployment or a DaemonSet, and decides when they have failed or proved good.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use kagero_client::duration;
use serde_json::Value;
use tokio::time::Instant;

use super::occasion::Occasion;
use super::proof::{Proof, checking_time};
use super::room;
use super::signs::Signs;
use crate::json::{condition, containers, final_exit, is_complete, name, number};
use crate::readiness::{Culprit, Snapshot, is_ready};
use crate::translate::UpdateRules;

/// How long a clear sign of failure must last. A site whose old pod had to stop is then back within half a minute.
const SHORT_PATIENCE: Duration = Duration::from_secs(15);
/// The same while nothing is lost by waiting.
const CALM_PATIENCE: Duration = Duration::from_secs(60);
/// For a program that neither answers nor writes to its log.
const SILENT_PATIENCE: Duration = Duration::from_secs(120);
/// For one that goes on writing, as a migration does.
const LONG_PATIENCE: Duration = Duration::from_secs(300);
/// Between two readings of a container's [`Signs`]. Most programs answer before the first.
const SIGNS_INTERVAL: Duration = Duration::from_secs(4);
/// Time for the end of an old pod to show.
const ROOM_INTERVAL: Duration = Duration::from_secs(3);
/// The next run begins about 10 s after the first, when a restarted database usually answers.
const EXITS_IN_COMPANY: i64 = 2;
const SLOW_START: &str = "If it only starts slowly, allow more with `healthcheck.start_period`";

pub fn seconds(count: impl Into<i64>) -> Duration {
    Duration::from_secs(count.into().try_into().unwrap_or(0))
}

/// What another service does, for which a program may exit. The greatest counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Company {
    #[default]
    Steady,
    /// It has got new pods.
    Changed,
    /// Those are on their way, and have not failed.
    Starting,
}

pub struct Fault<'s> {
    pub words: String,
    pub culprit: Option<Culprit<'s>>,
}

pub struct Watch {
    rules: UpdateRules,
    occasion: Occasion,
    /// Whether only the time limit ends the wait for a slow start: the user has set it, or no ready pod is replaced.
    is_patient: bool,
    /// The time of the last look.
    now: Option<Instant>,
    /// The new pods, by name.
    pods: BTreeMap<String, Trial>,
    company: Company,
    made_room_at: Option<Instant>,
    tried_room_at: Option<Instant>,
}

/// What a pod has done under watch.
struct Trial {
    /// The exits that are no failure.
    excused: i64,
    /// After how many exits it was last ready.
    ready_after: Option<i64>,
    phase: Phase,
    since: Instant,
    /// `None` while it is spared the trial.
    proof: Option<Proof>,
    /// How often its probes had failed at the last look.
    failed_probes: i64,
    signs: Signs,
    read_at: Option<Instant>,
    /// When its log or its listeners last changed.
    stirred_at: Instant,
}

#[derive(Clone, Debug, PartialEq)]
enum Phase {
    Unscheduled,
    /// Its node fails to give it its volumes or its network.
    Blocked,
    /// No container of a service holds it up while running.
    Preparing,
    /// This container runs, after so many exits of the pod.
    Unready(String, i64),
    /// After so many exits.
    Ready(i64),
    Complete,
}

impl Phase {
    fn of(pod: &Value) -> Self {
        let running = Culprit::in_pod(pod).filter(|it| it.is_running() && it.is_service());
        if is_complete(pod) {
            Self::Complete
        } else if is_ready(pod) {
            Self::Ready(exits(pod))
        } else if condition(pod, "PodScheduled", "False").is_some() {
            Self::Unscheduled
        } else if Culprit::in_pod(pod).and_then(Culprit::obstacle).is_some() {
            Self::Blocked
        } else if let Some(culprit) = running {
            Self::Unready(culprit.name().to_owned(), exits(pod))
        } else {
            Self::Preparing
        }
    }
}

impl Watch {
    pub fn new(rules: UpdateRules, occasion: Occasion, has_given_limit: bool) -> Self {
        Self {
            rules,
            occasion,
            is_patient: has_given_limit || occasion != Occasion::Update,
            now: None,
            pods: BTreeMap::new(),
            company: Company::Steady,
            made_room_at: None,
            tried_room_at: None,
        }
    }

    pub fn observe(&mut self, snapshot: &Snapshot, workload: &Value, now: Instant) {
        let is_first_look = self.now.replace(now).is_none();
        let mut known = std::mem::take(&mut self.pods);
        for pod in snapshot.new_pods(workload) {
            let (phase, failed_probes) = (Phase::of(pod), snapshot.count(pod, "Unhealthy"));
            let mut trial = known.remove(name(pod)).unwrap_or_else(|| {
                // A pod of an earlier version, which has become the newest again, has its history.
                let is_old =
                    is_first_look && (is_ready(pod) || self.occasion == Occasion::Recovery);
                Trial::new(pod, if is_old { exits(pod) } else { 0 }, now)
            });
            if trial.phase != phase {
                (trial.phase, trial.since, trial.stirred_at) = (phase, now, now);
                (trial.signs, trial.read_at) = (Signs::default(), None);
            }
            let had_passed = trial.has_passed();
            if let Phase::Ready(exits) = trial.phase {
                trial.ready_after = Some(exits);
                // One that has ended may be in a crash loop, whatever the occasion.
                if self.occasion.is_tried() || exits > 0 {
                    let (proof, seen) = (trial.proof.get_or_insert_default(), now - trial.since);
                    proof.observe(pod, seen, seconds(self.rules.monitor_seconds));
                    if failed_probes > trial.failed_probes {
                        proof.doubt(pod, seen, now);
                    }
                }
                if trial.has_passed() && !had_passed {
                    trial.read_at = None;
                }
            }
            trial.failed_probes = failed_probes;
            self.pods.insert(name(pod).to_owned(), trial);
        }
        let is_starting = |pod: &Value| {
            let waits = Culprit::in_pod(pod).is_some_and(Culprit::awaits_others);
            !is_ready(pod) && !is_complete(pod) && exits(pod) == 0 && !waits
        };
        let is_coming = self.pods.is_empty() && snapshot.pods_of(workload).next().is_some();
        let has_stayed_ready = self.occasion == Occasion::Recovery
            && self.company == Company::Steady
            && !self.pods.is_empty()
            && snapshot.new_pods(workload).all(is_ready);
        self.company = if self.occasion == Occasion::Unchanged || has_stayed_ready {
            Company::Steady
        } else if is_coming || snapshot.new_pods(workload).any(is_starting) {
            Company::Starting
        } else {
            Company::Changed
        };
    }

    pub fn occasion(&self) -> Occasion {
        self.occasion
    }

    pub fn company(&self) -> Company {
        self.company
    }

    /// Whether a new pod is ready, but not yet for long enough.
    pub fn is_on_trial(&self) -> bool {
        let is_young = |trial: &Trial| {
            let mut proof = trial.proof.iter().zip(self.now);
            matches!(trial.phase, Phase::Ready(_)) && proof.any(|(it, now)| !it.holds(now))
        };
        self.pods.values().any(is_young)
    }

    /// How long a pod may fail to be pulled or created, if that is shorter than usual. It allows a second pull.
    pub fn stuck_time(&self) -> Option<Duration> {
        (self.occasion.is_tried() && self.made_room_at.is_none()).then_some(SHORT_PATIENCE)
    }

    /// The containers whose [`Signs`] are due: those that do not answer, and those that end their trial. These are also
    /// read shortly before, while the old pod still serves.
    pub fn unclear<'s>(&self, snapshot: &'s Snapshot, workload: &'s Value) -> Vec<Culprit<'s>> {
        let due = |pod: &'s Value| {
            let trial = &self.pods[name(pod)];
            let culprit = match trial.phase {
                Phase::Unready(..)
                    if self.age(trial.read_at.unwrap_or(trial.since)) >= SIGNS_INTERVAL =>
                {
                    Culprit::in_pod(pod)
                }
                Phase::Ready(_)
                    if self.occasion.is_tried()
                        && trial.read_at.is_none()
                        && (trial.has_passed()
                            || self.age(trial.since) >= seconds(self.rules.monitor_seconds)) =>
                {
                    Culprit::all(pod).find(|it| it.port().is_some())
                }
                _ => None,
            };
            culprit.filter(|it| it.port().is_some())
        };
        snapshot.new_pods(workload).filter_map(due).collect()
    }

    /// Returns what the user should know of them.
    pub fn learn(&mut self, culprit: Culprit<'_>, signs: Signs) -> Option<String> {
        let (now, trial) = (self.now?, self.pods.get_mut(name(culprit.pod))?);
        let known = &mut trial.signs;
        let has_written = renew(&mut known.last_line, signs.last_line);
        if renew(&mut known.listeners, signs.listeners) || has_written {
            // It may have been that early, and the time that a reading takes must not add to a site's outage.
            trial.stirred_at = trial.read_at.unwrap_or(now);
        }
        trial.read_at = Some(now);
        elsewhere(culprit, &trial.signs)
    }

    /// Whether the next new pod may lack room, while nothing else is going to make some.
    pub fn may_make_room(&mut self, snapshot: &Snapshot, workload: &Value) -> bool {
        let spec = &workload["spec"];
        let strategy = spec.get("strategy").unwrap_or(&spec["updateStrategy"]);
        let is_busy = |trial: &Trial| {
            matches!(
                trial.phase,
                Phase::Blocked | Phase::Preparing | Phase::Unready(..)
            )
        };
        let may = strategy["rollingUpdate"]["maxUnavailable"] == 0
            && !self.rules.must_start_first
            && (condition(workload, "ReplicaFailure", "True").is_some()
                || snapshot.new_pods(workload).any(room::is_crowded_out))
            && !snapshot.has_stopping_pod(workload)
            && !self.pods.values().any(is_busy)
            && !self.is_on_trial()
            && self
                .tried_room_at
                .is_none_or(|it| self.age(it) >= ROOM_INTERVAL);
        if may {
            self.tried_room_at = self.now;
        }
        may
    }

    pub fn has_made_room(&mut self) {
        self.made_room_at = self.now;
    }

    pub fn fault<'s>(
        &mut self,
        snapshot: &'s Snapshot,
        workload: &'s Value,
        company: Company,
    ) -> Option<Fault<'s>> {
        snapshot.new_pods(workload).find_map(|pod| {
            let unready = || {
                let (words, culprit) = match self.pods[name(pod)].phase {
                    Phase::Unscheduled => (self.without_node(snapshot, workload, pod)?, None),
                    Phase::Blocked => (self.blocked(Culprit::in_pod(pod)?)?, None),
                    Phase::Unready(..) => {
                        let culprit = Culprit::in_pod(pod)?;
                        (self.unready(snapshot, culprit)?, Some(culprit))
                    }
                    Phase::Ready(_) => {
                        let culprit = Culprit::all(pod).find(|it| it.port().is_some())?;
                        (self.closed(culprit)?, Some(culprit))
                    }
                    Phase::Preparing | Phase::Complete => return None,
                };
                Some(Fault { words, culprit })
            };
            unready().or_else(|| self.exit(pod, company))
        })
    }

    fn exit<'s>(&mut self, pod: &'s Value, company: Company) -> Option<Fault<'s>> {
        let (trial, count) = (self.pods.get_mut(name(pod))?, exits(pod));
        if !self.occasion.is_tried() || count == 0 {
            return None;
        }
        let culprit = Culprit::all(pod).max_by_key(|it| exits_of(*it))?;
        let exit = culprit.last_exit()?;
        let allowed = match company {
            _ if exit["reason"] == "OOMKilled" => trial.excused,
            Company::Steady => trial.excused,
            Company::Changed => trial.excused.max(EXITS_IN_COMPANY),
            Company::Starting => {
                trial.excused = count + i64::from(culprit.is_running());
                trial.excused
            }
        };
        (count > allowed).then(|| Fault {
            words: culprit.exit_words(exit),
            culprit: Some(culprit.at_last_exit()),
        })
    }

    fn without_node(&self, snapshot: &Snapshot, workload: &Value, pod: &Value) -> Option<String> {
        let is_served = snapshot.old_pods(workload).any(is_ready);
        let patience = if is_served {
            CALM_PATIENCE
        } else {
            SHORT_PATIENCE
        };
        let since = self.pods[name(pod)].since;
        let is_moving =
            |it: &Trial| it.phase != Phase::Unscheduled && self.age(it.since) < patience;
        if self.is_patient
            || self.age(since.max(self.made_room_at.unwrap_or(since))) < patience
            || snapshot.has_stopping_pod(workload)
            || self.pods.values().any(is_moving)
        {
            return None;
        }
        let cause = condition(pod, "PodScheduled", "False")?;
        let remedy = if is_served && room::is_crowded_out(pod) {
            "If it fits without the old version, set `deploy.update_config.order: stop-first`"
        } else {
            "If a node is on its way, allow more with --wait-timeout"
        };
        Some(format!("no node takes it: {cause}\n{remedy}"))
    }

    fn blocked(&self, culprit: Culprit<'_>) -> Option<String> {
        let (cause, age) = (
            culprit.obstacle()?,
            self.age(self.pods[name(culprit.pod)].since),
        );
        (self.occasion.is_tried() && age >= SHORT_PATIENCE)
            .then(|| format!("cannot be created: {cause}"))
    }

    fn unready(&self, snapshot: &Snapshot, culprit: Culprit<'_>) -> Option<String> {
        let trial = &self.pods[name(culprit.pod)];
        let (age, start) = (self.age(trial.since), seconds(self.rules.start_seconds));
        let shown = duration::format(Duration::from_secs(age.as_secs()));
        if let Some(port) = culprit.port() {
            let calm = self.age(trial.stirred_at);
            let patience = if self.occasion.is_tried() {
                SHORT_PATIENCE
            } else {
                CALM_PATIENCE
            };
            if age < start {
                return None;
            }
            if let Some(words) = elsewhere(culprit, &trial.signs).filter(|_| calm >= patience) {
                return Some(format!(
                    "{words}\nCorrect the label or the program. {SLOW_START}"
                ));
            }
            let is_late = calm >= SILENT_PATIENCE || age >= LONG_PATIENCE;
            return (is_late && !self.is_patient).then(|| {
                format!("has not answered on port {port} for {shown}\n{SLOW_START}, or with --wait-timeout")
            });
        }
        let probe = &culprit.spec()["readinessProbe"];
        if probe.is_null() || !self.occasion.is_tried() && !self.rules.is_awaited {
            return None;
        }
        let said = snapshot.newest_warning(culprit.pod);
        let said = said.map_or(String::new(), |words| format!(": {words}"));
        if trial.ready_after == Some(exits(culprit.pod)) && trial.failed_probes > 0 {
            return Some(format!("has turned unhealthy{said}"));
        }
        // Without a failure, the first check may still be at work.
        let first_check =
            seconds(number(&probe["timeoutSeconds"])) * u32::from(trial.failed_probes == 0);
        let limit = (start + checking_time(probe) + first_check).max(SHORT_PATIENCE);
        (age >= limit).then(|| format!("is unhealthy after {shown}{said}\n{SLOW_START}"))
    }

    /// The probe has ended with the first answer.
    fn closed(&self, culprit: Culprit<'_>) -> Option<String> {
        let (port, signs) = (culprit.port()?, &self.pods[name(culprit.pod)].signs);
        let is_closed = signs.listeners.as_ref()?.iter().all(|it| it.port() != port);
        is_closed.then(|| format!("has stopped listening on port {port}"))
    }

    fn age(&self, then: Instant) -> Duration {
        self.now.map_or(Duration::ZERO, |now| now - then)
    }
}

impl Trial {
    fn new(pod: &Value, excused: i64, now: Instant) -> Self {
        Self {
            excused,
            ready_after: None,
            phase: Phase::of(pod),
            since: now,
            proof: None,
            failed_probes: 0,
            signs: Signs::default(),
            read_at: None,
            stirred_at: now,
        }
    }

    fn has_passed(&self) -> bool {
        self.proof.is_some_and(|it| it.has_passed)
    }
}

/// Returns whether it has changed. Neither a first reading nor a failed one says so.
fn renew<T: PartialEq>(known: &mut Option<T>, read: Option<T>) -> bool {
    let has_changed = known.is_some() && read.is_some() && *known != read;
    *known = read.or(known.take());
    has_changed
}

/// How often the pod's services have ended, to be started again.
pub fn exits(pod: &Value) -> i64 {
    Culprit::all(pod).map(exits_of).sum()
}

pub fn exits_of(culprit: Culprit<'_>) -> i64 {
    let state = &culprit.status["state"];
    // The code 0 may turn out to be its final one.
    let has_just_ended = state["waiting"]["reason"] == "CrashLoopBackOff"
        || number(&state["terminated"]["exitCode"]) != 0;
    let is_final = final_exit(culprit.pod, culprit.name()).is_some();
    if is_final {
        0
    } else {
        number(&culprit.status["restartCount"]) + i64::from(has_just_ended)
    }
}

/// Says so if the program listens, but not where visitors are sent.
fn elsewhere(culprit: Culprit<'_>, signs: &Signs) -> Option<String> {
    let (port, all) = (culprit.port()?, signs.listeners.as_ref()?);
    let (own, others): (Vec<&SocketAddr>, Vec<_>) = all.iter().partition(|it| it.port() == port);
    if let Some(first) = own.first() {
        let is_hidden = own.iter().all(|it| it.ip().is_loopback());
        return is_hidden.then(|| {
            format!("listens only at {first}, where no visitor gets; it must listen at 0.0.0.0")
        });
    }
    // Other listeners may be those of the node, of another service, or for the site's first port.
    let spec = &culprit.pod["spec"];
    let is_alone = spec["hostNetwork"] != true && containers(culprit.pod).count() == 1;
    let first = &culprit.spec()["startupProbe"]["tcpSocket"]["port"];
    let stray = others
        .iter()
        .find(|it| !it.ip().is_loopback() && *first != it.port());
    let stray = stray.filter(|_| is_alone)?.port();
    Some(format!(
        "listens on port {stray}, but its site leads to port {port}"
    ))
}

#[cfg(test)]
mod tests;
