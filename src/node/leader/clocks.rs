//! [`ClockSkewMonitor`] compares a node's clock with the leader's. It reports a difference in a Node condition, a
//! metric and a log line.
//!
//! The monitor cannot know which of the two clocks is wrong. Its result is only reported, and changes no behaviour.

use jiff::Timestamp;
use kagero_replica::metrics::ClusterMetrics;
use serde_json::{Value, json};

/// A difference above this many seconds is reported. Authentication tokens keep working until the difference is twice
/// as large.
pub const SKEW_REPORT_SECONDS: u64 = 30;
/// A reported skew counts as resolved when the difference falls to this value. The value is lower than
/// [`SKEW_REPORT_SECONDS`], so that the condition does not flap.
const SKEW_CLEAR_SECONDS: u64 = 20;

/// Tracks whether one node's clock differs from the leader's.
#[derive(Default)]
pub(super) struct ClockSkewMonitor {
    /// Whether the last measurement was over the limit.
    was_over_limit: bool,
    /// Whether the two clocks differ too much. `None` until the first result is known.
    pub(super) is_skewed: Option<bool>,
}

impl ClockSkewMonitor {
    /// Compares the time that a node has just reported with the leader's time.
    pub(super) fn compare(
        &mut self,
        node: &str,
        reported_ms: i64,
        now: Timestamp,
        metrics: &ClusterMetrics,
    ) {
        let seconds_ahead = reported_ms.saturating_sub(now.as_millisecond()) / 1_000;
        let limit = if self.is_skewed == Some(true) {
            SKEW_CLEAR_SECONDS
        } else {
            SKEW_REPORT_SECONDS
        };
        let is_over_limit = seconds_ahead.unsigned_abs() > limit;
        let was_over_limit = std::mem::replace(&mut self.was_over_limit, is_over_limit);
        if is_over_limit && !was_over_limit {
            // Wait for a second measurement. A single message may be late, for example if a machine was paused.
            return;
        }
        metrics
            .clock_offsets
            .with_label_values(&[node])
            .set(seconds_ahead);
        let was_skewed = self.is_skewed.replace(is_over_limit) == Some(true);
        if is_over_limit && !was_skewed {
            tracing::warn!(node, seconds_ahead, "{}", skew_message());
        } else if was_skewed && !is_over_limit {
            tracing::info!(node, "the node's clock agrees with the leader's again");
        }
    }

    /// The Node's `ClockSkew` condition. The condition omits the measured difference, because each change of that
    /// number would cause a write.
    pub(super) fn condition(&self) -> Option<Value> {
        let (status, reason, message) = if self.is_skewed? {
            ("True", "ClocksDiffer", skew_message())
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

fn skew_message() -> String {
    format!(
        "the clocks of this node and of the leader differ by more than {SKEW_REPORT_SECONDS} s, so tokens may be refused: run \
         `timedatectl set-ntp true` on both"
    )
}

#[cfg(test)]
mod tests {
    use prometheus::Registry;

    use super::*;

    #[test]
    fn lasting_clock_skew_is_reported_but_a_single_late_message_is_ignored() {
        let metrics = ClusterMetrics::new(&Registry::new()).unwrap();
        let now = Timestamp::from_second(1_000_000).unwrap();
        let mut monitor = ClockSkewMonitor::default();
        // Each step: how far the node's clock is ahead, then the expected condition status and metric value.
        for (seconds_ahead, status, gauge) in [
            (86_400, None, 0),
            (86_400, Some("True"), 86_400),
            (29, Some("True"), 29),
            (1, Some("False"), 1),
            (-60, Some("False"), 1),
            (29, Some("False"), 29),
            (-31, Some("False"), 29),
            (-31, Some("True"), -31),
        ] {
            monitor.compare(
                "n",
                (now.as_second() + seconds_ahead) * 1_000,
                now,
                &metrics,
            );
            let condition = monitor.condition().unwrap_or_default();
            assert_eq!(condition["status"].as_str(), status, "{seconds_ahead}");
            assert_eq!(metrics.clock_offsets.with_label_values(&["n"]).get(), gauge);
        }
        // An untrusted node may report any value, so an extreme one must not cause an overflow.
        monitor.compare("n", i64::MIN, now, &metrics);
        assert_eq!(monitor.is_skewed, Some(true));
    }
}
