//! Durability: every acknowledged write exists until a client deletes it, and no two writes share a revision.

use std::collections::{BTreeMap, BTreeSet};

use kagero_store::Revision;
use serde_json::Value;

/// The acknowledged writes. Each of these writes created one object.
#[derive(Debug, Default)]
pub struct Acknowledged {
    /// The objects that must still exist.
    required: NamesByRevision,
    /// The objects that are allowed to be missing, because the cluster went back to an older state after a disaster.
    may_be_lost: NamesByRevision,
}

/// Names of objects, by the revision of their creation.
type NamesByRevision = BTreeMap<Revision, String>;

/// A violation of durability.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurabilityError {
    /// Acknowledged objects do not exist.
    #[error("{} acknowledged writes are lost: {names:?}", names.len())]
    Lost {
        /// The names of the lost objects.
        names: Vec<String>,
    },
    /// Two writes were acknowledged with the same revision.
    #[error("{first} and {second} were both acknowledged at revision {revision}")]
    DuplicateRevision {
        /// The revision.
        revision: Revision,
        /// The write that was acknowledged first.
        first: String,
        /// The write that was acknowledged later.
        second: String,
    },
    /// A write was acknowledged without a revision.
    #[error("{name} was acknowledged without a resourceVersion")]
    NoRevision {
        /// The object's name.
        name: String,
    },
}

impl Acknowledged {
    /// Adds an acknowledged write.
    pub fn add(&mut self, name: &str, revision: Option<Revision>) -> Result<(), DurabilityError> {
        let Some(revision) = revision else {
            let name = name.to_owned();
            return Err(DurabilityError::NoRevision { name });
        };
        match self.required.insert(revision, name.to_owned()) {
            None => Ok(()),
            Some(first) => Err(DurabilityError::DuplicateRevision {
                revision,
                first,
                second: name.to_owned(),
            }),
        }
    }

    /// Allows the writes between the revisions `after` and `before` (both exclusive) to be lost. Returns the number of
    /// these writes. This is needed when the cluster has gone back to an older state.
    pub fn allow_loss_between(&mut self, after: Revision, before: Revision) -> usize {
        let is_in_range = |revision: &Revision| *revision > after && *revision < before;
        let (in_range, kept): (NamesByRevision, NamesByRevision) =
            std::mem::take(&mut self.required)
                .into_iter()
                .partition(|(revision, _)| is_in_range(revision));
        self.required = kept;
        let count = in_range.len();
        self.may_be_lost.extend(in_range);
        count
    }

    /// The revisions of all acknowledged writes whose objects are not in `list`, a list response from the API. The
    /// result includes writes that are allowed to be lost.
    pub fn missing(&self, list: &Value) -> Vec<Revision> {
        let items = list["items"].as_array().map(Vec::as_slice);
        let items = items.unwrap_or_default().iter();
        let listed_names: BTreeSet<&str> = items
            .filter_map(|item| item["metadata"]["name"].as_str())
            .collect();
        let all_writes = self.required.iter().chain(&self.may_be_lost);
        let missing = all_writes.filter(|(_, name)| !listed_names.contains(name.as_str()));
        missing.map(|(revision, _)| *revision).collect()
    }

    /// Number of acknowledged writes that must still exist.
    pub fn len(&self) -> usize {
        self.required.len()
    }

    /// Whether [`Self::len`] is zero.
    pub fn is_empty(&self) -> bool {
        self.required.is_empty()
    }
}

/// Checks that a list from the API contains all acknowledged writes.
pub fn check(acknowledged: &Acknowledged, list: &Value) -> Result<(), DurabilityError> {
    let missing = acknowledged.missing(list);
    let names = missing
        .iter()
        .filter_map(|revision| acknowledged.required.get(revision));
    let names: Vec<String> = names.cloned().collect();
    if names.is_empty() {
        return Ok(());
    }
    Err(DurabilityError::Lost { names })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn lost_writes_and_duplicate_revisions_are_violations() {
        let mut acknowledged = Acknowledged::default();
        assert_eq!(acknowledged.add("a", Some(4)), Ok(()));
        assert_eq!(acknowledged.add("b", Some(5)), Ok(()));
        let list = json!({ "items": [{ "metadata": { "name": "a" } }] });
        let names = vec!["b".to_owned()];
        assert_eq!(
            check(&acknowledged, &list),
            Err(DurabilityError::Lost { names })
        );
        assert!(acknowledged.add("c", Some(5)).is_err());
        // Despite the error, `c` has replaced `b` as the write at revision 5.
        assert_eq!(
            acknowledged.allow_loss_between(3, 5),
            1,
            "only `a`, at revision 4, is between 3 and 5"
        );
        let empty_list = json!({ "items": [] });
        assert_eq!(acknowledged.missing(&empty_list), [5, 4]);
        let names = vec!["c".to_owned()];
        assert_eq!(
            check(&acknowledged, &empty_list),
            Err(DurabilityError::Lost { names })
        );
        assert_eq!(
            acknowledged.allow_loss_between(5, 9),
            0,
            "the lower bound should be exclusive"
        );
        assert!(acknowledged.add("d", None).is_err());
    }
}
