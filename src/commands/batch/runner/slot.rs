//! A slot: the process that runs one case after the other for a [`SlotProcess`](super::slot_process::SlotProcess).
//!
//! It is a process so that all its descendants belong to one case: it adopts the orphans, counts their time, and kills
//! them, also when its parent dies. It starts in the folder with the unpacked bundle.

mod family;
mod launch;
mod log;
mod machine;
mod step;
mod supervise;

use std::io;
use std::os::fd::AsFd;

use anyhow::Context;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

use self::launch::Launcher;
use self::step::Bench;
use super::SUBCOMMAND;
use super::channel::Channel;
use crate::protocol::Setup;

/// The first message to a slot. Each further one is a task, which gets an [`Answer`].
#[derive(Serialize, Deserialize)]
pub struct Brief {
    pub setup: Setup,
    pub duty: Duty,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Duty {
    Build,
    /// With the slot's number.
    Cases(usize),
}

/// An error is the slot's trouble, not its task's.
pub type Answer<T> = Result<T, String>;

/// Runs a slot, and ends what that leaves if it is killed. On a runner, the end of the container does this.
///
/// This process has no other descendants. It shares the slot's socket, so the parent learns of the end only afterwards.
pub async fn guard() -> anyhow::Result<()> {
    machine::adopt_orphans().context("becoming a subreaper")?;
    let mut slot = Command::new(std::env::current_exe()?);
    slot.args([SUBCOMMAND, "slot"]).process_group(0);
    slot.status()
        .await
        .context("starting a slot; try fewer --slots")?;
    Ok(family::end_all().await?)
}

pub async fn serve() -> anyhow::Result<()> {
    let mut channel = Channel::new(io::stdin().as_fd().try_clone_to_owned()?.into())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let outcome = tokio::select! {
        outcome = obey(&mut channel) => outcome,
        _ = terminate.recv() => Ok(()),
    };
    let swept = family::end_all().await;
    if let Err(error) = outcome {
        let answer = Answer::<()>::Err(format!("{error:#}"));
        channel.send(answer).await.or(Err(error))?;
    }
    Ok(swept?)
}

async fn obey(channel: &mut Channel) -> anyhow::Result<()> {
    let Some(Brief { setup, duty }) = channel.next().await? else {
        return Ok(());
    };
    machine::adopt_orphans().context("becoming a subreaper")?;
    let launcher = Launcher::new(setup, std::env::current_dir()?)?;
    match duty {
        Duty::Build => answer_each(channel, async |()| step::build(&launcher).await).await,
        Duty::Cases(number) => {
            machine::imitate_judge().context("raising the limit of the stack")?;
            let bench = Bench::new(&launcher, number)?;
            answer_each(channel, async |case| bench.run(case).await).await
        }
    }
}

/// Returns when the parent is gone, also in the middle of a task.
async fn answer_each<Task: DeserializeOwned, T: Serialize>(
    channel: &mut Channel,
    work: impl AsyncFn(Task) -> anyhow::Result<T>,
) -> anyhow::Result<()> {
    while let Some(task) = channel.next().await? {
        let done = tokio::select! {
            done = work(task) => done?,
            // The parent sends nothing before it has the answer.
            closed = channel.next::<()>() => return closed.map(drop),
        };
        match channel.send(Answer::Ok(done)).await {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => break,
            sent => sent?,
        }
    }
    Ok(())
}
