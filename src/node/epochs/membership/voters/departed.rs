//! Takes the vote from a dead voter that no process will replace, because its Node is deleted or may not vote.
//!
//! A deletion alone removes nothing: a living node registers again. And the smaller set has all the living voters, so
//! it never tolerates fewer losses. That holds whoever deleted the Node, also the controller of a cloud's machines.

use std::collections::{BTreeMap, BTreeSet};

use kagero_raft::{Change, MemberCandidate, MembershipLimits, PeerId, Status};

/// The change that removes such voters, if it is safe now. `may_return` says whether a node of this name may vote.
pub(super) fn remove_departed(
    status: &Status,
    candidates: &BTreeMap<PeerId, MemberCandidate>,
    may_return: impl Fn(&str) -> bool,
) -> Option<Change> {
    let (configuration, limits) = (&status.configuration, MembershipLimits::default());
    let has_departed = |id: &PeerId| {
        let known = candidates.get(id).zip(status.progress.get(id));
        known.is_some_and(|(voter, progress)| {
            (voter.proven_dead || progress.silent >= limits.member_silent_max)
                && !may_return(&voter.name)
        })
    };
    // A standby that still receives the state takes the vote in one change, without a time of synced writes.
    let mut learners = configuration
        .learners
        .iter()
        .filter_map(|id| candidates.get(id));
    if !configuration.voters.iter().any(has_departed)
        || configuration.is_joint()
        || learners.any(|learner| learner.may_vote && !learner.has_notice)
    {
        return None;
    }
    let voters = configuration.voters.iter().copied();
    let staying: BTreeSet<PeerId> = voters.filter(|id| !has_departed(id)).collect();
    let answers = |id: PeerId| {
        let progress = status.progress.get(&id);
        id == status.id
            || progress.is_some_and(|it| !it.gone && it.silent <= limits.swap_silent_max)
    };
    // Such a majority of the present voters is one of the new set too, so the change is committed.
    let can_commit = configuration.is_quorum(|id| staying.contains(&id) && answers(id));
    can_commit.then_some(Change::SetVoters(staying))
}
