//! The lanes watch each other. Otherwise a leader whose controllers hang would lead for ever, because Raft still runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::Lane;
use crate::timers;

const BEAT_INTERVAL: Duration = Duration::from_secs(10);
/// A lane hangs if it misses this many beats of another: two minutes. A process that is suspended misses none.
const MISSED_BEATS_MAX: u32 = 12;

/// The number of beats of each lane; 0 until it starts.
#[derive(Clone, Default)]
pub(super) struct Watchdog(Arc<[AtomicU64; Lane::ALL.len()]>);

impl Watchdog {
    /// Beats for `own`, and returns the first lane that hangs.
    pub(super) async fn until_another_hangs(self, own: Lane) -> Lane {
        let mut watched = Lane::ALL.map(|lane| (lane, 0, 0));
        loop {
            self.0[own as usize].fetch_add(1, Ordering::Relaxed);
            for (lane, seen, missed) in &mut watched {
                let beats = self.0[*lane as usize].load(Ordering::Relaxed);
                *missed = if beats > 0 && beats == *seen {
                    *missed + 1
                } else {
                    0
                };
                *seen = beats;
                if *missed == MISSED_BEATS_MAX {
                    return *lane;
                }
            }
            timers::sleep(BEAT_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{advance, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hung_lane_is_noticed_and_a_suspended_process_is_not() {
        let watchdog = Watchdog::default();
        let [cluster, control] = [Lane::Cluster, Lane::Control]
            .map(|lane| tokio::spawn(watchdog.clone().until_another_hangs(lane)));
        sleep(30 * BEAT_INTERVAL).await;
        advance(1_000 * BEAT_INTERVAL).await;
        sleep(2 * BEAT_INTERVAL).await;
        control.abort();
        sleep(10 * BEAT_INTERVAL).await;
        assert!(!cluster.is_finished());
        assert_eq!(cluster.await.unwrap(), Lane::Control);
    }
}
