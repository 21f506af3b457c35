//! [`Process`]: the `kagero run` process of one machine. It can be started, killed and signalled. Each process is a new
//! "incarnation" of its node: it has a Raft identity of its own, which it writes to its log.
//!
//! There is no supervisor, because `testbed.rs` decides when a process is restarted.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};

use super::network::{address, machine_name};
use crate::world::API_PORT;

const PEER_PORT: u16 = 7443;
/// The number of seed nodes, which a starting node contacts to find the cluster. The first machines are the seed nodes.
const SEED_NODE_COUNT: usize = 3;
/// The name of the file with the cluster's secret, in the run's directory.
pub(super) const SECRET_FILE: &str = "secret";
/// The message of the log line that contains the Raft identity.
const INCARNATION_LOG_MESSAGE: &str = "incarnation starts";

/// A process that was started and is not known to have exited.
#[derive(Debug)]
pub(super) struct Process {
    child: Child,
    log_path: PathBuf,
    /// The Raft identity, once it has been found in the log.
    incarnation: Option<String>,
}

/// What a process needs to start.
#[derive(Clone, Copy, Debug)]
pub(super) struct StartOptions<'a> {
    /// The path of the `kagero` program.
    pub(super) kagero: &'a Path,
    /// The directory for the process's files and its log.
    pub(super) run_directory: &'a Path,
    /// Number of the machine, from 1.
    pub(super) machine_number: usize,
    /// How often the machine has rebooted. It is part of the boot id.
    pub(super) boot_count: usize,
    /// How many processes have been started on this machine, including this one. It is part of the log's name.
    pub(super) start_count: usize,
}

impl Process {
    /// Starts a process in its machine's namespace.
    pub(super) fn start(options: &StartOptions<'_>) -> Result<Self> {
        let StartOptions {
            kagero,
            run_directory,
            machine_number,
            boot_count,
            start_count,
        } = options;
        let name = machine_name(*machine_number);
        let log_path = run_directory.join(format!("{name}-{start_count}.log"));
        let seeds = (1..=SEED_NODE_COUNT).map(|seed| format!("{}:{PEER_PORT}", address(seed)));
        let seeds: Vec<String> = seeds.collect();
        let endpoint = |port: u16| format!("{}:{port}", address(*machine_number));
        let child = Command::new("ip")
            .args(["netns", "exec", &name])
            .arg(kagero)
            .args(["run", "--runtime", "process"])
            .arg("--secret")
            .arg(run_directory.join(SECRET_FILE))
            .args(["--name", &name, "--machine-id", &name])
            .args(["--boot-id", &format!("{name}-{boot_count}")])
            .args([
                "--listen",
                &endpoint(PEER_PORT),
                "--api",
                &endpoint(API_PORT),
            ])
            .args(["--seeds", &seeds.join(",")])
            .arg("--run-dir")
            .arg(run_directory.join(format!("{name}.run")))
            .arg("--data-dir")
            .arg(run_directory.join(format!("{name}.data")))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log_path)?)
            .spawn()
            .context("cannot start a machine's process")?;
        Ok(Self {
            child,
            log_path,
            incarnation: None,
        })
    }

    /// The process's Raft identity; `None` until the process has logged it.
    pub(super) fn incarnation(&mut self) -> Result<Option<&str>> {
        if self.incarnation.is_none() {
            self.incarnation = parse_incarnation(&self.log()?);
        }
        Ok(self.incarnation.as_deref())
    }

    /// Reads the process's log.
    pub(super) fn log(&self) -> Result<String> {
        let bytes = fs::read(&self.log_path).context("cannot read the process's log")?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Sends a signal to the process. Does nothing if the process is already dead.
    pub(super) fn signal(&self, signal: Signal) -> Result<()> {
        let id = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw);
        let id = id.context("the process has no valid id")?;
        match kill_process(id, signal) {
            Err(error) if error != rustix::io::Errno::SRCH => {
                Err(error).context("cannot signal the process")
            }
            _ => Ok(()),
        }
    }

    /// Kills the process and waits until it has exited.
    pub(super) fn kill(mut self) -> Result<()> {
        self.signal(Signal::KILL)?;
        self.child.wait().context("cannot wait for the process")?;
        Ok(())
    }

    /// The process's exit status, if the process has ended.
    pub(super) fn exit_status(&mut self) -> Result<Option<ExitStatus>> {
        self.child.try_wait().context("cannot wait for the process")
    }
}

/// Finds the Raft identity in a log. The log must not contain terminal colour codes.
fn parse_incarnation(log: &str) -> Option<String> {
    let line = log
        .lines()
        .find(|line| line.contains(INCARNATION_LOG_MESSAGE))?;
    let (_, id) = line.split_once(" id=")?;
    id.split_whitespace().next().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_raft_identity_is_parsed_from_the_log() {
        let log = "2026-11-22T05:56:53Z  INFO kagero::cli::run: starting name=n1 runtime=\"process\"\n\
                   2026-11-22T05:56:53Z  INFO kagero_assembly: incarnation starts name=\"n1\" id=f4cf09d8ca0b6127 address=\"x\"\n";
        assert_eq!(parse_incarnation(log).as_deref(), Some("f4cf09d8ca0b6127"));
        assert_eq!(parse_incarnation(""), None);
    }
}
