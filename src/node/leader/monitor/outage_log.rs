//! [`OutageLog`] remembers when this node last went without a leader for long. The next leader asks for that.

use std::cell::RefCell;
use std::time::Duration;

use jiff::Timestamp;
use kagero_problems::OUTAGE_MIN;
use kagero_raft::Term;
use kagero_records::vitals::Leaderless;

/// This node's last long time without a leader. It is updated at each look at the cluster, so it also notices a time in
/// which the process was frozen.
#[derive(Default)]
pub(super) struct OutageLog(RefCell<Option<Memory>>);

struct Memory {
    /// The epoch and the term of the last leader.
    leader: (u64, Term),
    /// By the monotonic clock, so that setting the time is no outage.
    seen_at: Duration,
    last: Leaderless,
}

impl OutageLog {
    /// Notes that this node knows the leader of this epoch and term.
    pub(super) fn see(&self, leader: (u64, Term), now: Duration, time: Timestamp) -> Leaderless {
        let span = |from, id| Leaderless {
            from,
            until: time,
            id,
        };
        let last = match self.0.take() {
            None => span(None, String::new()),
            Some(known) if now.saturating_sub(known.seen_at) < OUTAGE_MIN.unsigned_abs() => {
                known.last
            }
            Some(known) => {
                let (epoch, term) = known.leader;
                let id = match leader {
                    // As the record of that epoch has it.
                    (later, _) if later != epoch => later.to_string(),
                    (_, later) if later != term => format!("{epoch}.{term}"),
                    _ => format!("{epoch}.{term}.{}", time.as_second()),
                };
                span(time.checked_sub(now.saturating_sub(known.seen_at)).ok(), id)
            }
        };
        self.0.replace(Some(Memory {
            leader,
            seen_at: now,
            last: last.clone(),
        }));
        last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_time_without_a_leader_replaces_the_last() {
        let outage_log = OutageLog::default();
        let see = |leader, second: u32| {
            let time = Timestamp::from_second(second.into()).unwrap();
            let seen = outage_log.see(leader, Duration::from_secs(second.into()), time);
            let from = seen.from.map(Timestamp::as_second);
            (from, seen.until.as_second(), seen.id)
        };
        assert_eq!(see((1, 1), 100), (None, 100, String::new()));
        assert_eq!(see((1, 2), 110), (None, 100, String::new()));
        assert_eq!(see((1, 5), 200), (Some(110), 200, "1.2".into()));
        assert_eq!(see((1, 6), 210), (Some(110), 200, "1.2".into()));
        assert_eq!(see((2, 1), 300), (Some(210), 300, "2".into()));
    }
}
