//! How long to wait before connecting again.

use std::time::Duration;

use rand::{Rng, RngCore};

/// The upper limit of the first wait. A restarted process accepts connections again after about this time.
pub const BACKOFF_MS_MIN: u64 = 100;

/// The longest wait. A peer that comes back is found within this time.
pub const BACKOFF_MS_MAX: u64 = 5_000;

/// Generates reconnect delays. The upper limit doubles from [`BACKOFF_MS_MIN`] to [`BACKOFF_MS_MAX`]. Each delay is a
/// random value between half the limit and the limit, so nodes that lost the same peer do not all reconnect at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backoff {
    ceiling_ms: u64,
}

impl Default for Backoff {
    fn default() -> Self {
        Self {
            ceiling_ms: BACKOFF_MS_MIN,
        }
    }
}

impl Backoff {
    /// Returns the next delay, and doubles the limit.
    pub fn wait(&mut self, entropy: &mut dyn RngCore) -> Duration {
        let ceiling = self.ceiling_ms;
        self.ceiling_ms = (2 * ceiling).min(BACKOFF_MS_MAX);
        Duration::from_millis(entropy.random_range(ceiling / 2..=ceiling))
    }

    /// Starts again with the shortest wait, after a success.
    pub fn reset(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::entropy::Entropy;

    #[test]
    fn the_delay_doubles_up_to_the_limit_and_can_be_reset() {
        let mut entropy = Entropy::from_seed(1);
        let mut backoff = Backoff::default();
        let mut ceiling = BACKOFF_MS_MIN;
        for _ in 0..20 {
            let wait = backoff.wait(&mut entropy).as_millis() as u64;
            assert!(
                (ceiling / 2..=ceiling).contains(&wait),
                "a delay of {wait} ms does not fit the limit of {ceiling} ms"
            );
            ceiling = (2 * ceiling).min(BACKOFF_MS_MAX);
        }
        assert_eq!(ceiling, BACKOFF_MS_MAX);
        backoff.reset();
        assert!(backoff.wait(&mut entropy) <= Duration::from_millis(BACKOFF_MS_MIN));
    }

    #[test]
    fn two_nodes_that_lost_the_same_peer_retry_at_different_times() {
        let waits = |seed| {
            let mut entropy = Entropy::from_seed(seed);
            let mut backoff = Backoff::default();
            std::array::from_fn::<_, 4, _>(|_| backoff.wait(&mut entropy))
        };
        assert_ne!(waits(1), waits(2));
        assert_eq!(waits(1), waits(1));
    }
}
