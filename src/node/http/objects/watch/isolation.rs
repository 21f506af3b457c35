//! [`Isolation`]: ends the watches of a node that is not ready, usually because it has no leader.
//!
//! Such a node hears of no change, though the other members may go on. Its silence must not look like a quiet cluster.
//! It still takes new watches, because the whole cluster may lack a leader, and then no other member is better.

use std::cell::Cell;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

/// The watches end each time that the node has not been ready for so long. It is longer than any election.
const PATIENCE: Duration = Duration::from_secs(5);

/// Whether this node has been without a leader for long.
#[derive(Default)]
pub(crate) struct Isolation {
    phase: Cell<Phase>,
    ending: Notify,
}

#[derive(Clone, Copy, Default)]
enum Phase {
    #[default]
    Ready,
    Unready {
        since: Instant,
    },
    Isolated {
        ended_watches_at: Instant,
    },
}

impl Isolation {
    /// Call it every second.
    pub(crate) fn update(&self, is_ready: bool) {
        let now = Instant::now();
        self.phase.set(match self.phase.get() {
            _ if is_ready => Phase::Ready,
            Phase::Ready => Phase::Unready { since: now },
            Phase::Unready { since: at }
            | Phase::Isolated {
                ended_watches_at: at,
            } if now >= at + PATIENCE => {
                self.ending.notify_waiters();
                Phase::Isolated {
                    ended_watches_at: now,
                }
            }
            waiting => waiting,
        });
    }

    /// Whether clients should try another member.
    pub(super) fn is_isolated(&self) -> bool {
        matches!(self.phase.get(), Phase::Isolated { .. })
    }

    /// Completes when the watches must end.
    pub(super) async fn ending(&self) {
        self.ending.notified().await;
    }
}
