//! What survives the death of the agent, and of the keeper.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests, with real processes that take real time"
)]

mod common;

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use common::{LONG, Node, shell};
use kagero_containers::{
    ContainerDescription, Containers, ImageConfig, Mount, MountSource, Output, SandboxDescription,
    Settings, State,
};
use rustix::mount::{MountFlags, UnmountFlags};
use rustix::process::{Pid, Signal, kill_process};

/// How long a test waits for what must not happen.
const SHORT: Duration = Duration::from_millis(300);

/// The variables that tell the agent below whose containers to start.
const AGENT: [&str; 3] = [
    "KAGERO_TEST_STATE",
    "KAGERO_TEST_CGROUP",
    "KAGERO_TEST_IMAGE",
];

/// Not a test: the agent that [`exit_codes_survive_the_agent`] kills.
#[test]
#[ignore = "another test starts it"]
fn agent() {
    let [state, cgroup, image] = AGENT.map(|name| std::env::var(name).unwrap());
    let settings = Settings {
        state: PathBuf::from(state),
        helper: vec![env!("CARGO_BIN_EXE_kagero-containers").into()],
        cgroup,
        runtime: None,
    };
    let containers = Containers::open(settings).unwrap();
    let layers: Vec<PathBuf> = image.split(':').map(PathBuf::from).collect();
    for number in 0..20 {
        let wanted = shell(&format!("echo begun; read word; echo $word; exit {number}"));
        let wanted = ContainerDescription {
            stdin: true,
            ..wanted
        };
        let id = format!("job-{number}");
        let image = ImageConfig::default();
        containers
            .start(&id, &image, &layers, &wanted, Output::Log)
            .unwrap();
    }
    println!("\nstarted");
    std::thread::sleep(LONG);
}

#[test]
fn exit_codes_survive_the_agent() {
    let node = Node::new();
    let image: Vec<String> = node
        .layers
        .iter()
        .map(|layer| layer.display().to_string())
        .collect();
    let values = [
        node.settings.state.display().to_string(),
        node.settings.cgroup.clone(),
        image.join(":"),
    ];
    let mut agent = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "agent", "--ignored", "--nocapture"])
        .envs(AGENT.into_iter().zip(values))
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut said = BufReader::new(agent.stdout.take().unwrap()).lines();
    assert!(
        said.any(|line| line.unwrap() == "started"),
        "the agent failed"
    );
    agent.kill().unwrap();
    agent.wait().unwrap();

    for number in 0..20 {
        let id = format!("job-{number}");
        let state = node.containers().state(&id).unwrap();
        assert!(matches!(state, Some(State::Running { .. })), "{state:?}");
        let input = node.containers().attach(&id, true).unwrap().stdin.unwrap();
        rustix::io::write(&input, b"go on\n").unwrap();
        drop(input);
        let exit = node.containers().wait(&id, LONG).unwrap().unwrap();
        assert_eq!(
            (exit.code, node.log_text(&id).as_str()),
            (Some(number), "begun\ngo on\n")
        );
    }
}

fn keeper_of(node: &Node) -> Pid {
    let state = node.settings.state.display().to_string();
    let words = ["keeper", &state, &node.settings.cgroup];
    let is_keeper = |pid: &i32| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let line = String::from_utf8_lossy(&line).into_owned();
        let found: Vec<&str> = line.split_terminator('\0').collect();
        found.ends_with(&words)
    };
    let all = fs::read_dir("/proc").unwrap();
    let mut pids = all.filter_map(|entry| entry.unwrap().file_name().to_str()?.parse().ok());
    Pid::from_raw(pids.find(is_keeper).expect("there is a keeper")).unwrap()
}

#[test]
fn containers_survive_the_keeper() {
    let node = Node::new();
    let shared = node.directory.path().join("shared");
    fs::create_dir(&shared).unwrap();
    let script = "echo before; until [ -e /shared/go ]; do sleep 0.02; done; echo after; exit 5";
    let wanted = ContainerDescription {
        mounts: vec![Mount {
            destination: "/shared".to_owned(),
            source: MountSource::Host(shared.clone()),
            read_only: true,
        }],
        ..shell(script)
    };
    node.start("lasting", &wanted);
    node.until_said("lasting", "before\n");
    let watch = node.containers().watch().unwrap();
    kill_process(keeper_of(&node), Signal::KILL).unwrap();
    assert_eq!(
        rustix::io::read(&watch, &mut [0; 8]),
        Ok(0),
        "the agent hears of it"
    );

    // The next request starts another one.
    drop(node.containers().watch().unwrap());
    let state = node.containers().state("lasting").unwrap();
    assert!(matches!(state, Some(State::Running { .. })), "{state:?}");
    fs::write(shared.join("go"), "").unwrap();
    let exit = node.containers().wait("lasting", LONG).unwrap().unwrap();
    assert_eq!(exit.code, None, "nobody saw it");
    assert_eq!(node.log_text("lasting"), "before\nafter\n");
}

#[test]
fn watcher_hears_of_each_end() {
    let node = Node::new();
    let watch = node.containers().watch().unwrap();
    for id in ["first", "second"] {
        node.run(id, &shell("true"));
    }
    for id in ["first\n", "second\n"] {
        let mut said = [0; 64];
        let length = rustix::io::read(&watch, &mut said).unwrap();
        assert_eq!(&said[..length], id.as_bytes());
    }
}

/// A small disk in the place of a directory, until this is dropped.
struct Disk(PathBuf);

impl Disk {
    fn at(directory: PathBuf) -> Self {
        fs::create_dir_all(&directory).unwrap();
        let size = Some(c"size=1m");
        rustix::mount::mount("disk", &directory, "tmpfs", MountFlags::empty(), size).unwrap();
        Self(directory)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        rustix::mount::unmount(&self.0, UnmountFlags::DETACH).unwrap();
    }
}

#[test]
fn ends_are_seen_on_a_full_disk() {
    let node = Node::new();
    let disk = Disk::at(node.settings.state.join("containers"));
    let wanted = ContainerDescription {
        stdin: true,
        ..shell("read word; exit 7")
    };
    for id in ["usual", "without-room"] {
        node.start(id, &wanted);
    }
    let filler = disk.0.join("usual/filler");
    fs::write(&filler, vec![0; 2 << 20]).expect_err("that is more than the disk has");
    // As on a file system that writes changed files elsewhere.
    let room = disk.0.join("without-room/exit.json.new");
    fs::remove_file(room).unwrap();
    fs::write(disk.0.join("usual/rest"), vec![0; 1 << 20]).expect_err("now it is full again");
    let end = |id: &str| {
        let input = node.containers().attach(id, true).unwrap().stdin.unwrap();
        rustix::io::write(&input, b"go on\n").unwrap();
    };
    end("usual");
    let exit = node.containers().wait("usual", LONG).unwrap();
    assert_eq!(exit.expect("it is seen at once").code, Some(7));
    end("without-room");
    let exit = node.containers().wait("without-room", SHORT).unwrap();
    assert_eq!(exit, None, "there is no room for it");
    fs::remove_file(filler).unwrap();
    let exit = node.containers().wait("without-room", LONG).unwrap();
    assert_eq!(exit.expect("it was kept meanwhile").code, Some(7));
    for id in ["usual", "without-room"] {
        node.containers().remove(id).unwrap();
    }
}

#[test]
fn after_a_reboot_containers_have_ended_their_logs_stay_and_sandboxes_are_gone() {
    let node = Node::new();
    let state = &node.settings.state;
    let description = SandboxDescription::default();
    node.containers()
        .create_sandbox("pod", &description)
        .unwrap();
    let State::Running { pid, .. } = node.start("old", &shell("echo before; exec sleep 3600"))
    else {
        panic!("it runs");
    };
    node.until_said("old", "before\n");
    let watch = node.containers().watch().unwrap();
    kill_process(keeper_of(&node), Signal::KILL).unwrap();
    assert_eq!(rustix::io::read(&watch, &mut [0; 8]), Ok(0));
    rustix::mount::unmount(state.join("sandboxes/pod/uts"), UnmountFlags::DETACH).unwrap();
    fs::write(state.join("boot"), "earlier").unwrap();

    // The process goes on. It stands for another one that has the same pid in the new boot.
    let containers = Containers::open(node.settings.clone()).unwrap();
    let found = containers.state("old").unwrap();
    kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    assert!(
        matches!(found, Some(State::Exited(exit)) if exit.code.is_none()),
        "{found:?}"
    );
    assert_eq!(node.log_text("old"), "before\n");
    assert!(!state.join("sandboxes/pod").exists());
}
