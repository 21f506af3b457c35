//! Explores the shipped consensus core with a model checker. It tries every order in which a few events can happen,
//! while `core` tries random orders.
//!
//! `bounds.rs` limits the number of events. Within these limits a model is explored completely, or reported as
//! incomplete. Time is not continuous: a peer's clock moves only when the model lets a timeout or a heartbeat happen.
//! That may be at any moment, so every order of timeouts is explored, but not their lengths.

mod bounds;
pub mod cli;
mod history;
mod properties;
mod state;

use std::num::NonZeroUsize;
use std::time::Duration;

use stateright::{Checker as _, Model as _};

pub use bounds::{MODELS, ModelSpec};
use state::Cluster;

/// The result of exploring a model.
#[derive(Debug)]
pub struct Explored {
    /// Number of different states.
    pub states: usize,
    /// Number of steps, including those to known states.
    pub steps: usize,
    /// Length of the longest path from the start.
    pub depth: usize,
    /// Whether everything that the bounds allow was explored.
    pub complete: bool,
    /// The violated properties, each with the steps that lead to the violation.
    pub broken: Vec<(&'static str, Vec<String>)>,
    /// Events that the model should reach but did not.
    pub never: Vec<&'static str>,
}

impl Explored {
    /// Whether all properties held and the model reached all its goals.
    pub fn holds(&self) -> bool {
        self.broken.is_empty() && self.never.is_empty()
    }
}

/// Explores a model, breadth first, until nothing is left or `states_max` states were seen.
pub fn explore(model: &ModelSpec, states_max: Option<NonZeroUsize>, threads: usize) -> Explored {
    let cluster = Cluster::new(model);
    let sometimes: Vec<_> = cluster.goals().collect();
    let mut builder = cluster.checker().threads(threads);
    if let Some(max) = states_max {
        builder = builder.target_state_count(max.get());
    }
    let checker = builder.spawn_bfs().join();
    let mut explored = Explored {
        states: checker.unique_state_count(),
        steps: checker.state_count(),
        depth: checker.max_depth(),
        complete: states_max.is_none_or(|max| checker.state_count() < max.get()),
        broken: Vec::new(),
        never: Vec::new(),
    };
    let mut found = checker.discoveries();
    explored.never = sometimes;
    explored.never.retain(|goal| found.remove(goal).is_none());
    explored.broken = found
        .into_iter()
        .map(|(property, path)| {
            let steps = path.into_actions();
            let steps = steps.iter().map(|action| format!("{action:?}"));
            (property, steps.collect())
        })
        .collect();
    explored.broken.sort();
    explored
}

/// How far a clock moves for an election timeout: certainly enough, because it is twice the longest random timeout.
const EXPIRY: Duration = Duration::from_secs(2);
