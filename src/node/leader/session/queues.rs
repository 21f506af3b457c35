//! [`Queues`] lets the sessions dial and write a few at a time.
//!
//! A new leader has thousands of nodes to dial. If all handshakes shared the processor, each would miss its deadline, and
//! so would each retry. Then every node reports all its pods, and the controllers must not wait behind all these writes.
//! A node whose pods have changed meanwhile has queues of its own, so new pods wait for neither.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// The number of sessions that open at once. Each step of a session with news waits for theirs.
const DIALS_MAX: usize = 32;
/// A session keeps its turn until the node has its pods, but no longer than this.
pub(super) const OPENING_TIME_MAX: Duration = Duration::from_secs(1);
/// A dial that takes longer goes on without its turn, so that dead machines hardly delay living ones.
const TURN_TIME_MAX: Duration = Duration::from_millis(200);
/// The number of sessions that write pods' reports at once.
const WRITERS_MAX: usize = 128;

/// The same for the first reports to a new leader, which hardly ever change anything.
const REPEATERS_MAX: usize = 16;

/// Why a session dials or writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// The session is new, and none of its pods has changed.
    CatchUp,
    News,
}

/// Clones share the queues.
#[derive(Clone)]
pub(crate) struct Queues {
    /// For each [`Need`].
    dials: [Arc<Semaphore>; 2],
    writes: [Arc<Semaphore>; 2],
}

/// The right to dial or to write once.
pub(super) struct Turn(OwnedSemaphorePermit);

impl Default for Queues {
    fn default() -> Self {
        Self {
            dials: [DIALS_MAX; 2].map(Semaphore::new).map(Arc::new),
            writes: [REPEATERS_MAX, WRITERS_MAX]
                .map(Semaphore::new)
                .map(Arc::new),
        }
    }
}

impl Queues {
    pub(super) fn turn_to_dial(&self, need: Need) -> impl Future<Output = Turn> + use<> {
        Turn::at(self.dials[need as usize].clone())
    }

    pub(super) fn turn_to_write(&self, need: Need) -> impl Future<Output = Turn> + use<> {
        Turn::at(self.writes[need as usize].clone())
    }
}

impl Turn {
    async fn at(queue: Arc<Semaphore>) -> Self {
        let permit = queue.acquire_owned().await;
        Self(permit.expect("the semaphore is never closed"))
    }

    /// Also returns the turn, unless the dial was slow.
    pub(super) async fn spend_on<T>(self, dial: impl Future<Output = T>) -> (T, Option<Self>) {
        let mut dial = pin!(dial);
        if let Ok(result) = timeout(TURN_TIME_MAX, &mut dial).await {
            return (result, Some(self));
        }
        drop(self.0);
        (dial.await, None)
    }
}
