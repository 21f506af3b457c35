//! Describes a recovery from the loss of a majority of the voters. The description tells operators which members
//! survived, and which writes may be lost. The description is shown as the recovery's plan, and is stored as a record
//! when the new epoch (generation of the cluster) begins.
//!
//! This file does no I/O. `epoch/record.rs` defines where records are stored.

use kagero_protocol::messages::{RecoveryMember, RecoveryRecord};
use kagero_raft::{MemberReport, MemberState, PeerId, RecoveryPlan};
use kagero_store::{Operation, View};
use rand::RngCore;
use serde_json::json;

use super::record::RecordKind;

const RECORD_KIND: RecordKind = RecordKind("recovery");

/// Describes a plan; `coordinator` is the name of the node that carries out the plan.
pub fn describe(plan: &RecoveryPlan, coordinator: &str) -> RecoveryRecord {
    // The winner is the survivor whose log the new epoch continues.
    let winner = plan.members[&plan.winner].process.name.clone();
    let mut members: Vec<_> = plan.members.iter().map(describe_member).collect();
    members.sort_by(|a, b| (&a.name, &a.incarnation).cmp(&(&b.name, &b.incarnation)));
    let commit_indexes = plan.survivors().map(|(_, _, summary)| summary.commit);
    RecoveryRecord {
        epoch: plan.epoch,
        from_epoch: plan.from.epoch,
        time: String::new(),
        coordinator: coordinator.to_owned(),
        may_be_lost: describe_possible_loss(plan, &winner),
        winner,
        last_term: plan.position.term,
        last_index: plan.position.index,
        commit_index: commit_indexes.max().unwrap_or_default(),
        members,
    }
}

fn describe_member((id, report): (&PeerId, &MemberReport)) -> RecoveryMember {
    let (evidence_of_death, last_term, last_index) = match &report.state {
        MemberState::Dead(evidence) => (evidence.to_string(), 0, 0),
        MemberState::Survives(summary) => {
            (String::new(), summary.position.term, summary.position.index)
        }
    };
    RecoveryMember {
        name: report.process.name.clone(),
        incarnation: id.to_string(),
        role: if report.is_voter { "voter" } else { "standby" }.to_owned(),
        dead_reason: evidence_of_death,
        last_term,
        last_index,
    }
}

/// Describes which writes may be lost. A write is acknowledged once a majority of the voters has it. If a majority is
/// dead, it is possible that only dead voters had the write. So a recovery cannot promise that nothing is lost. It can
/// only name the last entry that is certainly kept.
fn describe_possible_loss(plan: &RecoveryPlan, winner: &str) -> String {
    let voters = plan.members.values().filter(|member| member.is_voter);
    let dead_voters = voters
        .clone()
        .filter(|member| matches!(member.state, MemberState::Dead(_)));
    let joined = plan.survivors().map(|(_, _, it)| it.cluster.epoch).max();
    let skipped = joined.filter(|epoch| *epoch > plan.from.epoch);
    let skipped = skipped.map_or(String::new(), |it| format!(", and all of epoch {it}"));
    format!(
        "every write that was acknowledged after entry {} of term {}, where the log of {winner} ends{skipped}: {} of {} voters \
         are dead, and may have acknowledged writes that no survivor has",
        plan.position.index,
        plan.position.term,
        dead_voters.count(),
        voters.count(),
    )
}

/// Returns the writes that store the record as a ConfigMap. They are applied when the epoch begins. The ConfigMap's UID
/// is generated from `entropy`.
pub fn config_map_writes(record: &RecoveryRecord, entropy: &mut dyn RngCore) -> Vec<Operation> {
    // `dead_reason` is empty for a survivor.
    let dead_members = record
        .members
        .iter()
        .filter(|member| !member.dead_reason.is_empty());
    let lines: Vec<_> = dead_members
        .map(|member| format!("{}: {}", member.name, member.dead_reason))
        .collect();
    let data = json!({
        "time": record.time,
        "winner": record.winner,
        "dead": lines.join("\n"),
        "mayBeLost": record.may_be_lost,
    });
    RECORD_KIND.config_map_writes(record.epoch, record, data, entropy)
}

/// The record of an epoch, if the epoch began with a recovery and the record still exists.
pub fn find(view: &View, epoch: u64) -> Option<RecoveryRecord> {
    RECORD_KIND.find(view, epoch)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use kagero_interfaces::entropy::Entropy;
    use kagero_raft::{ClusterId, Configuration, Evidence, Position, ProcessInfo, RaftSummary};
    use kagero_store::Store;

    use super::*;

    fn plan() -> RecoveryPlan {
        let from = ClusterId { id: 1, epoch: 2 };
        let position = Position {
            epoch: 2,
            term: 5,
            index: 40,
        };
        let survivor = MemberState::Survives(RaftSummary {
            cluster: from,
            promised: 2,
            frozen: false,
            hears_leader: false,
            term: 6,
            position,
            commit: 38,
            configuration: Configuration::default(),
        });
        let superseded = MemberState::Dead(Evidence::Superseded { by: PeerId(22) });
        let declared_dead = MemberState::Dead(Evidence::Operator);
        let member_in_state = |number: u64, state| {
            let process = ProcessInfo {
                name: format!("n{number}"),
                ..ProcessInfo::default()
            };
            let is_voter = true;
            let contact = Bytes::new();
            let report = MemberReport {
                process,
                contact,
                is_voter,
                state,
            };
            (PeerId(number), report)
        };
        RecoveryPlan {
            from,
            epoch: 3,
            winner: PeerId(1),
            position,
            term: 6,
            members: BTreeMap::from([
                member_in_state(1, survivor),
                member_in_state(2, superseded),
                member_in_state(3, declared_dead),
            ]),
        }
    }

    #[test]
    fn a_record_says_why_members_count_as_dead_and_which_writes_may_be_lost() {
        let record = describe(&plan(), "n1");
        let dead_reasons: Vec<_> = record
            .members
            .iter()
            .map(|member| member.dead_reason.as_str())
            .collect();
        let superseded = "superseded by incarnation 0000000000000016";
        assert_eq!(dead_reasons, ["", superseded, "the operator's word"]);
        let possible_loss = &record.may_be_lost;
        assert!(
            possible_loss.contains("after entry 40 of term 5")
                && possible_loss.contains("2 of 3 voters"),
            "{possible_loss}"
        );
        assert_eq!((record.last_index, record.commit_index), (40, 38));
    }

    #[test]
    fn a_record_is_read_back_unchanged() {
        let mut record = describe(&plan(), "n1");
        record.time = "2026-11-21T00:00:00Z".to_owned();
        let mut store = Store::new();
        let operations = config_map_writes(&record, &mut Entropy::from_seed(1));
        store.begin_epoch(3, &operations);
        assert_eq!(find(&store.view(), 3), Some(record));
        assert_eq!(find(&store.view(), 2), None);
    }
}
