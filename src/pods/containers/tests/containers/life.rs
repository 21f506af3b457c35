//! Tests containers from start to removal, on the real kernel.

use std::fs;
use std::path::Path;
use std::time::Duration;

use kagero_containers::{
    ContainerDescription, Group, ImageConfig, Output, Resources, SandboxDescription, StartError,
    State,
};

use crate::common::{Node, TIMEOUT, shell};

#[test]
fn a_container_runs_and_its_exit_code_is_read() {
    let node = Node::new();
    let (exit, text) = node.run("one", &shell("echo hello; echo oh >&2; exit 7"));
    assert_eq!(exit.code, Some(7));
    assert!(exit.finished_at >= exit.started_at);
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["hello", "oh"]);
    let second_start = node.try_start("one", &ImageConfig::default(), &shell("true"));
    assert!(
        matches!(second_start, Err(StartError::Exists(_))),
        "{second_start:?}"
    );

    node.containers().remove("one").unwrap();
    assert_eq!(node.containers().state("one").unwrap(), None);
    assert_eq!(node.containers().wait("one", TIMEOUT).unwrap(), None);
    let start_after_removal = node.start("one", &shell("sleep 100"));
    assert!(matches!(start_after_removal, State::Running { .. }));
}

#[test]
fn the_limits_of_a_running_container_can_be_changed() {
    let node = Node::new();
    // The container waits until it sees a limit of 64 MiB in its cgroup. The file's name differs between cgroup v1 and
    // v2.
    let limit_files = "/sys/fs/cgroup/memory/memory.limit_in_bytes /sys/fs/cgroup/memory.max";
    let script =
        format!("until grep -qs 67108864 {limit_files}; do sleep 0.05; done; echo more; sleep 100");
    let mut description = shell(&script);
    description.resources.memory_bytes = Some(32 << 20);
    node.start("one", &description);
    let higher_limits = Resources {
        cpu_shares: Some(512),
        cpu_quota_us: Some(50_000),
        memory_bytes: Some(64 << 20),
        pids: None,
    };
    node.containers().set_limits("one", &higher_limits).unwrap();
    let listed = node.containers().list().unwrap();
    assert_eq!(
        listed[0].resources, higher_limits,
        "the list shows the new limits"
    );
    node.wait_for_output("one", "more\n");
    // Changing the limits of a container that does not exist is not an error.
    node.containers().set_limits("two", &higher_limits).unwrap();
}

/// A start succeeds even if the program has already ended when its state is read.
#[test]
fn a_program_that_exits_at_once_counts_as_started() {
    let node = Node::new();
    for number in 0..30 {
        let id = format!("short-{number}");
        let (exit, text) = node.run(&id, &shell(&format!("echo {number}; exit {number}")));
        assert_eq!((exit.code, text), (Some(number), format!("{number}\n")));
    }
}

#[test]
fn the_image_provides_defaults_for_the_description() {
    let node = Node::new();
    let words = |words: &[&str]| {
        words
            .iter()
            .map(|&word| word.to_owned())
            .collect::<Vec<_>>()
    };
    let image = ImageConfig {
        user: "ann".to_owned(),
        env: words(&["COLOUR=red", "SIZE=1"]),
        entrypoint: words(&["/bin/sh", "-c"]),
        cmd: words(&["id; pwd; echo $HOME $COLOUR $SIZE; echo written >/dev/stdout"]),
        working_dir: "/srv/app".to_owned(),
        stop_signal: String::new(),
    };
    let description = ContainerDescription {
        env: vec![("COLOUR".to_owned(), "blue".to_owned())],
        additional_gids: vec![77],
        ..ContainerDescription::default()
    };
    node.try_start("app", &image, &description).unwrap();
    let exit = node.containers().wait("app", TIMEOUT).unwrap().unwrap();
    let expected = "uid=1000(ann) gid=1000(ann) groups=10(wheel),77,1000(ann)\n\
        /srv/app\n/home/ann blue 1\nwritten\n";
    assert_eq!(
        (exit.code, node.log_text("app").as_str()),
        (Some(0), expected)
    );
}

#[test]
fn a_failed_start_reports_why_and_leaves_no_container() {
    let node = Node::new();
    let start_error = |user: &str, command: &[&str]| {
        let description = ContainerDescription {
            command: command.iter().map(|&word| word.to_owned()).collect(),
            user: Some(user.to_owned()),
            ..ContainerDescription::default()
        };
        let failed = node.try_start("wrong", &ImageConfig::default(), &description);
        assert_eq!(node.containers().list().unwrap(), []);
        failed.expect_err("the start must fail").to_string()
    };
    assert_eq!(
        start_error("", &["ngnix"]),
        "exec: \"ngnix\": executable file not found in $PATH"
    );
    assert_eq!(
        start_error("", &["/etc/passwd"]),
        "exec: \"/etc/passwd\": Permission denied (os error 13)"
    );
    assert_eq!(
        start_error("", &[]),
        "no command is given, and the image has none"
    );
    assert_eq!(
        start_error("bob", &["true"]),
        "the image has no user \"bob\" in its /etc/passwd"
    );
}

#[test]
fn the_stop_signal_may_be_a_real_time_signal() {
    let node = Node::new();
    let image = ImageConfig {
        stop_signal: "SIGRTMIN+3".to_owned(),
        ..ImageConfig::default()
    };
    let with_handler = shell("trap 'exit 3' 37; echo ready; while :; do sleep 0.05; done");
    node.try_start("systemd", &image, &with_handler).unwrap();
    node.wait_for_output("systemd", "ready\n");
    let exit = node.containers().stop("systemd", TIMEOUT).unwrap().unwrap();
    assert_eq!(exit.code, Some(3));
}

#[test]
fn container_that_ignores_its_stop_signal_is_killed() {
    let node = Node::new();
    let image = ImageConfig {
        stop_signal: "SIGUSR1".to_owned(),
        ..ImageConfig::default()
    };
    let with_handler =
        shell("trap 'echo bye; exit 3' USR1; echo ready; while :; do sleep 0.05; done");
    node.try_start("obeys", &image, &with_handler).unwrap();
    node.wait_for_output("obeys", "ready\n");
    let exit = node.containers().stop("obeys", TIMEOUT).unwrap().unwrap();
    assert_eq!(
        (exit.code, node.log_text("obeys")),
        (Some(3), "ready\nbye\n".to_owned())
    );
    // Process 1 of a pid namespace ignores SIGTERM unless it has a handler.
    node.start("ignores", &shell("while :; do sleep 1; done"));
    let exit = node
        .containers()
        .stop("ignores", Duration::from_millis(50))
        .unwrap();
    assert_eq!(exit.unwrap().code, Some(137));
    assert_eq!(node.containers().stop("missing", TIMEOUT).unwrap(), None);
}

#[test]
fn limits_are_enforced_and_usage_is_reported() {
    let node = Node::new();
    let with_limits = |script: &str| ContainerDescription {
        resources: Resources {
            cpu_shares: Some(512),
            cpu_quota_us: Some(50_000),
            memory_bytes: Some(32 << 20),
            pids: Some(20),
        },
        ..shell(script)
    };
    // `/dev/zero` is one endless line, and `tail` keeps the whole line in memory.
    let (exit, _) = node.run("greedy", &with_limits("exec tail -n 1 /dev/zero"));
    assert!(exit.out_of_memory);
    assert_eq!(exit.code, Some(137));
    node.start("modest", &with_limits("echo ready; exec sleep 100"));
    node.wait_for_output("modest", "ready\n");
    let usage = node.containers().usage("modest").unwrap();
    assert_eq!(usage.pids, 1);
    assert!(
        usage.cpu_nanos > 0 && usage.memory_bytes < 32 << 20,
        "{usage:?}"
    );
    let fork_script = "i=0; while [ $i -lt 40 ]; do sleep 5 & i=$((i+1)); done; echo all";
    let (exit, text) = node.run("forks", &with_limits(fork_script));
    assert!(
        exit.code != Some(0) && !text.contains("all"),
        "{exit:?} {text}"
    );
}

/// A group is a set of containers with a common parent cgroup, such as the containers of a pod.
#[test]
fn the_containers_of_a_group_share_its_limits() {
    let node = Node::new();
    let resources = Resources {
        cpu_shares: Some(512),
        cpu_quota_us: Some(50_000),
        memory_bytes: Some(32 << 20),
        pids: None,
    };
    let group_member = |script: &str| ContainerDescription {
        group: Some(Group {
            name: "pod".to_owned(),
            resources,
        }),
        ..shell(script)
    };
    node.start("modest", &group_member("echo ready; exec sleep 100"));
    // `/dev/zero` is one endless line, and `tail` keeps the whole line in memory.
    let (exit, _) = node.run("greedy", &group_member("exec tail -n 1 /dev/zero"));
    assert!(exit.out_of_memory);
    let state = node.containers().state("modest").unwrap();
    assert!(matches!(state, Some(State::Running { .. })), "{state:?}");
    assert!(node.containers().group_usage("modest").unwrap().cpu_nanos > 0);

    let higher_limits = Resources {
        memory_bytes: Some(64 << 20),
        ..resources
    };
    node.containers()
        .set_group_limits("modest", &higher_limits)
        .unwrap();
    let listed = node.containers().list().unwrap();
    let group_limits: Vec<_> = listed
        .iter()
        .map(|container| container.group_limits)
        .collect();
    // The list is sorted by id. Only the record of `modest` has the new limits.
    assert_eq!(group_limits, [Some(resources), Some(higher_limits)]);
    // Try the paths of both cgroup v2 and v1. Only one of them exists.
    let hierarchies = ["", "memory"].map(|name| Path::new("/sys/fs/cgroup").join(name));
    let group_dirs = hierarchies.map(|root| root.join(&node.settings.cgroup[1..]).join("pod"));
    let file_names = ["memory.max", "memory.limit_in_bytes"].iter();
    let files = file_names.flat_map(|name| group_dirs.iter().map(move |dir| dir.join(name)));
    let limits: Vec<_> = files
        .filter_map(|file| fs::read_to_string(file).ok())
        .collect();
    assert_eq!(limits, ["67108864\n"]);
    node.containers().remove("greedy").unwrap();
    assert!(group_dirs.iter().any(|dir| dir.exists()));
    node.containers().remove("modest").unwrap();
    assert!(!group_dirs.iter().any(|dir| dir.exists()));
}

#[test]
fn containers_of_a_sandbox_share_network_and_memory() {
    let node = Node::new();
    let description = SandboxDescription {
        hostname: "web-1".to_owned(),
        labels: [("pod".to_owned(), "web".to_owned())].into(),
        ..SandboxDescription::default()
    };
    let sandbox = node
        .containers()
        .create_sandbox("web", &description)
        .unwrap();
    assert!(sandbox.network().unwrap().exists());
    let in_sandbox = |script: &str| ContainerDescription {
        namespaces: sandbox.namespaces(),
        ..shell(script)
    };
    let server_script = "hostname; echo here >/dev/shm/note; echo hello | nc -l -p 80 127.0.0.1";
    node.start("server", &in_sandbox(server_script));
    let request_script =
        "until nc 127.0.0.1 80 2>/dev/null </dev/null; do sleep 0.02; done; cat /dev/shm/note";
    let (exit, text) = node.run("client", &in_sandbox(request_script));
    assert_eq!((exit.code, text.as_str()), (Some(0), "hello\nhere\n"));
    assert_eq!(node.log_text("server"), "web-1\n");

    assert_eq!(
        node.containers().sandboxes().unwrap(),
        std::slice::from_ref(&sandbox)
    );
    for id in ["server", "client"] {
        node.containers().remove(id).unwrap();
    }
    node.containers().remove_sandbox("web").unwrap();
    // A second removal succeeds too.
    node.containers().remove_sandbox("web").unwrap();
    assert_eq!(node.containers().sandboxes().unwrap(), []);
}

/// Kubernetes' `shareProcessNamespace`, with and without a user namespace.
#[test]
fn the_containers_of_a_sandbox_can_share_their_processes() {
    let node = Node::new();
    for (id, first_host_id) in [("pod", None), ("pod-with-users", Some(300_000))] {
        let description = SandboxDescription {
            share_processes: true,
            first_host_id,
            id_count: 65_536,
            ..SandboxDescription::default()
        };
        let sandbox = node.containers().create_sandbox(id, &description).unwrap();
        let in_sandbox = |script: &str| ContainerDescription {
            namespaces: sandbox.namespaces(),
            ..shell(script)
        };
        let name = |container: &str| format!("{id}.{container}");
        node.start(
            &name("web"),
            &in_sandbox("/bin/sleep 1000 & echo $$ >/dev/shm/pid; exec /bin/sleep 2000"),
        );
        // The pause process is process 1 of the shared pid namespace. The script checks that it exposes no host files.
        // Then the script kills the main process of `web`, and waits until the other `sleep` of `web` has ended too.
        let script = "cat /proc/1/comm; ls -A /proc/1/root/ && echo empty; \
            sleeps() { grep -lx sleep /proc/[0-9]*/comm 2>/dev/null | wc -l; }; \
            until [ $(sleeps) = 2 ]; do usleep 10000; done; \
            kill $(cat /dev/shm/pid); \
            until [ $(sleeps) = 0 ]; do usleep 10000; done; echo none";
        let inspector = ContainerDescription {
            capabilities_add: vec!["SYS_PTRACE".to_owned()],
            ..in_sandbox(script)
        };
        let (exit, text) = node.run(&name("look"), &inspector);
        assert_eq!(
            (exit.code, text.as_str()),
            (Some(0), "pause\nempty\nnone\n")
        );
        let web_exit = node.containers().wait(&name("web"), TIMEOUT).unwrap();
        assert_eq!(web_exit.unwrap().code, Some(128 + 15));

        node.start(&name("late"), &in_sandbox("exec /bin/sleep 3000"));
        assert!(sandbox.is_alive());
        // Removing the sandbox kills the pause process, which ends all containers in its pid namespace.
        node.containers().remove_sandbox(id).unwrap();
        let late_exit = node.containers().wait(&name("late"), TIMEOUT).unwrap();
        assert_eq!(late_exit.unwrap().code, Some(128 + 9));
        assert!(!sandbox.is_alive());
    }
}

#[test]
fn output_can_go_to_files() {
    let node = Node::new();
    let path = node.directory.path().join("output");
    let [stdout, stderr] = [(); 2].map(|()| fs::File::create(&path).unwrap().into());
    let output = Output::Files { stdout, stderr };
    let image = ImageConfig::default();
    let script = shell("echo straight");
    let started = node
        .containers()
        .start("plain", &image, &node.layers, &script, output);
    started.unwrap();
    node.containers().wait("plain", TIMEOUT).unwrap().unwrap();
    assert_eq!(fs::read_to_string(path).unwrap(), "straight\n");
    assert!(!node.containers().log("plain").unwrap().exists());
}

#[test]
fn a_container_does_not_run_without_its_app_armor_profile() {
    let description = ContainerDescription {
        command: vec!["true".to_owned()],
        app_armor: Some("not-loaded".to_owned()),
        ..ContainerDescription::default()
    };
    let node = Node::new();
    let failed = node.try_start("wrong", &ImageConfig::default(), &description);
    let text = failed.expect_err("the start must fail").to_string();
    assert!(text.contains("AppArmor profile not-loaded"), "{text}");
}
