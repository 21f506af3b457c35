//! [`Teller`] decides which messages the list of problems is worth, and when to send them.
//!
//! It has no queue: each message is made from the list as it is, and from what was told before. So a receiver that is
//! down costs no memory, and gets one message when it is back.

mod formats;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use formats::{Format, Post};
use jiff::{SignedDuration, Timestamp};
use kagero_backoff::Backoff;
use kagero_records::problems::{Object, Problem, Reason, Severity};
use serde::{Deserialize, Serialize};

use crate::Judgement;
use crate::finding::minutes;

/// An evicted machine is mostly back within this time, and with it what it has taken down.
const EVICTION_DELAY: SignedDuration = minutes(10);
/// How long a problem must be gone, and how long the pause between two messages is, unless the delay is shorter.
const PAUSE_MAX: SignedDuration = minutes(1);
/// With this rate, a day stays below the 250 messages that ntfy.sh takes for free.
const MESSAGES_PER_HOUR_MAX: usize = 10;
const RETRY: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(300));
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);
/// So many ids are kept for one told problem. With that, the record stays far below the size of a ConfigMap.
const IDS_MAX: usize = 4;
/// So many problems are remembered as told. Further ones wait until one of those ends.
const TOLD_MAX: usize = 300;
/// Warnings, such as failed Jobs that nobody deletes, leave room for what is critical.
const TOLD_WARNINGS_MAX: usize = 200;

/// What the receiver knows. It is in the cluster's state, for the next leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Record {
    told: Vec<Told>,
    /// When the last messages were delivered, the oldest first.
    sent: Vec<Timestamp>,
}

impl Record {
    /// The ids of all problems that were announced and have not ended.
    pub fn ids(&self) -> BTreeSet<String> {
        self.told
            .iter()
            .flat_map(|told| told.ids.iter().cloned())
            .collect()
    }
}

/// A problem that a message has announced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Told {
    /// Its own, and those of its worst effects. It lasts while one of them does.
    ids: Vec<String>,
    object: Object,
    reason: String,
    severity: Severity,
    since: Timestamp,
    summary: String,
}

impl Told {
    fn of(problem: &Problem) -> Self {
        // A stopped machine may stay away long after its effects have ended.
        let is_about_effects = may_heal(problem) && problem.severity == Severity::Critical;
        Self {
            ids: problem
                .with_effects()
                .skip(usize::from(is_about_effects && !problem.effects.is_empty()))
                // Replicas may stay together long after their machines are back.
                .filter(|it| {
                    it.id == problem.id || it.reason != Reason::ReplicasOnOneMachine.name()
                })
                .take(IDS_MAX)
                .map(|it| it.id.clone())
                .collect(),
            object: problem.object.clone(),
            reason: problem.reason.clone(),
            severity: problem.severity,
            since: problem.since,
            summary: headline(problem).to_owned(),
        }
    }

    fn is_about(&self, problem: &Problem) -> bool {
        problem.with_effects().any(|it| self.ids.contains(&it.id))
    }
}

fn may_heal(root: &Problem) -> bool {
    [
        Reason::NodeEvicted,
        Reason::PoolShort,
        Reason::ReplicasOnOneMachine,
    ]
    .map(Reason::name)
    .contains(&&*root.reason)
}

fn is_dead_site(problem: &Problem) -> bool {
    problem.object.kind == "Ingress" && problem.severity == Severity::Critical
}

/// What the user cares about most: a site that is down, before the reason why.
fn headline(problem: &Problem) -> &str {
    &problem
        .with_effects()
        .find(|it| is_dead_site(it))
        .unwrap_or(problem)
        .summary
}

/// What has changed since the last message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Message {
    /// Whether `kagero notify` has asked for it.
    pub is_trial: bool,
    /// The problems that are new, or have become critical.
    pub began: Vec<Problem>,
    /// The problems that are gone.
    pub ended: Vec<Told>,
    /// How many problems the list has.
    pub open: usize,
    /// How many more are silenced.
    pub silenced: usize,
    /// Whether it is the last that the hour allows.
    pub is_last: bool,
}

/// One leader's part of telling. Invariant: `record` changes only with a delivery.
pub struct Teller {
    delay: SignedDuration,
    record: Record,
    /// By each id on the list.
    listed: BTreeMap<String, Listed>,
    /// Since when each told problem has been gone, by its first id.
    gone: BTreeMap<String, Timestamp>,
    failures: u32,
    retry_at: Option<Timestamp>,
}

#[derive(Clone, Copy)]
struct Listed {
    since: Timestamp,
    /// Whether it has stood under an eviction. It keeps that time while its pods start again.
    may_heal: bool,
}

impl Teller {
    /// A problem is told when it has been on the list for `delay`.
    pub fn new(delay: SignedDuration, record: Record) -> Self {
        Self {
            delay,
            record,
            listed: BTreeMap::new(),
            gone: BTreeMap::new(),
            failures: 0,
            retry_at: None,
        }
    }

    /// What the next leader must know.
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// Takes in a new list. Returns the message that is due. Nothing ends unless the list `is_complete`.
    pub fn follow(&mut self, judgement: &Judgement, is_complete: bool) -> Option<Message> {
        let (now, problems) = (judgement.overview.time, &judgement.overview.problems);
        let earlier = std::mem::take(&mut self.listed);
        for root in problems {
            for Problem { id, .. } in root.with_effects() {
                let known = earlier.get(id);
                let listed = Listed {
                    since: known.map_or(now, |it| now.min(it.since)),
                    may_heal: may_heal(root) || known.is_some_and(|it| it.may_heal),
                };
                self.listed.insert(id.clone(), listed);
            }
        }
        let is_in =
            |told: &Told, ids: &BTreeSet<String>| told.ids.iter().any(|id| ids.contains(id));
        // What is silenced has not ended.
        let lasts = |told: &Told| is_in(told, &judgement.open) || is_in(told, &judgement.silenced);
        let earlier = std::mem::take(&mut self.gone);
        for told in self
            .record
            .told
            .iter()
            .filter(|told| is_complete && !lasts(told))
        {
            let id = told.ids.first()?;
            self.gone
                .insert(id.clone(), earlier.get(id).map_or(now, |it| now.min(*it)));
        }
        let has_ended = |told: &&Told| {
            let since = told.ids.first().and_then(|id| self.gone.get(id));
            since.is_some_and(|since| now.duration_since(*since) >= self.pause())
        };
        let has_room = |(index, problem): &(usize, &Problem)| {
            let count_max = match problem.severity {
                Severity::Critical => TOLD_MAX,
                Severity::Warning => TOLD_WARNINGS_MAX,
            };
            self.record.told.len() + index < count_max
        };
        let message = Message {
            is_trial: false,
            began: problems
                .iter()
                .filter(|it| self.is_news(it, now))
                .enumerate()
                .take_while(has_room)
                .map(|(_, problem)| problem.clone())
                .collect(),
            ended: self.record.told.iter().filter(has_ended).cloned().collect(),
            open: problems.len() + judgement.overview.omitted,
            silenced: judgement.silenced.len(),
            is_last: self.sent_within(minutes(60), now) + 1 == MESSAGES_PER_HOUR_MAX,
        };
        let has_content = !message.began.is_empty() || !message.ended.is_empty();
        (has_content && self.may_send(now)).then_some(message)
    }

    /// The receiver has accepted `message`.
    pub fn on_delivered(&mut self, message: &Message, now: Timestamp) {
        (self.failures, self.retry_at) = (0, None);
        let Record { told, sent } = &mut self.record;
        told.retain(|told| {
            !message.ended.contains(told) && !message.began.iter().any(|it| told.is_about(it))
        });
        told.extend(message.began.iter().map(Told::of));
        sent.push(now);
        sent.drain(..sent.len().saturating_sub(MESSAGES_PER_HOUR_MAX));
    }

    /// The receiver has not accepted a message. It may have asked to wait.
    pub fn on_failed(&mut self, retry_after: Option<Duration>, now: Timestamp) {
        let asked = retry_after.unwrap_or_default().min(RETRY_AFTER_MAX);
        self.retry_at = now.checked_add(RETRY.delay(self.failures).max(asked)).ok();
        self.failures = self.failures.saturating_add(1);
    }

    fn pause(&self) -> SignedDuration {
        self.delay.min(PAUSE_MAX)
    }

    fn sent_within(&self, span: SignedDuration, now: Timestamp) -> usize {
        // An earlier leader's clock may have been ahead.
        let ages = self
            .record
            .sent
            .iter()
            .map(|time| now.duration_since(*time));
        ages.filter(|age| (SignedDuration::ZERO..span).contains(age))
            .count()
    }

    fn may_send(&self, now: Timestamp) -> bool {
        self.retry_at.is_none_or(|time| time <= now)
            && self.sent_within(self.pause(), now) == 0
            && self.sent_within(minutes(60), now) < MESSAGES_PER_HOUR_MAX
    }

    fn is_news(&self, problem: &Problem, now: Timestamp) -> bool {
        let has_lasted = |it: &Problem| {
            let Listed { since, may_heal } = self.listed[&it.id];
            let least = if may_heal {
                EVICTION_DELAY
            } else {
                SignedDuration::ZERO
            };
            now.duration_since(since) >= self.delay.max(least)
        };
        let told = self.record.told.iter();
        let told: Vec<&Told> = told.filter(|told| told.is_about(problem)).collect();
        let Some(severity) = told.iter().map(|told| told.severity).max() else {
            // A message cannot say that messages fail.
            return problem.reason != Reason::NotifyFailing.name()
                && problem.with_effects().any(has_lasted);
        };
        let is_worse = |it: &&Problem| it.severity > severity;
        let mut worse = problem.effects.iter().filter(is_worse).peekable();
        let has_worsened = is_worse(&problem) && (worse.peek().is_none() || worse.any(has_lasted));
        // An old problem that has become an effect must not hide a dead machine or a dead site.
        let is_told = |it: &Problem| told.iter().any(|told| told.ids.contains(&it.id));
        let has_new_machine = problem.object.kind == "Node"
            && !may_heal(problem)
            && !is_told(problem)
            && has_lasted(problem);
        let sites = || problem.with_effects().filter(|it| is_dead_site(it));
        has_worsened || has_new_machine || !sites().any(is_told) && sites().any(has_lasted)
    }
}
