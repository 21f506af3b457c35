//! [`ClockWatch`] compares a node's clock with the leader's. It reports a difference in a Node condition, a metric and
//! a log line.
//!
//! It cannot know which of the two clocks is wrong, and nothing else depends on its result.

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::actors::metrics::ClusterMetrics;

/// A larger difference between the clocks is reported. Token validation tolerates twice this difference.
const OFF_SECONDS: u64 = 30;
/// The report is cleared when the difference falls below this value, so that it does not flap at the limit.
const RIGHT_SECONDS: u64 = 20;

/// The result of the recent comparisons with one node's clock.
#[derive(Default)]
pub(super) struct ClockWatch {
    /// The last measurement was over the limit.
    was_over: bool,
    /// Whether the clock is wrong. `None` until that is known.
    is_off: Option<bool>,
}

impl ClockWatch {
    /// Compares the time that a node has just reported with the leader's time.
    pub(super) fn compare(
        &mut self,
        node: &str,
        reported_ms: i64,
        now: Timestamp,
        metrics: &ClusterMetrics,
    ) {
        let seconds_ahead = reported_ms.saturating_sub(now.as_millisecond()) / 1_000;
        let limit = if self.is_off == Some(true) {
            RIGHT_SECONDS
        } else {
            OFF_SECONDS
        };
        let is_over = seconds_ahead.unsigned_abs() > limit;
        let was_over = std::mem::replace(&mut self.was_over, is_over);
        if is_over && !was_over {
            // A single message may be late, because one of the machines was paused.
            return;
        }
        metrics.clocks.with_label_values(&[node]).set(seconds_ahead);
        let was_off = self.is_off.replace(is_over) == Some(true);
        if is_over && !was_off {
            tracing::warn!(node, seconds_ahead, "{}", advice());
        } else if was_off && !is_over {
            tracing::info!(node, "the node's clock agrees with the leader's again");
        }
    }

    /// The Node's condition. It does not contain the difference, because every change of it would cause a write.
    pub(super) fn condition(&self) -> Option<Value> {
        let (status, reason, message) = if self.is_off? {
            ("True", "ClocksDiffer", advice())
        } else {
            (
                "False",
                "ClocksAgree",
                "its clock agrees with the leader's".to_owned(),
            )
        };
        Some(json!({"type": "ClockSkew", "status": status, "reason": reason, "message": message}))
    }
}

fn advice() -> String {
    format!(
        "the clocks of this node and of the leader differ by more than {OFF_SECONDS} s, so tokens may be refused: run \
         `timedatectl set-ntp true` on both"
    )
}

#[cfg(test)]
mod tests {
    use prometheus::Registry;

    use super::*;

    #[test]
    fn a_clock_that_stays_off_is_reported_and_one_late_message_is_not() {
        let metrics = ClusterMetrics::new(&Registry::new()).unwrap();
        let now = Timestamp::from_second(1_000_000).unwrap();
        let mut watch = ClockWatch::default();
        for (ahead, status, shown) in [
            (86_400, None, 0),
            (86_400, Some("True"), 86_400),
            (29, Some("True"), 29),
            (1, Some("False"), 1),
            (-60, Some("False"), 1),
            (29, Some("False"), 29),
            (-31, Some("False"), 29),
            (-31, Some("True"), -31),
        ] {
            watch.compare("n", (now.as_second() + ahead) * 1_000, now, &metrics);
            let condition = watch.condition().unwrap_or_default();
            assert_eq!(condition["status"].as_str(), status, "{ahead}");
            assert_eq!(metrics.clocks.with_label_values(&["n"]).get(), shown);
        }
        // A worker may report any value.
        watch.compare("n", i64::MIN, now, &metrics);
        assert_eq!(watch.is_off, Some(true));
    }
}
