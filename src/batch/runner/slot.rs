//! [`Slot`]: runs one case after the other, each in a clean working directory.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use rustix::process::{Pid, Signal, WaitOptions, kill_process_group, waitpgid};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

use super::workspace::Workspace;
use crate::bundle::{BIN, FILES, LIB};
use crate::protocol::{Case, End, OUTPUT_BYTES_MAX, Outcome, Setup};
use crate::score::ScorePattern;

/// What `{}` stands for. The case's own name would need quoting in a shell's line.
const INPUT_FILE: &str = "kagero-input";
/// A machine that shuts down may kill a case just before its runner. So a killed case is reported only after this time.
const KILLED_DELAY: Duration = Duration::from_secs(1);
const REAP_INTERVAL: Duration = Duration::from_millis(1);

/// What is the same for all slots.
pub struct Shared {
    setup: Setup,
    pattern: Option<ScorePattern>,
    environment: Vec<(&'static str, OsString)>,
    program: PathBuf,
    workspace: Workspace,
}

impl Shared {
    pub fn new(setup: Setup, work: &Path) -> anyhow::Result<Self> {
        let mut folders = vec![work.join(BIN)];
        let mut environment = Vec::new();
        if setup.has_image {
            folders.extend(std::env::split_paths(
                &std::env::var_os("PATH").unwrap_or_default(),
            ));
        } else {
            environment.push(("LD_LIBRARY_PATH", work.join(LIB).into()));
        }
        environment.push(("PATH", std::env::join_paths(&folders)?));
        // With a full path, the standard library spawns without copying this process.
        let name = setup.command.first().context("the command is empty")?;
        let mut candidates = folders.iter().map(|folder| folder.join(name));
        let found = candidates.find(|path| !name.contains('/') && path.is_file());
        Ok(Self {
            pattern: setup.score.as_deref().map(ScorePattern::new).transpose()?,
            program: found.unwrap_or_else(|| name.into()),
            workspace: Workspace::new(work.join(FILES), &setup.writable)?,
            setup,
            environment,
        })
    }
}

pub struct Slot {
    pub directory: PathBuf,
    pub shared: Rc<Shared>,
}

impl Slot {
    /// An error is the runner's trouble, not the case's.
    pub async fn run(&self, case: Case) -> anyhow::Result<Outcome> {
        self.shared
            .workspace
            .restore(&self.directory)
            .context("cleaning the working directory")?;
        let mut command = self.command(&case).context("saving the input")?;
        let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
        let began = Instant::now();
        let end = match command.spawn() {
            Ok(child) => {
                supervise(child, self.shared.setup.timeout, &mut stdout, &mut stderr).await?
            }
            Err(error) => self.not_started(&error),
        };
        let seconds = began.elapsed().as_secs_f64();
        if [Signal::KILL, Signal::TERM]
            .iter()
            .any(|signal| end == End::Exited(128 + signal.as_raw()))
        {
            sleep(KILLED_DELAY).await;
        }
        let pattern = self.shared.pattern.as_ref();
        let score = pattern.and_then(|pattern| {
            pattern
                .last_in(&stdout)
                .or_else(|| pattern.last_in(&stderr))
        });
        Ok(Outcome {
            index: case.index,
            end,
            seconds,
            score,
            stdout: stdout.into(),
            stderr: stderr.into(),
        })
    }

    fn not_started(&self, error: &io::Error) -> End {
        let hint = match error.kind() {
            io::ErrorKind::NotFound => "; the runner lacks it, its interpreter or its C library",
            io::ErrorKind::PermissionDenied => {
                "; is the node's data directory mounted with noexec?"
            }
            _ => "",
        };
        End::Failed(format!(
            "cannot start {}: {error}{hint}",
            self.shared.setup.command[0]
        ))
    }

    fn command(&self, case: &Case) -> io::Result<Command> {
        let Shared {
            setup,
            program,
            environment,
            ..
        } = &*self.shared;
        let arguments = &setup.command[1..];
        let placeholder = if setup.has_seeds {
            &case.name
        } else {
            INPUT_FILE
        };
        if !setup.has_seeds && arguments.iter().any(|word| word.contains("{}")) {
            fs::write(self.directory.join(INPUT_FILE), &case.input)?;
        }
        // A file, as with `< input`: fast solvers map their input, or ask for its size.
        let input = unnamed_file()?;
        input.write_all_at(&case.input, 0)?;
        let mut command = Command::new(program);
        command
            .args(arguments.iter().map(|word| word.replace("{}", placeholder)))
            .envs(environment.iter().map(|(name, value)| (name, value)))
            .env("KAGERO_CASE", &case.name)
            .current_dir(&self.directory)
            .process_group(0)
            .stdin(input)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        Ok(command)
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

/// Collects a case's output until it ends. No process of its group is left afterwards.
async fn supervise(
    mut child: Child,
    limit: Duration,
    stdout: &mut Vec<u8>,
    stderr: &mut Vec<u8>,
) -> io::Result<End> {
    let pid = child.id().and_then(|id| Pid::from_raw(id as i32));
    let pid = pid.expect("the child was not waited for");
    let group = Group(pid);
    let pipes = child.stdout.take().zip(child.stderr.take());
    let (mut out_pipe, mut err_pipe) = pipes.expect("both outputs are piped");
    let exit = async {
        let _group = group;
        child.wait().await
    };
    let all = async {
        tokio::try_join!(
            exit,
            collect(&mut out_pipe, stdout),
            collect(&mut err_pipe, stderr)
        )
    };
    let end = match timeout(limit, all).await {
        Ok(Ok((status, (), ()))) => End::Exited(
            status
                .code()
                .unwrap_or_else(|| 128 + status.signal().unwrap_or(0)),
        ),
        Ok(Err(error)) => End::Failed(error.to_string()),
        Err(_) => End::TimedOut,
    };
    child.wait().await?;
    // As the container's first process, this one inherits the orphans.
    while let Ok(reaped) = waitpgid(pid, WaitOptions::NOHANG) {
        if reaped.is_none() {
            sleep(REAP_INTERVAL).await;
        }
    }
    Ok(end)
}

async fn collect(pipe: &mut (dyn AsyncRead + Unpin), output: &mut Vec<u8>) -> io::Result<()> {
    output.reserve(4 << 10);
    if pipe
        .take(OUTPUT_BYTES_MAX as u64 + 1)
        .read_to_end(output)
        .await?
        > OUTPUT_BYTES_MAX
    {
        output.pop();
        let limit = OUTPUT_BYTES_MAX >> 20;
        return Err(io::Error::other(format!(
            "it printed more than {limit} MiB; print less, or compress it"
        )));
    }
    Ok(())
}

/// A file in memory, so that a case's input causes no write to a disk.
#[cfg(target_os = "linux")]
fn unnamed_file() -> std::io::Result<File> {
    Ok(rustix::fs::memfd_create("input", rustix::fs::MemfdFlags::CLOEXEC)?.into())
}

#[cfg(not(target_os = "linux"))]
fn unnamed_file() -> std::io::Result<File> {
    tempfile::tempfile()
}
