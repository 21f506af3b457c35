//! Disruption budgets: each eviction of a ready pod was within the pod's PodDisruptionBudget. The check replays the
//! changes that the replicas applied. So it is not affected by stale reads, and it also sees evictions whose response
//! was lost.
//!
//! As in Kubernetes, an eviction relies on the disruption controller's last count of ready pods. A pod may be lost or
//! preempted after that count. So an eviction may correctly leave fewer than `minAvailable` ready pods. The guarantee
//! has two parts:
//!
//! - The controller's count was correct at some revision after the previous change of the budget's status.
//! - Until the next count, the number of evicted ready pods is at most `count - minAvailable`.
//!
//! Only the first epoch is checked, that is, the time until the first restore or recovery from a lost majority. Such an
//! event may lose the last evictions together with their updates of the budget. The evicted pods are then back in the
//! store, although their containers may have ended, and the same disruptions may be granted again.
//!
//! Only budgets in the default namespace with `matchLabels` and a number as `minAvailable` are supported.

use std::collections::BTreeMap;
use std::sync::Arc;

use kagero_store::{Event, Revision};
use serde_json::Value;

use crate::history::applied::{AppliedHistory, POD_PREFIX};
use crate::history::epochs::epoch_of;
use crate::run::scenarios::steps::is_ready;

/// Coverage counter: evictions of ready pods that were compared with a budget.
pub const EVICTIONS_COUNTER: &str = "judged: evictions within a budget";

/// A ready pod was evicted although its budget had no disruption left.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{pod} was evicted at revision {revision}, although {budget} had no disruption left")]
pub struct BudgetExceeded {
    /// The pod's key.
    pub pod: String,
    /// The budget's key.
    pub budget: String,
    /// The revision of the eviction.
    pub revision: Revision,
}

/// Checks a history in which no revision is missing. Returns how many evictions were checked.
pub fn check(history: &AppliedHistory) -> Result<u64, BudgetExceeded> {
    let mut replay = Replay::default();
    for (revision, events) in history.pod_and_budget_events() {
        if epoch_of(revision) > 0 {
            break;
        }
        replay.apply(events)?;
    }
    Ok(replay.checked_evictions)
}

/// The pods and budgets at one revision.
#[derive(Default)]
struct Replay {
    /// The labels of the ready pods, by key.
    ready_pods: BTreeMap<Arc<str>, Value>,
    budgets: BTreeMap<Arc<str>, Budget>,
    checked_evictions: u64,
}

#[derive(Default)]
struct Budget {
    object: Value,
    /// The highest number of ready pods that the budget selected at any revision since its status last changed.
    ready_max: u64,
    /// How many ready pods may still be evicted.
    evictions_allowed: u64,
}

impl Budget {
    fn selects(&self, labels: &Value) -> bool {
        let wanted = self.object["spec"]["selector"]["matchLabels"].as_object();
        wanted.is_some_and(|wanted| wanted.iter().all(|(key, value)| labels[key] == *value))
    }
}

impl Replay {
    /// Applies the changes of one revision.
    fn apply(&mut self, events: &[Event]) -> Result<(), BudgetExceeded> {
        let (pod_events, budget_events): (Vec<&Event>, Vec<&Event>) = events
            .iter()
            .partition(|event| event.key.starts_with(POD_PREFIX));
        for event in &pod_events {
            self.on_pod(event)?;
        }
        for event in budget_events {
            // An eviction changes the budget and the evicted pod in one revision. The controller changes only the
            // budget.
            let is_recount = pod_events.is_empty();
            self.on_budget(event, is_recount);
        }
        for budget in self.budgets.values_mut() {
            let labels = self.ready_pods.values();
            let ready = labels.filter(|labels| budget.selects(labels)).count();
            budget.ready_max = budget.ready_max.max(ready as u64);
        }
        Ok(())
    }

    fn on_pod(&mut self, event: &Event) -> Result<(), BudgetExceeded> {
        let pod = current_object(event);
        if is_ready(&pod) {
            let labels = pod["metadata"]["labels"].clone();
            self.ready_pods.insert(event.key.clone(), labels);
            return Ok(());
        }
        let labels = self.ready_pods.remove(&event.key);
        let Some(labels) = labels.filter(|_| is_evicted(&pod)) else {
            return Ok(());
        };
        for (key, budget) in &mut self.budgets {
            if !budget.selects(&labels) {
                continue;
            }
            budget.evictions_allowed =
                budget
                    .evictions_allowed
                    .checked_sub(1)
                    .ok_or_else(|| BudgetExceeded {
                        pod: event.key.to_string(),
                        budget: key.to_string(),
                        revision: event.revision,
                    })?;
            self.checked_evictions += 1;
        }
        Ok(())
    }

    /// Applies a change of a budget. `is_recount` is true if the controller made the change, and false for an eviction.
    fn on_budget(&mut self, event: &Event, is_recount: bool) {
        let object = current_object(event);
        let Some(min_available) = object["spec"]["minAvailable"].as_u64() else {
            self.budgets.remove(&event.key);
            return;
        };
        let budget = self.budgets.entry(event.key.clone()).or_default();
        if object["status"] != budget.object["status"] {
            if is_recount {
                let allowed_by_status = object["status"]["disruptionsAllowed"].as_u64();
                let allowed_by_ready_pods = budget.ready_max.saturating_sub(min_available);
                budget.evictions_allowed =
                    allowed_by_ready_pods.min(allowed_by_status.unwrap_or_default());
            }
            budget.ready_max = 0;
        }
        budget.object = object;
    }
}

/// The object after a change; null if it was removed.
fn current_object(event: &Event) -> Value {
    let record = event.current.as_ref();
    let object = record.and_then(|record| serde_json::from_slice::<Value>(&record.value).ok());
    object.unwrap_or_default()
}

fn is_evicted(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array();
    let mut conditions = conditions.into_iter().flatten();
    conditions.any(|condition| condition["reason"] == "EvictionByEvictionAPI")
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kagero_store::Record;
    use serde_json::json;

    use super::*;
    use crate::history::applied::BUDGET_PREFIX;
    use crate::history::epochs::first_revision;

    /// The keys and objects that one revision writes.
    type Writes = Vec<(String, Value)>;

    fn pod(name: &str, condition: Value) -> Writes {
        let object = json!({
            "metadata": { "labels": { "app": "web" } },
            "status": { "phase": "Running", "conditions": [condition] },
        });
        vec![(format!("{POD_PREFIX}{name}"), object)]
    }

    fn ready(name: &str) -> Writes {
        pod(name, json!({ "type": "Ready", "status": "True" }))
    }

    fn not_ready(name: &str) -> Writes {
        pod(name, json!({ "type": "Ready", "status": "False" }))
    }

    /// A budget with `minAvailable: 2`, whose status allows this many disruptions.
    fn budget(evictions_allowed: u64) -> Writes {
        let object = json!({
            "spec": { "minAvailable": 2, "selector": { "matchLabels": { "app": "web" } } },
            "status": { "disruptionsAllowed": evictions_allowed },
        });
        vec![(format!("{BUDGET_PREFIX}web"), object)]
    }

    fn evict(name: &str) -> Writes {
        let condition = json!({ "type": "DisruptionTarget", "reason": "EvictionByEvictionAPI" });
        [pod(name, condition), budget(0)].concat()
    }

    /// Checks a history in which revisions 1 to 4 create the budget and three ready pods. The history continues with
    /// `later_writes`, from `next_revision` on. Returns the number of checked evictions, or the revision of the
    /// violation.
    fn check_writes(next_revision: Revision, later_writes: &[Writes]) -> Result<u64, Revision> {
        let initial_writes = [budget(0), ready("a"), ready("b"), ready("c")];
        let mut history = AppliedHistory::default();
        for (revision, writes) in (1..=4)
            .zip(&initial_writes)
            .chain((next_revision..).zip(later_writes))
        {
            let event = |(key, object): &(String, Value)| Event {
                revision,
                key: Arc::from(key.as_str()),
                previous: None,
                current: Some(Record {
                    create_revision: 1,
                    mod_revision: revision,
                    version: 1,
                    value: Bytes::from(object.to_string()),
                }),
            };
            let events: Vec<Event> = writes.iter().map(event).collect();
            history.add("n1", &events).unwrap();
        }
        check(&history).map_err(|exceeded| exceeded.revision)
    }

    #[test]
    fn evictions_within_the_budget_pass() {
        let with_replacement_pod = [budget(1), evict("a"), ready("d"), budget(1), evict("b")];
        assert_eq!(check_writes(5, &with_replacement_pod), Ok(2));
        assert_eq!(check_writes(5, &[not_ready("a"), evict("a")]), Ok(0));
    }

    #[test]
    fn a_pod_may_be_lost_after_the_count() {
        assert_eq!(
            check_writes(5, &[budget(1), not_ready("a"), evict("b")]),
            Ok(1)
        );
        assert_eq!(
            check_writes(5, &[not_ready("a"), budget(1), evict("b")]),
            Ok(1)
        );
    }

    #[test]
    fn a_disruption_that_is_used_twice_is_found() {
        assert_eq!(
            check_writes(5, &[budget(1), evict("a"), evict("b")]),
            Err(7)
        );
        let outdated_count = [budget(1), evict("a"), budget(1), evict("b")];
        assert_eq!(check_writes(5, &outdated_count), Err(8));
    }

    #[test]
    fn an_eviction_must_be_allowed_by_both_the_ready_pods_and_the_status() {
        assert_eq!(
            check_writes(5, &[budget(2), evict("a"), evict("b")]),
            Err(7)
        );
        let ignored_count = [budget(1), not_ready("a"), budget(0), evict("b")];
        assert_eq!(check_writes(5, &ignored_count), Err(8));
    }

    #[test]
    fn a_later_epoch_is_not_checked() {
        assert_eq!(check_writes(5, &[evict("a")]), Err(5));
        assert_eq!(check_writes(first_revision(1) + 1, &[evict("a")]), Ok(0));
    }
}
