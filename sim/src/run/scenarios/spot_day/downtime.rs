//! Adds up the downtimes of a cluster of Spot machines, and judges each restore after the loss of all machines.

use std::time::Duration;

use kagero_problems::OUTAGE_MIN;
use kagero_store::Revision;
use tokio::time::{Instant, sleep};

use super::{MACHINES, POD_COUNT, POLL_INTERVAL, leader, running_pod_count};
use crate::checkers::initial_states;
use crate::checkers::stops::PowerCut;
use crate::measure::availability::{LEADERLESS_MS, NO_POD_MS, SOME_POD_MISSING_MS};
use crate::run::scenarios::everything_lost::RESTORE_TIMEOUT;
use crate::world::World;

/// The part of the time without a leader in which no replica has survived, and machines are still off.
pub(super) const AWAITING_MACHINES_MS: &str = "spot: ms waiting for machines after all were lost";
/// The times without a leader that are worth a message.
pub(super) const OUTAGES: &str = "spot: outages";

/// The time from the loss of the last replica until there is a leader again.
struct Blackout {
    /// The first revision of the epoch that was lost.
    epoch_start: Revision,
    /// How long all machines have been back.
    restoring: Duration,
}

/// Runs until it is aborted.
pub(super) async fn measure(world: World) {
    let (mut last_poll_at, mut last_led_at) = (Instant::now(), world.elapsed());
    let mut blackout: Option<Blackout> = None;
    loop {
        sleep(POLL_INTERVAL).await;
        let elapsed = last_poll_at.elapsed();
        last_poll_at = Instant::now();
        let has_leader = leader(&world).is_some();
        let missing_pods = POD_COUNT.saturating_sub(running_pod_count(&world));
        let stopped_machines = MACHINES - world.incarnations().len();
        if has_leader {
            if let Some(Err(violation)) = blackout
                .take()
                .map(|ended| ended.judge(&world, last_led_at))
            {
                world.report_violation(violation.to_string());
            }
            if world.elapsed().saturating_sub(last_led_at) >= OUTAGE_MIN.unsigned_abs() {
                world.count(OUTAGES, 1);
            }
            last_led_at = world.elapsed();
        } else if blackout.is_none() && world.cluster_views().is_empty() {
            blackout = Some(Blackout::begin(&world));
        }
        if let Some(blackout) = blackout.as_mut().filter(|_| stopped_machines == 0) {
            blackout.restoring += elapsed;
            if blackout.restoring > RESTORE_TIMEOUT {
                world.report_violation(format!(
                    "no leader {RESTORE_TIMEOUT:?} after all machines were back"
                ));
            }
        }
        for (counter, times) in [
            (LEADERLESS_MS, usize::from(!has_leader)),
            (
                AWAITING_MACHINES_MS,
                usize::from(blackout.is_some() && stopped_machines > 0),
            ),
            (NO_POD_MS, usize::from(missing_pods == POD_COUNT)),
            (SOME_POD_MISSING_MS, usize::from(missing_pods > 0)),
            ("spot: ms that pods did not run", missing_pods),
            ("spot: ms that machines were off", stopped_machines),
        ] {
            world.count(counter, times as u64 * elapsed.as_millis() as u64);
        }
    }
}

impl Blackout {
    fn begin(world: &World) -> Self {
        world.count("spot: all machines lost", 1);
        let epoch_start = world
            .applied_history()
            .epoch_starts()
            .keys()
            .next_back()
            .copied();
        Self {
            epoch_start: epoch_start.unwrap_or_default(),
            restoring: Duration::ZERO,
        }
    }

    /// Checks that the restore lost only what a power cut may lose. The final checks then do not miss these writes.
    fn judge(self, world: &World, last_led_at: Duration) -> turmoil::Result {
        world.record_able_to_serve();
        let bases = initial_states::bases_after(&world.applied_history(), self.epoch_start)?;
        for (start, base) in bases {
            let lost_count =
                world
                    .stops()
                    .check_epoch(base, start, Some(PowerCut::new(last_led_at)))?;
            world.count(
                "spot: acknowledged writes lost with all machines",
                lost_count,
            );
            world.acknowledged().allow_loss_between(base, start);
        }
        Ok(())
    }
}
