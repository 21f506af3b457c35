//! Sends messages between the agent (the node's main process), the keeper (the parent process of all containers) and
//! helper processes. A message is JSON with attached file descriptors, sent over a Unix socket of type
//! `SOCK_SEQPACKET`.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketAddrUnix, SocketFlags, SocketType,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The maximum size of a message in bytes. Data that can be long, such as a command, is sent as a file.
const MESSAGE_BYTES_MAX: usize = 64 << 10;
/// The maximum number of files in one message.
const FILES_MAX: usize = 4;
/// The maximum number of connections that may wait until the keeper accepts them.
const BACKLOG: i32 = 128;

/// One end of a connection.
#[derive(Debug)]
pub(crate) struct Wire(OwnedFd);

impl From<OwnedFd> for Wire {
    fn from(socket: OwnedFd) -> Self {
        Self(socket)
    }
}

impl From<Wire> for OwnedFd {
    fn from(wire: Wire) -> Self {
        wire.0
    }
}

impl AsFd for Wire {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Wire {
    /// Connects to a keeper.
    pub(crate) fn connect(address: &SocketAddrUnix) -> io::Result<Self> {
        let socket = seqpacket_socket()?;
        rustix::net::connect(&socket, address)?;
        Ok(Self(socket))
    }

    /// Both ends of a new connection.
    pub(crate) fn pair() -> io::Result<(Self, Self)> {
        let (one, other) = rustix::net::socketpair(
            AddressFamily::UNIX,
            SocketType::SEQPACKET,
            SocketFlags::CLOEXEC,
            None,
        )?;
        Ok((Self(one), Self(other)))
    }

    /// Sends a message, and passes the file descriptors in `files` with it.
    pub(crate) fn send(
        &self,
        message: &impl Serialize,
        files: &[BorrowedFd<'_>],
    ) -> io::Result<()> {
        let bytes = serde_json::to_vec(message)?;
        if bytes.len() > MESSAGE_BYTES_MAX {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let mut ancillary_space =
            [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(FILES_MAX))];
        let mut ancillary = SendAncillaryBuffer::new(&mut ancillary_space);
        if !files.is_empty() && !ancillary.push(SendAncillaryMessage::ScmRights(files)) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let parts = [IoSlice::new(&bytes)];
        rustix::net::sendmsg(&self.0, &parts, &mut ancillary, SendFlags::NOSIGNAL)?;
        Ok(())
    }

    /// Waits for the next message, and returns it with its files. Returns `None` once the other end is closed.
    pub(crate) fn receive<T: DeserializeOwned>(&self) -> io::Result<Option<(T, Vec<OwnedFd>)>> {
        let mut ancillary_space =
            [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(FILES_MAX))];
        let mut ancillary = RecvAncillaryBuffer::new(&mut ancillary_space);
        let mut bytes = vec![0; MESSAGE_BYTES_MAX];
        let length = loop {
            let mut parts = [IoSliceMut::new(&mut bytes)];
            match rustix::net::recvmsg(&self.0, &mut parts, &mut ancillary, RecvFlags::CMSG_CLOEXEC)
            {
                Err(Errno::INTR) => {}
                // The other end was closed with unread messages.
                Err(Errno::CONNRESET) => return Ok(None),
                other => break other?.bytes,
            }
        };
        if length == 0 {
            return Ok(None);
        }
        let mut files = Vec::new();
        for message in ancillary.drain() {
            if let RecvAncillaryMessage::ScmRights(received_files) = message {
                files.extend(received_files);
            }
        }
        Ok(Some((serde_json::from_slice(&bytes[..length])?, files)))
    }
}

/// Creates a keeper's listening socket. First removes `file`, the socket file that an earlier keeper may have left.
/// `address` must lead to the same file.
pub(crate) fn listen(file: &Path, address: &SocketAddrUnix) -> io::Result<OwnedFd> {
    crate::error::ignore_absence(std::fs::remove_file(file))?;
    let socket = seqpacket_socket()?;
    rustix::net::bind(&socket, address)?;
    rustix::net::listen(&socket, BACKLOG)?;
    Ok(socket)
}

fn seqpacket_socket() -> Result<OwnedFd, Errno> {
    rustix::net::socket_with(
        AddressFamily::UNIX,
        SocketType::SEQPACKET,
        SocketFlags::CLOEXEC,
        None,
    )
}
