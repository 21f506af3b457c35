//! The properties that every run must have, one per file: pure functions of the world's state or of the recorded
//! history.
//!
//! The driver calls [`Checks::look`] after every step, so that a run stops where a property breaks. `settle.rs` calls
//! the checks that need the whole history, when the cluster has settled.

pub mod acknowledged;
pub mod addresses;
pub mod bounded;
pub mod clusters;
pub mod compacted;
pub mod containers;
pub mod ends;
pub mod forged;
pub mod initial_states;
pub mod leaders;
pub mod linearizable;
pub mod liveness;
#[cfg(test)]
mod made;
pub mod membership;
pub mod orphans;
pub mod policies;
pub mod replicas;
pub mod revisions;
pub mod second_opinion;
pub mod services;
pub mod unique;
pub mod watches;

use self::bounded::Bounds;
use kagero::actors::raft::cluster_view::ClusterView;

use crate::history::History;
use crate::history::applied::AppliedHistory;
use crate::history::epochs::Reach;
use crate::world::{Process, World};

/// Replicas are compared only once in this many steps and at the end, because a digest reads the whole store. The
/// changes that they apply are compared all the time (`history/applied.rs`).
const STEPS_PER_COMPARISON: u64 = 500;
/// How many steps lie between two checks of the nodes' memory.
const STEPS_PER_WEIGHING: u64 = 100;

/// The state of all checkers during a run.
#[derive(Default)]
pub struct Checks {
    steps: u64,
    clusters: clusters::Clusters,
    leaders: leaders::Leaders,
    revisions: revisions::Revisions,
    membership: membership::Membership,
    ends: ends::Ends,
    unique: unique::Unique,
    services: services::Services,
    addresses: addresses::Addresses,
}

/// A property was violated.
#[derive(Debug, thiserror::Error)]
pub enum Broken {
    /// See [`replicas`].
    #[error(transparent)]
    Replicas(#[from] replicas::Diverged),
    /// See [`clusters`].
    #[error(transparent)]
    Clusters(#[from] clusters::SecondCluster),
    /// See [`ends`].
    #[error(transparent)]
    Ends(#[from] ends::GaveUp),
    /// See [`leaders`].
    #[error(transparent)]
    Leaders(#[from] leaders::TwoLeaders),
    /// See [`revisions`].
    #[error(transparent)]
    Revisions(#[from] revisions::WentBack),
    /// See [`containers`].
    #[error(transparent)]
    Containers(#[from] containers::Killed),
    /// See [`unique`].
    #[error(transparent)]
    Unique(#[from] unique::RunsTwice),
    /// See [`addresses`].
    #[error(transparent)]
    Addresses(#[from] addresses::SharedAddress),
    /// See [`services`].
    #[error(transparent)]
    Services(#[from] services::Outdated),
    /// See [`policies`].
    #[error(transparent)]
    Policies(#[from] policies::Open),
    /// See [`bounded`].
    #[error(transparent)]
    Bounded(#[from] bounded::TooMuch),
    /// See [`membership`].
    #[error(transparent)]
    Membership(#[from] membership::Unsafe),
}

/// Checks what all clients saw against the changes that replicas applied, and counts how much was checked.
pub(crate) fn judge_history(
    history: &History,
    truth: &AppliedHistory,
    count: impl Fn(&str, u64),
) -> Result<(), Box<dyn std::error::Error>> {
    linearizable::check(&history.operations, truth)?;
    let opinions = if truth.initial_states().is_empty() {
        second_opinion::check(&history.operations, truth)?
    } else {
        // The second checker knows only registers that never go back, so it cannot judge a change of epochs.
        count("judged: over a change of epochs", 1);
        second_opinion::Opinions::default()
    };
    let lines = watches::check(&history.chains, truth)?;
    count("judged: requests", history.operations.len() as u64);
    count("judged: watch lines", lines as u64);
    count("judged: objects with a second opinion", opinions.given);
    count("judged: objects without a second opinion", opinions.none);
    Ok(())
}

impl Checks {
    /// Checks the world between two steps.
    pub fn look(&mut self, world: &World) -> Result<(), Broken> {
        let mut looked: Result<(), Broken> = Ok(());
        self.steps += 1;
        let weigh = self.steps.is_multiple_of(STEPS_PER_WEIGHING);
        world.for_each_known(|node, known, process| {
            if looked.is_ok() {
                looked = self.look_at(world, node, known, process, weigh);
            }
        });
        looked?;
        self.look_at_ends(world, weigh)?;
        for seen in self.unique.look(world)? {
            world.count(seen, 1);
        }
        self.unique.on_loss(world.take_lost_unique());
        let served = self.services.look(world)?;
        if served > 0 {
            world.count("services: endpoints found right", served);
        }
        let connected = self.addresses.look(world)?;
        if connected > 0 {
            world.count("addresses: pods of two machines compared", connected);
        }
        let denied = policies::check(world)?;
        if denied > 0 {
            world.count("policies: pairs of pods kept apart", denied);
        }
        let stops = world.take_stops();
        let compare = self.steps.is_multiple_of(STEPS_PER_COMPARISON);
        if stops.is_empty() && !compare {
            return Ok(());
        }
        let known = world.known();
        for (machine, stop) in stops {
            // A unique pod is stopped when its lease ends, even if it is healthy. If a leader does not want it any
            // more, that is another reason.
            if stop.pod.unique {
                let led = known.values().any(|known| known.soft_state.leads);
                if !led || containers::is_wanted_by_leader(&stop, &known) {
                    self.unique.on_stop(&stop.pod);
                    world.count("unique: stopped for want of a lease", 1);
                }
                continue;
            }
            let may_stop = world.may_stop(&machine, stop.started);
            containers::check(&machine, &stop, may_stop, &known)?;
        }
        if compare {
            replicas::check(&known)?;
        }
        Ok(())
    }

    /// Checks one node's published state.
    fn look_at(
        &mut self,
        world: &World,
        node: &str,
        known: &ClusterView,
        process: &Process,
        weigh: bool,
    ) -> Result<(), Broken> {
        self.clusters.look(node, known)?;
        self.leaders.look(known)?;
        self.ends.look(known);
        self.revisions.look(node, known)?;
        let (epoch, term, applied, revision) = process.figures.reached();
        let mut truth = world.truth();
        truth.reach(Reach {
            epoch,
            term,
            applied,
            revision,
        });
        truth.hold(known.soft_state.id, known.view.revision());
        drop(truth);
        for step in self.membership.look(&known.soft_state)? {
            world.count(step, 1);
        }
        if weigh {
            let held = process.figures.held_bytes();
            bounded::check(node, held, &Bounds::of(world.plan(), known))?;
        }
        Ok(())
    }

    /// Checks processes that ended themselves.
    fn look_at_ends(&mut self, world: &World, weigh: bool) -> Result<(), Broken> {
        let ends = world.take_ends();
        if ends.is_empty() && !weigh {
            return Ok(());
        }
        let incarnations = world.incarnations();
        for id in incarnations.values() {
            self.ends.look_at_process(*id);
        }
        for (machine, said) in ends {
            let id = incarnations.get(&machine);
            let id = id.expect("it counts as running until the driver has started the next");
            let reason = self.ends.check(&machine, *id, &said)?;
            world.count(reason.name(), 1);
        }
        Ok(())
    }
}
