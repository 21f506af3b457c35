//! The store keys of *last words*: the kept end of the log of a container that has failed.
//!
//! Such a key has only one `/`, so it is no object of the API, for this release and for earlier ones: no client can list
//! it, and no backup restores it. It says all that the leader needs for its decisions, so only a reader decodes the value.

use std::fmt;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use super::{Cache, ObjectKey};

/// The start of each key.
pub const LAST_WORDS_PREFIX: &str = "kagero-last-words/";

/// Names one run of one container. No part can contain the separator `:`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WordsKey<'a> {
    /// The pod's namespace.
    pub namespace: &'a str,
    /// The pod's name.
    pub pod: &'a str,
    /// The pod's UID.
    pub uid: &'a str,
    /// When the run ended, by its node's clock, in whole seconds.
    pub ended_at: Timestamp,
    /// A hash of the container's name and id.
    pub run: u64,
}

impl<'a> WordsKey<'a> {
    /// `None` for any other key.
    pub fn parse(key: &'a str) -> Option<Self> {
        let mut parts = key.strip_prefix(LAST_WORDS_PREFIX)?.splitn(5, ':');
        Some(Self {
            namespace: parts.next()?,
            pod: parts.next()?,
            uid: parts.next()?,
            ended_at: Timestamp::from_second(parts.next()?.parse().ok()?).ok()?,
            run: u64::from_str_radix(parts.next()?, 16).ok()?,
        })
    }

    /// The start of the keys of all pods that have had this name.
    pub fn prefix_of(pod: &ObjectKey) -> String {
        format!("{LAST_WORDS_PREFIX}{}:{}:", pod.namespace, pod.name)
    }
}

impl fmt::Display for WordsKey<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (namespace, pod, uid) = (self.namespace, self.pod, self.uid);
        let (second, run) = (self.ended_at.as_second(), self.run);
        write!(
            out,
            "{LAST_WORDS_PREFIX}{namespace}:{pod}:{uid}:{second}:{run:x}"
        )
    }
}

impl Cache {
    /// When the last of the pod's runs ended whose last words are kept. No [`Change`](super::Change) announces this.
    #[doc(hidden)]
    pub fn last_kept_failure(&self, key: &ObjectKey, pod: &Pod) -> Option<Timestamp> {
        let prefix = WordsKey::prefix_of(key);
        let keys = self.last_words.range(prefix.clone()..);
        keys.take_while(|key| key.starts_with(&prefix))
            .filter_map(|key| WordsKey::parse(key))
            .filter(|words| pod.metadata.uid.as_deref() == Some(words.uid))
            .map(|words| words.ended_at)
            .max()
    }

    pub(super) fn set_last_words(&mut self, key: &str, exists: bool) {
        if exists {
            self.last_words.insert(key.to_owned());
        } else {
            self.last_words.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cache::split_key;

    #[test]
    fn a_key_can_be_read_back_and_is_no_key_of_an_object() {
        let words = WordsKey {
            namespace: "shop",
            pod: "web.1",
            uid: "0-1",
            ended_at: Timestamp::constant(1_800_000_000, 0),
            run: 255,
        };
        let key = words.to_string();
        assert_eq!(key, "kagero-last-words/shop:web.1:0-1:1800000000:ff");
        assert_eq!(WordsKey::parse(&key), Some(words));
        assert_eq!(split_key(&key), None);
    }
}
