//! Delays commit-index messages by [`NOTICE_DELAY_MS`], because the next append to that peer usually has the same
//! index.
//!
//! During a stream of writes, the commit index then needs no separate message, and wakes no peer. Writes are not
//! delayed, because the leader answers them. Linearizable reads are not delayed either, because they ask the leader for
//! its commit index. Other messages are not delayed.

use std::collections::BTreeMap;

use crate::raft::{Envelope, Index, Message, PeerId};

/// The delay. Timers round it up to 2 ms at most; a watch at a follower lags behind by that much.
pub(super) const NOTICE_DELAY_MS: u64 = 1;

/// The newest commit notice for each peer that was not sent yet.
#[derive(Debug, Default)]
pub(super) struct Notices {
    held: BTreeMap<PeerId, Envelope>,
}

impl Notices {
    /// Returns what must be sent to this peer now. Holds back the newest commit notice.
    pub(super) fn delay_notices(
        &mut self,
        peer: PeerId,
        envelopes: Vec<Envelope>,
    ) -> Vec<Envelope> {
        let is_notice = |envelope: &Envelope| matches!(envelope.message, Message::Committed { .. });
        let (commits, immediate): (Vec<_>, Vec<_>) = envelopes.into_iter().partition(is_notice);
        if let Some(newest) = commits.into_iter().next_back() {
            self.held.insert(peer, newest);
        }
        if let Some(held) = self.held.get(&peer)
            && immediate.iter().any(|envelope| covers(envelope, held))
        {
            self.held.remove(&peer);
        }
        immediate
    }

    /// All notices that are held back, to be sent.
    pub(super) fn take(&mut self) -> BTreeMap<PeerId, Envelope> {
        std::mem::take(&mut self.held)
    }

    /// Whether no notice is held back.
    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }
}

/// Whether this message carries the notice's commit index, or a later one.
fn covers(envelope: &Envelope, notice: &Envelope) -> bool {
    let commit_index = |envelope: &Envelope| -> Option<Index> {
        match envelope.message {
            Message::Append { commit, .. } => Some(commit),
            Message::Committed { index } => Some(index),
            _ => None,
        }
    };
    envelope.cluster == notice.cluster
        && envelope.term >= notice.term
        && commit_index(envelope) >= commit_index(notice)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{ClusterId, Term};

    const PEER: PeerId = PeerId(2);

    fn envelope(term: Term, message: Message) -> Envelope {
        Envelope {
            cluster: ClusterId { id: 1, epoch: 0 },
            from: PeerId(1),
            to: PEER,
            term,
            message,
        }
    }

    fn notice(index: Index) -> Envelope {
        envelope(3, Message::Committed { index })
    }

    fn append(commit: Index) -> Envelope {
        let message = Message::Append {
            prev: 9,
            prev_term: 3,
            commit,
            round: 0,
            entries: Vec::new(),
        };
        envelope(3, message)
    }

    #[test]
    fn the_newest_notice_waits_until_an_append_covers_it() {
        let mut notices = Notices::default();
        assert_eq!(notices.delay_notices(PEER, vec![notice(4)]), []);
        assert_eq!(notices.delay_notices(PEER, vec![notice(5)]), []);
        let earlier = append(4);
        assert_eq!(
            notices.delay_notices(PEER, vec![earlier.clone()]),
            [earlier]
        );
        assert!(!notices.is_empty(), "that append did not cover it");
        let later = append(5);
        assert_eq!(notices.delay_notices(PEER, vec![later.clone()]), [later]);
        assert!(notices.is_empty());
    }

    #[test]
    fn a_notice_that_came_with_an_earlier_append_still_waits() {
        let mut notices = Notices::default();
        let together = vec![append(4), notice(5)];
        assert_eq!(notices.delay_notices(PEER, together), [append(4)]);
        assert_eq!(notices.take(), BTreeMap::from([(PEER, notice(5))]));
        assert!(notices.is_empty());
    }

    #[test]
    fn other_messages_and_peers_do_not_cover_it() {
        let mut notices = Notices::default();
        notices.delay_notices(PEER, vec![notice(4)]);
        notices.delay_notices(PeerId(3), vec![append(4)]);
        let other = envelope(9, Message::TimeoutNow);
        assert_eq!(notices.delay_notices(PEER, vec![other.clone()]), [other]);
        let before = envelope(2, append(9).message);
        notices.delay_notices(PEER, vec![before]);
        assert_eq!(notices.take(), BTreeMap::from([(PEER, notice(4))]));
    }
}
