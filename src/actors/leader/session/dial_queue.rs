//! [`DialQueue`] lets the sessions dial a few at a time. A new leader has thousands of nodes to dial. If all handshakes
//! shared the processor, each would miss its deadline, and so would each retry.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// The number of dials that have a turn at once. Their handshakes take about a tenth of a dial's deadline.
const TURNS_MAX: usize = 64;
/// A dial that takes longer goes on without its turn, so that dead machines hardly delay living ones.
const TURN_TIME_MAX: Duration = Duration::from_millis(200);

/// Clones share the queue.
#[derive(Clone)]
pub(in crate::leader) struct DialQueue(Arc<Semaphore>);

/// The right to dial once.
pub(super) struct Turn(OwnedSemaphorePermit);

impl Default for DialQueue {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(TURNS_MAX)))
    }
}

impl DialQueue {
    pub(super) async fn wait(self) -> Turn {
        Turn(
            self.0
                .acquire_owned()
                .await
                .expect("the semaphore is never closed"),
        )
    }
}

impl Turn {
    pub(super) async fn spend_on<T>(self, dial: impl Future<Output = T>) -> T {
        let mut dial = pin!(dial);
        let early = timeout(TURN_TIME_MAX, &mut dial).await;
        drop(self.0);
        match early {
            Ok(result) => result,
            Err(_) => dial.await,
        }
    }
}
