//! [`Names`]: the names of a definition. No other definition in its group may use them.

/// Each name, with the reason that Kubernetes' condition `NamesAccepted` reports if that name is taken.
#[derive(Clone, Debug)]
pub struct Names<'a>(Vec<(&'static str, &'a str)>);

impl<'a> Names<'a> {
    /// Collects the names of a definition, including its short names.
    pub fn new(
        [plural, singular, kind, list_kind]: [&'a str; 4],
        short: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let mut names = vec![
            ("PluralConflict", plural),
            ("SingularConflict", singular),
            ("KindConflict", kind),
            ("ListKindConflict", list_kind),
        ];
        let short = short.into_iter().map(|name| ("ShortNamesConflict", name));
        names.extend(short);
        Self(names)
    }

    /// The first name that another definition also uses, with the reason. A kind does not conflict with a resource
    /// name.
    pub fn taken_by(&self, other: &Names<'_>) -> Option<(&'static str, &'a str)> {
        let is_kind = |reason: &str| reason.ends_with("KindConflict");
        let is_taken = |(reason, name): &&(&'static str, &'a str)| {
            let mut others = other.0.iter();
            others.any(|(other, known)| known == name && is_kind(other) == is_kind(reason))
        };
        self.0.iter().find(is_taken).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_conflicts_however_the_other_definition_uses_it() {
        let names = |names, short: &'static [&str]| Names::new(names, short.iter().copied());
        let frogs = names(["frogs", "frog", "Frog", "FrogList"], &["fr"]);
        let taken = |other: [&'static str; 4], short| {
            let found = names(other, short).taken_by(&frogs);
            found.map(|(reason, _)| reason)
        };
        for (other, short, expected) in [
            (["toads", "toad", "Toad", "ToadList"], &[][..], None),
            (
                ["fr", "toad", "Toad", "ToadList"],
                &[][..],
                Some("PluralConflict"),
            ),
            (
                ["toads", "frog", "Toad", "ToadList"],
                &[][..],
                Some("SingularConflict"),
            ),
            (
                ["toads", "toad", "FrogList", "ToadList"],
                &[][..],
                Some("KindConflict"),
            ),
            (
                ["toads", "toad", "Toad", "Frog"],
                &[][..],
                Some("ListKindConflict"),
            ),
            (
                ["toads", "toad", "Toad", "ToadList"],
                &["frogs"][..],
                Some("ShortNamesConflict"),
            ),
        ] {
            assert_eq!(taken(other, short), expected, "{other:?}");
        }
    }
}
