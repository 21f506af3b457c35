//! Freezing: a runtime stops containers for a moment, so that their volume can be copied in one state.

use std::collections::BTreeSet;
use std::pin::pin;

use tokio::sync::watch;

/// Why containers could not be frozen. None of them is frozen then.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot freeze its containers: {0}")]
pub struct FreezeError(pub String);

/// Containers stay frozen until this is dropped.
#[must_use]
pub struct Frozen(Option<Box<dyn FnOnce()>>);

impl Frozen {
    /// Calls `thaw` when it is dropped.
    pub fn new(thaw: impl FnOnce() + 'static) -> Self {
        Self(Some(Box::new(thaw)))
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        if let Some(thaw) = self.0.take() {
            thaw();
        }
    }
}

/// The ids of a runtime's frozen containers. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct FrozenContainers(watch::Sender<BTreeSet<String>>);

impl FrozenContainers {
    /// Counts these containers as frozen until the result is dropped.
    pub fn mark(&self, ids: Vec<String>) -> Frozen {
        self.0.send_modify(|all| all.extend(ids.iter().cloned()));
        let sender = self.0.clone();
        Frozen::new(move || sender.send_modify(|all| all.retain(|id| !ids.contains(id))))
    }

    /// Runs a check of a container while that is not frozen. A check that fails, and that a freeze has interrupted,
    /// says nothing about the container, and is run again.
    pub async fn check_while_thawed<T, F: Future<Output = T>>(
        &self,
        id: &str,
        check: impl Fn() -> F,
        has_passed: impl Fn(&T) -> bool,
    ) -> T {
        let mut frozen = self.0.subscribe();
        loop {
            // Waiting cannot fail, because `self` is a sender.
            drop(frozen.wait_for(|ids| !ids.contains(id)).await);
            let mut running = pin!(check());
            tokio::select! {
                biased;
                _ = frozen.wait_for(|ids| ids.contains(id)) => {}
                result = &mut running => return result,
            }
            let result = running.await;
            if has_passed(&result) {
                return result;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_check_that_a_freeze_interrupts_is_repeated_after_the_thaw() {
        let (frozen, runs, start) = (FrozenContainers::default(), Cell::new(0), Instant::now());
        let seconds = Duration::from_secs;
        let failing_check = || async {
            runs.set(runs.get() + 1);
            sleep(seconds(2)).await;
            false
        };
        let checking = frozen.check_while_thawed("a", failing_check, |passed| *passed);
        let freezing = async {
            sleep(seconds(1)).await;
            let _frozen = frozen.mark(vec!["a".to_owned()]);
            let other = frozen.check_while_thawed("b", || async { false }, |passed| *passed);
            assert!(!other.await, "other containers are checked as usual");
            sleep(seconds(60)).await;
        };
        let (passed, ()) = tokio::join!(checking, freezing);
        assert_eq!((passed, runs.get()), (false, 2));
        assert_eq!(start.elapsed().as_secs(), 63);
    }
}
