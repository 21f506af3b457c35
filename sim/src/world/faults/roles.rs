//! Looks up which role each machine has in the cluster now, according to the leader.

use std::sync::Arc;

use kagero_raft::{Configuration, PeerId};

use super::Target;
use crate::run::scenarios::steps::leader;
use crate::world::World;

/// A machine's role. The order of the variants is the order in which a rolling upgrade restarts machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Has no replica of the cluster's state, and only runs pods.
    Worker,
    /// Has a replica and does not vote (a Raft learner).
    Standby,
    /// Votes.
    Voter,
    /// Leads.
    Leader,
}

impl Role {
    /// The role's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Worker => "worker",
            Self::Standby => "standby",
            Self::Voter => "voter",
            Self::Leader => "leader",
        }
    }
}

/// The role of a machine now; `None` if there is no leader.
pub fn role(machine: &str, world: &World) -> Option<Role> {
    let (leader, configuration) = leader_and_configuration(world)?;
    if leader == machine {
        return Some(Role::Leader);
    }
    // `incarnations` maps each machine to the Raft id of its running process.
    let id = world.incarnations().get(machine).copied();
    Some(match id {
        Some(id) if configuration.is_voter(id) => Role::Voter,
        Some(id) if configuration.learners.contains(&id) => Role::Standby,
        _ => Role::Worker,
    })
}

/// The name of a machine's role, or "anybody" if there is no leader.
pub fn role_name(machine: &str, world: &World) -> &'static str {
    role(machine, world).map_or("anybody", Role::name)
}

/// The leader's name and its Raft configuration.
fn leader_and_configuration(world: &World) -> Option<(String, Arc<Configuration>)> {
    let leader = leader(world)?;
    let mut configuration = None;
    world.for_each_cluster_view(|name, view, _| {
        if name == leader {
            configuration = Some(view.soft_state.configuration.clone());
        }
    });
    Some((leader, configuration?))
}

/// Resolves a fault's target to the machines that currently match it; there may be none.
pub fn resolve_target(target: Target, world: &World) -> Vec<String> {
    let machine_with_number = |number: u8| {
        let mut machines = world.machines();
        let machine = machines.find(|name| *name == format!("n{number}"));
        machine.map(str::to_owned)
    };
    match target {
        Target::Machine(number) => machine_with_number(number).into_iter().collect(),
        Target::Machines(group) => group.numbers().filter_map(machine_with_number).collect(),
        _ => machine_in_role(target, world).into_iter().collect(),
    }
}

/// The machine that has the target's role now.
fn machine_in_role(target: Target, world: &World) -> Option<String> {
    let (leader, configuration) = leader_and_configuration(world)?;
    let incarnations = world.incarnations();
    let machines_where = |predicate: &dyn Fn(&PeerId) -> bool| -> Vec<String> {
        let others = incarnations.iter().filter(|(name, _)| **name != leader);
        let matching = others.filter(|(_, id)| predicate(id));
        matching.map(|(name, _)| name.clone()).collect()
    };
    let is_voter = |id: &PeerId| configuration.voters.contains(id);
    let is_learner = |id: &PeerId| configuration.learners.contains(id);
    let (candidates, number) = match target {
        Target::Leader => return Some(leader),
        Target::Follower(number) => (machines_where(&is_voter), number),
        Target::Learner(number) => (machines_where(&is_learner), number),
        Target::Worker(number) => (
            machines_where(&|id| !is_voter(id) && !is_learner(id)),
            number,
        ),
        Target::Machine(_) | Target::Machines(_) => {
            unreachable!("the caller resolves machine numbers")
        }
    };
    let index = usize::from(number).checked_rem(candidates.len())?;
    Some(candidates[index].clone())
}
