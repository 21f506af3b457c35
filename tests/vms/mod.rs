//! [`Vms`]: machines with a network of their own, and one more for the operator. They are network namespaces, joined by a
//! bridge.
//!
//! Nodes run plain processes (`--runtime process`), so no machine's kernel is changed. Needs root.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::dev::{KAGERO, signal};

/// How many machines have the cluster's secret.
pub const MACHINES: usize = 3;
/// One more, which has a join token at most.
pub const WORKER: usize = MACHINES + 1;

/// The machines, numbered from 1. Dropping them ends their nodes.
pub struct Vms {
    files: TempDir,
    nodes: Vec<Child>,
}

/// The address of a machine.
pub fn address(machine: usize) -> String {
    format!("10.78.0.{machine}")
}

impl Vms {
    /// Machines without nodes.
    pub fn new() -> Self {
        let vms = Self {
            files: tempfile::tempdir().unwrap(),
            nodes: Vec::new(),
        };
        let operator = Self::space(0);
        let ip = |words: &str| run("ip", words);
        ip(&format!("netns add {operator}"));
        ip(&format!("-n {operator} link add hub type bridge"));
        ip(&format!("-n {operator} address add 10.78.0.254/24 dev hub"));
        ip(&format!("-n {operator} link set hub up"));
        for machine in 1..=WORKER {
            let (space, address) = (Self::space(machine), address(machine));
            ip(&format!("netns add {space}"));
            ip(&format!(
                "link add v{machine} netns {operator} type veth peer name eth0 netns {space}"
            ));
            ip(&format!("-n {operator} link set v{machine} master hub up"));
            ip(&format!("-n {space} address add {address}/24 dev eth0"));
            ip(&format!("-n {space} link set eth0 up"));
            ip(&format!("-n {space} link set lo up"));
        }
        vms
    }

    /// The network namespace of a machine, or of the operator (0). Several runs have different ones.
    fn space(machine: usize) -> String {
        let run = std::process::id();
        format!("kagero-{run}-{machine}")
    }

    /// A file of the operator.
    pub fn file(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    /// Runs a program on the operator's machine, with this kubeconfig.
    pub fn operator(&self, kubeconfig: &Path, program: &str, arguments: &[&str]) -> Output {
        Command::new("ip")
            .args(["netns", "exec", &Self::space(0), program])
            .args(arguments)
            .env("HOME", self.files.path())
            .env("KUBECONFIG", kubeconfig)
            .output()
            .unwrap()
    }

    /// Starts a node on each machine, with nothing but this secret and flags that a newcomer would use.
    pub fn start_all(&mut self, secret: &Path) {
        for machine in 1..=MACHINES {
            self.start(machine, "--secret", secret);
        }
    }

    /// Starts a node on the machine that has no secret.
    pub fn start_worker(&mut self, token: &Path) {
        self.start(WORKER, "--token", token);
    }

    fn start(&mut self, machine: usize, flag: &str, file: &Path) {
        let seeds = (1..=MACHINES).map(|one| format!("{}:7443", address(one)));
        let seeds: Vec<_> = seeds.collect();
        let name = format!("n{machine}");
        let log = fs::File::create(self.file(&format!("{name}.log"))).unwrap();
        let node = Command::new("ip")
            .args(["netns", "exec", &Self::space(machine), KAGERO, "run"])
            .args(["--name", &name, "--runtime", "process", "--die-with-parent"])
            .args(["--listen", &format!("{}:7443", address(machine))])
            .args(["--api", &format!("{}:6443", address(machine))])
            .args(["--seeds", &seeds.join(","), "--machine-id", &name])
            .arg(flag)
            .arg(file)
            .arg("--run-dir")
            .arg(self.file(&format!("{name}.run")))
            .arg("--data-dir")
            .arg(self.file(&format!("{name}.data")))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn();
        self.nodes.push(node.unwrap());
    }

    /// Takes all machines away at once, with their files.
    pub fn lose_all(&mut self) {
        for node in &self.nodes {
            signal(node.id(), Signal::KILL);
        }
        for mut node in self.nodes.drain(..) {
            node.wait().unwrap();
        }
        for machine in 1..=WORKER {
            self.wipe(machine);
        }
    }

    /// Takes the machine away that was started last, and starts it again without its files. No worker may have started yet.
    pub fn replace_last(&mut self, secret: &Path) {
        assert_eq!(self.nodes.len(), MACHINES);
        let mut node = self.nodes.pop().unwrap();
        signal(node.id(), Signal::KILL);
        node.wait().unwrap();
        self.wipe(MACHINES);
        self.start(MACHINES, "--secret", secret);
    }

    fn wipe(&self, machine: usize) {
        for kind in ["run", "data"] {
            let _ = fs::remove_dir_all(self.file(&format!("n{machine}.{kind}")));
        }
    }

    /// What a node logged.
    pub fn log(&self, machine: usize) -> String {
        fs::read_to_string(self.file(&format!("n{machine}.log"))).unwrap()
    }
}

impl Drop for Vms {
    fn drop(&mut self) {
        self.lose_all();
        for machine in 0..=WORKER {
            run("ip", &format!("netns delete {}", Self::space(machine)));
        }
    }
}

fn run(program: &str, words: &str) {
    let ran = Command::new(program)
        .args(words.split(' '))
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.success(), "{program} {words}: {errors}");
}
