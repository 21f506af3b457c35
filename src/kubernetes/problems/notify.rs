//! [`Notifier`] decides which messages the list of problems is worth, and when to send them.
//!
//! Only past events wait in a queue. The rest of a message is made from the list as it is, and from what was told before.
//! So a receiver that is down gets one message when it is back.

mod formats;
mod rate;
#[cfg(test)]
mod tests;
mod text;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use formats::{Format, Post};
use jiff::{SignedDuration, Timestamp};
use kagero_backoff::Backoff;
use kagero_records::problems::{Object, Problem, Reason, Severity};
use serde::{Deserialize, Serialize};

use self::rate::Rate;
use crate::Judgement;
use crate::finding::minutes;
use crate::groups::NAMED_MAX;
use crate::turns::{Claim, Room, claim_of, in_turns};

/// An evicted machine is mostly back within this time, and with it what it has taken down.
const EVICTION_DELAY: SignedDuration = minutes(10);
/// How long a problem must be gone, and how long the pause between two messages is, unless the delay is shorter.
const PAUSE_MAX: SignedDuration = minutes(1);
const RETRY: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(300));
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);
/// The most ids that the record keeps for one announced problem.
const IDS_MAX: usize = 4;
/// The record's room for told problems, which is enough for about 2,000. All parts stay below the size of a ConfigMap.
const TOLD: Room = Room::of_bytes(600 << 10);
/// Its room for past events that are not delivered yet.
const PAST: Room = Room::of_bytes(64 << 10);
/// How many ids of past events are remembered, so that none is announced twice.
const RECOUNTED_MAX: usize = 400;

/// What the receiver knows. It is in the cluster's state, for the next leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Record {
    told: Vec<Told>,
    #[serde(flatten)]
    rate: Rate,
    /// The past events that are still to be told, and how many more had no room.
    past: Vec<Problem>,
    past_omitted: usize,
    /// The ids of the last past events, the oldest first.
    recounted: Vec<String>,
}

impl Record {
    /// Whether no problem's end and no past event is still to be told.
    pub fn is_settled(&self) -> bool {
        self.told.is_empty() && self.past.is_empty()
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
        // Replicas may stay together long after their machines are back.
        let effects = problem.effects.iter();
        let effects = effects.filter(|it| it.reason != Reason::ReplicasOnOneMachine.name());
        let effects = in_turns(effects.collect(), |it: &&Problem| claim_of(it));
        let own = (!is_about_effects || effects.is_empty()).then_some(problem);
        let entries = own.into_iter().chain(effects).take(IDS_MAX);
        Self {
            ids: entries.map(|it| it.id.clone()).collect(),
            object: problem.object.clone(),
            reason: problem.reason.clone(),
            severity: problem.severity,
            since: problem.since,
            summary: headline(problem),
        }
    }

    fn claim(&self) -> Claim<'_> {
        (&self.object.namespace, self.severity)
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
fn headline(problem: &Problem) -> String {
    let sites = || problem.with_effects().filter(|it| is_dead_site(it));
    match sites().count() {
        ..=NAMED_MAX => sites().next().unwrap_or(problem).summary.clone(),
        number => format!("{number} sites are down: {}", problem.summary),
    }
}

/// What has changed since the last message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// Whether `kagero notify` has asked for it.
    pub is_trial: bool,
    /// The problems that are new, or have become critical.
    pub began: Vec<Problem>,
    /// The problems that are gone.
    pub ended: Vec<Told>,
    /// What has happened while nobody could be told, or is over at once.
    pub past: Vec<Problem>,
    /// How many more past events there were, for which the record had no room.
    pub past_omitted: usize,
    /// How many problems the list has.
    pub open: usize,
    /// How many more are silenced.
    pub silenced: usize,
    /// Whether it is the last of its kind that the hour allows.
    pub is_last: bool,
}

impl Message {
    fn news(&self) -> impl Iterator<Item = &Problem> {
        self.began.iter().chain(&self.past)
    }
}

/// Who wants a message. What is fixed is as urgent as a warning.
fn claims<'a>(
    news: impl Iterator<Item = &'a Problem>,
    ended: impl Iterator<Item = &'a Told>,
) -> Vec<Claim<'a>> {
    let ended = ended.map(|told| (told.claim().0, Severity::Warning));
    let mut seen = BTreeSet::new();
    let all = news.map(claim_of).chain(ended);
    all.filter(|claim| seen.insert(*claim)).collect()
}

/// Decides on one leader's messages. Invariant: a problem counts as told only after a delivery.
pub struct Notifier {
    delay: SignedDuration,
    record: Record,
    /// Told problems that the record has no room for. The next leader tells them again.
    unrecorded: Vec<Told>,
    /// Since when each problem has been on the list, by its id.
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

impl Notifier {
    /// A problem is told when it has been on the list for `delay`.
    pub fn new(delay: SignedDuration, record: Record) -> Self {
        Self {
            delay,
            record,
            unrecorded: Vec::new(),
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

    /// The ids of all problems that were announced and have not ended.
    pub fn ids(&self) -> BTreeSet<String> {
        self.told().flat_map(|told| &told.ids).cloned().collect()
    }

    /// Has a past event told once, without a delay and without an end. An id that it has had lately is ignored.
    pub fn recount(&mut self, event: Problem) {
        let record = &mut self.record;
        if record.recounted.contains(&event.id) {
            return;
        }
        record.recounted.push(event.id.clone());
        let surplus = record.recounted.len().saturating_sub(RECOUNTED_MAX);
        record.recounted.drain(..surplus);
        record.past.push(event);
        record.past_omitted += { PAST }.keep_problems(&mut record.past).len();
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
        let gone = self.told().filter(|told| is_complete && !lasts(told));
        let gone = gone.filter_map(|told| told.ids.first()).map(|id| {
            let since = self.gone.get(id).map_or(now, |it| now.min(*it));
            (id.clone(), since)
        });
        self.gone = gone.collect();
        if self.retry_at.is_some_and(|time| now < time) {
            return None;
        }
        let has_ended = |told: &&Told| {
            let since = told.ids.first().and_then(|id| self.gone.get(id));
            since.is_some_and(|since| now.duration_since(*since) >= self.pause())
        };
        let ended: Vec<_> = self.told().filter(has_ended).collect();
        let mut severities = BTreeMap::new();
        for told in self.told() {
            for id in &told.ids {
                let worst = severities.entry(id.as_str()).or_insert(told.severity);
                *worst = told.severity.max(*worst);
            }
        }
        let is_news = |it: &&Problem| self.is_news(it, &severities, now);
        let began: Vec<_> = problems.iter().filter(is_news).collect();
        let Record { past, rate, .. } = &self.record;
        let claims = claims(began.iter().copied().chain(past), ended.iter().copied());
        if !rate.allows(&claims, self.pause(), now) {
            return None;
        }
        let mut later = rate.clone();
        later.count(&claims, now);
        let is_used_up = |(namespace, _): &Claim<'_>| {
            let warning = (*namespace, Severity::Warning);
            !later.has_room(warning, now)
        };
        Some(Message {
            is_trial: false,
            began: began.into_iter().cloned().collect(),
            ended: ended.into_iter().cloned().collect(),
            past: past.clone(),
            past_omitted: self.record.past_omitted,
            open: problems.len(),
            silenced: judgement.silenced.len(),
            is_last: claims.iter().all(is_used_up),
        })
    }

    /// The receiver has accepted `message`.
    pub fn on_delivered(&mut self, message: &Message, now: Timestamp) {
        (self.failures, self.retry_at) = (0, None);
        let record = &mut self.record;
        let began = message.began.iter().flat_map(Problem::with_effects);
        let began: BTreeSet<_> = began.map(|it| &it.id).collect();
        let ended: BTreeSet<_> = message.ended.iter().map(|it| &it.ids).collect();
        record.told.append(&mut self.unrecorded);
        record.told.retain(|told| {
            !ended.contains(&told.ids) && !told.ids.iter().any(|id| began.contains(id))
        });
        record.told.extend(message.began.iter().map(Told::of));
        self.unrecorded = { TOLD }.keep(&mut record.told, Told::claim);
        let is_delivered = |event: &Problem| message.past.iter().any(|it| it.id == event.id);
        record.past.retain(|event| !is_delivered(event));
        record.past_omitted = record.past_omitted.saturating_sub(message.past_omitted);
        let claims = claims(message.news(), message.ended.iter());
        record.rate.count(&claims, now);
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

    fn told(&self) -> impl Iterator<Item = &Told> {
        self.record.told.iter().chain(&self.unrecorded)
    }

    /// `told` has the severity with which each id was told.
    fn is_news(&self, problem: &Problem, told: &BTreeMap<&str, Severity>, now: Timestamp) -> bool {
        let has_lasted = |it: &Problem| {
            let Listed { since, may_heal } = self.listed[&it.id];
            let least = if may_heal {
                EVICTION_DELAY
            } else {
                SignedDuration::ZERO
            };
            now.duration_since(since) >= self.delay.max(least)
        };
        let as_told = |it: &Problem| told.get(it.id.as_str()).copied();
        let Some(severity) = problem.with_effects().filter_map(as_told).max() else {
            // A message cannot say that messages fail.
            return problem.reason != Reason::NotifyFailing.name()
                && problem.with_effects().any(has_lasted);
        };
        let is_worse = |it: &&Problem| it.severity > severity;
        let mut worse = problem.effects.iter().filter(is_worse).peekable();
        let has_worsened = is_worse(&problem) && (worse.peek().is_none() || worse.any(has_lasted));
        // An old problem that has become an effect must not hide a dead machine or a dead site.
        let is_told = |it: &Problem| as_told(it).is_some();
        let has_new_machine = problem.object.kind == "Node"
            && !may_heal(problem)
            && !is_told(problem)
            && has_lasted(problem);
        let sites = || problem.with_effects().filter(|it| is_dead_site(it));
        has_worsened || has_new_machine || !sites().any(is_told) && sites().any(has_lasted)
    }
}
