//! An `exec` stream to a runner, whose standard input and output carry the messages.

use std::time::Duration;

use bytes::BytesMut;
use kagero_client::client::Client;
pub use kagero_client::exec::Writer;
use kagero_client::exec::{self, Exec, Output};
use tokio::time::{Instant, timeout_at};

use crate::protocol::{Report, decode};

/// Many heartbeats, because a runner gets the processor only after the applications.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Why a stream to a runner has ended.
#[derive(Debug)]
pub enum Loss {
    /// The network, a node or the pod has gone.
    Cut(String),
    /// The runner says nothing, because its machine is gone or overloaded.
    Silent(String),
    /// The node says that the runner has ended, and the runner did not announce that.
    Died(String),
    /// The runner says that it cannot work.
    Broken(String),
    /// The run cannot go on.
    Fatal(anyhow::Error),
}

fn cut(reason: impl ToString) -> Loss {
    Loss::Cut(reason.to_string())
}

pub async fn open(
    client: &Client,
    pod_path: &str,
    command: &[String],
) -> Result<(Reader, Writer), Loss> {
    let exec = Exec {
        pod_path,
        container: "runner",
        command,
        has_input: true,
        has_terminal: false,
    };
    let (outputs, writer) = exec.open(client).await.map_err(cut)?;
    let reader = Reader {
        outputs,
        messages: BytesMut::new(),
        complaint: String::new(),
    };
    Ok((reader, writer))
}

pub struct Reader {
    outputs: exec::Reader,
    messages: BytesMut,
    /// The last text on the relay's standard error.
    complaint: String,
}

impl Reader {
    pub async fn next(&mut self) -> Result<Report, Loss> {
        let mut deadline = Instant::now() + SILENCE_MAX;
        loop {
            if let Some(report) = decode(&mut self.messages).map_err(cut)? {
                return Ok(report);
            }
            let output = timeout_at(deadline, self.outputs.next()).await;
            let output =
                output.map_err(|_| Loss::Silent(format!("no sign of life for {SILENCE_MAX:?}")))?;
            match output.map_err(cut)? {
                Output::Stdout(bytes) => {
                    self.messages.extend_from_slice(&bytes);
                    deadline = Instant::now() + SILENCE_MAX;
                }
                Output::Stderr(text) => self.complaint = String::from_utf8_lossy(&text).into(),
                Output::Heartbeat => {}
                Output::Ended(Ok(_)) => {
                    return Err(Loss::Died(format!("its process ended. {}", self.complaint)));
                }
                Output::Ended(Err(reason)) => return Err(Loss::Cut(reason)),
            }
        }
    }
}
