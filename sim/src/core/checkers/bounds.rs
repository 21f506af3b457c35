//! Bounded memory and queues: the log, messages in flight to a member, uncommitted entries, and messages per step.
//!
//! The limits are those of `Config`, plus the allowances below.

use kagero::raft::Role;

use super::{CauseKind, Step, Verdict, ensure};

/// While a member lags, the leader may keep this many times the usual log size, plus the size of the snapshot that it
/// is sending.
const LAGGING_MEMBER_LOG_FACTOR: usize = 4;
/// Size that the log adds to each entry's payload; the limit for uncommitted bytes counts only payloads.
const ENTRY_OVERHEAD_BYTES: usize = 64;
/// Largest payload in these runs, from a client or for a configuration of nine members.
const ENTRY_BYTES_MAX: usize = 1_200;
/// Maximum number of additional messages to a member in one step: an empty append, a heartbeat, an answer, and a
/// TimeoutNow.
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
    let was_follower = !is_leader && step.before.role != Role::Leader;
    ensure(log.base() <= log.commit(), || {
        format!("n{peer} compacted what is not committed: {}", log.base())
    })?;
    let entries = (log.commit() - log.base()) as usize;
    ensure(!was_follower || entries <= config.log_entries_kept, || {
        format!("n{peer} keeps {entries} committed entries")
    })?;
    if let CauseKind::Propose(payloads) = step.cause.why {
        let accepted = step.ready.proposed.iter().any(|(_, answer)| answer.is_ok());
        // A batch that exceeds the limit is accepted if there are no other uncommitted entries.
        let uncommitted_max = config.uncommitted_bytes_max.max(payloads * ENTRY_BYTES_MAX);
        let uncommitted_max = uncommitted_max + payloads * ENTRY_OVERHEAD_BYTES;
        let uncommitted = log.uncommitted_bytes();
        ensure(!accepted || uncommitted <= uncommitted_max, || {
            format!("n{peer} accepted a proposal and has {uncommitted} uncommitted bytes")
        })?;
    }
    ensure(
        usage.inflight_messages <= config.inflight_messages_max,
        || format!("n{peer} has {} messages in flight", usage.inflight_messages),
    )?;
    let bytes = config.inflight_bytes_max + ENTRY_BYTES_MAX;
    ensure(usage.inflight_bytes <= bytes, || {
        format!("n{peer} has {} bytes in flight", usage.inflight_bytes)
    })?;
    let members = log.configuration().contacts.len() + 1;
    let sent = step.ready.messages.len();
    let messages_max = (members + 1) * (config.inflight_messages_max + EXTRA_MESSAGES_MAX);
    ensure(sent <= messages_max, || {
        format!("n{peer} sent {sent} messages in one step")
    })
}

#[cfg(test)]
mod tests {
    use kagero::raft::Message;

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
        let mut many = follower_step();
        many.config.log_entries_kept = 1;
        assert!(violation_text(check(&many.step())).contains("keeps 2 committed entries"));
        let mut big = follower_step();
        big.config.log_bytes_kept = 1;
        assert!(violation_text(check(&big.step())).contains("committed bytes"));
    }

    #[test]
    fn a_proposal_accepted_beyond_the_cap_is_refused() {
        let entries: Vec<_> = (2..100)
            .map(|at| entry(at, 2, "0123456789 0123456789"))
            .collect();
        let mut test_step = TestStep::of(follower(1, &entries, 1));
        test_step.cause.why = CauseKind::Propose(1);
        test_step.config.uncommitted_bytes_max = 100;
        assert_eq!(
            check(&test_step.step()),
            Ok(()),
            "the proposal was not accepted"
        );
        test_step.ready.proposed.push((1, Ok((99, 2))));
        assert!(violation_text(check(&test_step.step())).contains("uncommitted bytes"));
    }

    #[test]
    fn more_messages_than_windows_allow_are_refused() {
        let mut test_step = follower_step();
        test_step.config.inflight_messages_max = 1;
        let single_message = TestStep::sent(test_step.raft.clone(), 2, Message::TimeoutNow);
        // The limit is 25: five messages for each of five peers (the checker counts three members, plus two).
        test_step.ready.messages = vec![single_message.ready.messages[0].clone(); 25];
        assert_eq!(check(&test_step.step()), Ok(()));
        test_step
            .ready
            .messages
            .push(single_message.ready.messages[0].clone());
        assert!(violation_text(check(&test_step.step())).contains("sent 26 messages"));
    }
}
