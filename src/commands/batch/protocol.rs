//! The messages between the command and a runner. Each is its length in four bytes, and MessagePack.
//!
//! The runner says `Hello`, gets the bundle unless it has it, gets `Start`, and says `Ready`. Then it answers each
//! `Case` with `Finished`, in any order. The runner is the node's program, so it may be of another release than the
//! command: fields are sent by name, and a change that an older side cannot ignore needs another [`VERSION`].
//! What only some runs need raises the [`REVISION`] instead.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use bytes::{Buf, Bytes, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::score::Place;

pub const VERSION: u32 = 1;
/// What a runner can do within the version. See [`Setup::unknown_to`].
pub const REVISION: u32 = 3;
/// From this revision on, a runner follows [`decide`](crate::score::decide). Earlier ones prefer one of the outputs.
pub const SCORE_RULE_REVISION: u32 = 3;
/// Inputs and outputs are held in memory, also on machines of 512 MB.
pub const INPUT_BYTES_MAX: usize = 64 << 20;
/// For each of standard output and standard error. A longer log is shortened.
pub const OUTPUT_BYTES_MAX: usize = 16 << 20;
/// For all kept files of a case. They share a message with its outputs.
pub const KEPT_BYTES_MAX: usize = 16 << 20;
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
    /// Whether the cases run on the user's machine, with its programs and libraries.
    #[serde(default)]
    pub is_local: bool,
    /// A line for `sh`, which prints the score of the command's output.
    #[serde(default)]
    pub scorer: Option<String>,
    /// A line for `sh`, which runs once among the sent files.
    #[serde(default)]
    pub build: Option<String>,
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
    /// The files that come back from each case's working directory.
    #[serde(default)]
    pub keep: Vec<PathBuf>,
}

impl Setup {
    /// The flag whose part of the setup a runner of this revision would ignore.
    pub fn unknown_to(&self, revision: u32) -> Option<&'static str> {
        let parts = [
            ("--scorer", 1, self.scorer.is_some()),
            ("--build", 1, self.build.is_some()),
            ("--env", 1, !self.environment.is_empty()),
            ("--keep", 2, !self.keep.is_empty()),
        ];
        let mut parts = parts.into_iter();
        parts.find_map(|(flag, since, is_used)| (is_used && revision < since).then_some(flag))
    }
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
        #[serde(default)]
        revision: u32,
        /// Those of its machine, where two hardware threads count once.
        #[serde(default)]
        cores: Option<usize>,
    },
    Ready,
    Alive,
    Finished(Box<Outcome>),
    /// The pod is being stopped. That is not the fault of its cases.
    Leaving,
    /// The runner cannot work, for example because its disk is full.
    Broken(String),
    /// In place of `Ready`, if the setup has a build: the reason, and its output. The runner then ends.
    BuildFailed(String),
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Outcome {
    pub index: u32,
    pub end: End,
    pub seconds: f64,
    #[serde(default)]
    pub usage: Usage,
    pub score: Option<String>,
    /// A different score of less authority.
    #[serde(default)]
    pub overruled: Option<String>,
    /// A different score earlier in the same output.
    #[serde(default)]
    pub superseded: Option<String>,
    /// `None` for the score of a scorer.
    #[serde(default)]
    pub place: Option<Place>,
    pub stdout: Bytes,
    pub stderr: Bytes,
    /// For each file of [`Setup::keep`], its content or why it has none. The runner names no path.
    #[serde(default)]
    pub kept: Vec<Result<Bytes, String>>,
}

impl Outcome {
    /// Of a case that has left nothing behind.
    pub fn lost(index: u32, reason: String) -> Self {
        Self {
            index,
            end: End::Failed(reason),
            seconds: 0.0,
            usage: Usage::default(),
            score: None,
            overruled: None,
            superseded: None,
            place: None,
            stdout: Bytes::new(),
            stderr: Bytes::new(),
            kept: Vec::new(),
        }
    }
}

/// What the processes of a solver have used, as far as it is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Usage {
    pub cpu_seconds: Option<f64>,
    /// The peak of resident memory, up to the last sample.
    pub memory_bytes: Option<u64>,
    /// The longest time for which one thread was ready to run and had no processor, up to the last sample.
    pub waited_seconds: Option<f64>,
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pass<T: DeserializeOwned>(message: &impl Serialize) -> T {
        let mut bytes = Vec::new();
        encode(message, &mut bytes);
        decode(&mut BytesMut::from(&*bytes)).unwrap().unwrap()
    }

    #[test]
    fn both_sides_understand_revision_0() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        enum Old {
            Hello { version: u32, has_bundle: bool },
        }
        let (version, has_bundle) = (VERSION, true);
        let old = Old::Hello {
            version,
            has_bundle,
        };
        assert!(matches!(
            pass(&old),
            Report::Hello {
                revision: 0,
                cores: None,
                ..
            }
        ));
        let new = Report::Hello {
            version,
            has_bundle,
            revision: REVISION,
            cores: Some(2),
        };
        assert_eq!(pass::<Old>(&new), old);
        let mut setup: Setup = pass(&json!({
            "command": ["a"], "slots": 1, "timeout": {"secs": 1, "nanos": 0}, "score": null,
            "has_seeds": true, "has_image": false, "writable": {"folders": [], "files": []},
        }));
        assert_eq!(setup.unknown_to(0), None);
        setup.scorer = Some("vis".to_owned());
        setup.keep = vec!["vis.html".into()];
        assert_eq!(
            [0, 1, REVISION].map(|revision| setup.unknown_to(revision)),
            [Some("--scorer"), Some("--keep"), None]
        );
        let outcome: Outcome = pass(&json!({
            "index": 1, "end": {"Exited": 0}, "seconds": 0.5, "score": "7", "stdout": "", "stderr": "",
        }));
        assert_eq!(outcome.usage, Usage::default());
    }
}
