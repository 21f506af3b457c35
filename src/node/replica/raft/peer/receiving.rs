//! Keeps a member that is receiving from counting as silent, however slow its link.
//!
//! The leader's heartbeats wait behind the data, so the member says unasked that bytes arrive ([`Receiving`]). That still
//! leaves gaps, and after half a second of silence the core stops keeping the log that the member will need next. So the
//! leader *vouches* for such a member before its core, until the member has caught up or is silent enough to be removed.
//! [`RaftPeer::status`] shows the true silence.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::prelude::*;
use kagero_raft::{
    Envelope, Input, MembershipLimits, Message as RaftMessage, PeerId, Role, Status,
};

use super::super::member::Member;
use super::{RaftPeer, SendEnvelopes, all_contacts};

/// A part of a frame has arrived from this peer.
#[derive(Message, Debug)]
#[rtype(result = "()")]
pub struct Receiving(pub PeerId);

/// The members that a leader vouches for.
#[derive(Default)]
pub(super) struct Receivers {
    members: BTreeMap<PeerId, Heard>,
    vouched_at: Duration,
}

/// What the core would know of a member if nobody vouched for it.
#[derive(Default)]
struct Heard {
    at: Duration,
    gone_at: Option<Duration>,
}

/// No snapshot has the index 0, so a leader of any release takes this only as an answer: it acknowledges nothing, and
/// confirms no read.
fn sign_of_life(member: &Member, from: PeerId, to: PeerId) -> Envelope {
    Envelope {
        cluster: member.cluster,
        from,
        to,
        term: member.raft.term(),
        message: RaftMessage::ChunkReceived {
            index: 0,
            offset: 0,
        },
    }
}

impl RaftPeer {
    /// The core's status, with the members' true silence.
    pub(super) fn status(&self, member: &Member) -> Status {
        let now = self.clock.now();
        let mut status = member.raft.status(now);
        for (id, heard) in &self.receivers.members {
            if let Some(progress) = status.progress.get_mut(id) {
                let heartbeat = self.config.heartbeat;
                progress.silent = progress.silent.max(now.saturating_sub(heard.at));
                progress.gone |= heard.gone_at.is_some_and(|it| heard.at < it + heartbeat);
            }
        }
        status
    }

    /// Call this for each input that comes from outside.
    pub(super) fn note_contact(&mut self, input: &Input) {
        let Some(member) = &self.member else { return };
        let members = &mut self.receivers.members;
        match input {
            Input::Message(envelope) => {
                if (envelope.cluster, envelope.term) != (member.cluster, member.raft.term()) {
                    return;
                }
                let heard = match envelope.message {
                    RaftMessage::ChunkReceived { .. } => {
                        Some(members.entry(envelope.from).or_default())
                    }
                    RaftMessage::Appended { .. } | RaftMessage::AppendRefused { .. } => {
                        members.get_mut(&envelope.from)
                    }
                    _ => None,
                };
                if let Some(heard) = heard {
                    heard.at = self.clock.now();
                }
            }
            Input::Unreachable(peer) => {
                if let Some(heard) = members.get_mut(peer) {
                    heard.gone_at = Some(self.clock.now());
                }
            }
            _ => {}
        }
    }

    /// The inputs by which a leader vouches, at most once in a heartbeat. They must precede all others of a step.
    pub(super) fn vouch(&mut self, now: Duration) -> Vec<Input> {
        let member = self.member.as_ref();
        let Some(member) = member.filter(|member| member.raft.role() == Role::Leader) else {
            self.receivers.members.clear();
            return Vec::new();
        };
        if self.receivers.members.is_empty()
            || now < self.receivers.vouched_at + self.config.heartbeat
        {
            return Vec::new();
        }
        let status = self.status(member);
        self.receivers.vouched_at = now;
        let members = &mut self.receivers.members;
        members.retain(|id, _| status.progress.get(id).is_some_and(|it| !it.caught_up));
        let is_heard_within = |id: PeerId, limit: Duration| {
            id == self.id || status.progress.get(&id).is_some_and(|it| it.silent < limit)
        };
        // A leader that is cut off must still step down.
        let election_timeout = self.config.election_timeout;
        if !(status.configuration).is_quorum(|id| is_heard_within(id, election_timeout)) {
            return Vec::new();
        }
        let silent_max = MembershipLimits::default().member_silent_max;
        let living = members
            .keys()
            .filter(|id| is_heard_within(**id, silent_max));
        living
            .map(|id| Input::Message(sign_of_life(member, *id, self.id)))
            .collect()
    }
}

impl Handler<Receiving> for RaftPeer {
    type Result = ();

    fn handle(&mut self, Receiving(sender): Receiving, _: &mut Self::Context) {
        if let Some(member) = &self.member {
            self.listeners.send.do_send(SendEnvelopes {
                envelopes: vec![sign_of_life(member, self.id, sender)],
                contacts: all_contacts(&member.contacts, &self.extra_contacts),
            });
        }
    }
}
