//! [`Machines`] runs each node of a cluster as a separate process (`kagero run`), and never restarts a node. A
//! [`Proxy`] can disconnect a node.
//!
//! This module does not use Docker. It also does not use `kagero dev`, because that command restarts killed nodes.

#![allow(
    dead_code,
    reason = "each suite is a crate of its own and uses a part of this"
)]
#![allow(clippy::unwrap_used, reason = "all of this is test code")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{Read, Write};
use std::net::Shutdown;
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::dev::ports::reserve_address;
use crate::dev::{KAGERO, NodeProcess, signal};

/// The process of one node.
pub struct Machine {
    pub name: String,
    /// The address of the node's API.
    pub api: String,
    child: Child,
}

impl Machine {
    /// The node's name, process id and API address, in the form that the helpers in `tests/dev` take.
    pub fn node_process(&self) -> NodeProcess {
        NodeProcess {
            name: self.name.clone(),
            pid: self.child.id(),
            api: self.api.clone(),
        }
    }

    /// Kills the node's process and the processes of its pods.
    pub fn kill(&mut self, pods: &[Value]) {
        signal(self.child.id(), Signal::KILL);
        self.child.wait().unwrap();
        let is_on_node = |pod: &&Value| pod["spec"]["nodeName"] == self.name.as_str();
        for pod in pods.iter().filter(is_on_node) {
            for pid in pids_of(pod) {
                signal(pid, Signal::KILL);
            }
        }
    }
}

/// The processes of a cluster, and their files. Dropping this value kills the remaining processes.
pub struct Machines {
    /// The nodes that were started, and not yet killed or stopped.
    pub running: Vec<Machine>,
    /// Environment variables of all nodes that are started from now on.
    pub variables: Vec<(String, String)>,
    seeds: Vec<String>,
    temp_dir: TempDir,
}

impl Machines {
    /// A cluster without nodes. `seeds` are the addresses at which each node will look for its peers.
    pub fn new(seeds: &[String]) -> Self {
        Self {
            running: Vec::new(),
            variables: Vec::new(),
            seeds: seeds.to_vec(),
            temp_dir: tempfile::tempdir().unwrap(),
        }
    }

    /// Starts a node that listens for its peers at `peer_address`.
    pub fn start(&mut self, name: &str, peer_address: &str, flags: &[&str]) {
        let api = reserve_address().to_string();
        let file = |extension: &str| self.temp_dir.path().join(format!("{name}.{extension}"));
        let log = fs::File::create(file("log")).unwrap();
        let child = Command::new(KAGERO)
            .args(["run", "--runtime", "process", "--die-with-parent"])
            .args(["--name", name, "--listen", peer_address, "--api", &api])
            .args(["--seeds", &self.seeds.join(",")])
            .args(["--machine-id", name, "--boot-id", name])
            .arg("--run-dir")
            .arg(file("run"))
            .arg("--data-dir")
            .arg(file("data"))
            .args(flags)
            .envs(self.variables.iter().cloned())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        self.running.push(Machine {
            name: name.to_owned(),
            api,
            child,
        });
    }

    /// The machine of this name.
    pub fn get(&self, name: &str) -> &Machine {
        let found = self.running.iter().find(|machine| machine.name == name);
        found.unwrap_or_else(|| panic!("there is no machine {name}"))
    }

    /// Kills a node. Also kills each pod in `pods` that runs on this node.
    pub fn kill(&mut self, name: &str, pods: &[Value]) {
        let index = self.running.iter().position(|m| m.name == name).unwrap();
        self.running.remove(index).kill(pods);
    }

    /// Stops a node with SIGTERM, as a service manager does; returns its exit code.
    pub fn stop(&mut self, name: &str) -> Option<i32> {
        let index = self.running.iter().position(|m| m.name == name).unwrap();
        let mut machine = self.running.remove(index);
        signal(machine.child.id(), Signal::TERM);
        machine.child.wait().unwrap().code()
    }

    /// The last lines that a node logged.
    pub fn log(&self, name: &str) -> String {
        let path = self.temp_dir.path().join(format!("{name}.log"));
        let text = fs::read_to_string(path).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(40)..].join("\n")
    }

    /// Prints the state and the log of each node, because the node that made a test fail is often not the one that the
    /// test asked.
    fn print_logs(&mut self) {
        for index in 0..self.running.len() {
            let state = match self.running[index].child.try_wait() {
                Ok(None) => "still runs".to_owned(),
                Ok(Some(status)) => format!("has ended ({status})"),
                Err(error) => format!("cannot be checked ({error})"),
            };
            let name = &self.running[index].name;
            eprintln!("== {name} {state}; its log:\n{}", self.log(name));
        }
    }

    /// The folders of PersistentVolumes on a node's disk.
    pub fn volume_folders(&self, name: &str) -> Vec<String> {
        let folders = self.temp_dir.path().join(format!("{name}.data/storage"));
        let entries = fs::read_dir(folders).into_iter().flatten().flatten();
        let names = entries.map(|entry| entry.file_name().into_string().unwrap());
        names.collect()
    }

    /// Runs `kubectl …` against the API of the node `api_node`.
    pub fn kubectl(&self, api_node: &str, arguments: &[&str]) -> Output {
        Command::new("kubectl")
            .args(["--server", &format!("http://{}", self.get(api_node).api)])
            .args(arguments)
            .env("HOME", self.temp_dir.path())
            .env_remove("KUBECONFIG")
            .output()
            .unwrap()
    }

    /// Runs `kubectl …`, which must succeed; returns its standard output.
    pub fn kubectl_ok(&self, api_node: &str, arguments: &[&str]) -> String {
        let output = self.kubectl(api_node, arguments);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "kubectl {arguments:?}: {errors}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs `kubectl get …` against a node's API; returns the listed objects.
    pub fn list(&self, api_node: &str, arguments: &[&str]) -> Vec<Value> {
        let arguments = [&["get", "-o", "json"], arguments].concat();
        let list: Value = serde_json::from_str(&self.kubectl_ok(api_node, &arguments)).unwrap();
        list["items"].as_array().unwrap().clone()
    }

    /// Runs `kagero …`; returns exit code, standard output and standard error.
    pub fn kagero(&self, arguments: &[&str]) -> (i32, String, String) {
        let output = Command::new(KAGERO)
            .args(arguments)
            .env("HOME", self.temp_dir.path())
            .output()
            .unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (
            output.status.code().unwrap(),
            text(output.stdout),
            text(output.stderr),
        )
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_logs();
        }
        for machine in &mut self.running {
            signal(machine.child.id(), Signal::KILL);
            // The process may have ended by itself.
            let _ = machine.child.wait();
        }
        for pid in pids_using_directory(self.temp_dir.path().to_str().unwrap()) {
            signal(pid, Signal::KILL);
        }
    }
}

/// Processes whose environment mentions this directory. Pods' processes match too, because the directory contains
/// their volumes.
fn pids_using_directory(directory: &str) -> BTreeSet<u32> {
    pids_with_environment_variable(|variable| {
        variable
            .windows(directory.len())
            .any(|part| part == directory.as_bytes())
    })
}

/// The processes of a pod. They are recognised by `HOSTNAME`, which is the pod's name.
pub fn pids_of(pod: &Value) -> BTreeSet<u32> {
    let hostname = format!("HOSTNAME={}", pod["metadata"]["name"].as_str().unwrap());
    pids_with_environment_variable(|variable| variable == hostname.as_bytes())
}

fn pids_with_environment_variable(is_match: impl Fn(&[u8]) -> bool) -> BTreeSet<u32> {
    let mut pids = BTreeSet::new();
    for entry in fs::read_dir("/proc").unwrap() {
        let entry = entry.unwrap();
        let pid = entry.file_name().to_str().and_then(|pid| pid.parse().ok());
        if let (Some(pid), Ok(environment)) = (pid, fs::read(entry.path().join("environ")))
            && pid != std::process::id()
            && environment.split(|byte| *byte == 0).any(&is_match)
        {
            pids.insert(pid);
        }
    }
    pids
}

/// The processes of several pods, by the pod's name.
pub fn pids_by_pod(pods: &[Value]) -> BTreeMap<String, BTreeSet<u32>> {
    let name = |pod: &Value| pod["metadata"]["name"].as_str().unwrap().to_owned();
    pods.iter().map(|pod| (name(pod), pids_of(pod))).collect()
}

#[expect(
    clippy::disallowed_types,
    reason = "tests are outside of the simulation"
)]
type Stream = std::net::TcpStream;

/// A proxy in front of a node's peer address. Between `cut` and `restore`, no peer reaches the node.
pub struct Proxy {
    pub address: String,
    is_cut: Arc<AtomicBool>,
    streams: Arc<Mutex<Vec<Stream>>>,
}

impl Proxy {
    /// Starts a proxy that forwards connections to `target`.
    #[expect(
        clippy::disallowed_types,
        clippy::disallowed_methods,
        reason = "tests are outside of the simulation"
    )]
    pub fn in_front_of(target: &str) -> Self {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Self {
            address: listener.local_addr().unwrap().to_string(),
            is_cut: Arc::default(),
            streams: Arc::default(),
        };
        let (is_cut, streams, target) = (
            proxy.is_cut.clone(),
            proxy.streams.clone(),
            target.to_owned(),
        );
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let mut streams = streams.lock().unwrap();
                // `Proxy::cut` takes the same lock, so it cannot miss a new connection.
                let server = (!is_cut.load(Ordering::SeqCst)).then(|| Stream::connect(&target));
                let Some(Ok(server)) = server else { continue };
                for (from, to) in [(&client, &server), (&server, &client)] {
                    let (from, to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                    std::thread::spawn(move || forward(from, to));
                }
                streams.extend([client, server]);
            }
        });
        proxy
    }

    /// Closes all connections and accepts no new ones.
    pub fn cut(&self) {
        let mut streams = self.streams.lock().unwrap();
        self.is_cut.store(true, Ordering::SeqCst);
        for stream in streams.drain(..) {
            // This connection may be closed already.
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// Lets connections through again.
    pub fn restore(&self) {
        self.is_cut.store(false, Ordering::SeqCst);
    }
}

/// Copies data until one of the streams closes, then closes both streams.
fn forward(mut from: Stream, mut to: Stream) {
    let mut bytes = [0; 16 << 10];
    loop {
        match from.read(&mut bytes) {
            Ok(count) if count > 0 && to.write_all(&bytes[..count]).is_ok() => {}
            _ => break,
        }
    }
    let _ = from.shutdown(Shutdown::Both);
    let _ = to.shutdown(Shutdown::Both);
}
