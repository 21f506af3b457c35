//! [`Parameters`]: the parameters of a run, drawn at random from its seed. They describe the network, the clocks, the
//! faults and how long the faults last. This file also draws the settings of the consensus core ([`Config`]).
//!
//! Most runs are short, because most bugs need few simultaneous faults. A few runs are long, because some situations
//! take several elections to arise, and because a learner becomes a voter only after one second without faults.

use std::time::Duration;

use kagero_raft::Config;
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

/// The heartbeat interval of every run. The election timeout is ten times as long.
pub const HEARTBEAT: Duration = Duration::from_millis(10);
/// The election timeout of every run.
pub const ELECTION_TIMEOUT: Duration = Duration::from_millis(100);
/// How many uncommitted bytes a leader accepts: about thirty of the clients' commands.
const UNCOMMITTED_BYTES_MAX: usize = 4_000;

/// The parameters of a run. Chances are in thousandths. The chances of message faults apply to each message. The other
/// chances apply to each opportunity for a fault; there is one every few milliseconds.
#[derive(Clone, Debug)]
pub struct Parameters {
    /// Number of initial voters.
    pub initial_voters: u64,
    /// How long faults are injected.
    pub fault_duration: Duration,
    /// Chance that a message is lost.
    pub loss_chance: u32,
    /// Chance that a message is sent twice.
    pub duplicate_chance: u32,
    /// Chance that a message is delayed by up to four election timeouts.
    pub long_delay_chance: u32,
    /// Maximum latency of a message; the minimum is a tenth of it.
    pub latency_max: Duration,
    /// Whether all messages have the same latency, so that none overtakes another.
    pub has_constant_latency: bool,
    /// Chance that a peer dies.
    pub crash_chance: u32,
    /// Chance that a peer pauses.
    pub pause_chance: u32,
    /// Chance of a membership change.
    pub membership_change_chance: u32,
    /// Chance of a network cut.
    pub cut_chance: u32,
    /// Chance that cuts are repaired.
    pub repair_chance: u32,
    /// Chance that a clock jumps.
    pub clock_jump_chance: u32,
    /// Chance of each of two faults: the simulation starts a leadership transfer, or it tells a peer that another peer
    /// is unreachable.
    pub transfer_chance: u32,
    /// Chance that a peer gets a message that is meant for another cluster or another peer.
    pub foreign_message_chance: u32,
    /// Whether clocks run at wrong speeds, between 0.7 and 1.4 times the correct speed.
    pub has_clock_skew: bool,
    /// Whether Kagero's own `plan_membership` chooses all membership changes. If not, the changes are random.
    pub follows_membership_plan: bool,
    /// Maximum time between two client requests.
    pub request_gap_max: Duration,
    /// Maximum time between two opportunities for faults.
    pub fault_gap_max: Duration,
}

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

impl Parameters {
    /// Draws the parameters of a run.
    pub fn draw(rng: &mut StdRng) -> Self {
        let follows_membership_plan = rng.random_ratio(3, 100);
        let fault_duration_ms = match rng.random_range(0..100) {
            _ if follows_membership_plan => rng.random_range(1_500..3_000),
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
            fault_duration: millis(fault_duration_ms),
            loss_chance: pick(rng, &[0, 0, 20, 100, 300]),
            duplicate_chance: pick(rng, &[0, 50, 200]),
            long_delay_chance: pick(rng, &[0, 0, 10, 50]),
            latency_max: millis(*[1, 4, 12, 40].choose(rng).expect("the list is not empty")),
            has_constant_latency: rng.random_ratio(1, 4),
            crash_chance: pick(rng, &[0, 5, 30]),
            pause_chance: pick(rng, &[0, 0, 10, 40]),
            membership_change_chance: if follows_membership_plan {
                0
            } else {
                pick(rng, &[0, 30, 150])
            },
            cut_chance: pick(rng, &[0, 20, 100]),
            repair_chance: pick(rng, &[20, 60]),
            // Runs that follow the membership plan have no clock jumps. The plan promotes a learner after one second on
            // the leader's clock, and a checker compares that delay with true time.
            clock_jump_chance: if follows_membership_plan {
                0
            } else {
                pick(rng, &[0, 0, 10])
            },
            transfer_chance: pick(rng, &[0, 10, 40, 250]),
            foreign_message_chance: pick(rng, &[0, 5, 20]),
            has_clock_skew: !follows_membership_plan && rng.random_ratio(1, 4),
            follows_membership_plan,
            request_gap_max: millis(*[4, 12, 30].choose(rng).expect("the list is not empty")),
            fault_gap_max: millis(10),
        }
    }

    /// The same parameters without faults, and with a fast network.
    #[must_use]
    pub fn without_faults(&self) -> Self {
        Self {
            loss_chance: 0,
            duplicate_chance: 0,
            long_delay_chance: 0,
            latency_max: millis(2),
            has_constant_latency: true,
            crash_chance: 0,
            pause_chance: 0,
            membership_change_chance: 0,
            cut_chance: 0,
            repair_chance: 0,
            clock_jump_chance: 0,
            transfer_chance: 0,
            foreign_message_chance: 0,
            has_clock_skew: false,
            follows_membership_plan: false,
            ..self.clone()
        }
    }
}

/// Draws the core's settings for a run. The limits are small, so that runs reach them.
pub fn config(rng: &mut StdRng) -> Config {
    let snapshot_chunk_bytes = *[64, 256, 1_024].choose(rng).expect("the list is not empty");
    let log_entries_kept = rng.random_range(0..20);
    // In a quarter of the runs a leader becomes idle whenever no request arrives for one heartbeat interval.
    // The random value of `log_entries_kept` is reused to choose those runs. It has no other link to idling.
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
