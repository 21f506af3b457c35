//! [`Child`]: starts the process that works on a repository, and serves its requests for files.

use std::io;
use std::path::Path;
use std::pin::pin;
use std::process::Stdio;

use bytes::Bytes;
use futures::future::{Either, select};
use futures::stream::{self, FuturesUnordered, StreamExt, TryStreamExt};
use kagero_interfaces::repositories::{Failure, Repository};
use kagero_restic_program::SUBCOMMAND;
use kagero_restic_program::wire::{Job, Message, Outcome, Trouble};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{ChildStdin, ChildStdout, Command};

/// How many requests to the store overlap, to hide its latency. Each write holds a pack in memory.
const WRITES_MAX: usize = 3;
const REQUESTS_MAX: usize = 8;

/// Dropping it kills the process. After an error it is of no further use.
pub(crate) struct Child {
    process: tokio::process::Child,
    input: ChildStdin,
    output: ChildStdout,
    repository: Repository,
    may_remove: bool,
}

pub(crate) enum Step {
    Content { piece: Bytes, bytes: u64 },
    Done(Outcome),
}

pub(crate) fn failure(trouble: Trouble) -> Failure {
    match trouble {
        Trouble::Damaged(text) => Failure::Damaged(text),
        Trouble::Machine(text) => Failure::Machine(text),
        Trouble::Pruned => {
            Failure::Store("old backups were removed meanwhile: try again".to_owned())
        }
    }
}

fn broken(error: impl std::fmt::Display) -> Failure {
    Failure::Machine(format!(
        "the process `kagero {SUBCOMMAND}` has failed ({error}): see whether the machine lacks memory"
    ))
}

impl Child {
    pub(crate) fn start(program: &Path, repository: Repository) -> Result<Self, Failure> {
        let mut command = Command::new(program);
        // With its own group, it can still save a volume after Ctrl-C has told the node to stop.
        command.arg0("kagero").arg(SUBCOMMAND).process_group(0);
        // Times are stored with their zone, so another zone would change every directory.
        command.env_clear().env("TZ", "UTC0");
        // In milliseconds. With the default, freed packs double the peak of memory.
        command.env("MIMALLOC_PURGE_DELAY", "2");
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.kill_on_drop(true).spawn().map_err(broken)?;
        Ok(Self {
            input: process.stdin.take().expect("it is piped"),
            output: process.stdout.take().expect("it is piped"),
            process,
            repository,
            may_remove: false,
        })
    }

    /// Does a job that yields no content.
    pub(crate) async fn run(&mut self, job: &Job) -> Result<Outcome, Failure> {
        self.begin(job).await?;
        match self.serve().await? {
            Step::Done(outcome) => Ok(outcome),
            Step::Content { .. } => Err(broken("it sent content unasked")),
        }
    }

    pub(crate) async fn begin(&mut self, job: &Job) -> Result<(), Failure> {
        self.may_remove = matches!(job, Job::Prune(_));
        let order = serde_json::to_vec(&(&self.repository.password, job)).map_err(broken)?;
        send(&mut self.input, &order).await
    }

    /// Serves requests until the job has a result. No request is under way when it returns.
    pub(crate) async fn serve(&mut self) -> Result<Step, Failure> {
        let files = &*self.repository.files;
        let (mut changes, mut last_kind) = (FuturesUnordered::new(), None);
        loop {
            let mut receiving = pin!(receive_message(&mut self.output));
            let received = loop {
                match select(changes.try_next(), &mut receiving).await {
                    Either::Left((Ok(Some(())), _)) => {}
                    Either::Left((Ok(None), rest)) => break rest.await,
                    Either::Left((Err(failure), _)) => return Err(failure),
                    Either::Right((received, _)) => break received,
                }
            };
            let (message, piece) = match received {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    return Err(self.process.wait().await.map_or_else(broken, broken));
                }
                received => received.map_err(broken)?,
            };
            // A cut does no harm, because only changes of one kind overlap: packs are stored before the index that
            // names them, and removed after it.
            let kind = match &message {
                Message::Change { name, removes } => name
                    .split_once('/')
                    .map(|(folder, _)| (folder.to_owned(), *removes)),
                _ => None,
            };
            if kind.is_none() || kind != last_kind {
                while changes.try_next().await?.is_some() {}
            }
            last_kind = kind;
            match message {
                Message::Change {
                    removes: true,
                    name,
                } if !self.may_remove => {
                    return Err(broken(format!("it tried to remove {name}")));
                }
                Message::Change { name, removes } => {
                    changes.push(async move {
                        if removes {
                            files.remove(&name).await
                        } else {
                            files.write(&name, vec![piece]).await
                        }
                    });
                    if changes.len() >= if removes { REQUESTS_MAX } else { WRITES_MAX } {
                        changes.try_next().await?;
                    }
                }
                Message::List(folder) => {
                    let listed = serde_json::to_vec(&files.list(&folder).await?);
                    send(&mut self.input, &listed.map_err(broken)?).await?;
                }
                Message::Read(parts) => {
                    let reads = parts
                        .iter()
                        .map(|(name, part)| files.read(name, Some(part.clone())));
                    let mut reads = stream::iter(reads).buffered(REQUESTS_MAX);
                    while let Some(part) = reads.try_next().await? {
                        send(&mut self.input, &part.unwrap_or_default()).await?;
                    }
                }
                Message::Content { bytes } => return Ok(Step::Content { piece, bytes }),
                Message::Ended(Err(Trouble::Damaged(text))) => {
                    let name = &self.repository.name;
                    return Err(Failure::Damaged(format!("{name} is damaged: {text}")));
                }
                Message::Ended(result) => return result.map(Step::Done).map_err(failure),
            }
        }
    }
}

async fn send(input: &mut ChildStdin, frame: &[u8]) -> Result<(), Failure> {
    input.write_u32(frame.len() as u32).await.map_err(broken)?;
    input.write_all(frame).await.map_err(broken)
}

async fn receive(output: &mut ChildStdout) -> io::Result<Bytes> {
    let mut frame = vec![0; output.read_u32().await? as usize];
    output.read_exact(&mut frame).await?;
    Ok(frame.into())
}

async fn receive_message(output: &mut ChildStdout) -> io::Result<(Message, Bytes)> {
    let message = serde_json::from_slice(&receive(output).await?)?;
    Ok((message, receive(output).await?))
}
