//! Reads the end of a failed run's log from its node.

use std::time::Duration;

use actix::Recipient;
use kagero_protocol::errors::stopping;
use kagero_protocol::messages::{LogOptions, OpenLog};
use kagero_records::last_words::{TAIL_LINES_MAX, Tail};
use kagero_replica::task_budget::spend;
use kagero_resource::Status;
use tokio::time::timeout;

use super::collector::Read;

/// A healthy node needs milliseconds. One that has just died must not keep others waiting for long.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// A node sends each line whole, however long it is. Reading ends after this many bytes.
const READ_BYTES_MAX: usize = 256 << 10;
/// How many lines to ask for, in turn, until they fit into that.
const LINE_COUNTS: [usize; 3] = [TAIL_LINES_MAX, 10, 1];

pub(super) async fn read_tail(logs: &Recipient<OpenLog>, read: &Read) -> Result<Tail, Status> {
    let reading = async {
        let mut tail = Tail::default();
        for line_count in LINE_COUNTS {
            tail = Tail::default();
            if read_lines(logs, read, line_count, &mut tail).await? {
                break;
            }
        }
        Ok(tail)
    };
    let late = |_| Status::timeout("the node has not sent the log in time");
    timeout(READ_TIMEOUT, reading).await.map_err(late)?
}

/// Returns whether it has reached the end of the log.
async fn read_lines(
    logs: &Recipient<OpenLog>,
    read: &Read,
    line_count: usize,
    tail: &mut Tail,
) -> Result<bool, Status> {
    let open = OpenLog {
        node: read.node.clone(),
        namespace: read.pod.namespace.clone(),
        pod: read.pod.name.clone(),
        uid: read.uid.clone(),
        container: read.run.container.clone(),
        options: LogOptions {
            previous: read.run.has_successor,
            timestamps: true,
            tail_lines: Some(line_count as u64),
            limit_bytes: Some(READ_BYTES_MAX as u64),
            ..LogOptions::default()
        },
    };
    let mut log = logs.send(open).await.map_err(|_| stopping())??;
    let mut bytes_left = READ_BYTES_MAX;
    while bytes_left > 0 {
        let Some(mut piece) = log.recv().await.transpose()? else {
            return Ok(true);
        };
        // A worker need not obey the limit.
        piece.truncate(bytes_left);
        bytes_left -= piece.len();
        tail.push(&piece);
        spend(piece.len()).await;
    }
    Ok(false)
}
