//! A synchronous netlink socket. The kernel handles a request during the call to `send`, so the responses can be read
//! as soon as `send` returns.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::buffer::spare_capacity;
use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, sockopt};

use super::Attributes;

/// The flags in a message's header (linux/netlink.h).
pub mod flags {
    /// Marks a message as a request.
    pub const REQUEST: u16 = 0x1;
    /// Send an acknowledgement on success too.
    pub const ACK: u16 = 0x4;
    /// List all objects.
    pub const DUMP: u16 = 0x300;
    /// Replace an existing object.
    pub const REPLACE: u16 = 0x100;
    /// Fail if the object exists.
    pub const EXCLUSIVE: u16 = 0x200;
    /// Create the object if it does not exist.
    pub const CREATE: u16 = 0x400;
    /// Append the object to its list.
    pub const APPEND: u16 = 0x800;
}

/// The header's length.
const HEADER_BYTES: usize = 16;
/// The kind of response that reports an error. With the error number 0, it is an acknowledgement.
const ERROR: u16 = 2;
/// The kind of response that ends a dump.
const DONE: u16 = 3;
/// The flag for a dump (a listing of all objects) that was interrupted by a change and may be incomplete.
const INTERRUPTED: u16 = 0x10;
/// How often a dump is attempted if it keeps being interrupted. Each attempt takes well under a millisecond.
const DUMP_ATTEMPTS_MAX: usize = 20;
/// Large enough for any datagram: the kernel sends at most 32 KiB of a dump at once.
const RECEIVE_BUFFER_BYTES: usize = 64 * 1024;
/// The initial size of the send buffer, which grows if needed. A whole nftables transaction must fit into the buffer. The
/// memory is used only while sending.
pub const SEND_BUFFER_BYTES: usize = 8 * 1024 * 1024;

/// Which part of the kernel a socket talks to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetlinkFamily {
    /// Links, addresses, routes, neighbours.
    Route,
    /// nftables and tracked connections.
    Netfilter,
    /// Generic netlink, which WireGuard uses.
    Generic,
    /// Lists of sockets.
    Sockets,
}

/// A request. It gets its sequence number when it is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    kind: u16,
    flags: u16,
    content: Vec<u8>,
}

impl Message {
    /// Builds a request. `body` is the fixed-size struct that comes before the attributes. [`flags::REQUEST`] is added.
    pub fn new(kind: u16, flags: u16, body: &[u8], attributes: &Attributes) -> Self {
        debug_assert_eq!(
            body.len() % 4,
            0,
            "the body length should be a multiple of 4"
        );
        Self {
            kind,
            flags: flags | flags::REQUEST,
            content: [body, attributes.as_bytes()].concat(),
        }
    }

    /// Requests an acknowledgement on success too.
    #[must_use]
    pub fn with_ack(mut self) -> Self {
        self.flags |= flags::ACK;
        self
    }

    /// The length of the encoded message in bytes.
    pub fn length(&self) -> usize {
        HEADER_BYTES + self.content.len()
    }

    fn write(&self, sequence: u32, out: &mut Vec<u8>) {
        out.extend((self.length() as u32).to_ne_bytes());
        out.extend(self.kind.to_ne_bytes());
        out.extend(self.flags.to_ne_bytes());
        out.extend(sequence.to_ne_bytes());
        out.extend(0_u32.to_ne_bytes()); // the sender's port id, which the kernel does not need
        out.extend(&self.content); // needs no padding: its length is a multiple of four
    }
}

/// An error that the kernel returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{errno}")]
pub struct NetlinkError {
    /// The index of the failed message among those sent together.
    pub message_index: usize,
    /// The error number.
    pub errno: Errno,
}

impl From<Errno> for NetlinkError {
    fn from(errno: Errno) -> Self {
        Self {
            message_index: 0,
            errno,
        }
    }
}

/// A netlink socket. It always acts on the network namespace in which it was opened, even if another thread uses it.
#[derive(Debug)]
pub struct Socket {
    socket: OwnedFd,
    /// The last sequence number used.
    sequence: u32,
}

impl Socket {
    /// Opens a socket in the calling thread's network namespace.
    pub fn open(family: NetlinkFamily) -> Result<Self, Errno> {
        let protocol = match family {
            NetlinkFamily::Route => None,
            NetlinkFamily::Netfilter => Some(netlink::NETFILTER),
            NetlinkFamily::Generic => Some(netlink::GENERIC),
            NetlinkFamily::Sockets => Some(netlink::SOCK_DIAG),
        };
        let socket = rustix::net::socket_with(
            AddressFamily::NETLINK,
            SocketType::RAW,
            SocketFlags::CLOEXEC,
            protocol,
        )?;
        // Setting the size needs `CAP_NET_ADMIN`. Ignore `EPERM` here, because the first request will then fail with a
        // clearer error.
        match sockopt::set_socket_send_buffer_size_force(&socket, SEND_BUFFER_BYTES) {
            Ok(()) | Err(Errno::PERM) => {}
            Err(other) => return Err(other),
        }
        rustix::net::connect(&socket, &netlink::SocketAddrNetlink::new(0, 0))?;
        Ok(Self {
            socket,
            sequence: 0,
        })
    }

    /// Sends messages as one batch and waits until they are processed. Returns the first error.
    ///
    /// At least one message must request an acknowledgement. The last acknowledgement shows that no response was lost.
    pub fn perform(&mut self, messages: &[Message]) -> Result<(), NetlinkError> {
        let last_ack_index = messages
            .iter()
            .rposition(|message| message.flags & flags::ACK != 0);
        let first_sequence = self.send(messages)?;
        let mut first_error = None;
        let mut is_acknowledged = false;
        while let Some(responses) = self.receive(RecvFlags::DONTWAIT)? {
            for response in Responses(&responses) {
                let message_index = response.sequence.wrapping_sub(first_sequence) as usize;
                if response.kind != ERROR || message_index >= messages.len() {
                    continue; // a leftover response that an earlier failed call did not read
                }
                is_acknowledged |= Some(message_index) == last_ack_index;
                if let Some(errno) = response.errno() {
                    first_error.get_or_insert(NetlinkError {
                        message_index,
                        errno,
                    });
                }
            }
        }
        match first_error {
            Some(error) => Err(error),
            None if is_acknowledged => Ok(()),
            None => Err(Errno::NOBUFS.into()), // the kernel had no memory for its answer
        }
    }

    /// Sends one request and returns the payloads of the responses.
    pub fn query(&mut self, request: &Message) -> Result<Vec<Vec<u8>>, Errno> {
        for _ in 0..DUMP_ATTEMPTS_MAX {
            if let Some(responses) = self.query_once(request)? {
                return Ok(responses);
            }
        }
        Err(Errno::AGAIN)
    }

    /// The payloads of the next messages that the kernel has sent unasked; `None` if there are none.
    pub fn notifications(&self) -> Result<Option<Vec<Vec<u8>>>, Errno> {
        let datagram = self.receive(RecvFlags::DONTWAIT)?;
        Ok(datagram.map(|it| Responses(&it).map(|one| one.content.to_vec()).collect()))
    }

    /// Returns the responses; `None` if a change interrupted the dump.
    fn query_once(&mut self, request: &Message) -> Result<Option<Vec<Vec<u8>>>, Errno> {
        let sequence = self.send(std::slice::from_ref(request))?;
        let mut contents = Vec::new();
        let mut is_complete = true;
        loop {
            let responses = self.receive(RecvFlags::empty())?.ok_or(Errno::AGAIN)?;
            for response in Responses(&responses).filter(|response| response.sequence == sequence) {
                is_complete &= response.flags & INTERRUPTED == 0;
                match (response.kind, response.errno()) {
                    (ERROR, Some(errno)) => return Err(errno),
                    (ERROR | DONE, _) => return Ok(is_complete.then_some(contents)),
                    _ => contents.push(response.content.to_vec()),
                }
            }
        }
    }

    /// Sends messages, and returns the sequence number of the first one.
    fn send(&mut self, messages: &[Message]) -> Result<u32, Errno> {
        let first_sequence = self.sequence.wrapping_add(1);
        let mut bytes = Vec::with_capacity(messages.iter().map(Message::length).sum());
        for message in messages {
            self.sequence = self.sequence.wrapping_add(1);
            message.write(self.sequence, &mut bytes);
        }
        if bytes.len() > SEND_BUFFER_BYTES {
            // Grow the buffer. Otherwise a user who creates very many Services could make their nftables transaction
            // too large to send.
            sockopt::set_socket_send_buffer_size_force(&self.socket, bytes.len())?;
        }
        rustix::io::retry_on_intr(|| rustix::net::send(&self.socket, &bytes, SendFlags::empty()))?;
        Ok(first_sequence)
    }

    /// The next responses; `None` if there are none and the flags say not to wait.
    fn receive(&self, flags: RecvFlags) -> Result<Option<Vec<u8>>, Errno> {
        let mut buffer = Vec::with_capacity(RECEIVE_BUFFER_BYTES);
        let receive = || rustix::net::recv(&self.socket, spare_capacity(&mut buffer), flags);
        match rustix::io::retry_on_intr(receive) {
            Ok(_) => Ok(Some(buffer)),
            Err(Errno::AGAIN) => Ok(None),
            Err(other) => Err(other),
        }
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// An iterator over the responses in one datagram.
struct Responses<'a>(&'a [u8]);

struct Response<'a> {
    kind: u16,
    flags: u16,
    sequence: u32,
    content: &'a [u8],
}

impl Response<'_> {
    /// The error in a response of kind [`ERROR`]; `None` if it is only an acknowledgement.
    fn errno(&self) -> Option<Errno> {
        let code = i32::from_ne_bytes(self.content.get(..4)?.try_into().ok()?);
        (self.kind == ERROR && code != 0).then(|| Errno::from_raw_os_error(-code))
    }
}

impl<'a> Iterator for Responses<'a> {
    type Item = Response<'a>;

    fn next(&mut self) -> Option<Response<'a>> {
        let header = self.0.get(..HEADER_BYTES)?;
        let four_bytes = |at: usize| [header[at], header[at + 1], header[at + 2], header[at + 3]];
        // An error response contains a copy of the request, so it may not fit into the receive buffer. That is
        // harmless, because only the start of the response is needed.
        let length = (u32::from_ne_bytes(four_bytes(0)) as usize).clamp(HEADER_BYTES, self.0.len());
        let response = Response {
            kind: u16::from_ne_bytes([header[4], header[5]]),
            flags: u16::from_ne_bytes([header[6], header[7]]),
            sequence: u32::from_ne_bytes(four_bytes(8)),
            content: &self.0[HEADER_BYTES..length],
        };
        self.0 = self.0.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(response)
    }
}
