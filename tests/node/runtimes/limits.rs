//! Tests that Kagero's own runtime limits the total memory and the total number of processes of all pods.

use std::fs;

use crate::fixtures::node::{RuntimeKind, on_new_node};

/// The number in the first of these files that exists.
fn read_number(files: &[&str]) -> u64 {
    let text = files.iter().find_map(|file| fs::read_to_string(file).ok());
    text.unwrap().trim().parse().unwrap()
}

#[actix::test]
async fn the_total_limits_of_all_pods_are_below_the_capacity_of_the_machine() {
    on_new_node(RuntimeKind::Kagero, async |_, _| {
        // In each pair of paths, the first is for cgroup v2 and the second is for cgroup v1.
        let memory_limit = read_number(&[
            "/sys/fs/cgroup/kagero/memory.max",
            "/sys/fs/cgroup/memory/kagero/memory.limit_in_bytes",
        ]);
        assert!(memory_limit < kagero::env::machine::memory_total_bytes().unwrap());
        let pids_limit = read_number(&[
            "/sys/fs/cgroup/kagero/pids.max",
            "/sys/fs/cgroup/pids/kagero/pids.max",
        ]);
        assert!(pids_limit < read_number(&["/proc/sys/kernel/pid_max"]));
        assert!(pids_limit < read_number(&["/proc/sys/kernel/threads-max"]));
    })
    .await;
}
