//! Whether two processes are on one machine. Admission and recovery both take that as part of a proof that the earlier
//! process is dead; `docs/safety.md` has the argument.

use kagero_resource::cache::nodes::is_cloud_id;

use super::standing::ListedNode;

/// A process has its cloud's machine id only if the metadata service has answered in time, and a local id otherwise.
/// These two cannot be compared, so the boot and the address decide between them.
pub fn is_same_machine(
    one: &(impl Clone + Into<ListedNode>),
    other: &(impl Clone + Into<ListedNode>),
) -> bool {
    let (one, other): (ListedNode, ListedNode) = (one.clone().into(), other.clone().into());
    if is_cloud_id(&one.machine_id) == is_cloud_id(&other.machine_id) {
        return one.machine_id == other.machine_id;
    }
    !one.boot_id.is_empty() && one.boot_id == other.boot_id && one.address == other.address
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_boot_decides_only_between_a_local_id_and_a_clouds() {
        let node = |[machine_id, boot_id, address]: [&str; 3]| ListedNode {
            name: "n1".into(),
            address: address.into(),
            machine_id: machine_id.into(),
            boot_id: boot_id.into(),
        };
        for (one, other, expected) in [
            (["m", "b", "a:1"], ["m", "c", "a:2"], true),
            (["m", "b", "a:1"], ["aws:///1", "b", "a:1"], true),
            (["m", "b", "a:1"], ["aws:///1", "c", "a:1"], false),
            (["m", "b", "a:1"], ["aws:///1", "b", "a:2"], false),
            (["m", "", "a:1"], ["aws:///1", "", "a:1"], false),
            // Two containers on one kernel, and two clones of a running machine.
            (["m", "b", "a:1"], ["n", "b", "a:1"], false),
            (["aws:///1", "b", "a:1"], ["aws:///2", "b", "a:1"], false),
        ] {
            let (one, other) = (node(one), node(other));
            let answers = [is_same_machine(&one, &other), is_same_machine(&other, &one)];
            assert_eq!(answers, [expected; 2], "{one:?}, {other:?}");
        }
    }
}
