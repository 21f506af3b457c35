//! Tests of which answers a restore takes for those of its voters.

use kagero_protocol::standing::{CopyInfo, ListedNode, Members, Memory, Remembered, Standing};
use kagero_raft::Position;

use super::super::restore_plan::{RestorePlan, judge};
use super::*;
use crate::disk::owners::{journal_writers, with_owners};

/// The numbers of a node's name, address and machine.
type Numbers = [u16; 3];

const N1: Numbers = [1, 1, 1];
const N2: Numbers = [2, 2, 2];

fn mixed([name, address, machine]: Numbers) -> Contact {
    Contact {
        name: contact(name).name,
        machine_id: contact(machine).machine_id,
        ..contact(address)
    }
}

/// A disk whose copy and record are from this index of this epoch.
pub(super) fn disk((epoch, index): (u64, u64), voters: &[Numbers], learners: &[Numbers]) -> Memory {
    let nodes = |all: &[Numbers]| all.iter().map(|it| ListedNode::from(mixed(*it))).collect();
    let position = Position {
        epoch,
        term: 1,
        index,
    };
    Memory {
        remembered: Remembered {
            cluster: Some(OUR_CLUSTER),
            members: Some(Members {
                position,
                voters: nodes(voters),
                outgoing: Vec::new(),
                learners: nodes(learners),
            }),
            ..Remembered::default()
        },
        copy: Some(CopyInfo {
            position,
            is_final: true,
        }),
        ..Memory::default()
    }
}

/// Each process has the number of its address as its id.
fn verdict(processes: Vec<(Numbers, Memory)>) -> Result<RestorePlan, String> {
    let identities = processes.into_iter().flat_map(|(numbers, memory)| {
        let mut answer = answers(&[(numbers[1], numbers[1].into(), None, false)]);
        for identity in answer.values_mut() {
            identity.contact = mixed(numbers);
            identity.standing = Some(Box::new(Standing {
                memory: Some(memory.clone()),
                ..Standing::default()
            }));
        }
        answer
    });
    judge(&identities.collect(), &[], PeerId(2), false).unwrap()
}

/// The standby n2 remembers n1 as the only voter, and meets this process.
fn standby_meets(process: Numbers, memory: Memory) -> Result<RestorePlan, String> {
    verdict(vec![(N2, disk((1, 9), &[N1], &[N2])), (process, memory)])
}

#[test]
fn an_empty_process_needs_the_voters_name_address_and_machine() {
    assert!(standby_meets(N1, Memory::default()).is_ok());
    for (process, hint) in [
        ([1, 3, 3], "only a namesake: it has another address"),
        ([1, 3, 1], "only a namesake: it has another address"),
        ([1, 1, 3], "only a namesake: it has another machine id"),
        ([3, 1, 3], "Another node, n3, answers"),
        ([3, 1, 1], "Another node, n3, answers"),
        ([3, 3, 1], "waiting for n1"),
    ] {
        let reason = standby_meets(process, Memory::default()).unwrap_err();
        assert!(reason.contains(hint), "{process:?}: {reason}");
        assert!(reason.contains("--init"), "{process:?}: {reason}");
    }
}

#[test]
fn the_voters_disk_makes_up_for_a_new_place_or_a_new_name_but_not_for_both() {
    let own = || disk((1, 9), &[N1], &[N2]);
    for moved in [[1, 3, 1], [1, 1, 3], [1, 3, 3]] {
        let plan = standby_meets(moved, own()).unwrap();
        assert!(plan.has_majority, "{moved:?}");
        assert!(plan.stragglers.is_empty(), "{moved:?}");
    }
    assert!(standby_meets([3, 1, 1], own()).is_ok());
    for clone in [[3, 3, 3], [3, 1, 3], [3, 3, 1]] {
        assert!(standby_meets(clone, own()).is_err(), "{clone:?}");
    }
}

#[test]
fn a_disk_that_is_not_the_voters_latest_proves_nothing() {
    let namesake = [1, 3, 3];
    for (what, memory) in [
        (
            "a clone from before the last change",
            disk((1, 5), &[N1, N2], &[]),
        ),
        ("a clone from an earlier epoch", disk((0, 5), &[N1], &[N2])),
        (
            "the name's earlier machine",
            disk((1, 5), &[namesake], &[N2]),
        ),
        (
            "a standby of that name",
            disk((1, 9), &[N1], &[N2, namesake]),
        ),
        ("a renamed standby", disk((1, 9), &[N1], &[N2, [3, 3, 3]])),
    ] {
        let reason = standby_meets(namesake, memory).expect_err(what);
        assert!(reason.contains("only a namesake"), "{what}: {reason}");
    }
}

#[test]
fn a_former_members_disk_does_not_pass_for_that_of_the_voter_with_its_name() {
    let (former, elsewhere) = ([1, 3, 3], [1, 4, 4]);
    let earlier = disk((1, 5), &[former], &[N2]).remembered.members.unwrap();
    let by_name = journal_writers(&earlier, "n1", "").cloned().collect();
    let recorder = vec![ListedNode::from(mixed(former))];
    for owners in [recorder, by_name] {
        let mut memory = disk((1, 9), &[N1], &[N2]);
        let members = &mut memory.remembered.members;
        *members = members.take().map(|it| with_owners(it, &owners));
        for process in [former, elsewhere] {
            let reason = standby_meets(process, memory.clone()).unwrap_err();
            assert!(reason.contains("only a namesake"), "{process:?}: {reason}");
        }
    }
}

#[test]
fn the_original_goes_before_its_clone() {
    let mut original = disk((1, 9), &[N1], &[]);
    let clone = original.clone();
    original.copy.as_mut().unwrap().is_final = false;
    let plan = verdict(vec![(N1, original), ([1, 3, 3], clone)]).unwrap();
    assert_eq!((plan.founder.0, plan.is_lossless), (PeerId(1), false));
}

#[test]
fn disks_may_be_clones_if_a_majority_may_run_on_their_former_machines() {
    let alone = || disk((1, 9), &[N1], &[]);
    for (process, count) in [(N1, 0), ([1, 3, 1], 0), ([1, 1, 3], 1), ([1, 3, 3], 1)] {
        let plan = verdict(vec![(process, alone())]).unwrap();
        assert_eq!(plan.moved.len(), count, "{process:?}");
    }
    for (process, count) in [(N1, 0), ([1, 3, 1], 1)] {
        let mut running = alone();
        running.copy.as_mut().unwrap().is_final = false;
        let plan = verdict(vec![(process, running)]).unwrap();
        assert_eq!(plan.moved.len(), count, "{process:?}");
    }
    let of_three = || disk((1, 9), &[N1, N2, [3, 3, 3]], &[]);
    for (second, count) in [(N2, 0), ([2, 5, 5], 2)] {
        let processes = [N1, second, [3, 6, 6]].map(|it| (it, of_three()));
        assert_eq!(verdict(processes.into()).unwrap().moved.len(), count);
    }
}
