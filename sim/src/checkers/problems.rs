//! The list of problems is empty exactly if all wanted pods, sites and backups are in order.

use std::collections::BTreeSet;

use kagero_records::problems::{Overview, Problem};
use serde_json::Value;

/// What the machines and the object store really have. The cluster's state has no part in it.
#[derive(Clone, Copy, Debug)]
pub struct Truth {
    /// All wanted pods run.
    pub pods: bool,
    /// Each machine sends the site's requests to a pod that runs.
    pub site: bool,
    /// The store has a backup of each volume that is as new as its claim asks.
    pub backups: bool,
}

impl Truth {
    /// Whether nothing is wrong.
    pub fn is_in_order(self) -> bool {
        self.pods && self.site && self.backups
    }
}

/// Faults must have stopped, and the cluster must have had time to notice.
pub fn check(overview: &Overview, truth: Truth) -> Result<(), String> {
    let all = || overview.problems.iter().flat_map(Problem::with_effects);
    let names = |reasons: &[&str]| {
        all().any(|problem| {
            reasons
                .iter()
                .any(|start| problem.reason.starts_with(start))
        })
    };
    let agrees = overview.problems.is_empty() == truth.is_in_order()
        && names(&["Pods"]) != truth.pods
        && names(&["Site"]) != truth.site
        && names(&["Backup"]) != truth.backups;
    let list: Vec<_> = all()
        .map(|problem| (&problem.reason, &problem.summary, &problem.cause))
        .collect();
    agrees
        .then_some(())
        .ok_or_else(|| format!("the list of problems is {list:?}, but in order are {truth:?}"))
}

/// Where all has healed by itself, `messages` tell each of the cluster's real `outages`, what these may have lost, and
/// nothing else. A new leader may repeat one.
pub fn check_quiet(messages: &[String], outages: u64) -> Result<(), String> {
    let (mut told, mut losses) = (BTreeSet::new(), BTreeSet::new());
    for text in messages {
        let refusal = || format!("the phone got a message: {text}");
        let message: Value = serde_json::from_str(text).map_err(|_| refusal())?;
        let list = |name: &str| message[name].as_array().ok_or_else(refusal);
        if !list("began")?.is_empty() || !list("ended")?.is_empty() || list("past")?.is_empty() {
            return Err(refusal());
        }
        for event in list("past")? {
            match event["reason"].as_str() {
                Some("ClusterWasDown") => told.insert(event["id"].to_string()),
                Some("ChangesLost") => losses.insert(event["id"].to_string()),
                _ => return Err(refusal()),
            };
        }
    }
    (told.len() as u64 == outages && losses.len() <= told.len())
        .then_some(())
        .ok_or_else(|| format!("the cluster had {outages} outages, but the phone got {messages:?}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_quiet_cluster_tells_each_outage_and_nothing_else() {
        let message = |list: &str, reason: &str| {
            let mut body = json!({"began": [], "ended": [], "past": []});
            body[list] = json!([{"id": reason, "reason": reason}]);
            body.to_string()
        };
        let down = || message("past", "ClusterWasDown");
        let lost = || message("past", "ChangesLost");
        for (messages, outages, is_right) in [
            (vec![], 0, true),
            (vec![down(), lost(), down()], 1, true),
            (vec![], 1, false),
            (vec![down()], 0, false),
            (vec![lost()], 0, false),
            (vec![down(), message("past", "FailedOver")], 1, false),
            (vec![down(), message("began", "NodeDown")], 1, false),
        ] {
            let verdict = check_quiet(&messages, outages);
            assert_eq!(verdict.is_ok(), is_right, "{messages:?} {outages}");
        }
    }

    #[test]
    fn a_false_alarm_a_silence_and_a_wrong_reason_are_rejected() {
        let site_down = json!({"id": "", "object": {"kind": "Ingress"}, "reason": "SiteDown", "severity": "critical",
            "since": "2026-01-01T00:00:00Z", "summary": "", "cause": "", "remedy": ""});
        let alarm: Overview = serde_json::from_value(json!({"problems": [site_down]})).unwrap();
        let truth = |pods, site| Truth {
            pods,
            site,
            backups: true,
        };
        assert!(check(&Overview::default(), truth(true, true)).is_ok());
        assert!(check(&alarm, truth(true, false)).is_ok());
        assert!(check(&alarm, truth(true, true)).is_err());
        assert!(check(&Overview::default(), truth(true, false)).is_err());
        assert!(check(&alarm, truth(false, true)).is_err());
    }
}
