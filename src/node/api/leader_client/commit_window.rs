//! [`CommitWindow`] limits the bytes of clients' writes that this node has sent to the leader, and that have no outcome yet.
//!
//! The connection to the leader and Raft's log both keep their order, so each write waits for all bytes that were sent
//! before it. This limit keeps those queues short. The other writes wait here, where writes of different sizes and users
//! take turns.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kagero_interfaces::weak_map::WeakMap;
use kagero_resource::{Request, Status};
use kagero_store::{Operation, Transaction};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::commit::transaction_bytes;

/// Pairs of a write's smallest size, and the limit for all such writes, in [`window_bytes`]. With separate limits, small
/// writes never wait here for large ones. If a commit takes 50 ms, 2 MiB allow 40 MiB a second. A write above its limit is sent alone.
const WINDOWS: [(usize, usize); 3] = [(0, 512 << 10), (4 << 10, 512 << 10), (16 << 10, 2 << 20)];
/// A write stops waiting this long before its deadline. If it were sent later, its outcome might remain unknown.
const TIME_FOR_COMMIT: Duration = Duration::from_secs(2);
/// How many writes of the first window may leave a queue at once. Each must get a turn on the thread before it makes room
/// for the next, and on a busy node that takes long.
const SMALL_WRITES_AT_ONCE: usize = 32;
/// A write counts at least this many bytes for each of its JSON objects, such as a volume. Decoded, `{}` may take 1 KB.
/// The leader notices that memory only after the commit, so it cannot refuse the writes that are already on their way.
/// With this number, those of one node take about 50 MB.
const BYTES_PER_OBJECT_MIN: usize = 64;

/// How much of a window a transaction takes.
pub(super) fn window_bytes(transaction: &Transaction) -> usize {
    let objects = count_objects(written_values(transaction));
    transaction_bytes(transaction).max(objects * BYTES_PER_OBJECT_MIN)
}

/// About how many JSON objects the values have. Braces in texts are counted too, which at worst slows such writes down.
pub(crate) fn count_objects<'a>(values: impl Iterator<Item = &'a Bytes>) -> usize {
    let counts = values.map(|value| memchr::memchr_iter(b'{', value).count());
    counts.sum()
}

pub(super) fn written_values(transaction: &Transaction) -> impl Iterator<Item = &Bytes> {
    let operations = transaction.operations.iter();
    operations.filter_map(|operation| match operation {
        Operation::Put { value, .. } => Some(value),
        Operation::Delete { .. } => None,
    })
}

/// The bytes that may still be sent, as permits. Clones share them.
#[derive(Clone)]
pub(crate) struct CommitWindow {
    semaphores: [Arc<Semaphore>; WINDOWS.len()],
    /// A write waits in the queue of its user and size (a power of two), then in that of its size, then for
    /// permits. The writes of the first window skip the second queue.
    queues: Rc<WeakMap<Semaphore>>,
}

impl Default for CommitWindow {
    fn default() -> Self {
        Self {
            semaphores: WINDOWS.map(|(_, limit)| Arc::new(Semaphore::new(limit))),
            queues: Rc::default(),
        }
    }
}

impl CommitWindow {
    /// Waits until `request` may send `bytes`, or refuses it with 429 shortly before `deadline`. The bytes are counted
    /// until the permit is dropped. Kagero's own components need no permit, because the cluster needs their writes.
    pub(super) async fn acquire(
        &self,
        request: &Request,
        bytes: usize,
        deadline: Instant,
    ) -> Result<Option<OwnedSemaphorePermit>, Status> {
        if request.is_internal() {
            return Ok(None);
        }
        let window = WINDOWS.partition_point(|(smallest, _)| *smallest <= bytes) - 1;
        let (semaphore, (_, limit)) = (&self.semaphores[window], WINDOWS[window]);
        let permits = bytes.clamp(1, limit) as u32;
        // If enough permits are free, the write skips the queues. No permit is free while another write waits at the semaphore.
        if let Ok(permit) = semaphore.clone().try_acquire_many_owned(permits) {
            return Ok(Some(permit));
        }
        let wait = async {
            let width = if window == 0 { SMALL_WRITES_AT_ONCE } else { 1 };
            let queue = |name: String| self.queues.get_or_create(&name, || Semaphore::new(width));
            let size = permits.ilog2();
            let user = request.queue_name();
            let _first_of_user = queue(format!("{size} {user}")).acquire_owned().await?;
            let _first_of_size = match window {
                0 => None,
                _ => Some(queue(size.to_string()).acquire_owned().await?),
            };
            semaphore.clone().acquire_many_owned(permits).await
        };
        match timeout_at(deadline - TIME_FOR_COMMIT, wait).await {
            Ok(permit) => Ok(Some(permit.expect("the semaphores are never closed"))),
            Err(_) => Err(replication_busy_error()),
        }
    }
}

pub(super) fn replication_busy_error() -> Status {
    Status::too_many_requests("too many writes wait for replication", 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_with_many_small_objects_takes_more_of_a_window_than_its_bytes() {
        let size_of_list = |item: &str| {
            let (key, value) = (String::new(), item.repeat(1_000).into());
            window_bytes(&Transaction {
                compare: Vec::new(),
                operations: vec![Operation::Put { key, value }],
            })
        };
        assert_eq!(["12,", "{},"].map(size_of_list), [3_000, 64_000]);
    }
}
