//! The program in a runner pod: `kagero batch-runner STEP`.
//!
//! The container's main process serves a Unix socket, and each `exec` only relays to it. So the slots have one parent
//! whatever happens to a stream, and a new stream replaces the old one.

mod channel;
mod install;
mod session;
mod slot;
mod slot_process;
mod workspace;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use kagero_client::output::print_stderr;
use tokio::net::UnixListener;
use tokio::signal::unix::{SignalKind, signal};

use self::session::Ended;
pub(crate) use self::slot::Duty;
pub(crate) use self::slot_process::{Killed, SlotProcess};

const SUBCOMMAND: &str = "batch-runner";
/// Where the pod's volume for the bundle and the cases' files is mounted.
pub const WORK_DIR: &str = "/kagero-batch";
/// Relative to [`WORK_DIR`], because the path of a socket must be short.
const SOCKET: &str = "socket";
const RELAY_BYTES: usize = 64 << 10;
/// The relay dies with the main process, and must pass the last report on before that.
const FAREWELL_TIME: Duration = Duration::from_millis(500);
/// A machine that shuts down may kill a case or its slot just before the runner. So that is reported only after this time.
const KILLED_DELAY: Duration = Duration::from_secs(1);
/// That of SIGKILL, for which the Job replaces a runner at once.
const KILLED_EXIT_CODE: i32 = 137;

/// The command line of a step, in the built-in image or else in the user's.
pub fn command_line(step: &str, has_image: bool) -> Vec<String> {
    // Relative, because a pod of the process runtime has no root of its own.
    let mut line = if has_image {
        install::launcher().to_vec()
    } else {
        vec!["./kagero".to_owned()]
    };
    line.extend([SUBCOMMAND, step].map(str::to_owned));
    line
}

/// Runs a step of a runner; `None` if the process was started for something else.
pub fn run_if_asked(arguments: &[OsString]) -> Option<ExitCode> {
    let [program @ .., subcommand, step] = arguments else {
        return None;
    };
    // A static program stands in for its own loader, and so sees the loader's arguments.
    let is_launcher = || program == install::launcher().map(OsString::from);
    if subcommand != SUBCOMMAND || program.len() > 1 && !is_launcher() {
        return None;
    }
    let Err(error) = run_step(&step.to_string_lossy()) else {
        return Some(ExitCode::SUCCESS);
    };
    print_stderr(format_args!("error: {error:#}"));
    Some(ExitCode::FAILURE)
}

/// The machine's cores, if the system shows them. Two hardware threads of one core count once.
pub(crate) fn physical_cores() -> Option<usize> {
    let processors = fs::read_dir("/sys/devices/system/cpu").ok()?.flatten();
    let siblings = |cpu: fs::DirEntry| fs::read(cpu.path().join("topology/thread_siblings_list"));
    let cores: BTreeSet<_> = processors.flat_map(siblings).collect();
    (!cores.is_empty()).then_some(cores.len())
}

/// Where a volume of the pod is. The process runtime has a folder of links instead of mounts.
fn mounted(path: &str) -> PathBuf {
    let mut root = std::env::var_os("CONTAINER_SANDBOX_MOUNT_POINT").unwrap_or_default();
    root.push(path);
    root.into()
}

fn run_step(step: &str) -> anyhow::Result<()> {
    let work = mounted(WORK_DIR);
    let enter = || std::env::set_current_dir(&work).context("this is no runner's pod");
    let runtime = || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
    };
    match step {
        "slot" => runtime()?.block_on(slot::serve()),
        "guard" => runtime()?.block_on(slot::guard()),
        "reserve" => Ok(()),
        "install" => install::copy_program(),
        "relay" => enter().and_then(|()| relay()),
        "serve" => {
            // The process runtime starts an `exec` in this process's working directory, so that is restored.
            let home = std::env::current_dir()?;
            runtime()?.block_on(async {
                enter()?;
                let listener = UnixListener::bind(SOCKET)?;
                std::env::set_current_dir(home)?;
                let outcome = serve(listener, &work.canonicalize()?).await;
                tokio::time::sleep(FAREWELL_TIME).await;
                outcome
            })
        }
        _ => bail!("this node's program has no step {step}: upgrade it"),
    }
}

async fn serve(listener: UnixListener, work: &Path) -> anyhow::Result<()> {
    // When memory runs out, the kernel shall kill cases rather than applications.
    fs::write("/proc/self/oom_score_adj", "1000").context("raising oom_score_adj")?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut stream = None;
    loop {
        let current = async {
            if let Some(stream) = stream.take() {
                return session::serve(stream, work, &mut terminate).await;
            }
            terminate.recv().await;
            Ended::Terminated
        };
        stream = tokio::select! {
            accepted = listener.accept() => Some(accepted?.0),
            ended = current => match ended {
                Ended::Dismissed => return Ok(()),
                // The pod must fail, so that its Job replaces it.
                Ended::Terminated => bail!("stopped by SIGTERM"),
                Ended::SlotKilled => std::process::exit(KILLED_EXIT_CODE),
                Ended::Disconnected => None,
            },
        };
    }
}

/// Connects standard input and output with the main process, until that closes the socket.
fn relay() -> anyhow::Result<()> {
    let socket = UnixStream::connect(SOCKET).context("the runner does not listen")?;
    let inward = socket.try_clone()?;
    std::thread::Builder::new().spawn(move || {
        let copied = copy(&mut io::stdin(), &mut &inward);
        // However the input ended, the main process then closes the socket.
        copied.and(inward.shutdown(Shutdown::Write))
    })?;
    let mut unbuffered = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    Ok(copy(&mut &socket, &mut unbuffered)?)
}

/// Unlike `io::copy`, never uses `splice`, which locks a pipe while it waits.
fn copy(from: &mut dyn Read, to: &mut dyn Write) -> io::Result<()> {
    let mut buffer = vec![0; RELAY_BYTES];
    loop {
        match from.read(&mut buffer)? {
            0 => return Ok(()),
            length => to.write_all(&buffer[..length])?,
        }
    }
}
