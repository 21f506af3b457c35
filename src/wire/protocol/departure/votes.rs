//! The one rule for the votes of machines that leave.

use std::collections::BTreeSet;

use kagero_raft::{Configuration, PeerId};

use super::Step;
use crate::gate::Facts;
use crate::messages::MemberStatus;

/// The voters that the cluster needs before those that leave are gone. `None` if the voters that stay are a majority
/// already, or if no member stays. `stays` must be false for a member that may not vote.
pub fn voters_that_stay(
    configuration: &Configuration,
    stays: impl Fn(PeerId) -> bool,
) -> Option<BTreeSet<PeerId>> {
    if configuration.is_quorum(&stays) {
        return None;
    }
    let mut voters = configuration.voters.clone();
    voters.retain(|id| stays(*id));
    if voters.is_empty() {
        // A standby may lag, so it is chosen only if no voter stays.
        let mut others = configuration.outgoing.iter().chain(&configuration.learners);
        return others.find(|id| stays(**id)).map(|id| [*id].into());
    }
    Some(voters)
}

/// The first step that the members still owe the departure of the node `name`, by the leader's account.
pub fn step_of_members(facts: &Facts, name: &str) -> Option<Step> {
    let members = &facts.status.members;
    let stays = |member: &MemberStatus| member.name != name && facts.can_count_on(member);
    if facts.status.leader == name && facts.voters().any(stays) {
        return Some(Step::HandOverLeadership);
    }
    if facts.voters().all(|voter| voter.name != name) {
        return None;
    }
    // The account names its members by position here.
    let numbered = || (0..).map(PeerId).zip(members);
    let mut configuration = Configuration::default();
    for (id, member) in numbered() {
        if facts.voters().any(|voter| voter == member) {
            configuration.voters.insert(id);
        } else {
            configuration.learners.insert(id);
        }
    }
    let id_stays = |id| numbered().any(|(other, member)| other == id && stays(member));
    voters_that_stay(&configuration, id_stays).map(|_| Step::SettleVotes)
}
