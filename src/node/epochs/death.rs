//! Decides whether a process that answers proves an earlier one dead. A restore, a recovery and an epoch claim in the object
//! store all ask [`proof_of_death`]. This file does no I/O, and `src/docs/safety.md` has the argument.

use kagero_protocol::machine::is_same_machine;
use kagero_protocol::standing::{ListedNode, Members, Remembered};
use kagero_protocol::wire::Contact;
use kagero_raft::RecoveryReport;

/// Why a node's earlier processes have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// The process has the node's name, address and machine. Two cannot listen there at once.
    Successor,
    /// It has the node's name and disk, at another address or on another machine. A disk is in one place only, but a copy
    /// of it may pass for it.
    MovedDisk,
    /// It has the node's address, machine and disk, under another name.
    Renamed,
}

/// What `process` proves about the earlier processes of `node`. The caller has checked that it is not one of them.
///
/// Name, address and machine must all be the node's, because each alone can be used twice. Only the node's disk makes up
/// for a change. `disk` is what the process's disk remembers, or `None` if the caller accepts no such change.
pub fn proof_of_death(
    node: &ListedNode,
    process: &ListedNode,
    disk: Option<&Remembered>,
) -> Option<Proof> {
    if is_same_node(node, process) {
        return Some(Proof::Successor);
    }
    let disk = disk?;
    let members = || disk.members.iter().flat_map(Members::all);
    let mut listed = members().chain(disk.backing.iter().map(|backing| &backing.node));
    // A disk lists its node (`disk/owners.rs`), but does not say which one that is. Any that looks like the process may be.
    let may_own = |other: &ListedNode| is_same_place(other, process) || other.name == node.name;
    let is_of_another = members().any(|other| may_own(other) && !is_same_node(other, node));
    if is_of_another || !listed.any(|other| is_same_node(other, node)) {
        None
    } else if process.name == node.name {
        Some(Proof::MovedDisk)
    } else {
        is_same_place(node, process).then_some(Proof::Renamed)
    }
}

/// Whether both have one name, one address and one machine.
pub fn is_same_node(one: &ListedNode, other: &ListedNode) -> bool {
    one.name == other.name && is_same_place(one, other)
}

fn is_same_place(one: &ListedNode, other: &ListedNode) -> bool {
    one.address == other.address && is_same_machine(one, other)
}

/// The node of the process that has made a report.
pub fn reporting_node(report: &RecoveryReport) -> ListedNode {
    // Only the name in `process` was checked against a worker's certificate. An unknown boot matches no other.
    ListedNode {
        name: report.process.name.clone(),
        address: report.process.address.clone(),
        machine_id: report.process.machine.clone(),
        boot_id: Contact::decode(&report.contact).map_or_default(|contact| contact.boot_id),
    }
}

/// Tells the operator why `process` is not taken for `node`, although it looks like it. `None` if it does not.
pub fn describe_lookalike(node: &ListedNode, process: &ListedNode) -> Option<String> {
    let ListedNode { name, address, .. } = process;
    if *name == node.name {
        let difference = if *address == node.address {
            "another machine id"
        } else {
            "another address"
        };
        Some(format!(
            "The {name} that answers at {address} is only a namesake: it has {difference}, and not that node's latest data \
             directory. If the name is a mistake, give it another --name"
        ))
    } else {
        (*address == node.address).then(|| {
            format!(
                "Another node, {name}, answers at {address} now, which does not prove that {} has stopped",
                node.name
            )
        })
    }
}
