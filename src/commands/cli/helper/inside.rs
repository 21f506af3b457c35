//! `kagero helper`: lets a user who is not root run `kagero dev` or `kagero demo` with the right to set up the pods'
//! network. The user's process starts this helper as root in a container, and sends it the command over a socket. The
//! helper switches to that user, keeps only the network capabilities, and runs the command in the machine's mount
//! namespace.

use std::io::{self, BufRead, BufReader, IoSliceMut, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixStream};
use std::process::{Child, Command};

use anyhow::{Context, ensure};
use clap::Args;
use kagero_linux::node_network::NETWORK_CAPABILITIES;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use rustix::process::{Gid, Pid, Signal, Uid, kill_process};
use rustix::thread::{self, CapabilitySets, LinkNameSpaceType};

use super::{FD_COUNT, Request, STARTED};

/// Arguments of `kagero helper`.
#[derive(Args, Debug)]
pub struct HelperArgs {
    /// Name of the socket on which the user's command listens
    socket: String,
    /// ID of that user
    user: u32,
    /// Password to send to that command first
    password: String,
}

impl HelperArgs {
    /// Runs the user's command until the command ends. Must be called before any thread is started, because the kernel
    /// changes the user and the namespace only for the calling thread.
    pub(in crate::cli) fn execute(self) -> anyhow::Result<()> {
        run(&self.socket, self.user, &self.password)
    }
}

fn run(socket: &str, user: u32, password: &str) -> anyhow::Result<()> {
    let stream = UnixStream::connect_addr(&SocketAddr::from_abstract_name(socket)?)?;
    // If the user's process has ended, another user may have created a socket with the same name.
    let peer_uid = rustix::net::sockopt::socket_peercred(&stream)?.uid;
    ensure!(
        peer_uid.as_raw() == user,
        "{socket} belongs to another user"
    );
    (&stream).write_all(password.as_bytes())?;
    let fds = receive_fds(&stream)?;
    let mut lines = BufReader::new(stream.try_clone()?).lines();
    let request = serde_json::from_str(&lines.next().context("no command was received")??)?;
    let mut child = match spawn_command(request, peer_uid, fds) {
        Ok(child) => child,
        Err(error) => return Ok(writeln!(&stream, "{error:#}")?),
    };
    let pid = Pid::from_child(&child);
    std::thread::Builder::new().spawn(move || {
        let signals = lines.map_while(Result::ok).map(|name| match &*name {
            "SIGINT" => Signal::INT,
            "SIGHUP" => Signal::HUP,
            _ => Signal::TERM,
        });
        // Each further line from the user's process names a signal to forward. If that process is killed, the lines
        // end. The appended SIGTERM then stops the command.
        for signal in signals.chain([Signal::TERM]) {
            // An error means that the command has just ended.
            let _ = kill_process(pid, signal);
        }
    })?;
    // Wait for the command even if this write fails, because the command needs time to remove its pods.
    let send_result = writeln!(&stream, "{STARTED}");
    let code = child.wait()?.code();
    send_result?;
    Ok(code.map_or(Ok(()), |code| writeln!(&stream, "{code}"))?)
}

fn receive_fds(stream: &UnixStream) -> anyhow::Result<[OwnedFd; FD_COUNT]> {
    let mut buffer = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(FD_COUNT))];
    let mut control_messages = RecvAncillaryBuffer::new(&mut buffer);
    let mut byte = [0];
    let mut data = [IoSliceMut::new(&mut byte)];
    recvmsg(
        stream,
        &mut data,
        &mut control_messages,
        RecvFlags::CMSG_CLOEXEC,
    )?;
    let fds = match control_messages.drain().next() {
        Some(RecvAncillaryMessage::ScmRights(fds)) => fds.collect(),
        _ => Vec::new(),
    };
    fds.try_into().ok().context("no files were received")
}

fn spawn_command(request: Request, user: Uid, fds: [OwnedFd; FD_COUNT]) -> anyhow::Result<Child> {
    let [stdin, stdout, stderr, directory, mount_namespace] = fds;
    let setns_result =
        thread::move_into_link_name_space(mount_namespace.as_fd(), Some(LinkNameSpaceType::Mount));
    setns_result.context("the helper cannot see this machine's files")?;
    rustix::process::fchdir(directory).context("the helper cannot enter the working directory")?;
    become_user(user, &request).context("the helper cannot become this user")?;
    let mut command = Command::new(&request.program);
    command
        .args(request.arguments)
        .env_clear()
        .envs(request.variables);
    let spawn_result = command.stdin(stdin).stdout(stdout).stderr(stderr).spawn();
    spawn_result.with_context(|| format!("the helper cannot start {}", request.program.display()))
}

/// Changes the user, and passes [`NETWORK_CAPABILITIES`] on to the programs that this process starts.
fn become_user(user: Uid, request: &Request) -> io::Result<()> {
    let groups: Vec<_> = request.groups.iter().copied().map(Gid::from_raw).collect();
    let group = Gid::from_raw(request.group);
    thread::set_keep_capabilities(true)?;
    thread::set_thread_groups(&groups)?;
    thread::set_thread_res_gid(group, group, group)?;
    thread::set_thread_res_uid(user, user, user)?;
    let capabilities = CapabilitySets {
        effective: NETWORK_CAPABILITIES,
        permitted: NETWORK_CAPABILITIES,
        inheritable: NETWORK_CAPABILITIES,
    };
    thread::set_capabilities(None, capabilities)?;
    for capability in NETWORK_CAPABILITIES {
        thread::configure_capability_in_ambient_set(capability, true)?;
    }
    Ok(())
}
