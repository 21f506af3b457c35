//! Tests what a container sees of itself: its devices, cgroups, limits and standard files. The expected values are
//! those under a kubelet with containerd.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use kagero_containers::{ContainerDescription, Mount, MountSource, Resources, SandboxDescription};

use crate::common::{Node, READ_ONLY, WRITABLE, shell, with_and_without_user_namespace};

#[test]
fn allowed_devices_can_be_made_and_mounted() {
    let node = Node::new();
    let script = "mknod /tmp/null c 1 3 && echo >/tmp/null && echo null
        mknod /dev/vpn c 10 200 && : </dev/vpn && echo made
        : </dev/net/tun && echo mounted
        (: >/log) 2>/dev/null || echo refused";
    let device = |path: &str| MountSource::Host(path.into());
    let container = ContainerDescription {
        mounts: vec![
            Mount::new("/dev/net/tun", device("/dev/net/tun"), WRITABLE),
            Mount::new("/log", device("/dev/kmsg"), WRITABLE),
        ],
        ..shell(script)
    };
    let output = node.run("vpn", &container).1;
    assert_eq!(output, "null\nmade\nmounted\nrefused\n");
}

#[test]
fn a_privileged_container_has_its_own_copies_of_the_hosts_devices() {
    let script = "stat -c %t:%T /dev/kmsg /dev/net/tun; touch /dev/kagero-test
        mount -t tmpfs none /tmp && echo mounted";
    with_and_without_user_namespace(script, |node, mut container| {
        container.privileged = true;
        assert_eq!(node.run("admin", &container).1, "1:b\na:c8\nmounted\n");
        assert!(!Path::new("/dev/kagero-test").exists());
    });
}

#[test]
fn dev_belongs_to_the_containers_root() {
    let script = "cd /dev; stat -c %u:%g . null stdout pts mqueue shm | uniq";
    with_and_without_user_namespace(script, |node, container| {
        assert_eq!(node.run("web", &container).1, "0:0\n");
    });
}

#[test]
fn a_container_can_open_and_give_away_its_output() {
    let script = "chown 1000 /dev/stdout && echo changed >/dev/stdout";
    with_and_without_user_namespace(script, |node, container| {
        assert_eq!(node.run("root", &container).1, "changed\n");
        let of_user = ContainerDescription {
            user: Some("ann".to_owned()),
            namespaces: container.namespaces,
            ..shell("exec sleep 100")
        };
        node.start("ann", &of_user);
        assert_eq!(node.exec("ann", "echo opened >/dev/stdout"), "opened\n");
    });
}

#[test]
fn every_user_may_ping_also_if_the_range_exceeds_the_user_namespace() {
    let node = Node::new();
    for (id, first_host_id, last) in [("host", None, i32::MAX), ("own", Some(300_000), 65_535)] {
        let range = ("net.ipv4.ping_group_range", "0 2147483647");
        let description = SandboxDescription {
            first_host_id,
            id_count: 65_536,
            sysctls: [(range.0.to_owned(), range.1.to_owned())].into(),
            ..SandboxDescription::default()
        };
        let sandbox = node.containers().create_sandbox(id, &description).unwrap();
        let container = ContainerDescription {
            namespaces: sandbox.namespaces(),
            ..shell("cat /proc/sys/net/ipv4/ping_group_range")
        };
        assert_eq!(node.run(id, &container).1, format!("0\t{last}\n"));
    }
}

#[test]
fn a_container_sees_every_cgroup_hierarchy_and_cannot_swap() {
    let node = Node::new();
    let is_v2 = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    let script = if is_v2 {
        "cd /sys/fs/cgroup; cat memory.swap.max memory.oom.group"
    } else {
        "cd /sys/fs/cgroup; ls -d cpu cpuacct cpuset; cat memory/memory.memsw.limit_in_bytes"
    };
    let mut container = shell("exec sleep 100");
    container.resources.memory_bytes = Some(32 << 20);
    node.start("java", &container);
    for (number, bytes) in [32 << 20, 64 << 20, 16 << 20].into_iter().enumerate() {
        let limits = Resources {
            memory_bytes: Some(bytes),
            ..Resources::default()
        };
        if number > 0 {
            node.containers().set_limits("java", &limits).unwrap();
        }
        let expected = if is_v2 {
            "0\n1\n".to_owned()
        } else {
            format!("cpu\ncpuacct\ncpuset\n{bytes}\n")
        };
        assert_eq!(node.exec("java", script), expected);
    }
}

#[test]
pub fn a_container_with_cgroups_of_its_own_can_be_entered_and_removed() {
    let node = Node::new();
    let script =
        "cd /sys/fs/cgroup/memory 2>/dev/null || cd /sys/fs/cgroup$(sed -n s/^0:://p /proc/self/cgroup)
        mkdir -p a/b && echo 0 >a/b/cgroup.procs || exit
        [ ! -e cgroup.subtree_control ] || echo +memory >cgroup.subtree_control
        echo nested; exec sleep 100";
    let container = ContainerDescription {
        privileged: true,
        ..shell(script)
    };
    node.start("outer", &container);
    node.wait_for_output("outer", "nested\n");
    assert_eq!(node.exec("outer", "echo in"), "in\n");
    node.containers().remove("outer").unwrap();
}

#[test]
fn files_in_proc_that_only_inform_can_be_replaced() {
    let node = Node::new();
    let file = node.directory.path().join("meminfo");
    fs::write(&file, "little\n").unwrap();
    let mut container = shell("cat /proc/meminfo");
    container.mounts = vec![Mount::new(
        "/proc/meminfo",
        MountSource::Host(file),
        READ_ONLY,
    )];
    assert_eq!(node.run("lxcfs", &container).1, "little\n");
    let mut container = shell("stat -c %d /proc/uptime");
    container.mounts = vec![Mount::new(
        "/proc",
        MountSource::Host("/proc".into()),
        READ_ONLY,
    )];
    let of_host = fs::metadata("/proc/uptime").unwrap().dev();
    assert_eq!(node.run("monitor", &container).1, format!("{of_host}\n"));
}

/// The test runs itself again in a process with other settings, because they apply to all threads.
#[test]
fn a_container_inherits_no_umask_signals_or_limits_from_the_node() {
    const MARK: &str = "KAGERO_TEST_ODD_SETTINGS";
    if std::env::var_os(MARK).is_none() {
        let status = Command::new("sh")
            .args([
                "-c",
                "umask 077; trap '' INT HUP; ulimit -Sn 1024; exec \"$@\"",
                "sh",
            ])
            .arg(std::env::current_exe().unwrap())
            .args(["--exact", std::thread::current().name().unwrap()])
            .env(MARK, "1")
            .status();
        assert!(status.unwrap().success());
        return;
    }
    let node = Node::new();
    let script = "umask; stat -c %a / /sys/fs/cgroup/pids/. /sys/fs/cgroup 2>/dev/null | uniq; [ $(ulimit -Sn) = $(ulimit -Hn) ] && echo raised
        grep SigIgn /proc/self/status | tr -d 0";
    let expected = "0022\n755\nraised\nSigIgn:\t\n";
    assert_eq!(node.run("first", &shell(script)).1, expected);
    node.start("web", &shell("exec sleep 100"));
    assert_eq!(node.exec("web", script), expected);
}
