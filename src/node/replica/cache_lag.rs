//! [`CacheLag`] tells the leader's check of writes how far the leader's cache is behind the store.
//!
//! Several nodes and threads plan writes, but one thread decodes them for the cache. So clients could write large
//! objects faster than the cache applies them. The scheduler and the controllers would then see all changes ever later.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// The cache is behind when a change has waited this long. One large object takes about 60 ms.
const LAG_MAX: Duration = Duration::from_millis(500);

/// When the oldest change that is not in the cache yet was committed. Clones share the value.
#[derive(Clone, Debug, Default)]
pub struct CacheLag(watch::Sender<Option<Instant>>);

impl CacheLag {
    /// Sets that time; `None` if the cache contains all changes.
    #[doc(hidden)]
    pub fn set_waiting_since(&self, committed_at: Option<Instant>) {
        self.0.send_replace(committed_at);
    }

    #[doc(hidden)]
    pub fn waiting_since(&self) -> Option<Instant> {
        *self.0.borrow()
    }

    /// Whether a change has waited longer than [`LAG_MAX`].
    #[doc(hidden)]
    pub fn is_behind(&self) -> bool {
        self.waiting_since()
            .is_some_and(|since| since.elapsed() > LAG_MAX)
    }
}
