//! Expands `$(VAR)` in commands, arguments and environment variables, by the rules of Kubernetes.
//!
//! `$$(VAR)` becomes the literal `$(VAR)`; an unknown variable stays as written. The running time is proportional to
//! the length of the input and of the output. The length of the output is limited, because values can grow
//! exponentially: `B=$(A)$(A)`, `C=$(B)$(B)`, and so on.

use std::collections::BTreeMap;

/// Replaces each `$(NAME)` in `input` with its value from `variables`; `None` if the result is longer than `bytes_max`.
pub fn expand(
    input: &str,
    variables: &BTreeMap<String, String>,
    bytes_max: usize,
) -> Option<String> {
    expand_with(input, |name| variables.get(name), bytes_max)
}

/// The first `$(NAME)` in `input` whose variable is unknown or empty.
pub fn first_without_value<'a>(
    input: &'a str,
    variables: &BTreeMap<String, String>,
) -> Option<&'a str> {
    let mut found = None;
    let note_missing = |name: &'a str| {
        if variables.get(name).is_none_or(String::is_empty) {
            found.get_or_insert(name);
        }
        None
    };
    expand_with(input, note_missing, input.len());
    found
}

fn expand_with<'a, 'v>(
    input: &'a str,
    mut value_of: impl FnMut(&'a str) -> Option<&'v String>,
    bytes_max: usize,
) -> Option<String> {
    let mut output = String::with_capacity(input.len().min(bytes_max));
    let mut append = |piece: &str| {
        let fits = output.len() + piece.len() <= bytes_max;
        fits.then(|| output.push_str(piece))
    };
    // No variable can begin after the last `)`. Without this position, each `$(` there would cause a search for `)`.
    let last_closing_bracket = input.rfind(')').unwrap_or_default();
    let mut rest = input;
    while let Some(at) = rest.find('$') {
        append(&rest[..at])?;
        rest = &rest[at + 1..];
        let is_before_last_bracket = input.len() - rest.len() < last_closing_bracket;
        if let Some(after) = rest.strip_prefix('$') {
            append("$")?;
            rest = after;
        } else if is_before_last_bracket
            && let Some((name, after)) = rest.strip_prefix('(').and_then(|t| t.split_once(')'))
        {
            match value_of(name) {
                Some(value) => append(value)?,
                None => ["$(", name, ")"].into_iter().try_for_each(&mut append)?,
            }
            rest = after;
        } else {
            append("$")?;
        }
    }
    append(rest)?;
    Some(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expansion_follows_the_cases_that_kubernetes_documents() {
        let variables = BTreeMap::from([
            ("A".to_owned(), "1".to_owned()),
            ("B".into(), "$(A)".into()),
        ]);
        for (input, expected) in [
            ("plain", "plain"),
            ("$(A)", "1"),
            ("x$(A)y$(A)", "x1y1"),
            ("$$(A)", "$(A)"),
            ("$$$(A)", "$1"),
            ("$(B)", "$(A)"),
            ("$(NO)", "$(NO)"),
            ("$(A", "$(A"),
            ("$(A)$(A", "1$(A"),
            ("$(A)$$(A", "1$(A"),
            ("$()", "$()"),
            ("$A $", "$A $"),
            ("日$(A)本", "日1本"),
        ] {
            let expanded = expand(input, &variables, expected.len());
            assert_eq!(expanded.as_deref(), Some(expected), "{input}");
            let too_long = expand(input, &variables, expected.len() - 1);
            assert_eq!(too_long, None, "{input}");
        }
    }

    /// If `expand` searched the rest of the text again at each `$(`, this test would take hours and time out.
    #[test]
    fn expansion_takes_linear_time() {
        for piece in ["$(", "$()", "$$", "$(A"] {
            let text = piece.repeat(4 << 20);
            let expanded = expand(&text, &BTreeMap::new(), text.len()).unwrap();
            assert!(expanded.starts_with('$'));
        }
    }
}
