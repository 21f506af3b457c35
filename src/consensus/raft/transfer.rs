//! Leadership transfer to a chosen voter (dissertation 3.10).
//!
//! The caller chooses the target. The leader stops accepting proposals and waits until the target has the leader's
//! whole log. Then the leader asks the target to start an election at once. If the leader has not been replaced after
//! an election timeout, it gives up the transfer and continues to lead.

use super::leadership::LeadershipTransfer;
use super::message::Message;
use super::node::{Raft, RoleState};
use super::types::PeerId;

impl Raft {
    /// Starts a transfer. Does nothing unless this peer leads and the target is another voter of the newest
    /// configuration. The caller sees the result in [`super::Status`].
    pub(super) fn on_transfer(&mut self, target: PeerId) {
        let until = self.now + self.config.election_timeout;
        let is_eligible = self.log.configuration().voters.contains(&target) && target != self.id();
        if let Some(leadership) = self.leadership()
            && is_eligible
        {
            leadership.transfer = Some(LeadershipTransfer {
                target,
                until,
                is_timeout_now_sent: false,
            });
        }
    }

    /// Sends `TimeoutNow` (the request to start an election) as soon as the target has the whole log. The message is
    /// repeated at every heartbeat.
    pub(super) fn advance_transfer(&mut self) {
        let last = self.log.last();
        let RoleState::Leader(leadership) = &mut self.role else {
            return;
        };
        let Some(transfer) = &mut leadership.transfer else {
            return;
        };
        let target_progress = leadership.progress.get(&transfer.target);
        let has_whole_log = target_progress.is_some_and(|progress| progress.matched == last);
        if !transfer.is_timeout_now_sent && has_whole_log {
            transfer.is_timeout_now_sent = true;
            self.out.send(transfer.target, Message::TimeoutNow);
        }
    }

    /// Gives up a transfer that took too long.
    pub(super) fn expire_transfer(&mut self) {
        let now = self.now;
        if let Some(leadership) = self.leadership() {
            leadership
                .transfer
                .take_if(|transfer| now >= transfer.until);
        }
    }

    /// Handles `TimeoutNow`: starts an election at once. The sender must be this peer's leader, unless this peer knows
    /// no leader.
    pub(super) fn on_timeout_now(&mut self, from: PeerId) {
        let is_sender_accepted = self.leader == Some(from) || self.leader.is_none();
        if is_sender_accepted && self.may_campaign() && !matches!(self.role, RoleState::Leader(_)) {
            let is_transfer = true;
            self.campaign(is_transfer);
        }
    }
}
