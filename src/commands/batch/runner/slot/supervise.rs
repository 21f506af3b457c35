//! Runs one command to its end, or to its limit. None of its processes is left afterwards.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::family;
use super::log::Log;
use crate::protocol::{End, OUTPUT_BYTES_MAX, Usage};
use crate::score::{Printed, ScorePattern};

/// A pipe ends with the processes, unless one of them has passed it to a stranger.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(5);
/// The size of a pipe's buffer.
const READ_BYTES: usize = 64 << 10;

/// What a command's standard output is.
#[derive(Clone, Copy, PartialEq)]
pub enum Stdout {
    /// It is worthless unless it is whole.
    Answer,
    Log,
}

pub struct Ended<'a> {
    pub end: End,
    pub seconds: f64,
    /// Only of a command that prints an answer.
    pub usage: Usage,
    pub stdout: Log<'a>,
    pub stderr: Log<'a>,
}

impl Ended<'_> {
    pub fn scores(&self) -> Printed {
        Printed {
            stdout: self.stdout.scores(),
            stderr: self.stderr.scores(),
        }
    }
}

/// Kills a process group when it is dropped.
struct Group(Pid);

impl Drop for Group {
    fn drop(&mut self) {
        // This fails if all of its processes have ended, which is the usual case.
        let _ = kill_process_group(self.0, Signal::KILL);
    }
}

/// An error is the slot's trouble, not the command's.
pub async fn supervise(
    mut command: Command,
    limit: Duration,
    kind: Stdout,
    pattern: Option<&ScorePattern>,
) -> io::Result<Ended<'_>> {
    let (mut stdout, mut stderr, mut usage) =
        (Log::new(pattern), Log::new(pattern), Usage::default());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let is_solver = kind == Stdout::Answer;
    let ticks = is_solver.then(family::reaped_ticks).flatten();
    let began = Instant::now();
    let mut child = match command.process_group(0).spawn() {
        Ok(child) => child,
        Err(error) => {
            return Ok(Ended {
                end: not_started(&command, &error),
                seconds: 0.0,
                usage,
                stdout,
                stderr,
            });
        }
    };
    let first = child.id().expect("the child was not waited for");
    let group = Group(Pid::from_raw(first as i32).expect("a child's id is not zero"));
    let pipes = child.stdout.take().zip(child.stderr.take());
    let (mut out_pipe, mut err_pipe) = pipes.expect("both outputs are piped");
    let (flooded, gone) = (Notify::new(), Notify::new());
    let ending = async {
        let end = tokio::select! {
            biased;
            status = child.wait() => {
                let status = status?;
                End::Exited(status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0)))
            }
            () = sleep(limit) => End::TimedOut,
            () = flooded.notified() => too_long(),
            never = family::follow(first, &mut usage), if is_solver => match never {},
        };
        let seconds = began.elapsed().as_secs_f64();
        drop(group);
        if child.id().is_some() {
            child.kill().await?;
        }
        family::end_all().await?;
        gone.notify_one();
        io::Result::Ok((end, seconds))
    };
    let reading = async {
        let flooded = is_solver.then_some(&flooded);
        let both = futures::future::try_join(
            collect(&mut out_pipe, &mut stdout, flooded),
            collect(&mut err_pipe, &mut stderr, None),
        );
        let given_up = async {
            gone.notified().await;
            sleep(DRAIN_TIME_MAX).await;
        };
        tokio::select! {
            biased;
            read = both => read.map(drop),
            () = given_up => Ok(()),
        }
    };
    let ((mut end, seconds), ()) = tokio::try_join!(ending, reading)?;
    if is_solver && stdout.is_shortened() {
        end = too_long();
    }
    usage.cpu_seconds = family::seconds_since(ticks);
    Ok(Ended {
        end,
        seconds,
        usage,
        stdout,
        stderr,
    })
}

async fn collect(
    pipe: &mut (impl AsyncRead + Unpin),
    log: &mut Log<'_>,
    flooded: Option<&Notify>,
) -> io::Result<()> {
    let mut piece = Vec::with_capacity(READ_BYTES);
    while pipe.read_buf(&mut piece).await? > 0 {
        log.push(&piece);
        piece.clear();
        if let Some(flooded) = flooded.filter(|_| log.is_shortened()) {
            flooded.notify_one();
            break;
        }
    }
    Ok(())
}

fn too_long() -> End {
    let limit = OUTPUT_BYTES_MAX >> 20;
    End::Failed(format!(
        "it printed more than {limit} MiB; print less, compress it, or log to standard error"
    ))
}

fn not_started(command: &Command, error: &io::Error) -> End {
    let hint = match error.kind() {
        io::ErrorKind::NotFound => {
            "; the runner lacks it, its interpreter or its C library: see --send"
        }
        io::ErrorKind::PermissionDenied => {
            "; is the node's data directory, or with --local the run's folder, mounted with noexec?"
        }
        _ => "",
    };
    let program = command.as_std().get_program().display();
    End::Failed(format!("cannot start {program}: {error}{hint}"))
}
