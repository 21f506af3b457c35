//! Opens a log at its node, or falls back on the last words that the cluster has kept of a failed container.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kagero_protocol::messages::{Consistency, LogOptions, LogStream, OpenLog};
use kagero_records::last_words::{PodEnds, TAIL_BYTES_MAX, TAIL_LINES_MAX, Tail, TailQuery};
use kagero_resource::Status;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::context::ask;
use crate::request::call::Call;

/// How long the node may take if the last words are at hand. A machine without power does not refuse a connection.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// Where last words may be, as store keys.
#[derive(Default)]
pub(super) struct Keys {
    /// Those of the run that the client asks for.
    requested: Option<String>,
    /// Those that `--previous` would give.
    previous: Option<String>,
}

impl Keys {
    /// A pod whose status cannot be read has none: the leader could not read it either.
    pub(super) fn of(pod: &Value, open: &OpenLog) -> Self {
        PodEnds::deserialize(pod).map_or_else(
            |_| Self::default(),
            |ends| {
                let key = |previous| Some(ends.failed_run_of(&open.container, previous)?.key);
                Self {
                    requested: key(open.options.previous),
                    previous: key(true),
                }
            },
        )
    }
}

/// Returns the log, and a warning for the client if it is only the kept end.
pub(super) async fn open(
    call: &Call,
    open: OpenLog,
    keys: Keys,
) -> Result<(LogStream, Option<String>), Status> {
    let view = call.context.view(Consistency::AtLeast(0)).await?;
    let stored = |key: Option<String>| Some(view.get(&key?)?.value.clone());
    let (words, has_previous) = (stored(keys.requested), stored(keys.previous).is_some());
    drop(view);
    let (node, query) = (
        open.node.clone(),
        query_of(&open.options, call.context.wall_time()),
    );
    let opening = async { ask(&call.context.state.logs, open).await? };
    let Some(tail) = words.and_then(|words| Tail::decode(&words)) else {
        let with_hint = |mut status: Status| {
            if has_previous {
                status.message += ". The end of the log of the run before is kept: use --previous";
            }
            status
        };
        return Ok((opening.await.map_err(with_hint)?, None));
    };
    let cause = match timeout(NODE_TIMEOUT, opening).await {
        Ok(Ok(log)) => return Ok((log, None)),
        Ok(Err(status)) => status.message,
        Err(_) => format!("node {node} does not answer"),
    };
    let (sender, log) = mpsc::channel(1);
    let text = tail.select(query);
    if !text.is_empty() {
        let sent = sender.try_send(Ok(text.into()));
        sent.expect("a new channel has room");
    }
    let warning = format!(
        "this is only the end of the log (up to {TAIL_LINES_MAX} lines and {} KiB), kept when the container failed: {cause}",
        TAIL_BYTES_MAX >> 10
    );
    Ok((log, Some(warning)))
}

fn query_of(options: &LogOptions, now: Timestamp) -> TailQuery {
    // A time before the first one that exists selects all lines.
    let since = |seconds: u64| {
        let age = SignedDuration::from_secs(seconds.try_into().ok()?);
        now.checked_sub(age).ok()
    };
    TailQuery {
        timestamps: options.timestamps,
        tail_lines: options.tail_lines,
        since: options.since_seconds.and_then(since),
        limit_bytes: options.limit_bytes,
    }
}
