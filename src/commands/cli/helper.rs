//! Lets `dev` and `demo` set up the pods' network for a user who is not root but may use Docker.
//!
//! The user's `dev` or `demo` process starts `kagero helper` in a *helper container*. Over a socket, the process sends
//! its own arguments, environment and open files to the helper. The helper ([`inside`]) runs the same command again, as
//! the same user but with the capabilities [`NETWORK_CAPABILITIES`](kagero_linux::node_network::NETWORK_CAPABILITIES).
//! From then on, the original process only forwards signals to the helper and returns the helper's exit code.
//!
//! The user gains no new rights, because a user of Docker may already start a container with any rights.

pub(super) mod inside;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::AsFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use kagero_client::output::print_stderr;
use kagero_interfaces::entropy::Entropy;
use kagero_linux::node_network::has_network_capabilities;
use rand::RngCore;
use rustix::fs::{Mode, OFlags};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use rustix::process::{getegid, geteuid, getgroups};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

use super::signals::StopSignals;
use super::{AlreadyReported, RuntimeChoice, real_env};

/// How many file descriptors the helper gets: standard input, output and error, the working directory, and the mount
/// namespace.
const FD_COUNT: usize = 5;
/// The first line of the helper's answer to a [`Request`], if the helper has started the command. Any other first line
/// is an error message. When the command ends, the helper sends the exit code as a second line.
const STARTED: &str = "started";

/// After connecting, the helper identifies itself with a random password. This is how long to wait for that password.
/// The helper sends it at once, but the machine may be busy.
const PASSWORD_TIMEOUT: Duration = Duration::from_secs(5);

/// The command that the helper must run. It is sent to the helper as one line of JSON.
#[derive(Serialize, Deserialize)]
struct Request {
    program: PathBuf,
    arguments: Vec<OsString>,
    /// The names and values of the environment variables.
    variables: Vec<(OsString, OsString)>,
    /// The user's primary group.
    group: u32,
    /// The user's supplementary groups.
    groups: Vec<u32>,
}

/// The flags of `dev` and `demo` that choose how pods run.
#[derive(Args, Clone, Copy, Debug)]
pub struct RuntimeArgs {
    /// Container runtime for the pods
    #[arg(long, env = "KAGERO_RUNTIME", value_enum, default_value = "auto")]
    pub runtime: RuntimeChoice,
    /// With Docker and without root: do not start the privileged helper container that configures this machine's network.
    /// Services and their DNS names will not work
    #[arg(long, env = "KAGERO_NO_HELPER")]
    pub no_helper: bool,
}

/// Which process runs the cluster.
pub(super) enum Runner {
    /// This process, with this runtime.
    ThisProcess(RuntimeChoice),
    /// The same command in a helper container.
    Helper(Helper),
}

impl RuntimeArgs {
    /// Chooses the runtime, and starts a helper if the runtime needs one. Prints the choice, and warns if Services will
    /// not work.
    pub(super) async fn choose_runner(self) -> Runner {
        let runtime = real_env::resolve_local_runtime(self.runtime).await;
        if runtime == RuntimeChoice::Docker && !has_network_capabilities() && !self.no_helper {
            match Helper::start().await {
                Ok(helper) => return Runner::Helper(helper),
                Err(error) => print_stderr(format_args!("no helper container: {error:#}")),
            }
        }
        if !real_env::has_pod_network(runtime) {
            print_stderr(
                "Services and their names do not work here: they need containers on this machine, and root or the group docker",
            );
        }
        Runner::ThisProcess(runtime)
    }
}

/// The connection to a helper that is running the command. When the connection is dropped, the helper stops the command.
pub(super) struct Helper(Lines<BufReader<UnixStream>>);

impl Helper {
    /// Starts the helper container, and makes the helper run this process's command.
    async fn start() -> anyhow::Result<Self> {
        let socket_name = format!("kagero-helper-{:016x}", Entropy::from_system().next_u64());
        let address = SocketAddr::from_abstract_name(&socket_name)?;
        let listener = std::os::unix::net::UnixListener::bind_addr(&address)?;
        listener.set_nonblocking(true)?;
        let listener = UnixListener::from_std(listener)?;
        let password = format!("{:016x}", Entropy::from_system().next_u64());
        let arguments = vec![
            "helper".to_owned(),
            socket_name,
            geteuid().to_string(),
            password.clone(),
        ];
        let mut stream = tokio::select! {
            biased;
            accepted = accept_helper(&listener, &password) => accepted?,
            helper_result = real_env::run_helper(arguments) => {
                helper_result?;
                bail!("the engine's containers cannot have root's rights on this machine");
            }
        };
        print_stderr(
            "a helper container gives this command the rights to change the machine's network; with --no-helper, Services do not work",
        );
        stream.writable().await?;
        send_fds(&stream).context("sending files to the helper")?;
        let request = serde_json::to_string(&Request::for_this_process()?)?;
        stream.write_all(format!("{request}\n").as_bytes()).await?;
        let mut lines = BufReader::new(stream).lines();
        let answer = lines.next_line().await?.context("the helper ended")?;
        ensure!(answer == STARTED, answer);
        Ok(Self(lines))
    }

    /// Forwards signals until the command ends, then returns the command's result.
    pub(super) async fn forward_signals(
        mut self,
        mut stop_signals: StopSignals,
    ) -> anyhow::Result<()> {
        let line = loop {
            match stop_signals.race(self.0.next_line()).await {
                Ok(line) => break line?,
                Err(signal) => {
                    let line = format!("{signal}\n");
                    // A write fails if the helper has just ended. The next read detects the end.
                    let _ = self.0.get_mut().write_all(line.as_bytes()).await;
                }
            }
        };
        match line.and_then(|code| code.parse().ok()) {
            Some(0) => Ok(()),
            Some(code) => Err(AlreadyReported(code).into()),
            None => bail!(
                "the command in the helper container was killed; the next start removes its pods"
            ),
        }
    }
}

impl Request {
    /// Describes this process's command. The overridden variables keep the new process from starting another helper.
    fn for_this_process() -> io::Result<Self> {
        let overrides = [("KAGERO_RUNTIME", "docker"), ("KAGERO_NO_HELPER", "true")];
        let overrides = overrides.map(|(name, value)| (name.into(), value.into()));
        Ok(Self {
            program: std::env::current_exe()?,
            arguments: std::env::args_os().skip(1).collect(),
            variables: std::env::vars_os().chain(overrides).collect(),
            group: getegid().as_raw(),
            groups: getgroups()?.iter().map(|group| group.as_raw()).collect(),
        })
    }
}

/// Waits until the helper connects and sends the password. It is not enough to check that the peer is root, because
/// root in any container that shares the machine's network can connect. The password is in the helper's arguments,
/// which other containers cannot see.
async fn accept_helper(listener: &UnixListener, password: &str) -> io::Result<UnixStream> {
    loop {
        let (mut stream, _) = listener.accept().await?;
        if stream.peer_cred()?.uid() != 0 {
            continue;
        }
        let mut sent_password = vec![0; password.len()];
        let read_result = timeout(PASSWORD_TIMEOUT, stream.read_exact(&mut sent_password)).await;
        if matches!(read_result, Ok(Ok(_))) && sent_password == password.as_bytes() {
            return Ok(stream);
        }
    }
}

/// Sends the file descriptors to the helper. They are attached to a message of one byte.
fn send_fds(stream: &UnixStream) -> io::Result<()> {
    let (stdin, stdout, stderr) = (io::stdin(), io::stdout(), io::stderr());
    let directory = rustix::fs::open(".", OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let mount_namespace = File::open("/proc/self/ns/mnt")?;
    let fds: [_; FD_COUNT] = [
        stdin.as_fd(),
        stdout.as_fd(),
        stderr.as_fd(),
        directory.as_fd(),
        mount_namespace.as_fd(),
    ];
    let mut buffer = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(FD_COUNT))];
    let mut control_messages = SendAncillaryBuffer::new(&mut buffer);
    control_messages.push(SendAncillaryMessage::ScmRights(&fds));
    sendmsg(
        stream,
        &[IoSlice::new(&[0])],
        &mut control_messages,
        SendFlags::empty(),
    )?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This test must run as root, because `accept_helper` ignores connections of other users.
    #[tokio::test]
    async fn only_a_process_with_the_password_is_accepted_as_the_helper() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        let listener = UnixListener::bind(&path).unwrap();
        for sent_password in ["", "wrong1", "right2"] {
            let mut client = UnixStream::connect(&path).await.unwrap();
            client.write_all(sent_password.as_bytes()).await.unwrap();
        }
        let mut accepted_stream = accept_helper(&listener, "right").await.unwrap();
        // The third client sent the password and then `2`. Reading that byte shows that this client was accepted.
        assert_eq!(accepted_stream.read_u8().await.unwrap(), b'2');
    }
}
