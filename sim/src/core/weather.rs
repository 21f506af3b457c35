//! [`Weather`]: the parameters of a run, drawn from its seed. They describe the network, the clocks, the faults and how
//! long the faults last. This file also draws the core's configuration.
//!
//! Most runs are short, because most bugs need few simultaneous faults. Some are long, for events that need a second
//! without faults (promotion) or several elections.

use std::time::Duration;

use kagero::raft::Config;
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

/// The heartbeat interval of every run. The election timeout is ten times as long.
pub const HEARTBEAT: Duration = Duration::from_millis(10);
/// The election timeout of every run.
pub const ELECTION_TIMEOUT: Duration = Duration::from_millis(100);
/// How many uncommitted bytes a leader accepts: about thirty of the clients' commands.
const UNCOMMITTED_BYTES_MAX: usize = 4_000;

/// The parameters of a run. Chances are per mille. They apply to each message, or to each opportunity for a fault,
/// which comes every few milliseconds.
#[derive(Clone, Debug)]
pub struct Weather {
    /// Number of initial voters.
    pub initial_voters: u64,
    /// How long faults are injected.
    pub storm: Duration,
    /// Chance that a message is lost.
    pub lost: u32,
    /// Chance that a message is sent twice.
    pub doubled: u32,
    /// Chance that a message is delayed by a time in the order of election timeouts.
    pub very_late: u32,
    /// Maximum latency of a message; the minimum is a tenth of it.
    pub latency_max: Duration,
    /// All messages have the same latency, so that none overtakes another.
    pub steady: bool,
    /// Chance that a peer dies.
    pub crashes: u32,
    /// Chance that a peer pauses.
    pub pauses: u32,
    /// Chance of a membership change.
    pub changes: u32,
    /// Chance of a network cut.
    pub cuts: u32,
    /// Chance that cuts are repaired.
    pub repairs: u32,
    /// Chance that a clock jumps.
    pub jumps: u32,
    /// Chance of a leadership transfer, and of a report that a peer is unreachable.
    pub transfers: u32,
    /// Chance of a foreign or misdelivered message.
    pub foreign_messages: u32,
    /// Whether clocks run at 700 to 1,400 thousandths of true time.
    pub skewed: bool,
    /// Whether only the membership plan changes the membership.
    pub planned: bool,
    /// Maximum time between two client requests.
    pub request_gap_max: Duration,
    /// Maximum time between two opportunities for faults.
    pub fault_gap_max: Duration,
}

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

impl Weather {
    /// Draws the parameters of a run.
    pub fn draw(rng: &mut StdRng) -> Self {
        let planned = rng.random_ratio(3, 100);
        let storm = match rng.random_range(0..100) {
            _ if planned => rng.random_range(1_500..3_000),
            0..80 => rng.random_range(60..200),
            80..98 => rng.random_range(200..600),
            _ => rng.random_range(1_000..2_500),
        };
        let pick =
            |rng: &mut StdRng, from: &[u32]| *from.choose(rng).expect("the list is not empty");
        Self {
            initial_voters: *[1, 2, 3, 3, 3, 4, 5]
                .choose(rng)
                .expect("the list is not empty"),
            storm: millis(storm),
            lost: pick(rng, &[0, 0, 20, 100, 300]),
            doubled: pick(rng, &[0, 50, 200]),
            very_late: pick(rng, &[0, 0, 10, 50]),
            latency_max: millis(*[1, 4, 12, 40].choose(rng).expect("the list is not empty")),
            steady: rng.random_ratio(1, 4),
            crashes: pick(rng, &[0, 5, 30]),
            pauses: pick(rng, &[0, 0, 10, 40]),
            changes: if planned { 0 } else { pick(rng, &[0, 30, 150]) },
            cuts: pick(rng, &[0, 20, 100]),
            repairs: pick(rng, &[20, 60]),
            // Runs that follow the membership plan have no clock jumps. Before a promotion the plan waits one second on
            // the leader's clock, and a checker relies on that second being exact.
            jumps: if planned { 0 } else { pick(rng, &[0, 0, 10]) },
            transfers: pick(rng, &[0, 10, 40, 250]),
            foreign_messages: pick(rng, &[0, 5, 20]),
            skewed: !planned && rng.random_ratio(1, 4),
            planned,
            request_gap_max: millis(*[4, 12, 30].choose(rng).expect("the list is not empty")),
            fault_gap_max: millis(10),
        }
    }

    /// The same run without faults, and with a fast network.
    #[must_use]
    pub fn without_faults(&self) -> Self {
        Self {
            lost: 0,
            doubled: 0,
            very_late: 0,
            latency_max: millis(2),
            steady: true,
            crashes: 0,
            pauses: 0,
            changes: 0,
            cuts: 0,
            repairs: 0,
            jumps: 0,
            transfers: 0,
            foreign_messages: 0,
            skewed: false,
            planned: false,
            ..self.clone()
        }
    }
}

/// The core's configuration for a run, with limits so small that all are reached.
pub fn config(rng: &mut StdRng) -> Config {
    let snapshot_chunk_bytes = *[64, 256, 1_024].choose(rng).expect("the list is not empty");
    let log_entries_kept = rng.random_range(0..20);
    // In a quarter of the runs a leader becomes idle whenever two requests are a heartbeat apart.
    let may_idle = log_entries_kept % 4 == 0;
    Config {
        heartbeat: HEARTBEAT,
        idle_heartbeat: HEARTBEAT * if may_idle { 5 } else { 1 },
        idle_after: HEARTBEAT,
        election_timeout: ELECTION_TIMEOUT,
        append_bytes_max: 500,
        inflight_messages_max: 4,
        inflight_bytes_max: 1_500,
        uncommitted_bytes_max: UNCOMMITTED_BYTES_MAX,
        snapshot_chunk_bytes,
        log_entries_kept,
        log_bytes_kept: 2_000,
    }
}
