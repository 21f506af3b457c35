//! What follows from the cloud's answers: when an order is repeated, and which Events are written. A problem gets one
//! Event, however many machines and retries it concerns.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kagero_backoff::Backoff;
use kagero_resource::Request;
use rand::{Rng, RngCore};

use super::{
    Attempts, BACKOFF_INITIAL, Fleet, FleetSnapshot, Level, Machine, Power, StartAnswer,
    machine_event, name_machines, node_of,
};

/// The first back-off after a timeout or an error of the cloud. Most such errors are brief.
const ERROR_BACKOFF_INITIAL: Duration = Duration::from_secs(10);
/// The longest back-off. It is short, because retries cost nothing, and the machine may be needed as a Raft voter.
const BACKOFF_MAX: Duration = Duration::from_secs(600);
/// A problem that lasts is reported again after this time, because its Event expires then.
const REPORT_INTERVAL: SignedDuration = SignedDuration::from_hours(1);

impl Fleet {
    /// Like [`Self::on_start_answers`], for one machine.
    pub fn on_start_answer(
        &mut self,
        machine: &Machine,
        answer: &StartAnswer,
        snapshot: FleetSnapshot<'_>,
        entropy: &mut dyn RngCore,
    ) -> Option<Request> {
        let answers = [(machine.clone(), answer.clone())];
        self.on_start_answers(&answers, snapshot, entropy).pop()
    }

    /// Records the cloud's answers about machines that were ordered together. Returns an Event for each pool and kind of
    /// answer, unless that says nothing new.
    pub fn on_start_answers(
        &mut self,
        answers: &[(Machine, StartAnswer)],
        snapshot: FleetSnapshot<'_>,
        entropy: &mut dyn RngCore,
    ) -> Vec<Request> {
        let now = snapshot.now;
        // All share their jitter, so that the retry is one order again.
        let jitter = entropy.random_range(0.75..1.25);
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (machine, answer) in answers {
            self.back_off(machine, answer, jitter, now);
            let subject = machine.set.as_ref().unwrap_or(&machine.id);
            let is_news = match answer {
                // The set is still trying, which is neither a success nor a problem.
                StartAnswer::Yes if machine.power == Power::Awaited => continue,
                StartAnswer::Yes => {
                    self.reported
                        .retain(|(other, _), at| other != subject || *at == now);
                    true
                }
                _ => self.is_news(subject, reason(answer), now),
            };
            let group = groups.entry((&machine.pool, reason(answer))).or_default();
            group.push((machine, answer, is_news));
        }
        let nodes = snapshot.nodes();
        let events = groups.values().filter_map(|group| {
            let (machine, answer, _) = group.iter().find(|(.., is_news)| *is_news)?;
            let (level, message) = describe(answer, &name_machines(machine, group.len()));
            let node = node_of(machine, &nodes).filter(|_| group.len() == 1);
            let node = node.map(|(_, node)| &node.metadata);
            Some(machine_event(
                node,
                level,
                reason(answer),
                &message,
                now,
                entropy,
            ))
        });
        events.collect()
    }

    /// Returns the Event about a cloud that has not listed its machines, unless there is one already.
    pub fn on_listing_failure(
        &mut self,
        why: &str,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Option<Request> {
        let message = format!(
            "Cannot list the cloud's machines. Kagero keeps trying; if this lasts, run `kagero doctor` on the leader: {why}"
        );
        self.warn_once("", "MachinesNotListed", &message, now, entropy)
    }

    /// Returns the Event about a machine that the cloud has not stopped, unless its pool has one already.
    pub fn on_stop_failure(
        &mut self,
        machine: &Machine,
        why: &str,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Option<Request> {
        let name = &machine.name;
        let message = format!(
            "Cannot stop machine {name}, which still costs money; Kagero keeps trying: {why}"
        );
        self.warn_once(&machine.pool, "MachineNotStopped", &message, now, entropy)
    }

    /// Builds a warning, unless `subject` has a recent one with this reason.
    pub(super) fn warn_once(
        &mut self,
        subject: &str,
        reason: &'static str,
        message: &str,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Option<Request> {
        self.is_news(subject, reason, now)
            .then(|| machine_event(None, Level::Warning, reason, message, now, entropy))
    }

    /// Whether a problem should be reported. If so, it counts as reported from now on.
    fn is_news(&mut self, subject: &str, reason: &'static str, now: Timestamp) -> bool {
        self.reported
            .retain(|_, at| now.duration_since(*at) < REPORT_INTERVAL);
        let problem = (subject.to_owned(), reason);
        let is_news = !self.reported.contains_key(&problem);
        self.reported.entry(problem).or_insert(now);
        is_news
    }

    /// Sets the time of the next attempt to start a machine.
    fn back_off(&mut self, machine: &Machine, answer: &StartAnswer, jitter: f64, now: Timestamp) {
        let previous = self.attempts.get(&machine.id);
        let (last, failures) =
            previous.map_or((now, 0), |previous| (previous.last, previous.failures));
        let initial = match answer {
            StartAnswer::Failed(_) => ERROR_BACKOFF_INITIAL,
            // `StartsLater` is no promise: EC2 also says so for a while after an ordinary stop.
            StartAnswer::Yes | StartAnswer::NoCapacity(_) | StartAnswer::StartsLater(_) => {
                BACKOFF_INITIAL
            }
        };
        let backoff = Backoff::new(initial, BACKOFF_MAX).delay(failures);
        let attempts = Attempts {
            last,
            next: now + backoff.mul_f64(jitter),
            failures: failures + 1,
            may_succeed: *answer == StartAnswer::Yes,
            no_capacity: matches!(answer, StartAnswer::NoCapacity(_)),
        };
        self.attempts.insert(machine.id.clone(), attempts);
    }
}

/// The reason of the Event about an answer.
fn reason(answer: &StartAnswer) -> &'static str {
    match answer {
        StartAnswer::Yes => "MachineStarting",
        StartAnswer::NoCapacity(_) => "NoCapacity",
        StartAnswer::StartsLater(_) => "CloudStartsMachine",
        StartAnswer::Failed(_) => "MachineNotStarted",
    }
}

fn describe(answer: &StartAnswer, machines: &str) -> (Level, String) {
    match answer {
        StartAnswer::Yes => (Level::Normal, format!("Started {machines}")),
        StartAnswer::NoCapacity(why) => (
            Level::Warning,
            format!("The cloud has no room for {machines}; Kagero keeps trying: {why}"),
        ),
        StartAnswer::StartsLater(why) => (
            Level::Normal,
            format!(
                "The cloud starts {machines} itself when it has room; Kagero also keeps trying: {why}"
            ),
        ),
        StartAnswer::Failed(why) => (
            Level::Warning,
            format!("Cannot start {machines}; Kagero keeps trying: {why}"),
        ),
    }
}
