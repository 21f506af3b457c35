//! [`KindMarks`] shows in constant time that a kind of keys is the same in two views. A key's *kind* is its text before
//! the first `/`.

use std::sync::Arc;

use super::Revision;
use super::hash::StableHash;

/// Kinds share this many marks. If two have the same, the reader of one searches in vain when the other has changed.
const MARK_COUNT: usize = 128;

/// Not replicated. Invariant: each change of a key raises the mark of its kind, at least to the change's revision.
#[derive(Clone, Debug)]
pub(super) struct KindMarks {
    /// Shared by the views that descend from one empty or restored view. Only their marks can be compared.
    origin: Arc<()>,
    marks: Arc<[Revision; MARK_COUNT]>,
}

impl Default for KindMarks {
    fn default() -> Self {
        Self {
            origin: Arc::default(),
            marks: Arc::new([0; MARK_COUNT]),
        }
    }
}

impl KindMarks {
    pub(super) fn on_changed(&mut self, revision: Revision, key: &str) {
        let mark = &mut Arc::make_mut(&mut self.marks)[index_of(key)];
        *mark = revision.max(mark.wrapping_add(1));
    }

    pub(super) fn may_differ(&self, other: &Self, prefix: &str) -> bool {
        let index = index_of(prefix);
        let is_comparable = prefix.contains('/') && Arc::ptr_eq(&self.origin, &other.origin);
        !is_comparable || self.marks[index] != other.marks[index]
    }
}

fn index_of(key: &str) -> usize {
    let mut hash = StableHash::new();
    hash.write_bytes(key.split('/').next().unwrap_or_default().as_bytes());
    hash.finish() as usize % MARK_COUNT
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::View;

    #[test]
    fn the_busiest_kinds_do_not_disturb_the_readers_of_others() {
        let earlier = KindMarks::default();
        let mut marks = earlier.clone();
        for key in [
            "pods/a",
            "configmaps/a",
            "events/a",
            "leases.coordination.k8s.io/a",
        ] {
            marks.on_changed(1, key);
            assert!(marks.may_differ(&earlier, key));
        }
        for prefix in ["nodes/", "services/", "secrets/", "persistentvolumes/"] {
            assert!(!marks.may_differ(&earlier, prefix), "{prefix}");
        }
    }

    #[test]
    fn writes_and_deletions_under_a_prefix_are_found_even_in_a_restored_view() {
        let keys = |view: &View, earlier: &View, prefix: &str| {
            let changes = view.changes_under(prefix, earlier);
            changes.map(|(key, _)| key).collect::<Vec<_>>().join(" ")
        };
        let empty = View::default();
        let mut full = empty.clone();
        for key in ["a/1", "b/1", "b/2", "bb/1", "c/1"] {
            full.put(1, key, "".into());
        }
        assert_eq!(keys(&full, &empty, "b/"), "b/1 b/2");
        assert_eq!(keys(&full, &empty, ""), "a/1 b/1 b/2 bb/1 c/1");
        let mut copy = full.clone();
        copy.copy_changes(1, [("b/2".to_owned(), None)]);
        assert_eq!(keys(&copy, &full, "b/"), "b/2");
        let mut restored = View::default();
        restored.insert_restored("b/1".into(), full.get("b/1").unwrap().clone());
        assert_eq!(keys(&restored, &empty, "b/"), "b/1");
    }
}
