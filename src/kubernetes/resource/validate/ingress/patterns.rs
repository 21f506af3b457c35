//! Tells which paths of an Ingress are regular expressions, and whether the proxy can match them.

use regex_lite::RegexBuilder;

use super::syntax::unknown_variables;

/// The proxy's limit for a pattern, in bytes.
const PATTERN_BYTES_MAX: usize = 4 << 10;

/// Whether a path is a regular expression. `rewrite` is the Ingress' rewrite target. As in ingress-nginx, a target
/// that equals the path is ignored: old manifests often use `/` for both.
pub fn is_pattern(path: &str, path_type: &str, rewrite: Option<&str>, uses_regex: bool) -> bool {
    path_type != "Exact" && rewrite.map_or(uses_regex, |target| target != path)
}

/// Why a path that is a regular expression is not served as written.
pub fn path_problem(path: &str, rewrite: Option<&str>) -> Option<String> {
    let parts = split_look_ahead(path);
    if let Some(error) = pattern_error(parts.as_ref().map_or(path, |(pattern, _)| pattern)) {
        return Some(format!(
            "{error}, so Kagero's own Ingress answers 503 to all paths that begin with its plain text. \
             Of look-arounds, it serves only the forms /a/(?!b|c).* and /a/((?!b|c).*)"
        ));
    }
    let name = unknown_variables(rewrite?)
        .find(|name| !name.is_empty() && !path.contains(&format!("<{name}>")))?;
    Some(format!(
        "${name} in rewrite-target is neither a group of this path nor a known variable, so it is empty"
    ))
}

/// Splits a pattern whose plain start is followed by a negative look-ahead. A path matches it if it matches the first
/// result and not the second. The first has the same groups.
pub fn split_look_ahead(pattern: &str) -> Option<(String, String)> {
    let (start, rest) = pattern.split_once("(?!")?;
    let (end, _) = outermost(rest).find(|(_, c)| *c == ')')?;
    let (excluded, rest) = (&rest[..end], &rest[end + 1..]);
    // Every match must pass the look-ahead exactly once, at a known position.
    let (plain, is_passed_once) = match start.strip_suffix('(') {
        Some(plain) => (plain, matches!(rest, ".*)" | ".+)" | ".*)$" | ".+)$")),
        None => (
            start,
            !rest.starts_with(['?', '*', '+', '{']) && outermost(rest).all(|(_, c)| c != '|'),
        ),
    };
    let is_plain = plain
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "/-_.".contains(c));
    (is_plain && is_passed_once).then(|| {
        (
            format!("{start}(?:{excluded}){{0}}{rest}"),
            format!("{plain}(?:{excluded})"),
        )
    })
}

/// The characters of a pattern that are outside of its groups, classes and escapes, with their positions.
fn outermost(pattern: &str) -> impl Iterator<Item = (usize, char)> {
    let (mut depth, mut is_in_class, mut is_escaped) = (0_usize, false, false);
    pattern.char_indices().filter(move |(_, c)| {
        match c {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            _ if is_in_class => is_in_class = *c != ']',
            '[' => is_in_class = true,
            '(' => depth += 1,
            ')' if depth > 0 => depth -= 1,
            _ => return depth == 0,
        }
        false
    })
}

/// Why a pattern cannot be parsed.
pub(super) fn pattern_error(pattern: &str) -> Option<String> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Some(format!(
            "a pattern may have at most {PATTERN_BYTES_MAX} bytes"
        ));
    }
    // The size limit stops regex-lite after parsing. It tells the kind of an error only by its text.
    let error = RegexBuilder::new(pattern)
        .size_limit(0)
        .build()
        .err()?
        .to_string();
    (!error.contains("size limit")).then_some(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_look_ahead_is_served_only_directly_after_plain_text() {
        for (path, pattern, excluded) in [
            ("/((?!metrics).*)", "/((?:metrics){0}.*)", "/(?:metrics)"),
            (
                r"/a/(?!(b|[)])\))(c|d)",
                r"/a/(?:(b|[)])\)){0}(c|d)",
                r"/a/(?:(b|[)])\))",
            ),
        ] {
            assert_eq!(
                split_look_ahead(path),
                Some((pattern.to_owned(), excluded.to_owned()))
            );
            assert_eq!(path_problem(path, None), None);
        }
        for path in [
            "/((?!a).)*",
            "/.*(?!a)",
            "/(?!a)b|/c",
            "/(?!a)(?!b)",
            "/(?=a)",
            "/(?!a",
            "/(",
        ] {
            assert!(path_problem(path, None).unwrap().contains("503"), "{path}");
        }
    }

    #[test]
    fn a_rewrite_may_name_only_groups_and_known_variables() {
        assert_eq!(path_problem("/(?<a>.*)", Some("/$a/$1b/${host}$$c")), None);
        assert!(
            path_problem("/(.*)", Some("/$a"))
                .unwrap()
                .starts_with("$a ")
        );
    }
}
