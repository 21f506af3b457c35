//! The time limits of leases for unique pods: how long a node may run such a pod without its leader, and how long the
//! leader waits before it deletes the pod without asking the node.
//!
//! A node's lease starts when the node *sent* the newest reply that the leader has acknowledged. The leader's wait
//! starts at the acknowledgement, which is later. Before the leader acknowledges a reply, it asks a quorum whether it
//! still leads. So any new leader is elected after that reply was sent, and its wait starts when it is elected. No late
//! or lost message, and no one-way partition, can make the lease longer or the wait shorter. `worker/session.rs` and
//! `leader/dispatcher/leases.rs` apply the limits.

use std::time::Duration;

/// Length of a lease, by the node's clock. An election and what follows it (a new session, the node's pods, a first
/// acknowledgement) take up to 5 s, and a lease is renewed every 2 s, so a change of leader stops no pod.
pub(super) const LEASE_MS: u64 = 10_000;
/// How often a node checks whether a lease has ended.
pub(crate) const LEASE_CHECK_INTERVAL_MS: u64 = 500;
/// From the end of a lease until no unique pod runs on the node any more: the check above, SIGKILL, and a busy engine,
/// which takes most of the time.
const STOP_MS_MAX: u64 = 3_000;
/// Extra time for a node that cannot stop its pods, because its process is not scheduled or is being restarted.
const STALL_MS_MAX: u64 = 8_000;
/// Slowest and fastest clock, in percent of true time. Real clocks deviate by a thousandth of this; the simulation's
/// deviate by more.
const RATE_PERCENT_MIN: u64 = 80;
const RATE_PERCENT_MAX: u64 = 125;
/// How long the leader waits, by its own clock, after the last message that prolonged a node's lease, before it deletes
/// a unique pod of that node without asking it.
pub(super) const DELETION_DELAY_MS: u64 = 30_000;

const _: () = {
    // In real milliseconds, with both clocks at their worst: a wait of 24,000 against 12,500 + 3,000 + 8,000.
    let shortest_delay = DELETION_DELAY_MS * 100 / RATE_PERCENT_MAX;
    let longest_lease = LEASE_MS * 100 / RATE_PERCENT_MIN;
    assert!(longest_lease + STOP_MS_MAX + STALL_MS_MAX < shortest_delay);
    assert!(LEASE_CHECK_INTERVAL_MS < STOP_MS_MAX);
};

/// [`LEASE_MS`].
pub(crate) const LEASE: Duration = Duration::from_millis(LEASE_MS);
/// [`DELETION_DELAY_MS`].
pub(crate) const DELETION_DELAY: Duration = Duration::from_millis(DELETION_DELAY_MS);
