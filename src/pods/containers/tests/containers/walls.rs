//! Tries to break out of a container from inside. Each test tries an attack that once worked in some runtime.

use std::fs::{self, Permissions};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

use kagero_containers::{
    ContainerDescription, ExecDescription, ImageConfig, Mount, MountSource, SandboxDescription,
};

use crate::common::{Node, READ_ONLY, TIMEOUT, WRITABLE, shell, with_and_without_user_namespace};

/// CVE-2024-21626: a container can escape through a leaked file descriptor of a host directory.
#[test]
fn no_file_of_the_host_is_open_inside() {
    let node = Node::new();
    let host_root = fs::File::open("/").unwrap();
    // Leak a copy of the descriptor to child processes by clearing its close-on-exec flag.
    let leaked = rustix::io::fcntl_dupfd_cloexec(&host_root, 20).unwrap();
    rustix::io::fcntl_setfd(&leaked, rustix::io::FdFlags::empty()).unwrap();
    let list_script =
        "for file in /proc/self/fd/*; do echo ${file##*/}; done | sort -n | tr '\\n' ' '";
    let (_, output) = node.run("list", &shell(&format!("exec 2>/dev/null; {list_script}")));
    assert!(output.starts_with("0 1 2") && output.len() < 12, "{output}");
    for number in (3..12).chain([leaked.as_raw_fd()]) {
        let container = ContainerDescription {
            working_dir: Some(format!("/proc/self/fd/{number}")),
            ..shell("ls; pwd")
        };
        let id = format!("out-{number}");
        let failed = node.try_start(&id, &ImageConfig::default(), &container);
        assert!(
            failed.is_err(),
            "{number}: {failed:?} {}",
            node.log_text(&id)
        );
    }
}

#[test]
fn default_rights_are_the_usual_ones_of_a_container() {
    let node = Node::new();
    let status_script = "grep -E '^(CapInh|CapPrm|CapEff|CapBnd|CapAmb|NoNewPrivs|Seccomp):' /proc/self/status | tr -d '\\t'";
    let (_, output) = node.run("root", &shell(status_script));
    let expected = "CapInh:0000000000000000\nCapPrm:00000000a80425fb\nCapEff:00000000a80425fb\n\
        CapBnd:00000000a80425fb\nCapAmb:0000000000000000\nNoNewPrivs:0\nSeccomp:2\n";
    assert_eq!(output, expected);
    let ann = ContainerDescription {
        user: Some("ann".to_owned()),
        no_new_privileges: true,
        ..shell(status_script)
    };
    let (_, output) = node.run("ann", &ann);
    assert!(
        output.contains("CapEff:0000000000000000\n") && output.contains("NoNewPrivs:1"),
        "{output}"
    );
}

#[test]
fn an_exec_command_has_the_containers_rights_and_no_more() {
    let node = Node::new();
    let container = ContainerDescription {
        capabilities_drop: vec!["ALL".to_owned()],
        ..shell("exec sleep 100")
    };
    node.start("web", &container);
    let script = "grep -E '^(CapPrm|CapBnd|Seccomp):' /proc/self/status; ls /proc/self/fd | wc -l; \
        unshare -m true || echo refused";
    let command = ["/bin/sh", "-c", script].map(str::to_owned).to_vec();
    let exec = ExecDescription {
        command,
        ..ExecDescription::default()
    };
    let mut exec = node.containers().exec("web", &exec).unwrap();
    let output = std::io::read_to_string(fs::File::from(exec.stdout.take().unwrap())).unwrap();
    let no_capabilities = "0000000000000000";
    let expected = format!(
        "CapPrm:\t{no_capabilities}\nCapBnd:\t{no_capabilities}\nSeccomp:\t2\n4\nrefused\n"
    );
    assert_eq!(output, expected);
}

/// If the runtime used its own capabilities to search for the container's program, it could find the host's programs
/// below `/proc`. The test puts the program in another user's private directory, which root can enter only with
/// capabilities.
#[test]
fn the_program_search_uses_the_containers_capabilities() {
    let node = Node::new();
    let forbidden_dir = node.directory.path().join("closed");
    fs::create_dir(&forbidden_dir).unwrap();
    symlink("/bin/busybox", forbidden_dir.join("true")).unwrap();
    fs::set_permissions(&forbidden_dir, Permissions::from_mode(0o700)).unwrap();
    std::os::unix::fs::chown(&forbidden_dir, Some(1_000), Some(1_000)).unwrap();
    let without_capability = |dropped: &str| ContainerDescription {
        command: vec!["/closed/true".to_owned()],
        capabilities_drop: vec![dropped.to_owned()],
        mounts: vec![Mount::new(
            "/closed",
            MountSource::Host(forbidden_dir.clone()),
            READ_ONLY,
        )],
        ..ContainerDescription::default()
    };
    assert_eq!(
        node.run("may", &without_capability("NET_RAW")).0.code,
        Some(0)
    );
    let refused = node.try_start(
        "may-not",
        &ImageConfig::default(),
        &without_capability("ALL"),
    );
    let output = refused.unwrap_err().to_string();
    assert!(output.contains("Permission denied"), "{output}");
}

#[test]
fn a_container_cannot_change_the_host() {
    let node = Node::new();
    let before = fs::metadata("/dev/full").unwrap();
    let attempts = [
        // The container's device files are its own. The host's are checked below.
        "chmod 777 /dev/full; chown 1000 /dev/full; false",
        "chmod 666 /proc/keys",
        "echo b >/proc/sysrq-trigger",
        "echo 1 >/proc/sys/kernel/panic",
        "echo x >/proc/sys/kernel/core_pattern",
        "echo x >/sys/kernel/uevent_helper",
        "mkdir /sys/fs/cgroup/memory/new",
        "head -c 1 /proc/kcore | grep .",
        "cat /proc/keys | grep .",
        "mount -t tmpfs none /tmp",
        "mknod /tmp/disk b 254 0 && head -c 1 /tmp/disk",
        "mknod /dev/disk b 254 0 && head -c 1 /dev/disk",
        "mknod /dev/shm/disk b 254 0 && head -c 1 /dev/shm/disk",
        "mknod /tmp/log c 1 11 && : >/tmp/log",
        "mknod /dev/log c 1 11 && : >/dev/log",
        "unshare -U true",
        "hostname other",
        "ls /proc/1/root/etc/shadow",
        "ip link add name new type dummy",
        "date -s 2000-01-01; [ $(date +%Y) = 2000 ]",
        "reboot -f",
        "dmesg | grep .",
    ];
    let script: Vec<String> = attempts
        .iter()
        .map(|attempt| {
            format!(
                "({attempt}) >/dev/null 2>&1 && echo '{}'",
                attempt.replace('\'', "")
            )
        })
        .collect();
    let (exit, output) = node.run("vandal", &shell(&(script.join("\n") + "\ntrue")));
    assert_eq!(
        (exit.code, output.as_str()),
        (Some(0), ""),
        "the printed commands should have failed"
    );
    let after = fs::metadata("/dev/full").unwrap();
    assert_eq!((before.mode(), before.uid()), (after.mode(), after.uid()));
}

#[test]
fn a_container_cannot_change_the_hosts_null_device_through_stdin() {
    let node = Node::new();
    // `/dev/null` already has mode 666, so the host is not harmed if this test fails.
    let script = "cat; chmod 666 /proc/self/fd/0 2>/dev/null || echo refused";
    assert_eq!(node.run("first", &shell(script)).1, "refused\n");
    node.start("web", &shell("exec sleep 100"));
    assert_eq!(node.exec("web", script), "refused\n");
}

/// With `CAP_SYS_ADMIN` a container can mount a file system on which device nodes work. The container's cgroup still
/// allows only a few devices. The test tries the kernel's log (device 1:11), which only a privileged container can
/// open.
#[test]
fn a_container_that_can_mount_cannot_open_the_hosts_devices() {
    let node = Node::new();
    let script = "mkdir /own; mount -t tmpfs none /own && mknod /own/log c 1 11 && echo made
        (: >/own/log) 2>/dev/null && echo opened
        mknod /own/null c 1 3 && echo x >/own/null && echo written";
    let admin = ContainerDescription {
        capabilities_add: vec!["SYS_ADMIN".to_owned()],
        ..shell(script)
    };
    let (_, output) = node.run("admin", &admin);
    assert_eq!(output, "made\nwritten\n");
    let privileged = ContainerDescription {
        privileged: true,
        ..shell(script)
    };
    let (_, output) = node.run("privileged", &privileged);
    assert_eq!(output, "made\nopened\nwritten\n");
}

/// Process groups reach across pid namespaces, so `kill 0` must find only the container's own processes in its group.
#[test]
fn a_container_and_its_commands_lead_their_own_process_groups() {
    let node = Node::new();
    // The fifth and sixth fields are the process group and the session. They are 0 if they are outside the namespace.
    let script = "[ \"$(cut -d ' ' -f 5,6 /proc/$$/stat)\" = \"$$ $$\" ] && echo own";
    node.start("web", &shell(&format!("{script}; exec sleep 100")));
    node.wait_for_output("web", "own\n");
    assert_eq!(node.exec("web", script), "own\n");
}

/// CVE-2019-5736: a container that can write to `/proc/<pid>/exe` of the runtime controls the host.
#[test]
fn the_runtimes_program_cannot_be_written() {
    let node = Node::new();
    let container = ContainerDescription {
        command: vec!["/proc/self/exe".to_owned(), "anything".to_owned()],
        ..ContainerDescription::default()
    };
    // The result does not matter. A dynamically linked runtime fails, because the container lacks the host's libraries.
    // A statically linked runtime runs and finds nothing to do.
    let _ = node.try_start("again", &ImageConfig::default(), &container);
    // The runtime's processes execute this file, so the file must be on a read-only mount.
    let program = node.settings.state.join("program");
    let flags = rustix::fs::statvfs(program).unwrap().f_flag;
    assert!(flags.contains(rustix::fs::StatVfsMountFlags::RDONLY));
}

/// A link in an image can redirect a mount within the image, but not out of it or into `/proc` (CVE-2025-31133, -52565,
/// -52881 and similar ones).
#[test]
fn image_links_cannot_redirect_mounts() {
    let mut node = Node::new();
    let evil_layer = node.directory.path().join("evil");
    let outside = node.directory.path().join("outside");
    fs::create_dir_all(&outside).unwrap();
    fs::create_dir_all(&evil_layer).unwrap();
    symlink(&outside, evil_layer.join("data")).unwrap();
    symlink("/../../../../..", evil_layer.join("up")).unwrap();
    node.layers.push(evil_layer);
    let tmpfs = || MountSource::Memory {
        bytes: Some(1 << 20),
    };
    let container = ContainerDescription {
        mounts: vec![
            Mount::new("/data", tmpfs(), WRITABLE),
            Mount::new("/up/tmp/../tmp/new", tmpfs(), WRITABLE),
        ],
        ..shell("echo x >/data/x; echo x >/tmp/new/x; mount | grep -c 'size=1024k'")
    };
    let (_, output) = node.run("links", &container);
    assert_eq!(output, "2\n");
    assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
    symlink("/proc/sys", node.layers[2].join("kernel")).unwrap();
    let container = ContainerDescription {
        mounts: vec![Mount::new("/kernel", tmpfs(), WRITABLE)],
        ..shell("true")
    };
    let failed = node.try_start("kernel", &ImageConfig::default(), &container);
    assert!(failed.unwrap_err().to_string().contains("inside /proc"));
    for kernel_dir in ["proc", "sys", "dev"] {
        let evil_layer = node.directory.path().join(format!("evil-{kernel_dir}"));
        fs::create_dir_all(&evil_layer).unwrap();
        symlink("/tmp", evil_layer.join(kernel_dir)).unwrap();
        let layers = vec![node.layers[0].clone(), evil_layer];
        let failed = node.containers().start(
            kernel_dir,
            &ImageConfig::default(),
            &layers,
            &shell("true"),
            kagero_containers::Output::Log,
        );
        assert!(
            failed.is_err(),
            "the start must fail if /{kernel_dir} is a link"
        );
    }
}

#[test]
fn a_sub_path_cannot_leave_its_volume() {
    let node = Node::new();
    let volume = node.directory.path().join("volume");
    fs::create_dir_all(volume.join("logs/today")).unwrap();
    fs::write(volume.join("logs/today/file"), "text\n").unwrap();
    symlink("/etc", volume.join("out")).unwrap();
    let sub_path = |path: &str| MountSource::SubPath {
        directory: volume.clone(),
        path: path.into(),
    };
    let with_sub_path = |path: &str| ContainerDescription {
        mounts: vec![Mount::new("/logs", sub_path(path), READ_ONLY)],
        ..shell("cat /logs/file; touch /logs/new 2>/dev/null || echo read-only")
    };
    let (_, output) = node.run("good", &with_sub_path("logs/today"));
    assert_eq!(output, "text\nread-only\n");
    for path in ["out", "out/passwd", "../volume", "/etc"] {
        let failed = node.try_start("bad", &ImageConfig::default(), &with_sub_path(path));
        let text = failed.expect_err("the path leaves the volume").to_string();
        assert!(text.contains("within its volume"), "{text}");
    }
}

#[test]
fn an_image_volume_is_read_only_and_not_executable() {
    let node = Node::new();
    let layers = ["old", "new"].map(|name| node.directory.path().join(name));
    for layer in &layers {
        fs::create_dir_all(layer.join("data/deep")).unwrap();
        fs::write(
            layer.join("data/which"),
            layer.file_name().unwrap().as_encoded_bytes(),
        )
        .unwrap();
    }
    fs::write(layers[0].join("data/deep/file"), "text").unwrap();
    let program = layers[0].join("data/program");
    fs::write(&program, "#!/bin/sh\necho runs").unwrap();
    fs::set_permissions(&program, Permissions::from_mode(0o755)).unwrap();
    symlink("/etc", layers[1].join("data/out")).unwrap();
    // With a `first_host_id`, the sandbox gets its own user namespace.
    let first_host_id = 300_000;
    let description = SandboxDescription {
        first_host_id: Some(first_host_id),
        id_count: 65_536,
        ..SandboxDescription::default()
    };
    let sandbox = node
        .containers()
        .create_sandbox("own", &description)
        .unwrap();
    let with_image = |layers: &[std::path::PathBuf], path: &str, script: &str| {
        let source = MountSource::Image {
            layers: layers.to_vec(),
            path: path.into(),
        };
        ContainerDescription {
            mounts: vec![Mount::new("/v", source, WRITABLE)],
            ..shell(script)
        }
    };
    let inspect_script = "cat /v/data/which /v/data/deep/file; echo; stat -c '%u %g' /v/data; touch /v/x 2>/dev/null || echo read-only; \
        /v/data/program 2>/dev/null || echo not executable";
    let whole_image = with_image(&layers, "", inspect_script);
    assert_eq!(
        node.run("host", &whole_image).1,
        "newtext\n0 0\nread-only\nnot executable\n"
    );
    let whole_image = ContainerDescription {
        namespaces: sandbox.namespaces(),
        ..whole_image
    };
    assert_eq!(
        node.run("users", &whole_image).1,
        "newtext\n0 0\nread-only\nnot executable\n"
    );
    let sub_path = with_image(&layers[..1], "data/deep", "cat /v/file; echo");
    assert_eq!(node.run("part", &sub_path).1, "text\n");
    for path in ["data/out", "none", "../old"] {
        let failed = node.try_start(
            "bad",
            &ImageConfig::default(),
            &with_image(&layers, path, "true"),
        );
        let text = failed
            .expect_err("the path is not in the image")
            .to_string();
        assert!(text.contains("of an image"), "{text}");
    }
}

/// Regression test: the container's devices were created in the volume, and the next start failed because they already
/// existed.
#[test]
fn no_devices_are_created_in_a_volume_at_dev() {
    let node = Node::new();
    let volume = node.directory.path().join("volume");
    fs::create_dir(&volume).unwrap();
    fs::write(volume.join("own"), "").unwrap();
    for id in ["first", "again"] {
        let container = ContainerDescription {
            mounts: vec![Mount::new(
                "/dev",
                MountSource::Host(volume.clone()),
                WRITABLE,
            )],
            ..shell("ls /dev")
        };
        let (exit, output) = node.run(id, &container);
        assert_eq!((exit.code, output.as_str()), (Some(0), "own\n"), "{id}");
    }
    assert_eq!(fs::read_dir(&volume).unwrap().count(), 1);
}

/// CVE-2025-52565: another container could swap links in `/dev` while the runtime mounts the console, and get a
/// writable `/proc`.
#[test]
fn creating_a_terminal_follows_no_links() {
    let node = Node::new();
    let description = SandboxDescription {
        hostname: "shared".to_owned(),
        share_processes: true,
        ..SandboxDescription::default()
    };
    let sandbox = node.containers().create_sandbox("shared", &description);
    let sandbox = sandbox.unwrap();
    let volume = node.directory.path().join("volume");
    fs::create_dir(&volume).unwrap();
    let with_volume = |destination: &str, script: &str| ContainerDescription {
        namespaces: sandbox.namespaces(),
        mounts: vec![Mount::new(
            destination,
            MountSource::Host(volume.clone()),
            WRITABLE,
        )],
        ..shell(script)
    };
    let script = "ln -s /proc/$$/root/dev/pts /data/pts && echo ready; exec sleep 100";
    node.start("helper", &with_volume("/data", script));
    node.wait_for_output("helper", "ready\n");
    let container = ContainerDescription {
        terminal: true,
        ..with_volume("/dev", "true")
    };
    let refused = node.try_start("thief", &ImageConfig::default(), &container);
    let output = refused.unwrap_err().to_string();
    assert!(output.contains("cannot make a terminal"), "{output}");
}

#[test]
fn a_user_namespace_refuses_unmapped_ids() {
    let node = Node::new();
    let description = SandboxDescription {
        first_host_id: Some(300_000),
        id_count: 65_536,
        ..SandboxDescription::default()
    };
    let sandbox = node
        .containers()
        .create_sandbox("own", &description)
        .unwrap();
    let as_user = |user: &str| ContainerDescription {
        namespaces: sandbox.namespaces(),
        user: Some(user.to_owned()),
        ..shell("id -u")
    };
    assert_eq!(node.run("last", &as_user("65535")).1, "65535\n");
    for (container, expected) in [
        (as_user("65536"), "user or group 65536"),
        (as_user("0:70000"), "user or group 70000"),
    ] {
        let failed = node.try_start("bad", &ImageConfig::default(), &container);
        let output = failed.unwrap_err().to_string();
        assert!(
            output.contains(expected) && output.contains("hostUsers"),
            "{output}"
        );
    }
}

#[test]
fn root_in_a_user_namespace_is_unprivileged_on_the_host() {
    let node = Node::new();
    let first_host_uid = 300_000;
    let description = SandboxDescription {
        hostname: "own".to_owned(),
        first_host_id: Some(first_host_uid),
        id_count: 65_536,
        ..SandboxDescription::default()
    };
    let sandbox = node
        .containers()
        .create_sandbox("own", &description)
        .unwrap();
    let volume = node.directory.path().join("volume");
    fs::create_dir(&volume).unwrap();
    let script = "id -u; stat -c %u /bin/busybox /tmp /dev/shm; cat /proc/self/uid_map | tr -s ' '; \
        echo x >/data/file; echo x >/tmp/file; echo x >/dev/null && echo ready; exec sleep 100";
    let container = ContainerDescription {
        namespaces: sandbox.namespaces(),
        mounts: vec![Mount::new(
            "/data",
            MountSource::Host(volume.clone()),
            WRITABLE,
        )],
        ..shell(script)
    };
    let kagero_containers::State::Running { pid, .. } = node.start("rootless", &container) else {
        panic!("the container is not running");
    };
    node.wait_for_output("rootless", "0\n0\n0\n0\n 0 300000 65536\nready\n");
    assert_eq!(
        fs::metadata(format!("/proc/{pid}")).unwrap().uid(),
        first_host_uid
    );
    // Files in a volume are stored with the ids seen inside the pod, so that other pods can read them.
    assert_eq!(fs::metadata(volume.join("file")).unwrap().uid(), 0);
    let command = ["/bin/sh", "-c", "id -u; touch /tmp/new && echo done"]
        .map(str::to_owned)
        .to_vec();
    let exec = ExecDescription {
        command,
        terminal: true,
        ..ExecDescription::default()
    };
    let mut exec = node.containers().exec("rootless", &exec).unwrap();
    assert_eq!(exec.wait().unwrap(), 0);
    let exit = node
        .containers()
        .stop("rootless", std::time::Duration::ZERO)
        .unwrap();
    assert_eq!(exit.unwrap().code, Some(137));
    assert!(
        node.containers()
            .wait("rootless", TIMEOUT)
            .unwrap()
            .is_some()
    );
}

#[test]
fn a_link_in_a_volume_cannot_lead_a_mount_point_to_the_host() {
    with_and_without_user_namespace("touch /v/link/new/file", |node, mut container| {
        let [volume, outside] = ["volume", "outside"].map(|name| node.directory.path().join(name));
        fs::create_dir(&volume).unwrap();
        fs::create_dir(&outside).unwrap();
        symlink(&outside, volume.join("link")).unwrap();
        container.mounts = vec![
            Mount::new("/v", MountSource::Host(volume), WRITABLE),
            Mount::new("/v/link/new", MountSource::Memory { bytes: None }, WRITABLE),
        ];
        assert_eq!(node.run("link", &container).0.code, Some(0));
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
    });
}

/// Otherwise a pod that may only read a directory of the host could create files in it.
#[test]
fn a_mount_inside_a_read_only_volume_needs_an_existing_mount_point() {
    let script = "touch /v/inner/file; touch /v/file 2>/dev/null || echo read-only";
    with_and_without_user_namespace(script, |node, mut container| {
        let volume = node.directory.path().join("volume");
        fs::create_dir(&volume).unwrap();
        container.mounts = vec![
            Mount::new("/v", MountSource::Host(volume.clone()), READ_ONLY),
            Mount::new("/v/inner", MountSource::Memory { bytes: None }, WRITABLE),
        ];
        let refused = node.try_start("missing", &ImageConfig::default(), &container);
        let text = refused.unwrap_err().to_string();
        assert!(text.contains("create it in that volume"), "{text}");
        fs::create_dir(volume.join("inner")).unwrap();
        assert_eq!(node.run("present", &container).1, "read-only\n");
    });
}
