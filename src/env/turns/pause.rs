//! [`Pause`]: keeps the node's thread free for other clients after a very long poll.
//!
//! A large request needs dozens of polls, with short waits for its socket or for Raft between them. Without a pause,
//! another client's long poll could begin in each of those waits.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Group;

/// A poll that takes at least this long is followed by a pause.
pub(super) const LONG_POLL_MIN: Duration = Duration::from_millis(20);
/// A pause lasts the time of the poll divided by this number.
const PAUSE_DIVISOR: u32 = 4;
/// The longest pause. A poll can seem to take hours if the machine was suspended.
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// For this time after its own long poll, a group also waits during the pauses that other groups cause.
const SLOW_GROUP_TTL: Duration = Duration::from_secs(2);

/// During a pause only clients with priority run, and not those whose group recently had a long poll.
#[derive(Default)]
pub(super) struct Pause {
    ends_at: Duration,
    /// When the last long poll of each group ended.
    slow_groups: BTreeMap<Group, Duration>,
}

impl Pause {
    /// Begins the pause after a long poll.
    pub(super) fn begin(&mut self, poll_time: Duration, now: Duration) {
        self.ends_at = now + PAUSE_MAX.min(poll_time / PAUSE_DIVISOR);
    }

    /// Records that a client of this group has had a long poll.
    pub(super) fn add_slow_group(&mut self, group: Group, now: Duration) {
        self.slow_groups
            .retain(|_, ended_at| now < *ended_at + SLOW_GROUP_TTL);
        self.slow_groups.insert(group, now);
    }

    pub(super) fn is_active(&self, now: Duration) -> bool {
        now < self.ends_at
    }

    /// Whether even those clients of a group that have priority must wait.
    pub(super) fn applies_to(&self, group: &Group, now: Duration) -> bool {
        self.is_active(now) && self.slow_groups.contains_key(group)
    }
}
