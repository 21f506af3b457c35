//! [`NumberedNodes`] looks up nodes by index. The scheduler checks hundreds of nodes for each pod, and a lookup by name
//! would take as long as the check itself.

use std::sync::{Arc, OnceLock};

use imbl::OrdMap;

use super::node_state::NodeState;

type Nodes = OrdMap<Arc<str>, Arc<NodeState>>;

/// The nodes that have a Node object, sorted by name. A plan pays only for the nodes that it checks.
#[derive(Clone, Debug, Default)]
pub(super) struct NumberedNodes {
    /// Shared by all plans until a node comes or goes.
    names: Arc<OnceLock<Arc<[Arc<str>]>>>,
    /// The state of each node in `names`, from its first use in a plan. Empty outside a plan.
    states: Vec<OnceLock<Arc<NodeState>>>,
}

impl NumberedNodes {
    pub(super) fn for_plan(&self, nodes: &Nodes) -> Self {
        let names = self.names.get_or_init(|| {
            let nodes = nodes.iter().filter(|(_, state)| state.node.is_some());
            nodes.map(|(name, _)| name.clone()).collect()
        });
        Self {
            names: self.names.clone(),
            states: vec![OnceLock::new(); names.len()],
        }
    }

    /// Drops the cached state of a node that is about to change.
    pub(super) fn invalidate(&mut self, name: &str) {
        if !self.states.is_empty()
            && let Some(node) = find(self.names(), name)
        {
            self.states[node].take();
        }
    }

    pub(super) fn names(&self) -> &Arc<[Arc<str>]> {
        self.names.get().expect("only a plan numbers the nodes")
    }

    pub(super) fn state(&self, node: usize, nodes: &Nodes) -> &NodeState {
        self.states[node].get_or_init(|| nodes[&self.names()[node]].clone())
    }
}

/// The index of `name` in the sorted list `names`.
pub(super) fn find(names: &[Arc<str>], name: &str) -> Option<usize> {
    names
        .binary_search_by(|other_name| (**other_name).cmp(name))
        .ok()
}
