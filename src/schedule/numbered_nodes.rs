//! [`NumberedNodes`] looks up nodes by index. The scheduler checks hundreds of nodes for each pod, and a lookup by name
//! would take as long as the check itself.

use std::sync::Arc;

use super::node_state::NodeState;

/// The nodes that have a Node object, sorted by name. The list is built anew for each batch of pods.
#[derive(Clone, Debug, Default)]
pub(super) struct NumberedNodes {
    names: Arc<[Arc<str>]>,
    /// The state of each node in `names`. `None` for a node that has changed since this list was built.
    states: Vec<Option<Arc<NodeState>>>,
}

impl NumberedNodes {
    pub(super) fn of<'a>(nodes: impl Iterator<Item = (&'a Arc<str>, &'a Arc<NodeState>)>) -> Self {
        let nodes = nodes.filter(|(_, state)| state.node.is_some());
        let (names, states): (Vec<_>, _) = nodes
            .map(|(name, state)| (name.clone(), Some(state.clone())))
            .unzip();
        Self {
            names: names.into(),
            states,
        }
    }

    /// Drops the cached state of a node that is about to change.
    pub(super) fn invalidate(&mut self, name: &str) {
        if let Some(node) = find(&self.names, name) {
            self.states[node] = None;
        }
    }

    pub(super) fn names(&self) -> &Arc<[Arc<str>]> {
        &self.names
    }

    /// A node's state. `None` if the node has changed since this list was built.
    pub(super) fn state(&self, node: usize) -> Option<&NodeState> {
        self.states[node].as_deref()
    }
}

/// The index of `name` in the sorted list `names`.
pub(super) fn find(names: &[Arc<str>], name: &str) -> Option<usize> {
    names
        .binary_search_by(|other_name| (**other_name).cmp(name))
        .ok()
}
