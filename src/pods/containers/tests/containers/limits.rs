//! Tests the limits on the parent cgroup of all containers. The tests use the real kernel, with cgroup v1 or v2.

use std::fs;
use std::path::Path;

use kagero_containers::{Cgroup, ContainerDescription, Resources, State, limit_cgroup};

use crate::common::{Node, shell};

#[test]
fn the_limits_are_written_to_the_parent_cgroup() {
    let node = Node::new();
    let parent_cgroup = &node.settings.cgroup;
    let limits = Resources {
        cpu_shares: Some(512),
        cpu_quota_us: None,
        memory_bytes: Some(64 << 20),
        pids: Some(100),
    };
    limit_cgroup(parent_cgroup, &limits).unwrap();
    // Starting a container must not reset these limits.
    assert_eq!(node.run("one", &shell("true")).0.code, Some(0));
    // Each entry is (hierarchy, file, value). The first list is for cgroup v2, the second for v1.
    let expected = if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
        [
            ("", "cpu.weight", "20"),
            ("", "memory.max", "67108864"),
            ("", "pids.max", "100"),
        ]
    } else {
        [
            ("/cpu", "cpu.shares", "512"),
            ("/memory", "memory.limit_in_bytes", "67108864"),
            ("/pids", "pids.max", "100"),
        ]
    };
    for (hierarchy, file, value) in expected {
        let text =
            fs::read_to_string(format!("/sys/fs/cgroup{hierarchy}{parent_cgroup}/{file}")).unwrap();
        assert_eq!(text.trim(), value, "{file}");
    }
}

#[test]
fn a_container_without_limits_is_killed_at_the_parents_memory_limit() {
    let node = Node::new();
    let limits = Resources {
        memory_bytes: Some(64 << 20),
        ..Resources::default()
    };
    limit_cgroup(&node.settings.cgroup, &limits).unwrap();
    node.start("modest", &shell("exec sleep 100"));
    // `/dev/zero` is one endless line, and `tail` keeps the whole line in memory. If the cgroup's limit does not work,
    // `ulimit` stops `tail` at 1 GiB.
    let hog = ContainerDescription {
        oom_score: 1_000,
        ..shell("ulimit -v 1048576; exec tail -n 1 /dev/zero")
    };
    let (exit, _) = node.run("hog", &hog);
    // The keeper, the process that records exit codes, has the same parent cgroup. A known exit code shows that the
    // keeper was not killed.
    assert_eq!((exit.code, exit.out_of_memory), (Some(137), true));
    // A boot removes the cgroup.
    match Cgroup::at(&node.containers().cgroup_path("hog")) {
        Cgroup::V1([_, _, memory, ..]) | Cgroup::V2(memory) => fs::remove_dir(memory).unwrap(),
    }
    assert_eq!(
        node.containers().state("hog").unwrap(),
        Some(State::Exited(exit))
    );
    let state = node.containers().state("modest").unwrap();
    assert!(matches!(state, Some(State::Running { .. })), "{state:?}");
}

#[test]
fn a_container_without_limits_cannot_fork_beyond_the_parents_process_limit() {
    let node = Node::new();
    let limits = Resources {
        pids: Some(20),
        ..Resources::default()
    };
    limit_cgroup(&node.settings.cgroup, &limits).unwrap();
    // The shell ends when a fork fails.
    let script = "for i in $(seq 50); do sleep 100 & echo $i; done 2>/dev/null";
    let (_, output) = node.run("forks", &shell(script));
    assert!((1..20).contains(&output.lines().count()), "{output}");
}

#[test]
fn the_other_limits_are_set_if_the_kernel_refuses_one() {
    let node = Node::new();
    let parent_cgroup = &node.settings.cgroup;
    // The kernel refuses a quota below a millisecond.
    let limits = Resources {
        cpu_quota_us: Some(1),
        pids: Some(100),
        ..Resources::default()
    };
    let error = limit_cgroup(parent_cgroup, &limits)
        .unwrap_err()
        .to_string();
    assert!(error.contains("the cpu controller"), "{error}");
    let read = |hierarchy: &str| {
        fs::read_to_string(format!("/sys/fs/cgroup{hierarchy}{parent_cgroup}/pids.max"))
    };
    assert_eq!(read("").or_else(|_| read("/pids")).unwrap(), "100\n");
}
