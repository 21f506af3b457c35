//! How a machine leaves its cluster. A cloud's notice, `kagero evict`, a shutdown and `kagero remove` all write a
//! termination notice to the Node, and the same [`Step`]s follow.
//!
//! The leader begins its steps as soon as it sees the notice, and a later one does not wait for an earlier one. Whoever
//! ends the machine awaits them in order. A machine that shuts down does so with a [`Departure`], and takes the last
//! steps itself. Nothing here does I/O or reads a clock.

#[cfg(test)]
mod tests;
mod votes;

use std::time::Duration;

pub use votes::{step_of_members, voters_that_stay};

/// How long the leader's steps may take: replacements must get ready, and visitors leave.
const MOVE_TIMEOUT: Duration = Duration::from_secs(15);
/// Enough to save about 1 GB.
const SAVE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the runtime may take beyond the grace periods.
const RUNTIME_TIMEOUT: Duration = Duration::from_secs(30);
/// A change of leader takes less. A longer wait would use up the leases of unique pods before they get SIGTERM.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// systemd forces a shutdown after 30 minutes (`JobTimeoutSec` of `reboot.target`), and the state must be saved by then.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(25 * 60);
/// The time for [`Step::Stop`] before a cloud's deadline.
const STOP_MARGIN: Duration = Duration::from_secs(10);
/// A cloud that presses the power button at its deadline waits at least twice as long before it cuts the power.
const TOTAL_TIME_MIN: Duration = Duration::from_secs(15);

/// The steps of a departure, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// The notice is given, and the leader cordons the node.
    Cordon,
    /// A voter that stays takes the leadership.
    HandOverLeadership,
    /// The voters change until those that stay are a majority.
    SettleVotes,
    /// Replacements start on other nodes, and the pods that can move are evicted (`kubernetes/control/notice.rs`).
    MovePods,
    /// The node stops the pods that still run. Only this step needs no leader.
    StopPods,
    /// The volumes with backups get their last one, and those that follow their pods are handed over.
    SaveVolumes,
    /// The process leaves Raft, saves the state, and ends.
    Stop,
}

impl Step {
    const fn next(self) -> Self {
        match self {
            Self::Cordon => Self::HandOverLeadership,
            Self::HandOverLeadership => Self::SettleVotes,
            Self::SettleVotes => Self::MovePods,
            Self::MovePods => Self::StopPods,
            Self::StopPods => Self::SaveVolumes,
            Self::SaveVolumes | Self::Stop => Self::Stop,
        }
    }
}

/// How far the current step has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// It is done.
    Done,
    /// It is not.
    Pending,
    /// Pods are still stopping.
    Stopping {
        /// Their longest grace period.
        grace: Duration,
    },
}

/// What the node sees. Times count from the beginning of the departure.
#[derive(Clone, Copy, Debug)]
pub struct Observation {
    /// When.
    pub now: Duration,
    /// Of [`Departure::step`].
    pub progress: Progress,
    /// Whether a leader has a session with the node.
    pub has_leader: bool,
    /// When the cloud takes the machine. A notice may come at any step.
    pub deadline: Option<Duration>,
}

/// What the node must do, before its next observation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Tell the leader that the node begins to stop its pods at this time.
    Announce(Duration),
    /// Have all pods stopped by this time.
    StopPods(Duration),
    /// Report that the departure goes on without this step.
    GiveUp(Step),
}

/// The departure of a machine that shuts down.
///
/// Invariants: the step never goes back, and each step ends in a limited time whatever is observed.
#[derive(Clone, Debug)]
pub struct Departure {
    step: Step,
    step_began: Duration,
    /// When there last was a leader, or the wait for one began.
    led_at: Duration,
    /// When the node stops waiting for the leader's steps.
    moved_by: Duration,
    /// The time of the last [`Effect::StopPods`].
    stopped_by: Duration,
}

impl Default for Departure {
    fn default() -> Self {
        Self {
            step: Step::Cordon,
            step_began: Duration::ZERO,
            led_at: Duration::ZERO,
            moved_by: Duration::ZERO,
            stopped_by: Duration::MAX,
        }
    }
}

impl Departure {
    /// The step that is under way.
    pub fn step(&self) -> Step {
        self.step
    }

    /// Goes on to the next step if this one is done, or its time is over.
    pub fn advance(&mut self, seen: Observation) -> Vec<Effect> {
        let Observation { now, .. } = seen;
        assert!(now >= self.step_began, "time must not go back");
        let limit = seen.deadline.map_or(TOTAL_TIMEOUT, |deadline| {
            let limit = deadline.saturating_sub(STOP_MARGIN);
            limit.clamp(TOTAL_TIME_MIN, TOTAL_TIMEOUT)
        });
        if seen.has_leader {
            self.led_at = now;
        }
        let mut effects = Vec::new();
        if self.step == Step::Cordon {
            self.moved_by = MOVE_TIMEOUT.min(limit / 3);
            effects.push(Effect::Announce(self.moved_by));
        }
        let is_done = seen.progress == Progress::Done;
        if self.step != Step::Stop && (is_done || now >= self.step_ends(seen.progress, limit)) {
            effects.extend((!is_done).then_some(Effect::GiveUp(self.step)));
            (self.step, self.step_began) = (self.step.next(), now);
            if self.step == Step::SaveVolumes {
                self.led_at = now;
            }
        }
        if self.step == Step::StopPods && limit < self.stopped_by {
            self.stopped_by = limit;
            effects.push(Effect::StopPods(limit));
        }
        effects
    }

    fn step_ends(&self, progress: Progress, limit: Duration) -> Duration {
        let without_leader = self.led_at + LEADER_TIMEOUT;
        let own_limit = match (self.step, progress) {
            // Sidecars get their grace period after the other containers.
            (Step::StopPods, Progress::Stopping { grace }) => {
                self.step_began + 2 * grace.min(TOTAL_TIMEOUT) + RUNTIME_TIMEOUT
            }
            (Step::StopPods, _) => self.step_began + RUNTIME_TIMEOUT,
            (Step::SaveVolumes, _) => without_leader.min(self.step_began + SAVE_TIMEOUT),
            _ => without_leader.min(self.moved_by),
        };
        own_limit.min(limit)
    }
}
