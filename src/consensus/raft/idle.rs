//! Slower heartbeats while the cluster is idle. Heartbeats would otherwise take most of an idle node's processor time.
//!
//! A leader is idle if it has had no request for `Config::idle_after`, and every member answers and has the leader's
//! whole log. The leader then sends [`Message::Idle`] after each heartbeat, and sends the next heartbeat only after
//! `Config::idle_heartbeat`. The extra time between two heartbeats is the *pause*. Idle peers also free their logs,
//! because no member lags.
//!
//! The leader and the followers extend their timeouts by the pause, so an idle cluster tolerates the same delays as a
//! busy cluster. The cost is that a silent failure is noticed later: up to one pause later by a follower, and up to two
//! pauses later by a leader. A closed connection is still noticed at once. Only timers change, so safety is not
//! affected.
//!
//! CockroachDB ("quiescence") and TiKV ("hibernate regions") stop heartbeats completely while they are idle.

use std::time::Duration;

use super::message::Message;
use super::node::{Raft, RoleState};
use super::types::{Input, PeerId};

impl Raft {
    /// Sets whether this peer may become idle as a leader (default: yes). The caller forbids idling while a member runs
    /// a Kagero version that cannot decode [`Message::Idle`].
    ///
    /// This switch is separate from `Config::idle_heartbeat`, which must be constant and equal on all peers: followers
    /// compute their leader's pause from that value.
    pub fn allow_idle(&mut self, is_allowed: bool) {
        self.may_idle = is_allowed;
    }

    /// Ends a leader's idle time, unless the input is a tick or the reply to a heartbeat.
    pub(super) fn end_idling_if_active(&mut self, input: &Input) {
        let is_routine = match input {
            Input::Tick => true,
            Input::Message(envelope) => matches!(envelope.message, Message::Appended { .. }),
            _ => false,
        };
        if let (false, RoleState::Leader(leadership)) = (is_routine, &mut self.role) {
            leadership.active_at = self.now;
            let next_heartbeat = self.now + self.config.heartbeat;
            leadership.heartbeat_at = leadership.heartbeat_at.min(next_heartbeat);
        }
    }

    /// Called after a round of heartbeats. If the leader is idle, postpones the next round and tells the members.
    pub(super) fn pause_if_idle(&mut self) {
        let RoleState::Leader(leadership) = &mut self.role else {
            return;
        };
        let (config, now, last) = (&self.config, self.now, self.log.last());
        let mut members = leadership.progress.values();
        let is_idle = self.may_idle
            && !config.idle_pause().is_zero()
            && now >= leadership.active_at + config.idle_after
            && self.log.commit() == last
            && leadership.transfer.is_none()
            && leadership.reads_waiting() == 0
            && members.all(|member| member.matched == last && member.is_responsive(config, now));
        if !is_idle {
            return;
        }
        leadership.heartbeat_at += config.idle_pause();
        for (peer, progress) in &mut leadership.progress {
            progress.paused_until = now + config.idle_pause();
            self.out.send(*peer, Message::Idle);
        }
    }

    /// Extends a follower's timeouts by the pause. The leader's next message ends the extension.
    pub(super) fn on_idle(&mut self, from: PeerId) {
        self.follow(from);
        if self.leader == Some(from) {
            self.leader_pause = self.config.idle_pause();
            self.election_deadline += self.leader_pause;
        }
    }

    /// True while the leader pauses. The leader may be this peer itself.
    pub(super) fn is_idle(&self) -> bool {
        match &self.role {
            RoleState::Leader(leader) => leader.heartbeat_at > self.now + self.config.heartbeat,
            _ => self.leader.is_some() && !self.leader_pause.is_zero(),
        }
    }

    /// The longest time between two ticks.
    pub(super) fn tick_interval(&self) -> Duration {
        let pause = match &self.role {
            // The next heartbeat is a leader's only deadline.
            RoleState::Leader(_) => self.config.idle_pause(),
            _ if self.leader.is_some() && self.forwarded_reads.unanswered_count() == 0 => {
                self.leader_pause
            }
            _ => Duration::ZERO,
        };
        self.config.heartbeat + pause
    }
}
