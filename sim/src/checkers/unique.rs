//! A unique pod, such as a StatefulSet's pod, must have at most one instance. So containers of unique pods with the
//! same namespace and name must never run on two machines at the same time.
//!
//! The checker looks directly at the simulated machines after every step, so it does not depend on any clock or
//! process. It also counts the restarts of unique pods, by cause. A run without such restarts would not test the
//! property.

use std::collections::{BTreeMap, BTreeSet};

use kagero_agent::PodRef;

use crate::world::World;

/// A pod's namespace and name.
pub type PodName = (String, String);

/// Remembers where unique pods ran, and why they ended.
#[derive(Debug, Default)]
pub struct UniquePodChecker {
    /// The machine on which each pod was last seen running.
    last_machine: BTreeMap<PodName, String>,
    /// Pods that were stopped by their node although the leader still wanted them, and that have not started again.
    stopped_pods: BTreeSet<PodName>,
    /// Pods that ended because their machine was lost.
    lost_pods: BTreeSet<PodName>,
}

/// A unique pod runs on two machines.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unique pod {namespace}/{name} runs on {first} and on {second}")]
pub struct RunsTwice {
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
    /// The first machine.
    pub first: String,
    /// The second machine.
    pub second: String,
}

impl UniquePodChecker {
    /// Checks the running containers. Returns the name of a coverage counter for each pod that had ended and now runs
    /// again.
    pub fn observe(&mut self, world: &World) -> Result<Vec<&'static str>, RunsTwice> {
        let machines = world.machines().map(|name| (name, world.machine(name)));
        let running: Vec<(&str, Vec<PodName>)> = machines
            .map(|(name, machine)| (name, machine.running_unique_pods()))
            .filter(|(_, pods)| !pods.is_empty())
            .collect();
        self.check_running(&running)
    }

    /// Records that a node stopped a unique pod that the leader still wanted.
    pub fn on_stop(&mut self, pod: &PodRef) {
        let name = (pod.namespace.clone(), pod.name.clone());
        self.stopped_pods.insert(name);
    }

    /// Records the unique pods that were lost with their machine.
    pub fn on_loss(&mut self, pods: Vec<PodName>) {
        self.lost_pods.extend(pods);
    }

    /// Like [`Self::observe`]. `running` contains each machine's name and its running unique pods. A pod is listed once
    /// for each of its containers.
    fn check_running(
        &mut self,
        running: &[(&str, Vec<PodName>)],
    ) -> Result<Vec<&'static str>, RunsTwice> {
        let mut machine_by_pod: BTreeMap<&PodName, &str> = BTreeMap::new();
        let mut counters = Vec::new();
        for (machine, pods) in running {
            for pod in pods {
                let other_machine = machine_by_pod
                    .insert(pod, machine)
                    .filter(|other| other != machine);
                if let Some(other_machine) = other_machine {
                    return Err(RunsTwice {
                        namespace: pod.0.clone(),
                        name: pod.1.clone(),
                        first: other_machine.to_owned(),
                        second: (*machine).to_owned(),
                    });
                }
            }
        }
        for (pod, machine) in machine_by_pod {
            let previous_machine = self.last_machine.get(pod);
            if previous_machine.is_some_and(|previous_machine| previous_machine == machine)
                && !self.stopped_pods.contains(pod)
            {
                continue;
            }
            let has_moved =
                previous_machine.is_some_and(|previous_machine| previous_machine != machine);
            let (was_stopped, was_lost) =
                (self.stopped_pods.remove(pod), self.lost_pods.remove(pod));
            match (has_moved, was_stopped, was_lost) {
                (true, true, _) => counters.push("unique: replaced after its node had stopped it"),
                (true, false, true) => counters.push("unique: replaced after its machine was lost"),
                (false, true, _) => counters.push("unique: started again where it was stopped"),
                _ => {}
            }
            self.last_machine.insert(pod.clone(), machine.to_owned());
        }
        Ok(counters)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(name: &str) -> PodName {
        ("default".to_owned(), name.to_owned())
    }

    #[test]
    fn unique_pod_that_runs_twice_is_found() {
        let mut unique = UniquePodChecker::default();
        let different_pods = [("n1", vec![pod("db-0")]), ("n2", vec![pod("db-1")])];
        assert_eq!(unique.check_running(&different_pods), Ok(Vec::new()));
        let same_pod_twice = [
            ("n1", vec![pod("db-0")]),
            ("n2", vec![pod("db-1"), pod("db-0")]),
        ];
        let expected = RunsTwice {
            namespace: "default".to_owned(),
            name: "db-0".to_owned(),
            first: "n1".to_owned(),
            second: "n2".to_owned(),
        };
        assert_eq!(unique.check_running(&same_pod_twice), Err(expected));
        let other_namespace = ("else".to_owned(), "db-0".to_owned());
        let two_namespaces = [("n1", vec![pod("db-0")]), ("n2", vec![other_namespace])];
        assert_eq!(unique.check_running(&two_namespaces), Ok(Vec::new()));
        let two_containers = [("n1", vec![pod("db-0"), pod("db-0")])];
        assert_eq!(
            unique.check_running(&two_containers),
            Ok(Vec::new()),
            "one pod may have two containers"
        );
    }

    #[test]
    fn the_reason_of_each_restart_is_counted() {
        let pod_ref = PodRef {
            namespace: "default".to_owned(),
            name: "db-0".to_owned(),
            uid: "u".to_owned(),
            unique: true,
        };
        let mut unique = UniquePodChecker::default();
        let running_on = |machine: &'static str| [(machine, vec![pod("db-0")])];
        unique.check_running(&running_on("n1")).unwrap();
        unique.on_stop(&pod_ref);
        assert_eq!(unique.check_running(&[]), Ok(Vec::new()));
        let restarted = "unique: started again where it was stopped";
        assert_eq!(unique.check_running(&running_on("n1")), Ok(vec![restarted]));
        unique.on_stop(&pod_ref);
        let replaced_after_stop = "unique: replaced after its node had stopped it";
        assert_eq!(
            unique.check_running(&running_on("n2")),
            Ok(vec![replaced_after_stop])
        );
        assert_eq!(
            unique.check_running(&running_on("n3")),
            Ok(Vec::new()),
            "a move without a stop or a loss should not be counted"
        );
        unique.on_loss(vec![pod("db-0")]);
        let replaced_after_loss = "unique: replaced after its machine was lost";
        assert_eq!(
            unique.check_running(&running_on("n1")),
            Ok(vec![replaced_after_loss])
        );
    }
}
