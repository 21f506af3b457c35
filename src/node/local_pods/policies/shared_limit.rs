//! [`SharedLimit`] divides a limit of the machine among the namespaces of its pods. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

/// A limit for all namespaces together. One half is reserved for them in equal parts, so a namespace that uses little
/// does not depend on the others. The other half goes to the namespaces that ask first.
pub(super) struct SharedLimit {
    /// What is left of each namespace's part.
    reserved: BTreeMap<String, usize>,
    /// What is left of the other half.
    unreserved: usize,
}

impl SharedLimit {
    /// Creates a limit of `total`, of which nothing is used yet.
    pub(super) fn new(total: usize, namespaces: &BTreeSet<&str>) -> Self {
        let part = total / 2 / namespaces.len().max(1);
        let parts = namespaces.iter().map(|name| ((*name).to_owned(), part));
        Self {
            reserved: parts.collect(),
            unreserved: total / 2,
        }
    }

    /// Uses `amount` for a namespace, first from its own part. Returns false, and uses nothing, if too little is left.
    pub(super) fn try_spend(&mut self, namespace: &str, amount: usize) -> bool {
        let Some(reserved) = self.reserved.get_mut(namespace) else {
            return false;
        };
        let from_reserved = amount.min(*reserved);
        let Some(unreserved) = self.unreserved.checked_sub(amount - from_reserved) else {
            return false;
        };
        *reserved -= from_reserved;
        self.unreserved = unreserved;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_keeps_its_part_when_others_have_used_the_rest() {
        let mut limit = SharedLimit::new(60, &["a", "b", "c"].into());
        assert!(!limit.try_spend("a", 41));
        assert!(limit.try_spend("a", 40));
        assert!(!limit.try_spend("b", 11));
        assert!(limit.try_spend("b", 10));
        assert!(limit.try_spend("c", 10));
        assert!(!limit.try_spend("c", 1));
    }
}
