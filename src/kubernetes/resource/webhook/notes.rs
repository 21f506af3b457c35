//! [`Notes`] collects the audit annotations ("notes") of one request. A note is a text that a policy or a webhook adds
//! to the request's line in the audit log.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::limits::without_middle;

/// The annotation key for failed validations, as in Kubernetes.
const FAILURES_KEY: &str = "validation.policy.admission.k8s.io/validation_failure";
/// The key of an annotation that says how many notes were dropped because of the limits below.
const DROPPED_KEY: &str = "kagero.dev/missing-annotations";
/// The maximum number of failed validations that are listed, as in Kubernetes.
const FAILURES_MAX: usize = 50;
/// The maximum size of one note, in bytes, as in Kubernetes. A longer text is shortened in the middle.
const TEXT_BYTES_MAX: usize = 10 * 1024;
/// The maximum total size of the notes of one request, in bytes. The limit is needed because one request may delete a
/// collection of thousands of objects.
const TOTAL_BYTES_MAX: usize = 64 * 1024;

/// The notes about one request.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    /// The descriptions of the failed validations. Together they form the annotation [`FAILURES_KEY`].
    failures: Vec<Value>,
    /// The texts for each annotation key.
    texts: BTreeMap<String, Vec<String>>,
    total_bytes: usize,
    dropped_count: usize,
}

impl Notes {
    /// Records that the request has failed one of a policy's validations.
    pub(crate) fn add_failure(&mut self, failure: Value) {
        if self.failures.len() < FAILURES_MAX && self.try_reserve(failure.to_string().len()) {
            self.failures.push(failure);
        } else {
            self.dropped_count += 1;
        }
    }

    /// Adds a text. Several texts with the same key are joined into one annotation.
    pub(crate) fn add(&mut self, key: String, text: &str) {
        let text = without_middle(text.to_owned(), TEXT_BYTES_MAX);
        let existing_texts = self.texts.get(&key);
        if existing_texts.is_some_and(|texts| texts.contains(&text)) {
            return;
        }
        if self.try_reserve(key.len() + text.len()) {
            self.texts.entry(key).or_default().push(text);
        } else {
            self.dropped_count += 1;
        }
    }

    /// Adds `bytes` to the total size. Returns false and adds nothing if the total would exceed [`TOTAL_BYTES_MAX`].
    fn try_reserve(&mut self, bytes: usize) -> bool {
        let sum = self.total_bytes + bytes;
        let fits = sum <= TOTAL_BYTES_MAX;
        if fits {
            self.total_bytes = sum;
        }
        fits
    }

    /// Converts the notes into the request's audit annotations.
    pub(crate) fn finish(self) -> BTreeMap<String, String> {
        let texts = self.texts.into_iter();
        let mut annotations: BTreeMap<_, _> =
            texts.map(|(key, texts)| (key, texts.join(", "))).collect();
        if !self.failures.is_empty() {
            annotations.insert(
                FAILURES_KEY.to_owned(),
                Value::Array(self.failures).to_string(),
            );
        }
        if self.dropped_count > 0 {
            annotations.insert(DROPPED_KEY.to_owned(), self.dropped_count.to_string());
        }
        annotations
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn duplicate_notes_are_ignored_and_notes_beyond_the_limits_are_dropped() {
        let mut notes = Notes::default();
        for text in ["1", "2", "1"] {
            notes.add("p/a".to_owned(), text);
        }
        notes.add_failure(json!({"policy": "p"}));
        let annotations = notes.finish();
        assert_eq!(annotations["p/a"], "1, 2");
        assert_eq!(annotations[FAILURES_KEY], r#"[{"policy":"p"}]"#);
        assert_eq!(annotations.len(), 2);
        let mut notes = Notes::default();
        (0..100).for_each(|index| {
            notes.add("p/a".to_owned(), &format!("{index}{}", "é".repeat(9_000)));
        });
        (0..60).for_each(|index| notes.add_failure(json!(index)));
        let annotations = notes.finish();
        assert!(annotations["p/a"].len() <= TOTAL_BYTES_MAX);
        assert_eq!(
            annotations[DROPPED_KEY], "104",
            "94 of the 100 texts and 10 of the 60 failures should be dropped"
        );
    }
}
