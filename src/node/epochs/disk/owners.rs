//! A record of the members always lists the node that has the disk, a former member as a standby. Otherwise that disk would
//! pass for the moved disk of a member with the same name (`death.rs`).

use kagero_protocol::standing::{ListedNode, Members};

use crate::death::is_same_node;

/// Makes `members` list each of `owners`.
pub(crate) fn with_owners<'a>(
    mut members: Members,
    owners: impl IntoIterator<Item = &'a ListedNode>,
) -> Members {
    for owner in owners {
        if !members.all().any(|node| is_same_node(node, owner)) {
            members.learners.push(owner.clone());
        }
    }
    members
}

/// The nodes of an earlier record that may have written the journal which the node `name` finds in the boot `boot_id`.
pub(crate) fn journal_writers<'a>(
    known: &'a Members,
    name: &'a str,
    boot_id: &'a str,
) -> impl Iterator<Item = &'a ListedNode> {
    let is_of_boot = move |node: &ListedNode| !boot_id.is_empty() && node.boot_id == boot_id;
    known
        .all()
        .filter(move |node| node.name == name || is_of_boot(node))
}
