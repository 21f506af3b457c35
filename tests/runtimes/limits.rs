//! Tests that Kagero's own runtime limits all pods of the machine together.

use std::fs;

use crate::node::{RuntimeKind, on_new_node};

/// The number in the first of these files that exists.
fn read_number(files: &[&str]) -> u64 {
    let text = files.iter().find_map(|file| fs::read_to_string(file).ok());
    text.unwrap().trim().parse().unwrap()
}

#[actix::test]
async fn pods_together_get_less_than_the_machine_has() {
    on_new_node(RuntimeKind::Kagero, async |_, _| {
        let memory = read_number(&[
            "/sys/fs/cgroup/kagero/memory.max",
            "/sys/fs/cgroup/memory/kagero/memory.limit_in_bytes",
        ]);
        assert!(memory < kagero::env::machine::memory_total_bytes().unwrap());
        let pids = read_number(&[
            "/sys/fs/cgroup/kagero/pids.max",
            "/sys/fs/cgroup/pids/kagero/pids.max",
        ]);
        assert!(pids < read_number(&["/proc/sys/kernel/pid_max"]));
        assert!(pids < read_number(&["/proc/sys/kernel/threads-max"]));
    })
    .await;
}
