//! [`Mentions`]: what the words of files that cannot be read say about their objects.

use std::collections::BTreeSet;

/// With one of these words, a file makes objects whose names are longer than those in it.
const MAKERS: [&str; 5] = [
    "HelmChart",
    "configMapGenerator",
    "helmCharts",
    "secretGenerator",
    "appVersion",
];

/// The values of all keys `kind` and `name`. They may name more objects than the files hold.
#[derive(Default)]
pub struct Mentions {
    kinds: BTreeSet<String>,
    names: BTreeSet<String>,
    /// Of charts and generators.
    stems: BTreeSet<String>,
}

impl Mentions {
    pub(crate) fn add(&mut self, bytes: &[u8]) {
        let text = String::from_utf8_lossy(bytes);
        let is_maker = words(&text).any(|word| MAKERS.contains(&word));
        for (key, value) in words(&text).zip(words(&text).skip(1)) {
            match key {
                "kind" => drop(self.kinds.insert(value.replace("SealedSecret", "Secret"))),
                "name" | "releaseName" => {
                    self.names.insert(value.to_owned());
                    self.stems.extend(is_maker.then(|| format!("-{value}-")));
                }
                _ => {}
            }
        }
    }

    /// Whether the files may hold this object.
    pub(crate) fn name(&self, kind: &str, name: &str) -> bool {
        let first_word = words(name).next().unwrap_or_default();
        self.kinds.contains(&kind.replace("SealedSecret", "Secret"))
            && self.names.contains(first_word)
    }

    /// Whether they may hold it, or make it.
    pub(crate) fn include(&self, kind: &str, name: &str) -> bool {
        let padded = format!("-{name}-");
        self.name(kind, name) || self.stems.iter().any(|stem| padded.contains(stem))
    }
}

/// The pieces of `text` that could be a name or a path.
pub(crate) fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && !"-._/".contains(c))
        .filter(|word| !word.is_empty())
}
