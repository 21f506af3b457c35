//! A synchronous netlink socket. The kernel has already queued its responses when a request's `send` returns.

use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, sockopt};

use super::Attributes;

/// The flags in a message's header (linux/netlink.h).
pub mod flags {
    /// Every request has it.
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
const HEADER: usize = 16;
/// The kinds of answers that every protocol has.
const ERROR: u16 = 2;
const DONE: u16 = 3;
/// The flag for a dump that was interrupted by a change and may be incomplete.
const INTERRUPTED: u16 = 0x10;
/// The maximum number of attempts at a dump that keeps being interrupted. Each takes well under a millisecond.
const LISTINGS_MAX: usize = 20;
/// The kernel fills at most 32 KiB of a listing at once.
const ANSWER_BYTES: usize = 64 * 1024;
/// The initial size of the send buffer, which grows if needed. An nftables transaction must fit in it. The memory is used
/// only while sending.
pub const SENT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Which part of the kernel a socket talks to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// Links, addresses, routes, neighbours.
    Route,
    /// nftables and tracked connections.
    Netfilter,
    /// WireGuard, among others.
    Generic,
}

/// A request. It gets its sequence number when it is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    kind: u16,
    flags: u16,
    content: Vec<u8>,
}

impl Message {
    /// A request with the fixed part that its kind has, and attributes. [`flags::REQUEST`] is added.
    pub fn new(kind: u16, flags: u16, body: &[u8], attributes: &Attributes) -> Self {
        debug_assert_eq!(body.len() % 4, 0, "fixed parts are whole words");
        Self {
            kind,
            flags: flags | flags::REQUEST,
            content: [body, attributes.as_bytes()].concat(),
        }
    }

    /// Requests an acknowledgement on success too.
    #[must_use]
    pub fn acknowledged(mut self) -> Self {
        self.flags |= flags::ACK;
        self
    }

    /// Bytes on the wire.
    pub fn length(&self) -> usize {
        HEADER + self.content.len()
    }

    fn write(&self, sequence: u32, out: &mut Vec<u8>) {
        out.extend((self.length() as u32).to_ne_bytes());
        out.extend(self.kind.to_ne_bytes());
        out.extend(self.flags.to_ne_bytes());
        out.extend(sequence.to_ne_bytes());
        out.extend(0_u32.to_ne_bytes()); // the sender's port: the kernel knows it
        out.extend(&self.content); // a multiple of four, as its parts are
    }
}

/// An error that the kernel returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{errno}")]
pub struct Refusal {
    /// The index of the failed message among those sent together.
    pub message: usize,
    /// The error number.
    pub errno: Errno,
}

impl From<Errno> for Refusal {
    fn from(errno: Errno) -> Self {
        Self { message: 0, errno }
    }
}

/// One socket. It speaks to the network namespace in which it was opened, from whichever thread it is used.
#[derive(Debug)]
pub struct Socket {
    socket: OwnedFd,
    /// The last sequence number used.
    sequence: u32,
}

impl Socket {
    /// Opens a socket in the calling thread's network namespace.
    pub fn open(family: Family) -> Result<Self, Errno> {
        let protocol = match family {
            Family::Route => None,
            Family::Netfilter => Some(netlink::NETFILTER),
            Family::Generic => Some(netlink::GENERIC),
        };
        let socket = rustix::net::socket_with(
            AddressFamily::NETLINK,
            SocketType::RAW,
            SocketFlags::CLOEXEC,
            protocol,
        )?;
        // Without the privilege, keep the default size. The request itself then fails with a clearer error.
        match sockopt::set_socket_send_buffer_size_force(&socket, SENT_BYTES_MAX) {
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
    /// At least one message must request an acknowledgement, which marks the end of the responses.
    pub fn perform(&mut self, messages: &[Message]) -> Result<(), Refusal> {
        let awaited = messages
            .iter()
            .rposition(|message| message.flags & flags::ACK != 0);
        let first = self.send(messages)?;
        let mut refused = None;
        let mut acknowledged = false;
        while let Some(answers) = self.receive(RecvFlags::DONTWAIT)? {
            for answer in Answers(&answers) {
                let message = answer.sequence.wrapping_sub(first) as usize;
                if answer.kind != ERROR || message >= messages.len() {
                    continue; // a leftover response that an earlier failed call did not read
                }
                acknowledged |= Some(message) == awaited;
                if let Some(errno) = answer.errno() {
                    refused.get_or_insert(Refusal { message, errno });
                }
            }
        }
        match refused {
            Some(refusal) => Err(refusal),
            None if acknowledged => Ok(()),
            None => Err(Errno::NOBUFS.into()), // the kernel had no memory for its answer
        }
    }

    /// Sends one request and returns the payloads of the responses.
    pub fn ask(&mut self, request: &Message) -> Result<Vec<Vec<u8>>, Errno> {
        for _ in 0..LISTINGS_MAX {
            if let Some(answers) = self.ask_once(request)? {
                return Ok(answers);
            }
        }
        Err(Errno::AGAIN)
    }

    /// Returns the responses; `None` if a change interrupted the dump.
    fn ask_once(&mut self, request: &Message) -> Result<Option<Vec<Vec<u8>>>, Errno> {
        let number = self.send(std::slice::from_ref(request))?;
        let mut contents = Vec::new();
        let mut whole = true;
        loop {
            let answers = self.receive(RecvFlags::empty())?.ok_or(Errno::AGAIN)?;
            for answer in Answers(&answers).filter(|answer| answer.sequence == number) {
                whole &= answer.flags & INTERRUPTED == 0;
                match (answer.kind, answer.errno()) {
                    (ERROR, Some(errno)) => return Err(errno),
                    (ERROR | DONE, _) => return Ok(whole.then_some(contents)),
                    _ => contents.push(answer.content.to_vec()),
                }
            }
        }
    }

    /// Sends messages, and returns the sequence number of the first one.
    fn send(&mut self, messages: &[Message]) -> Result<u32, Errno> {
        let first = self.sequence.wrapping_add(1);
        let mut bytes = Vec::with_capacity(messages.iter().map(Message::length).sum());
        for message in messages {
            self.sequence = self.sequence.wrapping_add(1);
            message.write(self.sequence, &mut bytes);
        }
        if bytes.len() > SENT_BYTES_MAX {
            // Grow the buffer. One namespace's Services can need this much, and otherwise no Service would be written.
            sockopt::set_socket_send_buffer_size_force(&self.socket, bytes.len())?;
        }
        rustix::io::retry_on_intr(|| rustix::net::send(&self.socket, &bytes, SendFlags::empty()))?;
        Ok(first)
    }

    /// The next answers; `None` if there are none and the flags say not to wait.
    fn receive(&self, flags: RecvFlags) -> Result<Option<Vec<u8>>, Errno> {
        let mut buffer = vec![0; ANSWER_BYTES];
        match rustix::io::retry_on_intr(|| rustix::net::recv(&self.socket, &mut buffer[..], flags))
        {
            Ok((size, _)) => {
                buffer.truncate(size);
                Ok(Some(buffer))
            }
            Err(Errno::AGAIN) => Ok(None),
            Err(other) => Err(other),
        }
    }
}

/// An iterator over the responses in one datagram.
struct Answers<'a>(&'a [u8]);

struct Answer<'a> {
    kind: u16,
    flags: u16,
    sequence: u32,
    content: &'a [u8],
}

impl Answer<'_> {
    /// The error in a response of kind [`ERROR`]; `None` if it is only an acknowledgement.
    fn errno(&self) -> Option<Errno> {
        let code = i32::from_ne_bytes(self.content.get(..4)?.try_into().ok()?);
        (self.kind == ERROR && code != 0).then(|| Errno::from_raw_os_error(-code))
    }
}

impl<'a> Iterator for Answers<'a> {
    type Item = Answer<'a>;

    fn next(&mut self) -> Option<Answer<'a>> {
        let header = self.0.get(..HEADER)?;
        let word = |at: usize| [header[at], header[at + 1], header[at + 2], header[at + 3]];
        // An error response repeats the request, which may be longer than the buffer. Its beginning is enough.
        let length = (u32::from_ne_bytes(word(0)) as usize).clamp(HEADER, self.0.len());
        let answer = Answer {
            kind: u16::from_ne_bytes([header[4], header[5]]),
            flags: u16::from_ne_bytes([header[6], header[7]]),
            sequence: u32::from_ne_bytes(word(8)),
            content: &self.0[HEADER..length],
        };
        self.0 = self.0.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(answer)
    }
}
