//! Tests that containers and exit codes survive when the agent or the keeper is killed.
//!
//! The agent is the node's main process, which asks for containers to be started and removed. The keeper is a separate
//! process. It is the parent of all containers, and records their logs and exit codes.

#![allow(
    clippy::disallowed_methods,
    reason = "tests, with real processes that take real time"
)]

use std::fs;
use std::io::{BufRead, BufReader, Lines};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use kagero_containers::{
    ContainerDescription, Containers, ImageConfig, Mount, MountSource, Output, SandboxDescription,
    Settings, State,
};
use rustix::mount::{MountFlags, UnmountFlags};
use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process, prlimit};

use crate::common::{Node, TIMEOUT, shell};

/// How long a test waits to confirm that an event does not happen.
const NO_EVENT_TIMEOUT: Duration = Duration::from_millis(300);

/// The environment variables that pass the node's settings to an `Agent` process.
const AGENT_ENV: [&str; 3] = [
    "KAGERO_TEST_STATE",
    "KAGERO_TEST_CGROUP",
    "KAGERO_TEST_IMAGE",
];

/// An agent process, which runs one of the ignored tests of this file. Dropping this value kills the process.
struct Agent {
    process: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Agent {
    fn start(node: &Node, test_name: &str) -> Self {
        let values = [
            node.settings.state.clone().into(),
            node.settings.cgroup.clone().into(),
            std::env::join_paths(&node.layers).unwrap(),
        ];
        let mut process = Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                &format!("keeper::{test_name}"),
                "--ignored",
                "--nocapture",
            ])
            .envs(AGENT_ENV.into_iter().zip(values))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(process.stdout.take().unwrap()).lines();
        Self { process, output }
    }

    fn wait_for_output(&mut self, word: &str) {
        assert!(
            self.output.any(|line| line.unwrap() == word),
            "the agent failed"
        );
    }

    /// Called in the agent's process. Opens the node's containers, and returns them with the image's layers.
    fn open_containers() -> (Containers, Vec<PathBuf>) {
        let [state, cgroup, image] = AGENT_ENV.map(|name| std::env::var(name).unwrap());
        let settings = Settings {
            state: PathBuf::from(state),
            helper: vec![env!("CARGO_BIN_EXE_kagero-containers").into()],
            cgroup,
            runtime: None,
        };
        let layers = std::env::split_paths(&image).collect();
        (Containers::open(settings).unwrap(), layers)
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

/// Not a test: the agent that [`exit_codes_are_recorded_after_the_agent_is_killed`] kills.
#[test]
#[ignore = "another test starts it"]
fn agent() {
    let (containers, layers) = Agent::open_containers();
    for number in 0..20 {
        let container = shell(&format!("echo begun; read word; echo $word; exit {number}"));
        let container = ContainerDescription {
            stdin: true,
            ..container
        };
        let id = format!("job-{number}");
        let image = ImageConfig::default();
        containers
            .start(&id, &image, &layers, &container, Output::Log)
            .unwrap();
    }
    println!("\nstarted");
    std::thread::sleep(TIMEOUT);
}

#[test]
fn exit_codes_are_recorded_after_the_agent_is_killed() {
    let node = Node::new();
    Agent::start(&node, "agent").wait_for_output("started");

    for number in 0..20 {
        let id = format!("job-{number}");
        let state = node.containers().state(&id).unwrap();
        assert!(matches!(state, Some(State::Running { .. })), "{state:?}");
        let stdin_once = true;
        let input = node
            .containers()
            .attach(&id, stdin_once)
            .unwrap()
            .stdin
            .unwrap();
        rustix::io::write(&input, b"go on\n").unwrap();
        drop(input);
        let exit = node.containers().wait(&id, TIMEOUT).unwrap().unwrap();
        assert_eq!(
            (exit.code, node.log_text(&id).as_str()),
            (Some(number), "begun\ngo on\n")
        );
    }
}

/// Starts a pod, or completes an interrupted start, as a restarted agent would. The pod's container, `job`, adds a line
/// to the file `runs` beside the layers, and exits with code 7.
fn start_pod(containers: &Containers, layers: &[PathBuf]) {
    let sandbox = containers.sandbox("pod").unwrap().unwrap_or_else(|| {
        let description = SandboxDescription::default();
        containers.create_sandbox("pod", &description).unwrap()
    });
    match containers
        .list()
        .unwrap()
        .first()
        .map(|container| &container.state)
    {
        Some(State::Created) => {
            let log = containers.log("job").unwrap();
            assert!(!log.exists(), "the keeper must not have started the job");
            containers.remove("job").unwrap();
        }
        Some(_) => return,
        None => {}
    }
    let container = ContainerDescription {
        namespaces: sandbox.namespaces(),
        mounts: vec![Mount::new(
            "/runs",
            MountSource::Host(layers[0].with_file_name("runs")),
            false,
        )],
        ..shell("echo ran >>/runs; echo done; exit 7")
    };
    let image = ImageConfig::default();
    let started = containers.start("job", &image, layers, &container, Output::Log);
    started.unwrap();
}

/// Removes the pod's containers and sandbox. Checks that no listed container or sandbox is half removed.
fn remove_pod(containers: &Containers) {
    for container in containers.list().unwrap() {
        let has_code = matches!(container.state, State::Exited(exit) if exit.code == Some(7));
        assert!(has_code, "{container:?}");
        containers.remove(&container.id).unwrap();
    }
    for sandbox in containers.sandboxes().unwrap() {
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
        let network = sandbox.network().unwrap();
        assert!(mounts.contains(network.to_str().unwrap()), "{sandbox:?}");
        containers.remove_sandbox(&sandbox.id).unwrap();
    }
}

/// Not a test: an agent that [`an_agent_may_be_killed_at_any_step`] kills.
#[test]
#[ignore = "another test starts it"]
fn starting_agent() {
    let (containers, layers) = Agent::open_containers();
    println!("\nbegun");
    start_pod(&containers, &layers);
    println!("done");
}

/// Not a test: the second agent that [`an_agent_may_be_killed_at_any_step`] kills.
#[test]
#[ignore = "another test starts it"]
fn removing_agent() {
    let (containers, _) = Agent::open_containers();
    println!("\nbegun");
    remove_pod(&containers);
    println!("done");
}

/// The first round measures how long the agent needs. Each later round kills the agent at another moment within that
/// time. On a busy machine the kills interrupt different steps, but the test is still valid.
#[test]
fn an_agent_may_be_killed_at_any_step() {
    const KILLS: u32 = 24;
    let node = Node::new();
    let (state_dir, runs_file) = (&node.settings.state, node.directory.path().join("runs"));
    let (mut start_duration, mut remove_duration) = (Duration::ZERO, Duration::ZERO);
    for round in 0..=KILLS {
        let kill_and_reopen = |name: &str, duration: &mut Duration| {
            let mut agent = Agent::start(&node, name);
            agent.wait_for_output("begun");
            if round == 0 {
                let start = Instant::now();
                agent.wait_for_output("done");
                *duration = start.elapsed();
            } else {
                std::thread::sleep(*duration * round / KILLS);
            }
            drop(agent);
            Containers::open(node.settings.clone()).unwrap()
        };
        fs::write(&runs_file, "").unwrap();
        let containers = kill_and_reopen("starting_agent", &mut start_duration);
        start_pod(&containers, &node.layers);
        let exit = containers.wait("job", TIMEOUT).unwrap().unwrap();
        assert_eq!((exit.code, &*node.log_text("job")), (Some(7), "done\n"));
        assert_eq!(
            fs::read_to_string(&runs_file).unwrap(),
            "ran\n",
            "the job ran once"
        );

        remove_pod(&kill_and_reopen("removing_agent", &mut remove_duration));
        for folder in ["containers", "sandboxes"] {
            assert_eq!(state_dir.join(folder).read_dir().unwrap().count(), 0);
        }
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
        assert!(!mounts.contains(state_dir.join("sandboxes").to_str().unwrap()));
        for hierarchy in ["", "cpu", "cpuacct", "memory", "pids", "devices"] {
            let cgroup_dir = format!("/sys/fs/cgroup/{hierarchy}{}/job", node.settings.cgroup);
            assert!(!Path::new(&cgroup_dir).exists(), "{cgroup_dir}");
        }
    }
}

/// The keeper is the last process that the kernel kills when memory is short. The keeper also has a high limit of open
/// files. A container must get its own OOM score and its own limit of open files.
#[test]
fn a_container_does_not_inherit_the_keepers_score_and_limits() {
    const SCRIPT: &str = "cat /proc/self/oom_score_adj; [ $(ulimit -n) -gt 2000 ] && echo more";
    let node = Node::new();
    let keeper = keeper_pid(&node);
    // Even root may lack the right to lower an OOM score, so give the keeper a higher score than the container.
    let score_file = format!("/proc/{}/oom_score_adj", keeper.as_raw_nonzero());
    fs::write(score_file, "900").unwrap();
    let open_files_limit = Rlimit {
        current: Some(2_000),
        maximum: Some(4_000),
    };
    prlimit(Some(keeper), Resource::Nofile, open_files_limit).unwrap();
    let container = ContainerDescription {
        oom_score: 800,
        ..shell(&format!("{SCRIPT}; exec sleep 100"))
    };
    node.start("web", &container);
    node.wait_for_output("web", "800\nmore\n");
    assert_eq!(node.exec("web", SCRIPT), "800\nmore\n");
}

fn keeper_pid(node: &Node) -> Pid {
    let state = node.settings.state.display().to_string();
    let expected_args = ["keeper", &state, &node.settings.cgroup];
    let is_keeper = |pid: &i32| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let line = String::from_utf8_lossy(&line).into_owned();
        let args: Vec<&str> = line.split_terminator('\0').collect();
        args.ends_with(&expected_args)
    };
    let entries = fs::read_dir("/proc").unwrap();
    let mut pids = entries.filter_map(|entry| entry.unwrap().file_name().to_str()?.parse().ok());
    Pid::from_raw(pids.find(is_keeper).expect("there is a keeper")).unwrap()
}

#[test]
fn containers_keep_running_when_the_keeper_is_killed() {
    let node = Node::new();
    let shared = node.directory.path().join("shared");
    fs::create_dir(&shared).unwrap();
    let script = "echo before; until [ -e /shared/go ]; do sleep 0.02; done; echo after; exit 5";
    let container = ContainerDescription {
        mounts: vec![Mount::new(
            "/shared",
            MountSource::Host(shared.clone()),
            true,
        )],
        ..shell(script)
    };
    node.start("lasting", &container);
    node.wait_for_output("lasting", "before\n");
    let watch = node.containers().watch().unwrap();
    kill_process(keeper_pid(&node), Signal::KILL).unwrap();
    assert_eq!(
        rustix::io::read(&watch, &mut [0; 8]),
        Ok(0),
        "the watch ends when the keeper dies"
    );

    // The next request starts a new keeper.
    drop(node.containers().watch().unwrap());
    let state = node.containers().state("lasting").unwrap();
    assert!(matches!(state, Some(State::Running { .. })), "{state:?}");
    fs::write(shared.join("go"), "").unwrap();
    let exit = node.containers().wait("lasting", TIMEOUT).unwrap().unwrap();
    assert_eq!(exit.code, None, "the new keeper cannot read the exit code");
    assert_eq!(node.log_text("lasting"), "before\nafter\n");
}

#[test]
fn a_watcher_is_notified_of_each_exit() {
    let node = Node::new();
    let watch = node.containers().watch().unwrap();
    for id in ["first", "second"] {
        node.run(id, &shell("true"));
    }
    for id in ["first\n", "second\n"] {
        let mut output = [0; 64];
        let length = rustix::io::read(&watch, &mut output).unwrap();
        assert_eq!(&output[..length], id.as_bytes());
    }
}

/// A small disk that is mounted over a directory until this is dropped.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn at(directory: PathBuf) -> Self {
        fs::create_dir_all(&directory).unwrap();
        let size = Some(c"size=1m");
        rustix::mount::mount("disk", &directory, "tmpfs", MountFlags::empty(), size).unwrap();
        Self(directory)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        rustix::mount::unmount(&self.0, UnmountFlags::DETACH).unwrap();
    }
}

#[test]
fn exits_are_recorded_on_a_full_disk() {
    let node = Node::new();
    let disk = SmallDisk::at(node.settings.state.join("containers"));
    let container = ContainerDescription {
        stdin: true,
        ..shell("read word; exit 7")
    };
    for id in ["usual", "without-room"] {
        node.start(id, &container);
    }
    let filler = disk.0.join("usual/filler");
    fs::write(&filler, vec![0; 2 << 20]).expect_err("the filler is larger than the disk");
    // The keeper reserves space for each exit file. Remove one reservation, to simulate a copy-on-write file system,
    // where reserving space does not help.
    let reserved_file = disk.0.join("without-room/exit.json.new");
    fs::remove_file(reserved_file).unwrap();
    fs::write(disk.0.join("usual/rest"), vec![0; 1 << 20]).expect_err("the disk is full again");
    let make_exit = |id: &str| {
        let stdin_once = true;
        let input = node
            .containers()
            .attach(id, stdin_once)
            .unwrap()
            .stdin
            .unwrap();
        rustix::io::write(&input, b"go on\n").unwrap();
    };
    make_exit("usual");
    let exit = node.containers().wait("usual", TIMEOUT).unwrap();
    assert_eq!(exit.expect("the exit is recorded").code, Some(7));
    make_exit("without-room");
    let exit = node
        .containers()
        .wait("without-room", NO_EVENT_TIMEOUT)
        .unwrap();
    assert_eq!(exit, None, "the exit file cannot be written yet");
    fs::remove_file(filler).unwrap();
    let exit = node.containers().wait("without-room", TIMEOUT).unwrap();
    assert_eq!(exit.expect("the keeper retries the write").code, Some(7));
    for id in ["usual", "without-room"] {
        node.containers().remove(id).unwrap();
    }
}

#[test]
fn a_reboot_ends_containers_and_removes_sandboxes_but_keeps_logs() {
    let node = Node::new();
    let state = &node.settings.state;
    let description = SandboxDescription::default();
    node.containers()
        .create_sandbox("pod", &description)
        .unwrap();
    let State::Running { pid, .. } = node.start("old", &shell("echo before; exec sleep 3600"))
    else {
        panic!("the container is not running");
    };
    node.wait_for_output("old", "before\n");
    // Simulate a reboot: the keeper is gone, the sandbox's namespace is unmounted, and the recorded boot id differs.
    let watch = node.containers().watch().unwrap();
    kill_process(keeper_pid(&node), Signal::KILL).unwrap();
    assert_eq!(rustix::io::read(&watch, &mut [0; 8]), Ok(0));
    rustix::mount::unmount(state.join("sandboxes/pod/uts"), UnmountFlags::DETACH).unwrap();
    fs::write(state.join("boot"), "earlier").unwrap();

    // The container's process is still running. It simulates an unrelated process that has the same pid in the new
    // boot.
    let containers = Containers::open(node.settings.clone()).unwrap();
    let container_state = containers.state("old").unwrap();
    kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    assert!(
        matches!(container_state, Some(State::Exited(exit)) if exit.code.is_none()),
        "{container_state:?}"
    );
    assert_eq!(node.log_text("old"), "before\n");
    assert!(!state.join("sandboxes/pod").exists());
}

#[test]
fn no_record_that_a_power_cut_has_torn_keeps_containers_from_starting() {
    let tears: [fn(&mut Vec<u8>); 3] = [
        Vec::clear,
        |bytes| bytes.truncate(bytes.trim_ascii_end().len() / 2),
        |bytes| bytes.fill(0),
    ];
    let node = Node::new();
    let state = &node.settings.state;
    node.run("whole", &shell("exit 3"));
    for tear in tears {
        for (file, expected) in [
            ("config.json", &[Some(3)][..]),
            ("plan.json", &[Some(7), Some(3)]),
            ("process.json", &[Some(7), Some(3)]),
            ("exit.json", &[None, Some(3)]),
        ] {
            node.run("torn", &shell("exit 7"));
            let path = state.join("containers/torn").join(file);
            let mut bytes = fs::read(&path).unwrap();
            tear(&mut bytes);
            fs::write(path, bytes).unwrap();

            let containers = open_after_boot(&node);
            let codes = containers
                .list()
                .unwrap()
                .into_iter()
                .map(|one| match one.state {
                    State::Exited(exit) => exit.code,
                    other => panic!("{file}: {other:?}"),
                });
            assert_eq!(codes.collect::<Vec<_>>(), expected, "{file}");
            containers.remove("torn").unwrap();
        }
    }
}

fn open_after_boot(node: &Node) -> Containers {
    let watch = node.containers().watch().unwrap();
    kill_process(keeper_pid(node), Signal::KILL).unwrap();
    assert_eq!(rustix::io::read(&watch, &mut [0; 8]), Ok(0));
    // A dying keeper may still accept a connection.
    fs::remove_file(node.settings.state.join("keeper.sock")).unwrap();
    fs::write(node.settings.state.join("boot"), "").unwrap();
    Containers::open(node.settings.clone()).unwrap()
}

#[test]
fn after_a_boot_whatever_cannot_be_understood_is_discarded() {
    let node = Node::new();
    let state = &node.settings.state;
    node.run("whole", &shell("exit 3"));
    for file in ["config.json", "plan.json", "process.json", "exit.json"] {
        node.run(file, &shell("exit 7"));
        fs::write(state.join("containers").join(file).join(file), "17").unwrap();
    }
    let error = Containers::open(node.settings.clone()).unwrap_err();
    assert!(error.to_string().contains("config.json"), "{error}");
    for stray in ["containers/stray", "sandboxes/stray"] {
        fs::write(state.join(stray), "").unwrap();
    }
    let containers = open_after_boot(&node);
    let ids = containers.list().unwrap().into_iter().map(|one| one.id);
    assert_eq!(ids.collect::<Vec<_>>(), ["whole"]);
    assert!(containers.sandboxes().unwrap().is_empty());
    assert_eq!(node.run("stray", &shell("exit 4")).0.code, Some(4));
}

#[test]
fn damage_within_a_boot_leaves_no_container_running_unseen() {
    let node = Node::new();
    let state = &node.settings.state;
    let running = node.start("whole", &shell("exec sleep 3600"));
    let files = ["config.json", "process.json"];
    for file in files {
        node.start(file, &shell("exec sleep 3600"));
        fs::write(state.join("containers").join(file).join(file), "").unwrap();
    }
    fs::remove_file(state.join("boot")).unwrap();
    let containers = Containers::open(node.settings.clone()).unwrap();
    assert_eq!(containers.state("whole").unwrap(), Some(running));
    for id in files {
        assert!(containers.pids(id).unwrap().is_empty(), "{id}");
    }
}
