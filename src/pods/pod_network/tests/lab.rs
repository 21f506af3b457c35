//! Simulated machines and small servers for tests. A machine is a network namespace, which the kernel deletes when
//! the last file descriptor for it is closed.

#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "real sockets and threads are the point here"
)]

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::namespace::Namespace;
use crate::{IpFamily, PodNetwork};

/// How long to wait for an expected answer. On an idle machine an answer takes about 0.1 ms.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait before concluding that no answer will come.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(700);

/// A network namespace that simulates a node, a pod or an outside machine.
#[derive(Debug)]
pub struct Machine(Namespace);

impl Machine {
    /// A new machine whose only device is loopback. Loopback is down, as in a pod that has no network yet.
    pub fn new() -> Self {
        let thread = std::thread::spawn(|| {
            nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET)
                .expect("these tests need root");
            Namespace::current().unwrap()
        });
        Self(thread.join().unwrap())
    }

    /// A machine in its own user namespace, like a pod that shares no namespace with the host.
    pub fn in_user_namespace() -> Self {
        let mut command = Command::new("unshare");
        command.args([
            "--user",
            "--map-root-user",
            "--net",
            "sh",
            "-c",
            "echo ready; read wait",
        ]);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut ready = [0; "ready\n".len()];
        child
            .stdout
            .as_mut()
            .unwrap()
            .read_exact(&mut ready)
            .unwrap();
        let namespace = Namespace::open(format!("/proc/{}/ns/net", child.id()).as_ref()).unwrap();
        child.wait().unwrap(); // `wait` closes the child's stdin, which ends the child
        Self(namespace)
    }

    /// Returns a node and an outside machine. The node's loopback is up, and its `eth0` (198.51.100.1) is connected to the
    /// outside machine (198.51.100.2), which has no route to pods.
    pub fn node_and_outside() -> (Self, Self) {
        let (node, outside) = (Self::new(), Self::new());
        let path = outside.path();
        let outside_namespace = path.display();
        node.sh(&format!(
            "ip link add eth0 type veth peer name eth0 netns {outside_namespace}"
        ));
        node.sh("ip link set lo up; ip addr add 198.51.100.1/24 dev eth0; ip link set eth0 up");
        node.sh("ip route add default via 198.51.100.2");
        outside.sh("ip link set lo up; ip addr add 198.51.100.2/24 dev eth0; ip link set eth0 up");
        (node, outside)
    }

    /// The path of the network namespace's file, for [`PodNetwork::attach`].
    pub fn path(&self) -> PathBuf {
        format!(
            "/proc/{}/fd/{}",
            std::process::id(),
            self.0.file().as_raw_fd()
        )
        .into()
    }

    /// Runs a closure inside the namespace.
    pub fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        self.0.run_inside(work).unwrap()
    }

    /// Runs a shell command inside the namespace and returns its output. Panics if the command fails.
    pub fn sh(&self, command: &str) -> String {
        let output = self.run(|| Command::new("sh").args(["-ec", command]).output().unwrap());
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{command}: {errors}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Opens the pod network of the named node on this machine.
    pub fn open_network(&self, range: &str, node: &str) -> PodNetwork {
        self.run(|| PodNetwork::open(range.parse().unwrap(), node, IpFamily::V4))
            .unwrap()
    }

    /// Answers each TCP connection with `name saw ADDRESS`, until the tests end.
    pub fn serve(&self, address: &str, name: &'static str) {
        let listener = self.run(|| TcpListener::bind(address)).unwrap();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                let peer = stream.peer_addr().unwrap().ip();
                // Ignore errors, because the client may have closed the connection.
                drop(write!(stream, "{name} saw {peer}"));
            }
        });
    }

    /// Like [`Self::serve`], but over UDP.
    pub fn serve_udp(&self, address: &str, name: &'static str) {
        let socket = self.run(|| UdpSocket::bind(address)).unwrap();
        std::thread::spawn(move || {
            let mut buffer = [0; 100];
            loop {
                let (_, peer) = socket.recv_from(&mut buffer).unwrap();
                drop(socket.send_to(format!("{name} saw {}", peer.ip()).as_bytes(), peer));
            }
        });
    }

    /// Connects to a server over TCP and returns the server's answer.
    pub fn ask(&self, server: &str) -> io::Result<String> {
        self.ask_within(server, ANSWER_TIMEOUT)
    }

    /// Whether a connection attempt times out, without even being refused.
    pub fn times_out(&self, server: &str) -> bool {
        self.ask_within(server, SILENCE_TIMEOUT)
            .is_err_and(|error| error.kind() == io::ErrorKind::TimedOut)
    }

    /// Like [`Self::ask`], but waits at most `timeout` for each step.
    pub fn ask_within(&self, server: &str, timeout: Duration) -> io::Result<String> {
        let server: SocketAddr = server.parse().unwrap();
        let mut stream = self.run(|| TcpStream::connect_timeout(&server, timeout))?;
        stream.set_read_timeout(Some(timeout))?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    }

    /// A UDP socket that receives from any sender.
    pub fn listen_udp(&self, address: &str) -> UdpSocket {
        let socket = self.run(|| UdpSocket::bind(address)).unwrap();
        socket.set_read_timeout(Some(ANSWER_TIMEOUT)).unwrap();
        socket
    }

    /// A UDP socket that talks to one server.
    pub fn udp_to(&self, server: &str) -> UdpSocket {
        self.udp_from("0.0.0.0:0", server)
    }

    /// Like [`Self::udp_to`], but the socket is bound to `source`.
    pub fn udp_from(&self, source: &str, server: &str) -> UdpSocket {
        let socket = self.listen_udp(source);
        self.run(|| socket.connect(server)).unwrap();
        socket
    }
}

/// Sends a UDP packet to the socket's server and returns the server's answer.
pub fn ask_udp(socket: &UdpSocket) -> io::Result<String> {
    socket.send(b"?")?;
    let mut buffer = [0; 100];
    let size = socket.recv(&mut buffer)?;
    Ok(String::from_utf8_lossy(&buffer[..size]).into_owned())
}
