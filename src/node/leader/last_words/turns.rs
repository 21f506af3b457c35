//! [`Turns`]: a queue of pods in which namespaces take turns.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use kagero_resource::ObjectKey;

/// Has each pod at most once. In a namespace the newest goes first, because its words would replace the oldest anyway.
#[derive(Default)]
pub(super) struct Turns {
    /// No stack is empty.
    stacks: BTreeMap<String, Vec<ObjectKey>>,
    queued: BTreeSet<ObjectKey>,
    last_namespace: String,
}

impl Turns {
    pub(super) fn is_empty(&self) -> bool {
        self.queued.is_empty()
    }

    pub(super) fn push(&mut self, pod: ObjectKey) {
        if self.queued.insert(pod.clone()) {
            let stack = self.stacks.entry(pod.namespace.clone());
            stack.or_default().push(pod);
        }
    }

    pub(super) fn pop(&mut self) -> Option<ObjectKey> {
        let after = (Bound::Excluded(&self.last_namespace), Bound::Unbounded);
        let mut namespaces = self.stacks.range::<String, _>(after).chain(&self.stacks);
        self.last_namespace = namespaces.next()?.0.clone();
        let stack = self.stacks.get_mut(&self.last_namespace)?;
        let pod = stack.pop().expect("no stack is empty");
        if stack.is_empty() {
            self.stacks.remove(&self.last_namespace);
        }
        self.queued.remove(&pod);
        Some(pod)
    }
}
