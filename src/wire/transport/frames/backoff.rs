//! How long to wait before connecting again.

use std::time::Duration;

use rand::{Rng, RngCore};

/// The upper limit of the first delay. A peer whose process restarts needs about this long until it accepts connections
/// again.
pub const FIRST_BACKOFF_MS_MAX: u64 = 100;

/// The longest delay. When a peer is reachable again, the connection is restored within this time.
pub const BACKOFF_MS_MAX: u64 = 5_000;

const LIMITS: kagero_backoff::Backoff = kagero_backoff::Backoff::new(
    Duration::from_millis(FIRST_BACKOFF_MS_MAX),
    Duration::from_millis(BACKOFF_MS_MAX),
);

/// Generates reconnect delays. The upper limit doubles from [`FIRST_BACKOFF_MS_MAX`] to [`BACKOFF_MS_MAX`]. Each delay
/// is a random value between half the limit and the limit, so nodes that lost the same peer do not all reconnect at
/// once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backoff {
    limit_ms: u64,
}

impl Default for Backoff {
    fn default() -> Self {
        Self {
            limit_ms: FIRST_BACKOFF_MS_MAX,
        }
    }
}

impl Backoff {
    /// Returns the next delay, and doubles the limit.
    pub fn next_delay(&mut self, entropy: &mut dyn RngCore) -> Duration {
        let limit = self.limit_ms;
        self.limit_ms = LIMITS.after(Duration::from_millis(limit)).as_millis() as u64;
        Duration::from_millis(entropy.random_range(limit / 2..=limit))
    }

    /// Starts again with the shortest delay. Call this after a successful connection.
    pub fn reset(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy::Entropy;

    #[test]
    fn the_delay_doubles_up_to_the_limit_and_can_be_reset() {
        let mut entropy = Entropy::from_seed(1);
        let mut backoff = Backoff::default();
        let mut limit = FIRST_BACKOFF_MS_MAX;
        for _ in 0..20 {
            let delay_ms = backoff.next_delay(&mut entropy).as_millis() as u64;
            assert!(
                (limit / 2..=limit).contains(&delay_ms),
                "a delay of {delay_ms} ms does not fit the limit of {limit} ms"
            );
            limit = (2 * limit).min(BACKOFF_MS_MAX);
        }
        assert_eq!(limit, BACKOFF_MS_MAX);
        backoff.reset();
        assert!(backoff.next_delay(&mut entropy) <= Duration::from_millis(FIRST_BACKOFF_MS_MAX));
    }

    #[test]
    fn two_nodes_that_lost_the_same_peer_retry_at_different_times() {
        let delays = |seed| {
            let mut entropy = Entropy::from_seed(seed);
            let mut backoff = Backoff::default();
            std::array::from_fn::<_, 4, _>(|_| backoff.next_delay(&mut entropy))
        };
        assert_ne!(delays(1), delays(2));
        assert_eq!(delays(1), delays(1));
    }
}
