//! Lets groups start in turn while the machine has the memory, and makes room by putting the longest idle to sleep.

use std::time::Duration;

use kagero_resource::cache::sleep::WAKE_TIME_MAX;

use super::{Group, Phase, Pods, Sleepers};
use crate::machine_resources::{Resource, Supply};
use crate::pod::PodState;

/// What a group that has never been measured is taken to need, at least and at most. The second is WordPress with MariaDB.
const GUESSED_NEED: Need = Need {
    least: 64 << 20,
    most: 256 << 20,
};
/// A tenth of the memory, but at most this, is kept free. So a waking group seldom waits.
const SPARE_BYTES_MAX: u64 = 512 << 20;
/// How long a group must have been idle to make room for one that waits, or in a shortage.
const URGENT_IDLE_TIME: Duration = Duration::from_secs(2);
/// The same for the spare memory.
const SPARING_IDLE_TIME: Duration = Duration::from_secs(30);
/// After this time without a start, the least that a group may need is enough for its turn.
const GUESS_TIME: Duration = Duration::from_secs(5);
/// After this time in the queue, a group lets later ones pass that fit.
const BLOCKING_TIME: Duration = Duration::from_secs(20);

/// In bytes.
#[derive(Clone, Copy, Default)]
struct Need {
    least: u64,
    most: u64,
}

impl Need {
    fn and(self, other: Self) -> Self {
        Self {
            least: self.least.saturating_add(other.least),
            most: self.most.saturating_add(other.most),
        }
    }
}

impl Group {
    fn used_bytes(&self, all: &Pods) -> u64 {
        sum(self.pods(all).map(PodState::used_bytes))
    }

    /// What it needs beyond what it uses now.
    fn further_need(&self, all: &Pods) -> Need {
        let known = sum(self.pods(all).map(|it| it.memory_need().0));
        let is_measured = self.pods(all).all(|it| it.memory_need().1);
        let guess = if is_measured {
            Need::default()
        } else {
            GUESSED_NEED
        };
        let further = |guess: u64| known.max(guess).saturating_sub(self.used_bytes(all));
        Need {
            least: further(guess.least),
            most: further(guess.most),
        }
    }

    fn is_leaving(&self) -> bool {
        matches!(self.phase, Phase::Closing | Phase::Stopping)
    }

    fn can_leave(&self, all: &Pods, idle_time: Duration, now: Duration) -> bool {
        self.may_sleep(all) && now >= self.used_at + idle_time
    }
}

fn sum(bytes: impl Iterator<Item = u64>) -> u64 {
    bytes.fold(0, u64::saturating_add)
}

/// What pods may still take. The built-in runtime keeps twice the threshold for evictions from them.
fn available(memory: Supply, allocatable: u64, all: &Pods) -> u64 {
    let reserve = 2 * Resource::Memory.threshold(memory);
    let unused = allocatable.saturating_sub(sum(all.values().map(PodState::used_bytes)));
    memory.available.saturating_sub(reserve).min(unused)
}

impl Sleepers {
    /// `allocatable` is what all pods of the node may use together.
    pub(super) fn take_turns(&mut self, all: &Pods, allocatable: u64, now: Duration) {
        let available = self
            .memory
            .map_or(u64::MAX, |it| available(it, allocatable, all));
        let waiting = self.start_queued(all, available, now);
        let wanted = waiting
            .unwrap_or(0)
            .max((allocatable / 10).min(SPARE_BYTES_MAX));
        let is_urgent = waiting.is_some() || available == 0;
        let idle_time = if is_urgent {
            URGENT_IDLE_TIME
        } else {
            SPARING_IDLE_TIME
        };
        let leaving = self.groups.values().filter(|it| it.is_leaving());
        let mut free = sum(leaving.map(|it| it.used_bytes(all)).chain([available]));
        while free < wanted
            && let Some(group) = (self.groups.values_mut())
                .filter(|it| it.can_leave(all, idle_time, now))
                .min_by_key(|it| it.used_at)
        {
            group.phase = Phase::Closing;
            free = free.saturating_add(group.used_bytes(all));
        }
    }

    /// Returns how much must be available for the first group that goes on waiting, unless that has long been in vain.
    fn start_queued(&mut self, all: &Pods, available: u64, now: Duration) -> Option<u64> {
        let (mut taken, mut last_start, mut queue) = (Need::default(), None, Vec::new());
        let idle_bytes = self.idle_bytes(all, now);
        let mut is_in_use = false;
        for group in self.groups.values_mut() {
            is_in_use |= group.may_sleep(all) && !group.can_leave(all, URGENT_IDLE_TIME, now);
            match group.phase {
                Phase::Queued(since) => queue.push((since, group)),
                Phase::Starting(since) => {
                    (taken, last_start) = (
                        taken.and(group.further_need(all)),
                        last_start.max(Some(since)),
                    );
                }
                _ => {}
            }
        }
        queue.sort_by_key(|(since, _)| *since);
        let mut wanted = None;
        for (since, group) in queue {
            let need = taken.and(group.further_need(all));
            let has_waited = now >= since.max(last_start.unwrap_or_default()) + GUESS_TIME;
            // If sleep can free nothing, the group is no worse off than pods that never sleep.
            let is_futile = !is_in_use && last_start.is_none();
            if need.most <= available
                || idle_bytes.is_none() && (is_futile || has_waited && need.least <= available)
            {
                (group.phase, taken, last_start) = (Phase::Starting(now), need, Some(now));
                continue;
            }
            let is_hopeless = now >= since + WAKE_TIME_MAX
                && need.least > available.saturating_add(idle_bytes.unwrap_or(0))
                && is_in_use;
            wanted = wanted.or((!is_hopeless).then_some(need.most));
            if now < since + BLOCKING_TIME {
                break;
            }
        }
        wanted
    }

    /// What sleep frees, or can free now. `None` if no group can leave.
    pub(in crate::node) fn idle_bytes(&self, all: &Pods, now: Duration) -> Option<u64> {
        let groups = self.groups.values();
        let idle = groups.filter(|it| it.is_leaving() || it.can_leave(all, URGENT_IDLE_TIME, now));
        idle.map(|it| it.used_bytes(all))
            .reduce(u64::saturating_add)
    }
}
