//! The messages between the command and a runner. Each is its length in four bytes, and MessagePack.
//!
//! The runner says `Hello`, gets the bundle unless it has it, gets `Start`, and says `Ready`. Then it answers each
//! `Case` with `Finished`, in any order. The runner is the node's program, so it may be of another release than the
//! command: fields are sent by name, and a change that an older side cannot ignore needs another [`VERSION`].

use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use bytes::{Buf, Bytes, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub const VERSION: u32 = 1;
/// Inputs and outputs are held in memory, also on machines of 512 MB.
pub const INPUT_BYTES_MAX: usize = 64 << 20;
/// For each of standard output and standard error.
pub const OUTPUT_BYTES_MAX: usize = 16 << 20;
const MESSAGE_BYTES_MAX: usize = INPUT_BYTES_MAX + (1 << 20);
/// A runner says `Alive` this often.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// From the command to a runner.
#[derive(Debug, Serialize, Deserialize)]
pub enum Order {
    BundlePiece(Bytes),
    Start(Setup),
    Case(Case),
    /// No case is left: the pod succeeds, and frees its machine.
    Quit,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Setup {
    pub command: Vec<String>,
    pub slots: usize,
    pub timeout: Duration,
    pub score: Option<String>,
    /// Whether `{}` is a case's name, rather than the path of its input.
    pub has_seeds: bool,
    /// Whether programs and libraries come from the user's image, rather than from the bundle.
    pub has_image: bool,
    pub writable: Writable,
}

/// Where the command may write, relative to its working directory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Writable {
    /// These exist even if nothing in them was sent.
    pub folders: Vec<PathBuf>,
    /// Each case gets its own copy of these sent files.
    pub files: Vec<PathBuf>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Case {
    pub index: u32,
    pub name: String,
    pub input: Bytes,
}

/// From a runner to the command.
#[derive(Debug, Serialize, Deserialize)]
pub enum Report {
    Hello {
        version: u32,
        has_bundle: bool,
    },
    Ready,
    Alive,
    Finished(Outcome),
    /// The pod is being stopped. That is not the fault of its cases.
    Leaving,
    /// The runner cannot work, for example because its disk is full.
    Broken(String),
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Outcome {
    pub index: u32,
    pub end: End,
    pub seconds: f64,
    pub score: Option<String>,
    pub stdout: Bytes,
    pub stderr: Bytes,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub enum End {
    /// The exit code. For a signal it is 128 and the signal's number, as in a shell.
    Exited(i32),
    TimedOut,
    /// Another failure, as a text for the user.
    Failed(String),
}

pub fn encode(message: &impl Serialize, buffer: &mut Vec<u8>) {
    let start = buffer.len();
    buffer.extend([0; 4]);
    rmp_serde::encode::write_named(buffer, message).expect("a message is plain data");
    let length = (buffer.len() - start - 4) as u32;
    buffer[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

/// Takes the first message out of the buffer, if all of it has arrived.
pub fn decode<T: DeserializeOwned>(buffer: &mut BytesMut) -> anyhow::Result<Option<T>> {
    let Some(length) = buffer.first_chunk() else {
        return Ok(None);
    };
    let length = u32::from_be_bytes(*length) as usize;
    ensure!(
        length <= MESSAGE_BYTES_MAX,
        "a message of {length} bytes is too long"
    );
    let Some(bytes) = buffer.get(4..4 + length) else {
        return Ok(None);
    };
    let message = rmp_serde::from_slice(bytes)?;
    buffer.advance(4 + length);
    Ok(Some(message))
}
