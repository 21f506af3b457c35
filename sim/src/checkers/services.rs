//! Checks that Services forward connections to the running pods. No node sends connections to a pod that has been gone
//! for a long time. When a pod becomes ready, every node soon sends connections to it and has a route to it.
//!
//! A forwarding rule may be wrong for a limited time. A node needs a leader to update its rules. So the time counts
//! only while the node follows the same leader, can answer that leader, and is not paused.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use kagero_apply::text;
use kagero_raft::Term;
use kagero_resource::cache::SERVICE_NAME_LABEL;
use kagero_store::View;
use serde_json::Value;

use crate::world::World;

/// How long a node may forward to a dead pod. The leader needs 15 s to notice that a machine has vanished. All nodes
/// then have 5 s to update their rules.
const STALE_ENDPOINT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a ready pod may be missing from a node's rules. The leader's updates reach a node within milliseconds,
/// unless the connection is slow or has to be reopened.
const MISSING_ENDPOINT_TIMEOUT: Duration = Duration::from_secs(5);
/// The checker runs once in this many steps.
const STEPS_PER_CHECK: u64 = 20;

/// The wrong rules of each node, and since when they are wrong.
#[derive(Debug, Default)]
pub struct ServiceChecker {
    steps: u64,
    wrong_since: BTreeMap<WrongRule, Duration>,
}

/// A node forwards to a dead pod, or does not forward to a ready pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct WrongRule {
    node: String,
    /// The leader's term. The time limit starts again with each new leader.
    term: Term,
    pod: IpAddr,
    problem: Problem,
}

/// What is wrong with a node's rules for a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Problem {
    /// The pod is ready, but gets no connections.
    Missing,
    /// The pod is gone, but gets connections.
    Stale,
}

/// A node's rules have been wrong for too long.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{node} sends {} pod {pod}, for {seconds} s", if *problem == Problem::Stale { "connections to the dead" } else { "no connections to the ready" })]
pub struct OutdatedRule {
    /// The node.
    pub node: String,
    /// The pod's address.
    pub pod: IpAddr,
    /// What is wrong.
    pub problem: Problem,
    /// How long the rules have been wrong.
    pub seconds: u64,
}

impl ServiceChecker {
    /// Compares all nodes' rules with the pods. Returns the number of correct endpoints.
    pub fn observe(&mut self, world: &World) -> Result<u64, OutdatedRule> {
        self.steps += 1;
        if !self.steps.is_multiple_of(STEPS_PER_CHECK) {
            return Ok(0);
        }
        let views = world.cluster_views();
        let leaders = views.values().filter(|view| view.soft_state.is_leading);
        let Some(leader) = leaders.max_by_key(|view| view.soft_state.term) else {
            self.wrong_since.clear();
            return Ok(0);
        };
        let term = leader.soft_state.term;
        let running_pods: BTreeSet<_> = world
            .machines()
            .flat_map(|name| world.machine(name).addresses())
            .collect();
        let expected_pods: BTreeSet<_> = ready_pod_addresses(&leader.view)
            .into_iter()
            .filter(|pod| running_pods.contains(pod))
            .collect();
        let (mut wrong_rules, mut correct_count) = (BTreeSet::new(), 0);
        for (node, view) in &views {
            let machine = world.machine(node);
            let state = &view.soft_state;
            // A "silenced" node cannot answer the leader. It may still receive heartbeats and know its leader. But it
            // gets no log entries, so it cannot update its rules.
            let is_unreachable =
                machine.pause_switch().is_paused() || world.quiet_period().is_silenced(node);
            if state.leader.is_none() || state.term != term || is_unreachable {
                continue;
            }
            let endpoints = machine.endpoints();
            let is_stale = |pod: &&IpAddr| {
                !running_pods.contains(*pod) && !is_published_anyway(&leader.view, **pod)
            };
            let stale = endpoints.iter().filter(is_stale);
            let can_reach =
                |pod: &&IpAddr| endpoints.contains(pod) && has_route(world, node, **pod);
            let missing = expected_pods.iter().filter(|pod| !can_reach(pod));
            let wrong_rule = |pod: &IpAddr, problem| WrongRule {
                node: node.clone(),
                term,
                pod: *pod,
                problem,
            };
            let wrong_count_before = wrong_rules.len();
            wrong_rules.extend(stale.map(|pod| wrong_rule(pod, Problem::Stale)));
            let stale_count = wrong_rules.len() - wrong_count_before;
            correct_count += (endpoints.len() - stale_count) as u64;
            wrong_rules.extend(missing.map(|pod| wrong_rule(pod, Problem::Missing)));
        }
        self.check_durations(wrong_rules, world.elapsed())?;
        Ok(correct_count)
    }

    /// Records since when each rule has been wrong, and fails if a rule has been wrong for too long.
    fn check_durations(
        &mut self,
        wrong_rules: BTreeSet<WrongRule>,
        now: Duration,
    ) -> Result<(), OutdatedRule> {
        self.wrong_since
            .retain(|earlier, _| wrong_rules.contains(earlier));
        for rule in wrong_rules {
            let since = *self.wrong_since.entry(rule.clone()).or_insert(now);
            let wrong_for = now.saturating_sub(since);
            let timeout = match rule.problem {
                Problem::Stale => STALE_ENDPOINT_TIMEOUT,
                Problem::Missing => MISSING_ENDPOINT_TIMEOUT,
            };
            if wrong_for > timeout {
                return Err(OutdatedRule {
                    node: rule.node,
                    pod: rule.pod,
                    problem: rule.problem,
                    seconds: wrong_for.as_secs(),
                });
            }
        }
        Ok(())
    }
}

/// Whether packets from `node` arrive at the machine that has this pod. In runs whose machines have no IP addresses, no
/// route is needed.
pub fn has_route(world: &World, node: &str, pod: IpAddr) -> bool {
    let has_pod = |name: &&str| world.machine(name).addresses().contains(&pod);
    let has_route_to = |name: &str| {
        name == node || world.machine(node).route_to(pod) == world.plan().address(name)
    };
    world.machines().filter(has_pod).any(has_route_to)
}

/// Whether a Service with `publishNotReadyAddresses` lists this pod. It does so until the pod is deleted, as in Kubernetes.
fn is_published_anyway(view: &View, pod: IpAddr) -> bool {
    let decode = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).unwrap_or_default();
    view.range("endpointslices.discovery.k8s.io/")
        .any(|(_, record)| {
            let slice = decode(&record.value);
            let (meta, mut endpoints) = (
                &slice["metadata"],
                slice["endpoints"].as_array().into_iter().flatten(),
            );
            let key = format!(
                "services/{}/{}",
                text(&meta["namespace"]),
                text(&meta["labels"][SERVICE_NAME_LABEL])
            );
            let exists = |it: &Value| {
                let stored = view.get(&format!(
                    "pods/{}/{}",
                    text(&meta["namespace"]),
                    text(&it["targetRef"]["name"])
                ));
                stored.is_some_and(|it| decode(&it.value)["status"]["podIP"] == pod.to_string())
            };
            endpoints.any(|it| it["addresses"][0] == pod.to_string() && exists(it))
                && view
                    .get(&key)
                    .is_some_and(|it| decode(&it.value)["spec"]["publishNotReadyAddresses"] == true)
        })
}

/// The addresses of all ready pods behind Services.
fn ready_pod_addresses(view: &View) -> BTreeSet<IpAddr> {
    let slices = view.range("endpointslices.discovery.k8s.io/");
    let slices =
        slices.filter_map(|(_, record)| serde_json::from_slice::<Value>(&record.value).ok());
    let mut pods = BTreeSet::new();
    for slice in slices {
        let endpoints = slice["endpoints"].as_array().into_iter().flatten();
        let ready = endpoints.filter(|endpoint| {
            endpoint["conditions"]["ready"] != false && endpoint["targetRef"]["kind"] == "Pod"
        });
        pods.extend(
            ready.filter_map(|endpoint| endpoint["addresses"][0].as_str()?.parse::<IpAddr>().ok()),
        );
    }
    pods
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_may_be_wrong_only_for_a_limited_time() {
        let mut checker = ServiceChecker::default();
        let (stale, missing) = (Problem::Stale, Problem::Missing);
        let wrong_rules = |term, problem| {
            let pod = IpAddr::from([10, 42, 0, 2]);
            let node = "n1".to_owned();
            BTreeSet::from([WrongRule {
                node,
                term,
                pod,
                problem,
            }])
        };
        let at = Duration::from_secs;
        assert_eq!(
            checker.check_durations(wrong_rules(1, stale), at(10)),
            Ok(())
        );
        assert_eq!(
            checker.check_durations(wrong_rules(1, stale), at(30)),
            Ok(())
        );
        assert_eq!(
            checker.check_durations(wrong_rules(2, stale), at(31)),
            Ok(()),
            "a new leader should restart the time limit"
        );
        assert_eq!(
            checker.check_durations(wrong_rules(2, stale), at(51)),
            Ok(())
        );
        let verdict = checker.check_durations(wrong_rules(2, stale), at(52));
        assert_eq!(verdict.unwrap_err().problem, stale);
        assert_eq!(
            checker.check_durations(wrong_rules(2, missing), at(60)),
            Ok(())
        );
        assert_eq!(checker.check_durations(BTreeSet::new(), at(64)), Ok(()));
        assert_eq!(
            checker.check_durations(wrong_rules(2, missing), at(66)),
            Ok(())
        );
        let verdict = checker.check_durations(wrong_rules(2, missing), at(72));
        assert_eq!(verdict.unwrap_err().problem, missing);
    }
}
