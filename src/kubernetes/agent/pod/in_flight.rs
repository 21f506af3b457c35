//! [`InFlightOperations`]: the operations of one pod that have begun and not ended.
//!
//! A pod may have hundreds of containers, each with an operation, and the agent asks about each container in each step.
//! Without an index, that work would grow with the square of their number.

use std::collections::BTreeMap;
use std::time::Duration;

use super::super::types::{ContainerSpec, Limits};

/// An operation that has begun and not ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum InFlight {
    /// The hash of the volumes that are being written.
    Volumes(u64),
    /// The number of the attempt, and the grace period in seconds.
    Sandbox(u32, u64),
    RemoveSandbox(String),
    /// The container's name and the image's name.
    Image(String, String),
    Start(Box<ContainerSpec>),
    /// The container's id, and when SIGKILL is sent.
    Stop(String, Duration),
    RemoveContainer(String),
    RemovePod,
    /// The container's name and id.
    Hook(String, String),
    /// The container's name and id, and its new limits.
    Resize(String, String, Limits),
}

impl InFlight {
    /// What the operation acts on: an id, or the name of a container that has no id yet. Empty for the whole pod.
    fn target(&self) -> &str {
        match self {
            Self::Volumes(_) | Self::Sandbox(..) | Self::RemovePod => "",
            Self::Image(name, _) => name,
            Self::Start(spec) => &spec.name,
            Self::RemoveSandbox(id)
            | Self::Stop(id, _)
            | Self::RemoveContainer(id)
            | Self::Hook(_, id)
            | Self::Resize(_, id, _) => id,
        }
    }
}

/// Invariant: `tickets_by_target` has each ticket of `by_ticket` once, and no empty list.
#[derive(Clone, Debug, Default)]
pub(super) struct InFlightOperations {
    /// A ticket is the number that identifies an operation.
    by_ticket: BTreeMap<u64, InFlight>,
    tickets_by_target: BTreeMap<String, Vec<u64>>,
}

impl InFlightOperations {
    /// Adds an operation. Its ticket must be new.
    pub(super) fn insert(&mut self, ticket: u64, entry: InFlight) {
        let tickets = self.tickets_by_target.entry(entry.target().to_owned());
        tickets.or_default().push(ticket);
        self.by_ticket.insert(ticket, entry);
    }

    pub(super) fn remove(&mut self, ticket: u64) -> Option<InFlight> {
        let entry = self.by_ticket.remove(&ticket)?;
        let tickets = self.tickets_by_target.get_mut(entry.target());
        let tickets = tickets.expect("each operation is in the index");
        tickets.retain(|other| *other != ticket);
        if tickets.is_empty() {
            self.tickets_by_target.remove(entry.target());
        }
        Some(entry)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_ticket.is_empty()
    }

    /// All operations. In a loop over containers, use [`Self::with_target`] instead.
    pub(super) fn values(&self) -> impl Iterator<Item = &InFlight> {
        self.by_ticket.values()
    }

    /// The operations with this [`InFlight::target`].
    pub(super) fn with_target(&self, target: &str) -> impl Iterator<Item = &InFlight> {
        let tickets = self.tickets_by_target.get(target).into_iter().flatten();
        tickets.map(|ticket| &self.by_ticket[ticket])
    }

    pub(super) fn contains(&self, entry: &InFlight) -> bool {
        self.with_target(entry.target()).any(|other| other == entry)
    }

    /// Whether the container with this name is being started.
    pub(super) fn is_starting(&self, container: &str) -> bool {
        self.with_target(container)
            .any(|entry| matches!(entry, InFlight::Start(_)))
    }

    /// Whether an image for the container with this name is being pulled.
    pub(super) fn is_pulling(&self, container: &str) -> bool {
        self.with_target(container)
            .any(|entry| matches!(entry, InFlight::Image(..)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_found_by_their_target_until_they_end() {
        let mut operations = InFlightOperations::default();
        let stop = InFlight::Stop("id".to_owned(), Duration::ZERO);
        let hook = InFlight::Hook("web".to_owned(), "id".to_owned());
        operations.insert(1, stop.clone());
        operations.insert(2, hook.clone());
        operations.insert(3, InFlight::Image("web".to_owned(), "nginx".to_owned()));
        assert!(operations.with_target("id").eq([&stop, &hook]));
        assert!(operations.is_pulling("web") && !operations.is_starting("web"));
        assert_eq!(operations.remove(1), Some(stop.clone()));
        assert!(operations.contains(&hook) && !operations.contains(&stop));
        let were_known = [1, 2, 3].map(|ticket| operations.remove(ticket).is_some());
        assert_eq!(were_known, [false, true, true]);
        assert!(operations.is_empty() && operations.tickets_by_target.is_empty());
    }
}
