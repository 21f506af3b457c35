//! [`Names`]: the names of a CustomResourceDefinition. No other definition in the same API group may use these names.

/// The names of a definition, as pairs of (reason, name). The reason, such as `PluralConflict`, is what the condition
/// `NamesAccepted` reports if another definition already uses the name.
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

    /// Returns the first name that `other` also uses, as (reason, name). Kinds are compared only with kinds, and resource
    /// names (plural, singular, short) only with resource names.
    pub fn find_conflict(&self, other: &Names<'_>) -> Option<(&'static str, &'a str)> {
        let is_reason_for_kind = |reason: &str| reason.ends_with("KindConflict");
        let is_taken = |(reason, name): &&(&'static str, &'a str)| {
            let mut other_names = other.0.iter();
            other_names.any(|(other_reason, other_name)| {
                other_name == name && is_reason_for_kind(other_reason) == is_reason_for_kind(reason)
            })
        };
        self.0.iter().find(is_taken).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_conflicts_even_if_the_other_definition_uses_it_in_another_field() {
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
