//! [`Rate`]: how many messages may go. Each namespace has its own allowance, so it can use up no other's.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use kagero_records::problems::Severity;
use serde::{Deserialize, Serialize};

use crate::finding::minutes;
use crate::turns::{Claim, in_turns};

const HOUR: SignedDuration = minutes(60);
/// The messages of an hour that one namespace may cause. With this rate, a day stays below the 250 messages that ntfy.sh
/// takes for free. Against a critical problem, only the critical ones count.
const OWN_MAX: usize = 10;
/// After so many messages of an hour, only critical problems cause more.
const ALL_MAX: usize = 20;
/// So many namespaces are charged for one message, and so many charges are kept. One that is left out delays nothing.
const CHARGES_PER_MESSAGE_MAX: usize = 16;
const CHARGES_MAX: usize = 400;

/// The last messages that were delivered, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Rate {
    sent: Vec<Timestamp>,
    charges: Vec<Charge>,
}

/// A namespace has caused a message. A fixed problem counts as a warning.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Charge {
    time: Timestamp,
    namespace: String,
    severity: Severity,
}

/// An earlier leader's clock may have been ahead.
fn is_within(span: SignedDuration, time: Timestamp, now: Timestamp) -> bool {
    (SignedDuration::ZERO..span).contains(&now.duration_since(time))
}

impl Rate {
    /// Whether one of `claims` may cause a message, `pause` after the last one that was as bad.
    pub fn allows(&self, claims: &[Claim<'_>], pause: SignedDuration, now: Timestamp) -> bool {
        let is_recent = |time| is_within(pause, time, now);
        let is_critical = |it: &&Charge| it.severity == Severity::Critical;
        let mut critical = self.charges.iter().filter(is_critical);
        let pauses_all = critical.any(|it| is_recent(it.time));
        let pauses_warnings = self.sent.iter().any(|time| is_recent(*time));
        let may_go = |claim: &Claim<'_>| {
            (claim.1 == Severity::Critical || !pauses_warnings) && self.has_room(*claim, now)
        };
        !pauses_all && claims.iter().any(may_go)
    }

    /// Whether the hour has room for a message that `claim` causes.
    pub fn has_room(&self, (namespace, severity): Claim<'_>, now: Timestamp) -> bool {
        let all = self.sent.iter().filter(|it| is_within(HOUR, **it, now));
        let own = self.charges.iter().filter(|it| {
            it.namespace == namespace && it.severity >= severity && is_within(HOUR, it.time, now)
        });
        (severity == Severity::Critical || all.count() < ALL_MAX) && own.count() < OWN_MAX
    }

    /// Counts a message. What has no room has only gone along with the rest, and costs nothing.
    pub fn count(&mut self, claims: &[Claim<'_>], now: Timestamp) {
        let mut charged = BTreeSet::new();
        let charges: Vec<_> = in_turns(claims.to_vec(), |it| *it)
            .into_iter()
            .filter(|claim| self.has_room(*claim, now) && charged.insert(claim.0))
            .take(CHARGES_PER_MESSAGE_MAX)
            .map(|(namespace, severity)| Charge {
                time: now,
                namespace: namespace.to_owned(),
                severity,
            })
            .collect();
        let Self { sent, charges: all } = self;
        all.retain(|it| is_within(HOUR, it.time, now));
        all.extend(charges);
        all.drain(..all.len().saturating_sub(CHARGES_MAX));
        sent.push(now);
        sent.drain(..sent.len().saturating_sub(ALL_MAX));
    }
}
