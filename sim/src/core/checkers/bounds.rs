//! Checks that a peer's memory and queues stay bounded: its log, its messages in flight to each member, its uncommitted
//! entries, and the messages that it sends in one step.
//!
//! The limits come from the Raft `Config`. The constants below add some margin to them.

use kagero_raft::Role;

use super::{CauseKind, Step, Verdict, ensure};

/// While a member lags, the leader may keep this many times the usual log size, plus the size of the snapshot that it
/// is sending.
const LAGGING_MEMBER_LOG_FACTOR: usize = 4;
/// The log counts this many bytes for each entry, in addition to the payload. When a leader checks a new proposal
/// against its limit for uncommitted bytes, it leaves out this overhead. So the leader may exceed the limit by this
/// much per proposed entry.
const ENTRY_OVERHEAD_BYTES: usize = 64;
/// Size of the largest payload in these runs: a client's command, or a configuration of nine members.
const ENTRY_BYTES_MAX: usize = 1_200;
/// Maximum number of messages to a member in one step, besides appends with entries: an empty append, a heartbeat, an
/// answer, and a TimeoutNow.
const EXTRA_MESSAGES_MAX: usize = 4;

/// Checks one peer.
pub fn check(step: &Step<'_>) -> Verdict {
    let (raft, log, config) = (step.raft, step.raft.log(), step.config);
    let (peer, usage) = (step.peer.0, raft.usage());
    let is_leader = raft.role() == Role::Leader;
    let kept_bytes_max = if is_leader || step.before.role == Role::Leader {
        config.log_bytes_kept * LAGGING_MEMBER_LOG_FACTOR + usage.snapshot_bytes
    } else {
        config.log_bytes_kept
    };
    ensure(log.committed_bytes() <= kept_bytes_max, || {
        format!("n{peer} keeps {} committed bytes", log.committed_bytes())
    })?;
    let remained_non_leader = !is_leader && step.before.role != Role::Leader;
    ensure(log.base() <= log.commit(), || {
        format!("n{peer} compacted what is not committed: {}", log.base())
    })?;
    let kept_entry_count = (log.commit() - log.base()) as usize;
    ensure(
        !remained_non_leader || kept_entry_count <= config.log_entries_kept,
        || format!("n{peer} keeps {kept_entry_count} committed entries"),
    )?;
    if let CauseKind::Propose(payload_count) = step.cause.kind {
        let is_proposal_accepted = step.ready.proposed.iter().any(|(_, answer)| answer.is_ok());
        // A batch that exceeds the limit is accepted if there are no other uncommitted entries.
        let uncommitted_max = config
            .uncommitted_bytes_max
            .max(payload_count * ENTRY_BYTES_MAX);
        let uncommitted_max = uncommitted_max + payload_count * ENTRY_OVERHEAD_BYTES;
        let uncommitted = log.uncommitted_bytes();
        ensure(
            !is_proposal_accepted || uncommitted <= uncommitted_max,
            || format!("n{peer} accepted a proposal and has {uncommitted} uncommitted bytes"),
        )?;
    }
    ensure(
        usage.inflight_messages <= config.inflight_messages_max,
        || format!("n{peer} has {} messages in flight", usage.inflight_messages),
    )?;
    let inflight_bytes_max = config.inflight_bytes_max + ENTRY_BYTES_MAX;
    ensure(usage.inflight_bytes <= inflight_bytes_max, || {
        format!("n{peer} has {} bytes in flight", usage.inflight_bytes)
    })?;
    // `contacts` has one entry per member. The limit has a margin of two more recipients.
    let recipients_max = log.configuration().contacts.len() + 2;
    let sent_count = step.ready.messages.len();
    let messages_max = recipients_max * (config.inflight_messages_max + EXTRA_MESSAGES_MAX);
    ensure(sent_count <= messages_max, || {
        format!("n{peer} sent {sent_count} messages in one step")
    })
}

#[cfg(test)]
mod tests {
    use kagero_raft::Message;

    use super::super::fixtures::{TestStep, entry, follower, violation_text};
    use super::*;

    fn follower_step() -> TestStep {
        let entries = [entry(2, 2, "a"), entry(3, 2, "b"), entry(4, 2, "c")];
        TestStep::of(follower(1, &entries, 3))
    }

    #[test]
    fn a_log_within_its_bounds_is_accepted() {
        let mut test_step = follower_step();
        assert_eq!(check(&test_step.step()), Ok(()));
        test_step.config.log_entries_kept = 2;
        assert_eq!(
            check(&test_step.step()),
            Ok(()),
            "keeping two committed entries should be allowed"
        );
    }

    #[test]
    fn a_log_beyond_its_bounds_is_refused() {
        let mut too_many_entries = follower_step();
        too_many_entries.config.log_entries_kept = 1;
        assert!(
            violation_text(check(&too_many_entries.step())).contains("keeps 2 committed entries")
        );
        let mut too_many_bytes = follower_step();
        too_many_bytes.config.log_bytes_kept = 1;
        assert!(violation_text(check(&too_many_bytes.step())).contains("committed bytes"));
    }

    #[test]
    fn exceeding_the_uncommitted_limit_with_a_proposal_is_a_violation() {
        let entries: Vec<_> = (2..100)
            .map(|index| entry(index, 2, "0123456789 0123456789"))
            .collect();
        let mut test_step = TestStep::of(follower(1, &entries, 1));
        test_step.cause.kind = CauseKind::Propose(1);
        test_step.config.uncommitted_bytes_max = 100;
        assert_eq!(
            check(&test_step.step()),
            Ok(()),
            "the limit should not apply if no proposal was accepted"
        );
        let (tag, index, term) = (1, 99, 2);
        test_step.ready.proposed.push((tag, Ok((index, term))));
        assert!(violation_text(check(&test_step.step())).contains("uncommitted bytes"));
    }

    #[test]
    fn too_many_messages_in_one_step_are_refused() {
        let mut test_step = follower_step();
        test_step.config.inflight_messages_max = 1;
        let step_with_one_message = TestStep::sent(test_step.raft.clone(), 2, Message::TimeoutNow);
        // The limit is 25: 5 messages (1 in flight and 4 extra) for each of 5 recipients (3 members and a margin of 2).
        test_step.ready.messages = vec![step_with_one_message.ready.messages[0].clone(); 25];
        assert_eq!(check(&test_step.step()), Ok(()));
        test_step
            .ready
            .messages
            .push(step_with_one_message.ready.messages[0].clone());
        assert!(violation_text(check(&test_step.step())).contains("sent 26 messages"));
    }
}
