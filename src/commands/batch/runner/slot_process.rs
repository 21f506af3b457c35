//! [`SlotProcess`]: the parent's handle of a [slot](super::slot)'s process.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::Stdio;
use std::{fmt, io};

use anyhow::{Context, anyhow};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::process::{Child, Command};

use super::channel::Channel;
use super::slot::{Answer, Brief, Duty};
use super::{SUBCOMMAND, install};
use crate::protocol::{Case, Outcome, Setup};

/// The slot's process ended while it had work. Its case may be the cause.
#[derive(Debug)]
pub struct Killed;

impl fmt::Display for Killed {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("the process that kept it was killed, probably for lack of memory")
    }
}

/// When it is dropped, the slot kills its case and ends.
pub struct SlotProcess {
    channel: Channel,
    process: Child,
}

impl SlotProcess {
    /// `work` holds the unpacked bundle.
    pub async fn start(setup: &Setup, work: &Path, duty: Duty) -> anyhow::Result<Self> {
        let mut command = if setup.has_image {
            let [loader, arguments @ ..] = install::launcher();
            let mut command = Command::new(loader);
            command.args(arguments);
            command
        } else {
            Command::new(std::env::current_exe()?)
        };
        let is_guarded = setup.is_local && cfg!(target_os = "linux");
        let step = if is_guarded { "guard" } else { "slot" };
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        // In a group of its own it outlives Ctrl-C, and can clean up.
        let process = command
            .args([SUBCOMMAND, step])
            .current_dir(work)
            .process_group(0)
            .stdin(OwnedFd::from(theirs))
            .stdout(Stdio::null())
            .spawn()
            .context("starting a slot; try fewer --slots")?;
        drop(command);
        let mut channel = Channel::new(ours)?;
        let setup = setup.clone();
        channel.send(Brief { setup, duty }).await?;
        Ok(Self { channel, process })
    }

    /// Runs one case. A case that fails is an outcome; an error is a failure of the slot itself, or [`Killed`].
    pub async fn run(&mut self, case: Case) -> anyhow::Result<Outcome> {
        self.ask(case).await
    }

    /// Runs the setup's build, if it has one. Returns why that failed.
    pub async fn build(&mut self) -> anyhow::Result<Option<String>> {
        self.ask(()).await
    }

    /// Returns when no process of the slot is left.
    pub async fn stop(mut self) -> io::Result<()> {
        drop(self.channel);
        self.process.wait().await.map(drop)
    }

    async fn ask<T: DeserializeOwned>(&mut self, task: impl Serialize) -> anyhow::Result<T> {
        let sent = self.channel.send(task).await;
        // A slot that cannot work says why before it ends.
        match (self.channel.next::<Answer<T>>().await?, sent) {
            (Some(answer), _) => answer.map_err(|problem| anyhow!(problem)),
            (None, Ok(())) => Err(anyhow!(Killed)),
            (None, Err(error)) => Err(anyhow!(error).context(Killed)),
        }
    }
}
