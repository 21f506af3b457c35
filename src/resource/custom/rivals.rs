//! [`Names`]: the names of a definition. No other definition in its group may use them.

/// Each name, with the reason that Kubernetes' condition `NamesAccepted` reports if that name is taken.
#[derive(Clone, Debug)]
pub struct Names<'a>(Vec<(&'static str, &'a str)>);

impl<'a> Names<'a> {
    /// Collects the names of a definition, including its short names.
    pub fn new(
        [plural, singular, kind, list_kind]: [&'a str; 4],
        short_names: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let mut names = vec![
            ("PluralConflict", plural),
            ("SingularConflict", singular),
            ("KindConflict", kind),
            ("ListKindConflict", list_kind),
        ];
        let short_names = short_names
            .into_iter()
            .map(|name| ("ShortNamesConflict", name));
        names.extend(short_names);
        Self(names)
    }

    /// The first name that another definition also uses, with the reason. A kind does not conflict with a resource
    /// name.
    pub fn find_conflict(&self, other: &Names<'_>) -> Option<(&'static str, &'a str)> {
        let is_kind = |reason: &str| reason.ends_with("KindConflict");
        let is_taken = |(reason, name): &&(&'static str, &'a str)| {
            let mut others = other.0.iter();
            others.any(|(other_reason, other_name)| {
                other_name == name && is_kind(other_reason) == is_kind(reason)
            })
        };
        self.0.iter().find(is_taken).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_conflicts_however_the_other_definition_uses_it() {
        let names =
            |names, short_names: &'static [&str]| Names::new(names, short_names.iter().copied());
        let frogs = names(["frogs", "frog", "Frog", "FrogList"], &["fr"]);
        let conflict_reason = |other: [&'static str; 4], short_names| {
            let found = names(other, short_names).find_conflict(&frogs);
            found.map(|(reason, _)| reason)
        };
        for (other, short_names, expected) in [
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
            assert_eq!(conflict_reason(other, short_names), expected, "{other:?}");
        }
    }
}
