//! [`PackedLabels`] holds an object's labels in about as many bytes as their JSON has. This module does no I/O.
//!
//! A map takes up to fifteen times as much. Every node reads the labels of all pods when the first NetworkPolicy
//! appears, and at that time it is too late for the leader to refuse the pods.

use std::collections::BTreeMap;

use kagero_resource::selector::Labels;
use serde::Deserialize;

/// The labels of one object. Invariant: `positions` is sorted by key.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "Option<BTreeMap<String, String>>")]
pub(super) struct PackedLabels {
    /// All keys and values, without separators.
    text: Box<str>,
    /// For each label: where in `text` its key starts, where its value starts, and where its value ends.
    positions: Box<[[u32; 3]]>,
}

impl From<Option<BTreeMap<String, String>>> for PackedLabels {
    fn from(labels: Option<BTreeMap<String, String>>) -> Self {
        let (mut text, mut positions) = (String::new(), Vec::new());
        for (key, value) in labels.iter().flatten() {
            let key_start = text.len();
            text.push_str(key);
            let value_start = text.len();
            text.push_str(value);
            // An object has at most a few megabytes, so each position fits.
            positions.push([key_start, value_start, text.len()].map(|position| position as u32));
        }
        Self {
            text: text.into(),
            positions: positions.into(),
        }
    }
}

impl PackedLabels {
    /// Whether the selector matches these labels.
    pub(super) fn are_selected_by(&self, selector: &Labels) -> bool {
        selector.matches_with(|key| self.get(key))
    }

    fn get(&self, key: &str) -> Option<&str> {
        let part = |start: u32, end: u32| &self.text[start as usize..end as usize];
        let found = self
            .positions
            .binary_search_by(|&[start, end, _]| part(start, end).cmp(key));
        let [_, start, end] = self.positions[found.ok()?];
        Some(part(start, end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_is_found_by_its_key() {
        let labels: PackedLabels =
            serde_json::from_str(r#"{"b": "", "ab": "2", "a": "1"}"#).unwrap();
        let values = ["a", "ab", "b", "a1"].map(|key| labels.get(key));
        assert_eq!(values, [Some("1"), Some("2"), Some(""), None]);
        assert_eq!(&*labels.text, "a1ab2b");
        let without_labels: PackedLabels = serde_json::from_str("null").unwrap();
        assert_eq!(without_labels, PackedLabels::default());
    }
}
