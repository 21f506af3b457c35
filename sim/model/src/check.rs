//! Lets `stateright` visit every state within some bounds, breadth first, so that a counterexample is short.

use std::collections::{BTreeMap, BTreeSet};

use stateright::{Checker, HasDiscoveries, Model, Property};

use crate::bounds::Bounds;
use crate::log::Id;
use crate::properties;
use crate::rules::{Product, Rules};
use crate::world::{Step, World};

pub struct Cluster {
    pub rules: Rules,
    first: World,
}

impl Model for Cluster {
    type State = World;
    type Action = (Id, Step);

    fn init_states(&self) -> Vec<World> {
        vec![self.first]
    }

    fn actions(&self, world: &World, steps: &mut Vec<Self::Action>) {
        world.steps(&self.rules, steps);
    }

    fn next_state(&self, world: &World, (id, step): Self::Action) -> Option<World> {
        let mut next = *world;
        next.take_step(id, step, &self.rules);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all()
    }
}

#[derive(Default)]
pub struct Findings {
    pub states: usize,
    /// Each broken property, with the steps that break it.
    pub broken: BTreeMap<&'static str, String>,
    /// The things that must happen sometimes, and did.
    pub reached: BTreeSet<&'static str>,
}

pub fn check(bounds: &Bounds, product: Product, until: HasDiscoveries) -> Findings {
    let rules = Rules::new(product, bounds);
    let first = World::new(bounds, &rules);
    let checker = Cluster { rules, first }
        .checker()
        .finish_when(until)
        .spawn_bfs()
        .join();
    let mut findings = Findings {
        states: checker.unique_state_count(),
        ..Findings::default()
    };
    for (name, path) in checker.discoveries() {
        let property = checker.model().property(name);
        if !property.expectation.discovery_is_failure() {
            findings.reached.insert(name);
            continue;
        }
        let mut lines = Vec::new();
        for (world, step) in path.into_vec() {
            if !(property.condition)(checker.model(), &world) {
                lines.extend(world.machines().map(|it| format!("    {:?}", it.answer())));
                break;
            }
            lines.extend(step.map(|(id, step)| format!("  {id:?}: {step:?}")));
        }
        findings.broken.insert(name, lines.join("\n"));
    }
    findings
}
