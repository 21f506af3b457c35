//! [`Names`]: the names of a CustomResourceDefinition. No other definition in the same API group may use these names.

/// All names of one definition.
#[derive(Clone, Debug)]
pub struct Names<'a>(Vec<Name<'a>>);

#[derive(Clone, Debug)]
struct Name<'a> {
    text: &'a str,
    category: NameCategory,
    /// The reason that the condition `NamesAccepted` reports if another definition already uses this name.
    conflict_reason: &'static str,
}

/// Two names can conflict only if they have the same type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NameCategory {
    /// The plural, the singular or a short name.
    Resource,
    /// The kind or the list kind.
    Kind,
}

impl<'a> Names<'a> {
    /// Collects the names of a definition, including its short names.
    pub fn new(
        [plural, singular, kind, list_kind]: [&'a str; 4],
        short_names: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let name = |text: &'a str, category: NameCategory, conflict_reason: &'static str| Name {
            text,
            category,
            conflict_reason,
        };
        let mut names = vec![
            name(plural, NameCategory::Resource, "PluralConflict"),
            name(singular, NameCategory::Resource, "SingularConflict"),
            name(kind, NameCategory::Kind, "KindConflict"),
            name(list_kind, NameCategory::Kind, "ListKindConflict"),
        ];
        let short_names = short_names
            .into_iter()
            .map(|text| name(text, NameCategory::Resource, "ShortNamesConflict"));
        names.extend(short_names);
        Self(names)
    }

    /// Finds the first name that `other` also uses. Returns the reason for the condition `NamesAccepted`, and the name.
    pub fn find_conflict(&self, other: &Names<'_>) -> Option<(&'static str, &'a str)> {
        let is_taken = |name: &&Name<'a>| {
            let mut other_names = other.0.iter();
            other_names.any(|other| other.text == name.text && other.category == name.category)
        };
        let name = self.0.iter().find(is_taken)?;
        Some((name.conflict_reason, name.text))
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
