//! What a node and its child process say to each other. Both are the same program, so this has no versions.
//!
//! A frame is its length (32 bits, big-endian) and its bytes. The node sends the password and a [`Job`] as one frame of
//! JSON. The child sends a [`Message`] as a frame of JSON and a frame of data. If the store fails, the node kills the
//! child, so no answer is an error.

use std::io::{self, Read, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::process::exit;

use bytes::Bytes;
use rustic_core::RusticError;
use serde::{Deserialize, Serialize};

/// What the node asks for. Each is a method of its `Engine` or `Capture`.
#[derive(Serialize, Deserialize)]
pub enum Job {
    /// Uploads what has changed in this folder.
    UploadAhead(PathBuf),
    /// Sets aside how the folder differs from that upload.
    Hold(PathBuf),
    /// Saves what is held, or else the folder.
    Finish(PathBuf),
    /// Sends the content of this version.
    Read(String),
    /// Checks a version.
    Verify {
        /// The version.
        id: String,
        /// About how much of it to read back.
        bytes_max: u64,
    },
    /// Removes all versions but these.
    Prune(Vec<String>),
}

/// What the child says.
#[derive(Serialize, Deserialize)]
pub enum Message {
    /// Asks for the names and sizes below a folder, as a frame of JSON.
    List(String),
    /// Asks for parts of files, a frame for each. That of a missing file is empty.
    Read(Vec<(String, Range<u64>)>),
    /// Writes the data to a file. It has no answer.
    Change {
        /// The file.
        name: String,
        /// Whether to remove it instead.
        removes: bool,
    },
    /// The data is the next piece of a packed folder.
    Content {
        /// The size of the files so far.
        bytes: u64,
    },
    /// The job is over.
    Ended(Result<Outcome>),
}

/// The version that a job has saved or verified.
#[derive(Default, Serialize, Deserialize)]
pub struct Outcome {
    /// The id of restic's snapshot.
    pub id: String,
    /// The size of its files, or how much was verified.
    pub bytes: u64,
}

/// Why a job has failed.
#[derive(Debug, Serialize, Deserialize)]
pub enum Trouble {
    /// A piece of the repository is missing or wrong.
    Damaged(String),
    /// A piece is missing, because the repository was pruned during the job.
    Pruned,
    /// This machine has failed.
    Machine(String),
}

pub(crate) type Result<T> = std::result::Result<T, Trouble>;

impl From<Box<RusticError>> for Trouble {
    /// rustic sees no error of the store or of the folder, so only the repository's content can make it fail.
    fn from(error: Box<RusticError>) -> Self {
        let text = error.display_log();
        Self::Damaged(text.split_whitespace().collect::<Vec<_>>().join(" "))
    }
}

impl From<io::Error> for Trouble {
    fn from(error: io::Error) -> Self {
        Self::Machine(error.to_string())
    }
}

/// A pipe fails only if the node is gone, and then nobody can be told.
fn or_exit<T>(result: io::Result<T>) -> T {
    result.unwrap_or_else(|_| exit(1))
}

fn receive(input: &mut io::StdinLock) -> Bytes {
    let mut length = [0; 4];
    or_exit(input.read_exact(&mut length));
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    or_exit(input.read_exact(&mut frame));
    frame.into()
}

pub(crate) fn next_job() -> (String, Job) {
    serde_json::from_slice(&receive(&mut io::stdin().lock())).expect("the node sends a job")
}

pub(crate) fn tell(message: &Message, data: &[u8]) {
    tell_in_parts(message, &[data]);
}

/// The node receives the parts as one piece of data.
pub(crate) fn tell_in_parts(message: &Message, parts: &[&[u8]]) {
    let message = serde_json::to_vec(message).expect("it has only texts and numbers");
    let mut output = io::stdout().lock();
    for frame in [&[message.as_slice()], parts] {
        let length: usize = frame.iter().map(|part| part.len()).sum();
        or_exit(output.write_all(&(length as u32).to_be_bytes()));
        for part in frame {
            or_exit(output.write_all(part));
        }
    }
    or_exit(output.flush());
}

pub(crate) fn list(folder: &str) -> Vec<(String, u64)> {
    let mut input = io::stdin().lock();
    tell(&Message::List(format!("{folder}/")), &[]);
    serde_json::from_slice(&receive(&mut input)).expect("the node sends a list")
}

pub(crate) fn read(parts: Vec<(String, Range<u64>)>) -> Vec<Bytes> {
    let (mut input, count) = (io::stdin().lock(), parts.len());
    tell(&Message::Read(parts), &[]);
    (0..count).map(|_| receive(&mut input)).collect()
}

pub(crate) fn fail(trouble: Trouble) -> ! {
    tell(&Message::Ended(Err(trouble)), &[]);
    exit(1)
}
