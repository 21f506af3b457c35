//! Tests that need a kernel that has AppArmor and uses cgroup v2 without v1. Run them with
//! `tests/tools/debian-kernel PROGRAM --ignored debian_kernel`, where `PROGRAM` is this test's binary.

use std::fs;

use kagero_containers::{
    ContainerDescription, Group, Mount, MountSource, Resources, load_app_armor,
};

use crate::common::{Node, READ_ONLY, TIMEOUT, WRITABLE, shell};

fn with_sys_admin(script: &str) -> ContainerDescription {
    ContainerDescription {
        capabilities_add: vec!["SYS_ADMIN".to_owned()],
        ..shell(script)
    }
}

/// Reads a cgroup v2 file. `path` is relative to the node's cgroup.
fn read_cgroup_file(node: &Node, path: &str) -> String {
    let file = format!("/sys/fs/cgroup{}/{path}", node.settings.cgroup);
    fs::read_to_string(file).unwrap().trim().to_owned()
}

#[test]
#[ignore = "needs tests/tools/debian-kernel"]
fn app_armor_is_enforced() {
    // Capabilities and seccomp allow every command of this script, so only AppArmor can refuse one.
    const ATTEMPTS_SCRIPT: &str = "cat /proc/self/attr/current
        mount -t tmpfs none /tmp 2>/dev/null && echo mounted
        umount /proc/sys && (echo other >/proc/sys/kernel/domainname) 2>/dev/null && echo written
        (echo 4096 >/proc/sys/kernel/shmmni) && echo allowed";
    const CONFINED: &str = "kagero-default (enforce)\n";
    let app_armor = load_app_armor().unwrap();
    assert!(app_armor.is_some(), "this kernel has no AppArmor");
    let node = Node::new();
    let output = node.run("unconfined", &with_sys_admin(ATTEMPTS_SCRIPT)).1;
    assert_eq!(output, "unconfined\nmounted\nwritten\nallowed\n");
    let confined_container = ContainerDescription {
        app_armor: app_armor.clone(),
        ..with_sys_admin(ATTEMPTS_SCRIPT)
    };
    let output = node.run("confined", &confined_container).1;
    assert_eq!(output, format!("{CONFINED}allowed\n"));

    // The AppArmor profile does not disturb an ordinary container: its network works, and signals arrive from its
    // own processes and from the host.
    let script =
        "trap 'exit 3' TERM; sleep 100 & kill $! && ping -c 1 127.0.0.1 >/dev/null && echo ready
        sleep 100 & wait $!";
    let ordinary_container = ContainerDescription {
        app_armor,
        no_new_privileges: true,
        ..shell(script)
    };
    node.start("usual", &ordinary_container);
    node.wait_for_output("usual", "ready\n");
    let output = node.exec("usual", "cat /proc/1/attr/current /proc/self/attr/current");
    assert_eq!(output, CONFINED.repeat(2));
    let exit = node.containers().stop("usual", TIMEOUT).unwrap();
    assert_eq!(exit.unwrap().code, Some(3));
}

#[test]
#[ignore = "needs tests/tools/debian-kernel"]
fn memory_and_process_limits_are_enforced_with_cgroup_v2() {
    // `/dev/zero` is one endless line, and `tail` keeps the whole line in memory.
    const MEMORY_HOG: &str = "exec tail -n 1 /dev/zero";
    let node = Node::new();
    let resources = Resources {
        memory_bytes: Some(16 << 20),
        pids: Some(5),
        ..Resources::default()
    };
    let with_limits = |script: &str| ContainerDescription {
        resources,
        ..shell(script)
    };
    let (exit, _) = node.run("greedy", &with_limits(MEMORY_HOG));
    assert_eq!((exit.code, exit.out_of_memory), (Some(137), true));
    let group_member = ContainerDescription {
        group: Some(Group {
            name: "pod".to_owned(),
            resources: Resources {
                pids: None,
                ..resources
            },
        }),
        ..shell(MEMORY_HOG)
    };
    assert!(node.run("member", &group_member).0.out_of_memory);
    assert_eq!(read_cgroup_file(&node, "pod/memory.max"), "16777216");
    let fork_script = "for i in 1 2 3 4 5 6; do sleep 100 & echo $i; done 2>/dev/null";
    assert_eq!(
        node.run("forks", &with_limits(fork_script)).1,
        "1\n2\n3\n4\n"
    );

    let script = "cat /sys/fs/cgroup/memory.max /proc/self/oom_score_adj
        (echo max >/sys/fs/cgroup/memory.max) 2>/dev/null || echo read-only; exec sleep 100";
    node.start("modest", &with_limits(script));
    node.wait_for_output("modest", "16777216\n0\nread-only\n");
    // The keeper is the parent process of all containers. The OOM killer must choose it last.
    let keeper_pid = read_cgroup_file(&node, ".keeper/cgroup.procs");
    let score = fs::read_to_string(format!("/proc/{keeper_pid}/oom_score_adj"));
    assert_eq!(score.unwrap(), "-999\n");
    let usage = node.containers().usage("modest").unwrap();
    assert!(usage.pids == 1 && usage.cpu_nanos > 0 && usage.memory_bytes > 0);
    let higher_limits = Resources {
        cpu_shares: Some(1_024),
        cpu_quota_us: Some(50_000),
        memory_bytes: Some(32 << 20),
        pids: None,
    };
    node.containers()
        .set_limits("modest", &higher_limits)
        .unwrap();
    assert_eq!(read_cgroup_file(&node, "modest/memory.max"), "33554432");
    assert_eq!(read_cgroup_file(&node, "modest/cpu.max"), "50000 100000");
}

#[test]
#[ignore = "needs tests/tools/debian-kernel"]
fn a_container_cannot_swap_and_is_killed_as_a_whole_with_cgroup_v2() {
    let node = Node::new();
    // Only `tail` exceeds the limit. Without `memory.oom.group`, the shell would go on.
    let mut container =
        shell("cat /sys/fs/cgroup/memory.swap.max; tail -n 1 /dev/zero; sleep 5; echo alive");
    container.resources.memory_bytes = Some(16 << 20);
    let (exit, output) = node.run("greedy", &container);
    assert_eq!((exit.code, exit.out_of_memory), (Some(137), true));
    assert!(
        output.starts_with("0\n") && !output.contains("alive"),
        "{output}"
    );
    let privileged = ContainerDescription {
        privileged: true,
        ..shell(
            "cat /proc/self/cgroup; grep -x $$ /sys/fs/cgroup$(cut -d: -f3 /proc/self/cgroup)/cgroup.procs",
        )
    };
    let expected = format!("0::{}/privileged\n1\n", node.settings.cgroup);
    assert_eq!(node.run("privileged", &privileged).1, expected);
}

/// Debian 12's kernel is too old for a user namespace, so this test has none.
#[test]
#[ignore = "needs tests/tools/debian-kernel"]
fn nested_mounts_work_in_any_order_with_cgroup_v2() {
    let node = Node::new();
    let [outer, inner] = ["outer", "inner"].map(|name| node.directory.path().join(name));
    fs::create_dir(&outer).unwrap();
    fs::create_dir(&inner).unwrap();
    fs::write(inner.join("key"), "mine\n").unwrap();
    let container = ContainerDescription {
        working_dir: Some("/app/work".to_owned()),
        mounts: vec![
            Mount::new(
                "/app/etc/key",
                MountSource::Host(inner.join("key")),
                READ_ONLY,
            ),
            Mount::new("/app/db", MountSource::Host(inner.clone()), WRITABLE),
            Mount::new("/app", MountSource::Host(outer), WRITABLE),
        ],
        ..shell("touch out ../etc/beside ../db/rows && cat ../etc/key")
    };
    assert_eq!(node.run("nested", &container).1, "mine\n");
    assert!(inner.join("rows").exists());
}

/// The test uses the kernel's log (device 1:11) as the forbidden device.
#[test]
#[ignore = "needs tests/tools/debian-kernel"]
fn devices_are_refused_with_cgroup_v2() {
    let node = Node::new();
    let script = "mount -t tmpfs none /tmp && mknod /tmp/log c 1 11 && echo made
        (: >/tmp/log) 2>/dev/null && echo opened
        mknod /tmp/null c 1 3 && echo x >/tmp/null && echo written";
    assert_eq!(
        node.run("admin", &with_sys_admin(script)).1,
        "made\nwritten\n"
    );
    assert_eq!(read_cgroup_file(&node, "admin/cgroup.type"), "domain");
    let privileged = ContainerDescription {
        privileged: true,
        ..shell(script)
    };
    let output = node.run("privileged", &privileged).1;
    assert_eq!(output, "made\nopened\nwritten\n");
}

#[test]
#[ignore = "needs tests/tools/debian-kernel"]
fn a_container_may_have_cgroups_of_its_own_with_cgroup_v2() {
    crate::view::a_container_with_cgroups_of_its_own_can_be_entered_and_removed();
}
