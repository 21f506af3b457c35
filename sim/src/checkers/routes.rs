//! Checks that the nodes' routes agree again after each partition, one-way ones too: soon after a link works, neither of
//! its ends avoids the other's pods. `services` checks that the routes then lead to the right pods.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::world::World;

/// A probe of a suspect machine takes up to a second, and the next one ends the suspicion.
const AVOIDANCE_MAX: Duration = Duration::from_millis(1_500);
/// The checker runs once in this many steps.
const STEPS_PER_CHECK: u64 = 20;

/// Each node that avoids another machine, with that machine.
type Avoidances = BTreeMap<(String, String), Cause>;

/// The coverage counters.
pub const AGREED: &str = "routes: agree after a partition";
/// The same if only one direction was cut.
pub const AGREED_AFTER_ONE_WAY: &str = "routes: agree after a one-way partition";

/// When the link was last seen cut, or the node paused.
#[derive(Clone, Copy, Debug)]
struct Cause {
    seen_at: Duration,
    is_one_way: bool,
}

/// Remembers why each node avoids a machine.
#[derive(Debug, Default)]
pub struct RouteChecker {
    steps: u64,
    avoidances: Avoidances,
}

/// A node avoids a machine that it can reach.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} still avoids the pods of {1}, although their link works")]
pub struct StillAvoided(String, String);

impl RouteChecker {
    /// Compares each node's suspicions with the links.
    pub fn observe(&mut self, world: &World) -> Result<(), StillAvoided> {
        self.steps += 1;
        if !world.plan().pod_network || !self.steps.is_multiple_of(STEPS_PER_CHECK) {
            return Ok(());
        }
        let (now, links, mut current) = (world.elapsed(), world.cut_links(), Avoidances::new());
        for node in world.cluster_views().keys() {
            let machine = world.machine(node);
            let avoided = machine.with(|contents| contents.suspects.addresses());
            for other in world.machines() {
                let (pair, address) = (
                    (node.clone(), other.to_owned()),
                    world.plan().address(other),
                );
                let known = self.avoidances.get(&pair).copied();
                let cuts = [links.is_cut(node, other), links.is_cut(other, node)];
                let is_hindered = cuts.contains(&true) || machine.pause_switch().is_paused();
                if avoided
                    .iter()
                    .any(|range| address.is_some_and(|it| range.contains(&it)))
                {
                    let fresh = Cause {
                        seen_at: now,
                        is_one_way: cuts[0] != cuts[1],
                    };
                    current.insert(pair, known.filter(|_| !is_hindered).unwrap_or(fresh));
                } else if let Some(cause) = known.filter(|_| !is_hindered) {
                    world.count(
                        if cause.is_one_way {
                            AGREED_AFTER_ONE_WAY
                        } else {
                            AGREED
                        },
                        1,
                    );
                }
            }
        }
        self.avoidances = current;
        check(&self.avoidances, now)
    }
}

fn check(avoidances: &Avoidances, now: Duration) -> Result<(), StillAvoided> {
    let late = avoidances
        .iter()
        .find(|(_, cause)| now > cause.seen_at + AVOIDANCE_MAX);
    late.map_or(Ok(()), |((node, other), _)| {
        Err(StillAvoided(node.clone(), other.clone()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspicion_may_outlast_its_cause_only_briefly() {
        let cause = Cause {
            seen_at: Duration::from_secs(10),
            is_one_way: true,
        };
        let avoidances = Avoidances::from([(("n1".to_owned(), "n2".to_owned()), cause)]);
        assert_eq!(check(&avoidances, Duration::from_secs(11)), Ok(()));
        assert!(check(&avoidances, Duration::from_secs(12)).is_err());
    }
}
