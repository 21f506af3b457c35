//! Linearizable reads: a read's index covers everything that any peer had committed before the request, its state is no
//! older, and each read is answered exactly once (dissertation 6.4).

use std::collections::BTreeMap;

use kagero::raft::{Index, PeerId, Tag};
use kagero::store::Revision;

use super::{Verdict, ensure};

#[derive(Clone, Copy, Debug)]
struct Asked {
    peer: PeerId,
    floor: Index,
    state: Revision,
}

/// An answered read that must wait until its peer has applied this index.
#[derive(Clone, Copy, Debug)]
struct Waiting {
    tag: Tag,
    index: Index,
    state: Revision,
}

/// Reads that are not finished.
#[derive(Debug, Default)]
pub struct Reads {
    asked: BTreeMap<Tag, Asked>,
    waiting: BTreeMap<PeerId, Vec<Waiting>>,
}

impl Reads {
    /// Records a read request. `floor` is the last committed index, and `state` the newest revision of any store.
    pub fn ask(&mut self, tag: Tag, peer: PeerId, (floor, state): (Index, Revision)) {
        self.asked.insert(tag, Asked { peer, floor, state });
    }

    /// Checks the core's answer to a read.
    pub fn answer(&mut self, tag: Tag, peer: PeerId, index: Option<Index>) -> Verdict {
        let Some(asked) = self.asked.remove(&tag) else {
            return Err(format!("n{} answered a read that nobody asked", peer.0));
        };
        let Some(index) = index else {
            return Ok(());
        };
        ensure(index >= asked.floor, || {
            let (peer, floor) = (peer.0, asked.floor);
            format!("n{peer} read at {index}, and {floor} was committed before it was asked")
        })?;
        let state = asked.state;
        let read = Waiting { tag, index, state };
        self.waiting.entry(peer).or_default().push(read);
        Ok(())
    }

    /// Checks the reads that a peer can finish now, because it has applied this index and its store has this revision.
    /// Returns their number.
    pub fn serve(
        &mut self,
        peer: PeerId,
        (applied, shown): (Index, Revision),
    ) -> Result<u64, String> {
        let Some(waiting) = self.waiting.get_mut(&peer) else {
            return Ok(0);
        };
        let served = waiting.extract_if(.., |read| read.index <= applied);
        let served: Vec<Waiting> = served.collect();
        for Waiting { tag, state, .. } in &served {
            ensure(shown >= *state, || {
                let peer = peer.0;
                format!(
                    "n{peer} serves read {tag} at revision {shown}, and {state} was there before it was asked"
                )
            })?;
        }
        Ok(served.len() as u64)
    }

    /// Forgets the reads at a peer that died.
    pub fn forget(&mut self, peer: PeerId) {
        self.asked.retain(|_, asked| asked.peer != peer);
        self.waiting.remove(&peer);
    }

    /// Number of reads without an answer, and of those that wait for a peer for which `must` is true.
    pub fn open(&self, must: impl Fn(PeerId) -> bool) -> usize {
        let waiting = self.waiting.iter().filter(|(peer, _)| must(**peer));
        self.asked.len() + waiting.map(|(_, reads)| reads.len()).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::refusal;
    use super::*;

    const PEER: PeerId = PeerId(1);

    /// A read requested when index 5 was committed and the newest store had revision 3.
    fn asked() -> Reads {
        let mut reads = Reads::default();
        reads.ask(9, PEER, (5, 3));
        reads
    }

    #[test]
    fn a_read_that_sees_all_earlier_commits_is_accepted() {
        let mut reads = asked();
        assert_eq!(reads.answer(9, PEER, Some(6)), Ok(()));
        assert_eq!(reads.serve(PEER, (5, 2)), Ok(0), "not yet");
        assert_eq!(reads.open(|_| true), 1);
        assert_eq!(reads.serve(PEER, (6, 3)), Ok(1));
        assert_eq!(reads.open(|_| true), 0);
        assert_eq!(asked().answer(9, PEER, None), Ok(()), "refused is answered");
    }

    #[test]
    fn a_read_index_below_the_commit_index_is_refused() {
        let stale = asked().answer(9, PEER, Some(4));
        assert!(refusal(stale).contains("n1 read at 4, and 5 was committed"));
    }

    #[test]
    fn a_read_of_a_stale_state_is_refused() {
        let mut reads = asked();
        assert_eq!(reads.answer(9, PEER, Some(5)), Ok(()));
        let stale = reads.serve(PEER, (5, 2)).map(|_| ());
        assert!(refusal(stale).contains("serves read 9 at revision 2, and 3 was there"));
    }

    #[test]
    fn an_answer_without_a_request_is_refused() {
        let mut reads = asked();
        assert_eq!(reads.answer(9, PEER, Some(5)), Ok(()));
        assert!(refusal(reads.answer(9, PEER, Some(5))).contains("nobody asked"));
    }
}
