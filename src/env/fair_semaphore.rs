//! [`FairSemaphore`]: a semaphore at which a client does not wait for all requests of another client.

use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use super::weak_map::WeakMap;

/// One owner (see `turns.rs`) may hold or ask for half of the permits, rounded up. Its further requests wait in its own
/// queue. An address with many connections counts as up to three owners. So it can take all permits, but only a few of
/// its requests can be ahead of another client.
pub struct FairSemaphore {
    shared: Semaphore,
    by_owner: WeakMap<Semaphore>,
    permits_per_owner: usize,
}

/// A permit, which is returned when this value is dropped.
pub struct FairPermit<'a> {
    _shared: SemaphorePermit<'a>,
    _of_owner: OwnedSemaphorePermit,
}

impl FairSemaphore {
    /// A semaphore with this many permits.
    pub fn new(permits: usize) -> Self {
        Self {
            shared: Semaphore::new(permits),
            by_owner: WeakMap::default(),
            permits_per_owner: permits.div_ceil(2),
        }
    }

    /// Waits for a permit for the owner of the current task.
    pub async fn acquire(&self) -> FairPermit<'_> {
        const NEVER_CLOSED: &str = "the semaphores are never closed";
        let create = || Semaphore::new(self.permits_per_owner);
        let queue = self.by_owner.get_or_create("", create);
        let of_owner = queue.acquire_owned().await.expect(NEVER_CLOSED);
        FairPermit {
            _shared: self.shared.acquire().await.expect(NEVER_CLOSED),
            _of_owner: of_owner,
        }
    }
}
