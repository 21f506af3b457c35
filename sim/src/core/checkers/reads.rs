//! Checks that reads are linearizable (Ongaro's Raft dissertation, section 6.4). The consensus core answers a read with
//! a log index. That index must cover every entry that any peer had committed before the request. The peer then serves
//! the read from its store, which must be at least as new as every store was before the request. Each read is answered
//! exactly once.

use std::collections::BTreeMap;

use kagero_raft::{Index, PeerId, Tag};
use kagero_store::Revision;

use super::{Verdict, ensure};

#[derive(Clone, Copy, Debug)]
struct UnansweredRead {
    peer: PeerId,
    min_index: Index,
    min_revision: Revision,
}

/// An answered read that must wait until its peer has applied `index`.
#[derive(Clone, Copy, Debug)]
struct WaitingRead {
    tag: Tag,
    index: Index,
    min_revision: Revision,
}

/// The checker. It remembers the reads that are not finished. A tag identifies each read.
#[derive(Debug, Default)]
pub struct Reads {
    unanswered: BTreeMap<Tag, UnansweredRead>,
    waiting: BTreeMap<PeerId, Vec<WaitingRead>>,
}

impl Reads {
    /// Records a read request. `min_index` is the last committed index, and `min_revision` the newest revision of any
    /// store.
    pub fn on_request(
        &mut self,
        tag: Tag,
        peer: PeerId,
        (min_index, min_revision): (Index, Revision),
    ) {
        self.unanswered.insert(
            tag,
            UnansweredRead {
                peer,
                min_index,
                min_revision,
            },
        );
    }

    /// Checks the core's answer to a read. `index` is `None` if the core refused the read.
    pub fn on_answer(&mut self, tag: Tag, peer: PeerId, index: Option<Index>) -> Verdict {
        let Some(request) = self.unanswered.remove(&tag) else {
            return Err(format!("n{} answered a read that nobody asked", peer.0));
        };
        let Some(index) = index else {
            return Ok(());
        };
        ensure(index >= request.min_index, || {
            let (peer, min_index) = (peer.0, request.min_index);
            format!("n{peer} read at {index}, and {min_index} was committed before it was asked")
        })?;
        let min_revision = request.min_revision;
        let read = WaitingRead {
            tag,
            index,
            min_revision,
        };
        self.waiting.entry(peer).or_default().push(read);
        Ok(())
    }

    /// Finishes and checks the waiting reads whose index `peer` has now applied. `applied` is the peer's last applied
    /// index, and `revision` is the revision of its store. Returns the number of finished reads.
    pub fn serve(
        &mut self,
        peer: PeerId,
        (applied, revision): (Index, Revision),
    ) -> Result<u64, String> {
        let Some(waiting) = self.waiting.get_mut(&peer) else {
            return Ok(0);
        };
        let served = waiting.extract_if(.., |read| read.index <= applied);
        let served: Vec<WaitingRead> = served.collect();
        for WaitingRead {
            tag, min_revision, ..
        } in &served
        {
            ensure(revision >= *min_revision, || {
                let peer = peer.0;
                format!(
                    "n{peer} serves read {tag} at revision {revision}, and {min_revision} was there before it was asked"
                )
            })?;
        }
        Ok(served.len() as u64)
    }

    /// Forgets the reads at a peer that died.
    pub fn forget(&mut self, peer: PeerId) {
        self.unanswered.retain(|_, request| request.peer != peer);
        self.waiting.remove(&peer);
    }

    /// Counts the unanswered reads, plus the answered reads that still wait at a peer selected by `is_relevant`.
    pub fn pending_count(&self, is_relevant: impl Fn(PeerId) -> bool) -> usize {
        let waiting = self.waiting.iter().filter(|(peer, _)| is_relevant(**peer));
        self.unanswered.len() + waiting.map(|(_, reads)| reads.len()).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::violation_text;
    use super::*;

    const PEER: PeerId = PeerId(1);

    /// A checker with one read, which has the tag 9. The read was requested when index 5 was committed and the newest
    /// store had revision 3.
    fn checker_with_read() -> Reads {
        let mut reads = Reads::default();
        reads.on_request(9, PEER, (5, 3));
        reads
    }

    #[test]
    fn a_read_that_sees_all_earlier_commits_is_accepted() {
        let mut reads = checker_with_read();
        assert_eq!(reads.on_answer(9, PEER, Some(6)), Ok(()));
        assert_eq!(
            reads.serve(PEER, (5, 2)),
            Ok(0),
            "index 6 is not applied yet"
        );
        assert_eq!(reads.pending_count(|_| true), 1);
        assert_eq!(reads.serve(PEER, (6, 3)), Ok(1));
        assert_eq!(reads.pending_count(|_| true), 0);
        assert_eq!(
            checker_with_read().on_answer(9, PEER, None),
            Ok(()),
            "a refusal counts as an answer"
        );
    }

    #[test]
    fn a_read_index_below_the_commit_index_is_refused() {
        let verdict = checker_with_read().on_answer(9, PEER, Some(4));
        assert!(violation_text(verdict).contains("n1 read at 4, and 5 was committed"));
    }

    #[test]
    fn a_read_of_a_stale_state_is_refused() {
        let mut reads = checker_with_read();
        assert_eq!(reads.on_answer(9, PEER, Some(5)), Ok(()));
        let verdict = reads.serve(PEER, (5, 2)).map(|_| ());
        assert!(violation_text(verdict).contains("serves read 9 at revision 2, and 3 was there"));
    }

    #[test]
    fn an_answer_without_a_request_is_refused() {
        let mut reads = checker_with_read();
        assert_eq!(reads.on_answer(9, PEER, Some(5)), Ok(()));
        assert!(violation_text(reads.on_answer(9, PEER, Some(5))).contains("nobody asked"));
    }
}
