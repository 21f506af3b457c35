//! Delays commit notices by [`NOTICE_DELAY_MS`]. A commit notice is a message that only tells a peer the new commit
//! index. The next append to the same peer usually carries that index too, and then the notice is dropped.
//!
//! So during a stream of writes, no separate notices are sent, and peers wake up less often. Writes do not get slower,
//! because the leader answers a write without waiting for the notices. Linearizable reads do not get slower either,
//! because they ask the leader for its commit index. All other messages are sent at once.

use std::collections::BTreeMap;

use kagero_raft::{Envelope, Index, Message, PeerId};

/// How long a notice is delayed. With the rounding of timers, the real delay is at most 2 ms. Watches on a follower see
/// changes that much later.
pub(super) const NOTICE_DELAY_MS: u64 = 1;

/// The newest unsent commit notice for each peer.
#[derive(Debug, Default)]
pub(super) struct DelayedNotices {
    delayed: BTreeMap<PeerId, Envelope>,
}

impl DelayedNotices {
    /// Returns the envelopes that must be sent to this peer now. Holds back the newest commit notice.
    pub(super) fn delay_notices(
        &mut self,
        peer: PeerId,
        envelopes: Vec<Envelope>,
    ) -> Vec<Envelope> {
        let is_notice = |envelope: &Envelope| matches!(envelope.message, Message::Committed { .. });
        let (notices, immediate): (Vec<_>, Vec<_>) = envelopes.into_iter().partition(is_notice);
        if let Some(newest) = notices.into_iter().next_back() {
            self.delayed.insert(peer, newest);
        }
        if let Some(delayed) = self.delayed.get(&peer)
            && immediate
                .iter()
                .any(|envelope| makes_notice_redundant(envelope, delayed))
        {
            self.delayed.remove(&peer);
        }
        immediate
    }

    /// Removes and returns all delayed notices. The caller sends them.
    pub(super) fn take(&mut self) -> BTreeMap<PeerId, Envelope> {
        std::mem::take(&mut self.delayed)
    }

    /// Whether no notice is held back.
    pub(super) fn is_empty(&self) -> bool {
        self.delayed.is_empty()
    }
}

/// Whether `envelope` carries the notice's commit index, or a later one.
fn makes_notice_redundant(envelope: &Envelope, notice: &Envelope) -> bool {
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
    use kagero_raft::{ClusterId, Term};

    use super::*;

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
    fn the_newest_notice_is_dropped_when_an_append_carries_its_index() {
        let mut notices = DelayedNotices::default();
        assert_eq!(notices.delay_notices(PEER, vec![notice(4)]), []);
        assert_eq!(notices.delay_notices(PEER, vec![notice(5)]), []);
        let earlier = append(4);
        assert_eq!(
            notices.delay_notices(PEER, vec![earlier.clone()]),
            [earlier]
        );
        assert!(!notices.is_empty(), "the notice should still be delayed");
        let later = append(5);
        assert_eq!(notices.delay_notices(PEER, vec![later.clone()]), [later]);
        assert!(notices.is_empty());
    }

    #[test]
    fn a_notice_stays_delayed_after_an_append_with_a_lower_commit_index() {
        let mut notices = DelayedNotices::default();
        let batch = vec![append(4), notice(5)];
        assert_eq!(notices.delay_notices(PEER, batch), [append(4)]);
        assert_eq!(notices.take(), BTreeMap::from([(PEER, notice(5))]));
        assert!(notices.is_empty());
    }

    #[test]
    fn a_notice_stays_delayed_after_unrelated_messages() {
        let mut notices = DelayedNotices::default();
        notices.delay_notices(PEER, vec![notice(4)]);
        notices.delay_notices(PeerId(3), vec![append(4)]);
        let other = envelope(9, Message::TimeoutNow);
        assert_eq!(notices.delay_notices(PEER, vec![other.clone()]), [other]);
        let from_earlier_term = envelope(2, append(9).message);
        notices.delay_notices(PEER, vec![from_earlier_term]);
        assert_eq!(notices.take(), BTreeMap::from([(PEER, notice(4))]));
    }
}
