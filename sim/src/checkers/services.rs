//! Services forward to running pods. No node sends connections to a pod that has been gone for a long time. When a pod
//! becomes ready, every node soon sends connections to it and has a route to it.
//!
//! A forwarding rule may be wrong for a limited time. That time counts only while the node follows the same leader, can
//! answer the leader, and is not paused. The reason is that a node without a leader keeps its old rules.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use kagero::raft::Term;
use kagero::store::View;
use serde_json::Value;

use crate::world::World;

/// How long a node may forward to a dead pod. The leader notices after 15 s that a machine has vanished, and all nodes
/// must update their rules within the remaining 5 s.
const STALE_ENDPOINT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a node may omit a ready pod. The leader's updates reach a node within milliseconds, unless the connection
/// is slow or has to be reopened.
const MISSING_ENDPOINT_TIMEOUT: Duration = Duration::from_secs(5);
/// The checker runs once in this many steps.
const STEPS_PER_CHECK: u64 = 20;

/// The wrong rules of each node, and since when they are wrong.
#[derive(Debug, Default)]
pub struct Services {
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
    /// True if the pod is gone but gets connections; false if it is ready but gets none.
    gone: bool,
}

/// A node's rules have been wrong for too long.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{node} sends {} pod {pod}, for {seconds} s", if *gone { "connections to the dead" } else { "no connections to the ready" })]
pub struct Outdated {
    /// The node.
    pub node: String,
    /// The pod's address.
    pub pod: IpAddr,
    /// True if the pod is gone; false if it is ready and gets no connections.
    pub gone: bool,
    /// How long the rules have been wrong.
    pub seconds: u64,
}

impl Services {
    /// Compares all nodes' rules with the pods. Returns the number of correct endpoints.
    pub fn observe(&mut self, world: &World) -> Result<u64, Outdated> {
        self.steps += 1;
        if !self.steps.is_multiple_of(STEPS_PER_CHECK) {
            return Ok(0);
        }
        let views = world.cluster_views();
        let leader = views.values().filter(|view| view.soft_state.leads);
        let Some(leader) = leader.max_by_key(|view| view.soft_state.term) else {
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
        let (mut wrong, mut correct_count) = (BTreeSet::new(), 0);
        for (node, view) in &views {
            let machine = world.machine(node);
            let state = &view.soft_state;
            // A node that cannot answer still receives heartbeats, but the leader sends it no entries.
            let is_unreachable =
                machine.pause_switch().is_paused() || world.quiet_period().is_silenced(node);
            if state.leader.is_none() || state.term != term || is_unreachable {
                continue;
            }
            let endpoints = machine.endpoints();
            let gone = endpoints.iter().filter(|pod| !running_pods.contains(*pod));
            let is_reached =
                |pod: &&IpAddr| endpoints.contains(pod) && has_route(world, node, **pod);
            let missing = expected_pods.iter().filter(|pod| !is_reached(pod));
            let wrong_rule = |pod: &IpAddr, gone| WrongRule {
                node: node.clone(),
                term,
                pod: *pod,
                gone,
            };
            let before = wrong.len();
            wrong.extend(gone.map(|pod| wrong_rule(pod, true)));
            correct_count += (endpoints.len() - (wrong.len() - before)) as u64;
            wrong.extend(missing.map(|pod| wrong_rule(pod, false)));
        }
        self.check_durations(wrong, world.elapsed())?;
        Ok(correct_count)
    }

    fn check_durations(
        &mut self,
        wrong: BTreeSet<WrongRule>,
        now: Duration,
    ) -> Result<(), Outdated> {
        self.wrong_since
            .retain(|earlier, _| wrong.contains(earlier));
        for rule in wrong {
            let since = *self.wrong_since.entry(rule.clone()).or_insert(now);
            let lasted = now.saturating_sub(since);
            if lasted
                > if rule.gone {
                    STALE_ENDPOINT_TIMEOUT
                } else {
                    MISSING_ENDPOINT_TIMEOUT
                }
            {
                return Err(Outdated {
                    node: rule.node,
                    pod: rule.pod,
                    gone: rule.gone,
                    seconds: lasted.as_secs(),
                });
            }
        }
        Ok(())
    }
}

/// Whether packets from a node arrive at the machine that has this pod. Always true if machines have no addresses.
pub fn has_route(world: &World, node: &str, pod: IpAddr) -> bool {
    let has_pod = |name: &&str| world.machine(name).addresses().contains(&pod);
    let leads_to = |name: &str| {
        name == node || world.machine(node).route_to(pod) == world.plan().address(name)
    };
    world.machines().filter(has_pod).any(leads_to)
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
    fn a_dead_pod_may_get_connections_only_for_a_limited_time() {
        let mut services = Services::default();
        let wrong = |term, gone| {
            let pod = IpAddr::from([10, 42, 0, 2]);
            let node = "n1".to_owned();
            BTreeSet::from([WrongRule {
                node,
                term,
                pod,
                gone,
            }])
        };
        let at = Duration::from_secs;
        assert_eq!(services.check_durations(wrong(1, true), at(10)), Ok(()));
        assert_eq!(services.check_durations(wrong(1, true), at(30)), Ok(()));
        assert_eq!(
            services.check_durations(wrong(2, true), at(31)),
            Ok(()),
            "a new leader should restart the time limit"
        );
        assert_eq!(services.check_durations(wrong(2, true), at(51)), Ok(()));
        assert!(
            services
                .check_durations(wrong(2, true), at(52))
                .unwrap_err()
                .gone
        );
        assert_eq!(services.check_durations(wrong(2, false), at(60)), Ok(()));
        assert_eq!(services.check_durations(BTreeSet::new(), at(64)), Ok(()));
        assert_eq!(services.check_durations(wrong(2, false), at(66)), Ok(()));
        assert!(
            !services
                .check_durations(wrong(2, false), at(72))
                .unwrap_err()
                .gone
        );
    }
}
