//! Which failing parts may have got an object that has left another. The inventory records them as its *heirs*, and the
//! object stays until none of them fails.

use std::collections::BTreeSet;

use super::Part;
use crate::report::Reference;

/// Bounds the size of an entry. Further parts keep only the objects that they name.
pub(super) const HEIRS_MAX: usize = 8;

/// What is known of a part that cannot be read: the word after each `kind` and `name` in its files.
#[derive(Default)]
pub struct Unread {
    kinds: BTreeSet<String>,
    names: BTreeSet<String>,
}

impl Unread {
    pub(crate) fn add(&mut self, bytes: &[u8]) {
        let text = String::from_utf8_lossy(bytes);
        for (key, value) in words(&text).zip(words(&text).skip(1)) {
            match key {
                "kind" => drop(self.kinds.insert(value.replace("SealedSecret", "Secret"))),
                "name" => drop(self.names.insert(value.to_owned())),
                _ => {}
            }
        }
    }

    pub(crate) fn names(&self, kind: &str, name: &str) -> bool {
        let first_word = words(name).next().unwrap_or_default();
        self.kinds.contains(kind) && self.names.contains(first_word)
    }
}

impl Part {
    /// Whether `object` may have moved here. `gone` is the part that had it, if that has vanished.
    ///
    /// A part that has failed before takes only what it names, or it would hold up all pruning for good.
    pub(super) fn may_have_got(&self, object: &Reference, gone: Option<&str>) -> bool {
        let is_below = |it: &str| self.name == "." || it.starts_with(&format!("{}/", self.name));
        let is_new = self.was_sound && !self.was_complete;
        let may_hide_it = self.content.as_ref().is_err_and(|unread| {
            let makes_names = self.covers_subfolders || unread.kinds.contains("HelmChart");
            unread.names(&object.kind, &object.name) || (makes_names && self.was_sound)
        });
        may_hide_it || gone.is_some_and(|it| is_new || (self.covers_subfolders && is_below(it)))
    }
}

/// The pieces of `text` that could be a name or a path.
pub(crate) fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && !"-._/".contains(c))
        .filter(|word| !word.is_empty())
}
