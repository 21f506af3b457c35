//! The time limits of leases for unique pods. A unique pod, such as a StatefulSet's pod, must never run on two machines
//! at once. The *lease* is how long a node may run such a pod without contact with its leader. The *deletion delay* is
//! how long the leader waits before it deletes the pod without asking the node.
//!
//! The lease always starts before the deletion delay:
//!
//! - The leader polls each node. A node's lease starts when it *sent* the newest reply that the leader acknowledged.
//! - The deletion delay starts later, when the leader acknowledges that reply.
//! - Before the leader acknowledges a reply, a quorum confirms its leadership. So any new leader is elected after
//!   the reply was sent. The new leader's deletion delay starts at its election.
//!
//! No late or lost message, and no one-way partition, can make the lease longer or the delay shorter.
//! `worker/session.rs` and `leader/dispatcher/leases.rs` apply the limits.

use std::time::Duration;

/// The length of a lease, by the node's clock. A lease is renewed every 2 s. A change of leader takes up to 5 s. In
/// that time, the new leader is elected, connects to the node, sends the node's pods, and acknowledges the first reply.
/// So a lease does not end during a change of leader, unless that leader has to load some 100,000 pods first.
pub(super) const LEASE_MS: u64 = 10_000;
/// How often a node checks whether a lease has ended.
pub const LEASE_CHECK_INTERVAL_MS: u64 = 500;
/// The maximum time from the end of a lease until all unique pods on the node have stopped. It covers the check interval
/// above, sending SIGKILL, and waiting for a busy container engine. The wait for the engine is the longest part.
const STOP_MS_MAX: u64 = 3_000;
/// Extra time for a node that cannot stop its pods, because its process gets no CPU time or is being restarted.
const STALL_MS_MAX: u64 = 8_000;
/// The slowest and the fastest clock speed that leases tolerate, in percent of true time. Real clocks are about a
/// thousand times more accurate. The limits are wide because the clocks in the simulation tests are very inaccurate.
const CLOCK_RATE_PERCENT_MIN: u64 = 80;
const CLOCK_RATE_PERCENT_MAX: u64 = 125;
/// How long the leader waits before it deletes a node's unique pod without asking the node. The time is measured by the
/// leader's clock, from the last message that renewed the node's lease.
pub(super) const DELETION_DELAY_MS: u64 = 30_000;

const _: () = {
    // In the worst case, the leader's clock is fast and the node's clock is slow. The leader then waits 24,000 ms of
    // true time. The node needs at most 12,500 ms (lease) + 3,000 ms (stop) + 8,000 ms (stall) = 23,500 ms.
    let shortest_delay = DELETION_DELAY_MS * 100 / CLOCK_RATE_PERCENT_MAX;
    let longest_lease = LEASE_MS * 100 / CLOCK_RATE_PERCENT_MIN;
    assert!(longest_lease + STOP_MS_MAX + STALL_MS_MAX < shortest_delay);
    assert!(LEASE_CHECK_INTERVAL_MS < STOP_MS_MAX);
    assert!(kagero_records::volume_leases::GRANT_LENGTH.as_secs() * 1_000 == LEASE_MS);
};

/// [`LEASE_MS`] as a `Duration`.
pub const LEASE: Duration = Duration::from_millis(LEASE_MS);
/// [`DELETION_DELAY_MS`] as a `Duration`.
pub const DELETION_DELAY: Duration = Duration::from_millis(DELETION_DELAY_MS);
