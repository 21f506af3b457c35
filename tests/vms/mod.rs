//! [`Vms`]: simulated machines for a cluster's nodes, and one more machine for the human operator. Each machine is a
//! network namespace, and a bridge connects the machines.
//!
//! Nodes start with the command of `deploy/kagero.service` and with `deploy/config.yaml`, but without systemd; the
//! script `tests/three-machines` covers systemd. Pods are plain processes (`--runtime process`), so the kernel's
//! settings are not changed. This module needs root privileges.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::dev::{KAGERO, signal, until};

const SYSTEMD_UNIT: &str = include_str!("../../deploy/kagero.service");
const CONFIG: &str = include_str!("../../deploy/config.yaml");

/// Killed processes must be gone within this time.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The number of members. A member is a node that has the cluster's secret and a replica of the cluster's state.
pub const MEMBER_COUNT: usize = 3;
/// The machine number of the worker, a node that only runs pods. It never gets the secret, only a join token.
pub const WORKER: usize = MEMBER_COUNT + 1;

/// The machine number of the operator.
const OPERATOR: usize = 0;

/// The machines. Those that run nodes are numbered from 1. Dropping this value kills all their processes.
pub struct Vms {
    temp_dir: TempDir,
    nodes: Vec<Child>,
}

/// The address of a machine.
pub fn address(machine: usize) -> String {
    format!("10.78.0.{machine}")
}

impl Vms {
    /// Creates the machines and their network. Starts no nodes.
    pub fn new() -> Self {
        let vms = Self {
            temp_dir: tempfile::tempdir().unwrap(),
            nodes: Vec::new(),
        };
        let operator = Self::namespace(OPERATOR);
        let ip = |arguments: &str| run("ip", arguments);
        ip(&format!("netns add {operator}"));
        ip(&format!("-n {operator} link add hub type bridge"));
        ip(&format!("-n {operator} address add 10.78.0.254/24 dev hub"));
        ip(&format!("-n {operator} link set hub up"));
        for machine in 1..=WORKER {
            let (namespace, address) = (Self::namespace(machine), address(machine));
            ip(&format!("netns add {namespace}"));
            ip(&format!(
                "link add v{machine} netns {operator} type veth peer name eth0 netns {namespace}"
            ));
            ip(&format!("-n {operator} link set v{machine} master hub up"));
            ip(&format!("-n {namespace} address add {address}/24 dev eth0"));
            ip(&format!("-n {namespace} link set eth0 up"));
            ip(&format!("-n {namespace} link set lo up"));
        }
        vms
    }

    /// The network namespace of a machine. The names differ between test runs.
    fn namespace(machine: usize) -> String {
        let test_pid = std::process::id();
        format!("kagero-{test_pid}-{machine}")
    }

    /// The path of a file on the operator's machine.
    pub fn file(&self, name: &str) -> PathBuf {
        self.temp_dir.path().join(name)
    }

    /// Runs a program on the operator's machine, with this kubeconfig.
    pub fn run_as_operator(&self, kubeconfig: &Path, program: &str, arguments: &[&str]) -> Output {
        Command::new("ip")
            .args(["netns", "exec", &Self::namespace(OPERATOR), program])
            .args(arguments)
            .env("HOME", self.temp_dir.path())
            .env("KUBECONFIG", kubeconfig)
            .output()
            .unwrap()
    }

    /// Starts a node on each machine except the worker. The nodes get only this secret and the basic settings.
    pub fn start_members(&mut self, secret: &Path) {
        for machine in 1..=MEMBER_COUNT {
            self.start(machine, Some(secret));
        }
    }

    /// Starts the worker's node. The join token is passed in the same way as with systemd's `LoadCredential`.
    pub fn start_worker(&mut self, token: &Path) {
        let credentials = self.machine_file(WORKER, "credentials");
        fs::create_dir_all(&credentials).unwrap();
        fs::copy(token, credentials.join("kagero-token")).unwrap();
        self.start(WORKER, None);
    }

    /// The path of a machine's file or folder.
    fn machine_file(&self, machine: usize, name: &str) -> PathBuf {
        self.file(&format!("n{machine}.{name}"))
    }

    /// Writes a copy of `deploy/config.yaml` with this machine's settings; returns the path of the copy.
    fn write_config(&self, machine: usize, secret: Option<&Path>) -> PathBuf {
        let seeds = (1..=MEMBER_COUNT).map(|seed| format!("{}:7443", address(seed)));
        let mut config: Value = serde_yaml_ng::from_str(CONFIG).unwrap();
        let settings = json!({
            "name": format!("n{machine}"),
            "listen": format!("{}:7443", address(machine)),
            "api": format!("{}:6443", address(machine)),
            "seeds": seeds.collect::<Vec<_>>(),
            "secret": secret,
            "runtime": "process",
            "run-dir": self.machine_file(machine, "run"),
            "data-dir": self.machine_file(machine, "data"),
        });
        json_patch::merge(&mut config, &settings);
        let file = self.machine_file(machine, "config.yaml");
        fs::write(&file, serde_yaml_ng::to_string(&config).unwrap()).unwrap();
        file
    }

    /// Runs the command of `deploy/kagero.service`, with this machine's paths.
    fn start(&mut self, machine: usize, secret: Option<&Path>) {
        let config = self.write_config(machine, secret);
        let command = SYSTEMD_UNIT
            .lines()
            .find_map(|line| line.strip_prefix("ExecStart="));
        let command = command.unwrap().split(' ').map(|word| match word {
            "/usr/local/bin/kagero" => KAGERO,
            "/etc/kagero/config.yaml" => config.to_str().unwrap(),
            _ => word,
        });
        let log = fs::File::create(self.machine_file(machine, "log")).unwrap();
        let node = Command::new("ip")
            .args(["netns", "exec", &Self::namespace(machine)])
            .args(command)
            .args(["--die-with-parent", "--machine-id", &format!("n{machine}")])
            .env(
                "CREDENTIALS_DIRECTORY",
                self.machine_file(machine, "credentials"),
            )
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn();
        self.nodes.push(node.unwrap());
    }

    /// Kills the processes of all machines at once, and removes the machines' files.
    pub fn kill_all(&mut self) {
        for node in &self.nodes {
            signal(node.id(), Signal::KILL);
        }
        for mut node in self.nodes.drain(..) {
            node.wait().unwrap();
        }
        for machine in 1..=WORKER {
            self.wipe_machine(machine);
        }
    }

    /// Kills the processes of the last member's machine, removes its files, and starts its node again. Must not be
    /// called after the worker has started.
    pub fn replace_last_member(&mut self, secret: &Path) {
        assert_eq!(self.nodes.len(), MEMBER_COUNT);
        let mut node = self.nodes.pop().unwrap();
        signal(node.id(), Signal::KILL);
        node.wait().unwrap();
        self.wipe_machine(MEMBER_COUNT);
        self.start(MEMBER_COUNT, Some(secret));
    }

    /// Kills the processes that outlive a machine's node: the pods, and the helper process that is their parent. Then
    /// removes the machine's files.
    fn wipe_machine(&self, machine: usize) {
        until("the machine has no processes", EXIT_TIMEOUT, || {
            let pids = run("ip", &format!("netns pids {}", Self::namespace(machine)));
            for pid in pids.lines() {
                signal(pid.parse().unwrap(), Signal::KILL);
            }
            pids.is_empty().then_some(()).ok_or(pids)
        });
        for folder in ["run", "data", "credentials"] {
            let _ = fs::remove_dir_all(self.machine_file(machine, folder));
        }
    }

    /// What a node logged.
    pub fn log(&self, machine: usize) -> String {
        fs::read_to_string(self.machine_file(machine, "log")).unwrap()
    }
}

impl Drop for Vms {
    fn drop(&mut self) {
        self.kill_all();
        for machine in OPERATOR..=WORKER {
            run("ip", &format!("netns delete {}", Self::namespace(machine)));
        }
    }
}

/// Runs a program, which must succeed, and returns its standard output.
fn run(program: &str, arguments: &str) -> String {
    let output = Command::new(program)
        .args(arguments.split(' '))
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {arguments}: {errors}");
    String::from_utf8(output.stdout).unwrap()
}
