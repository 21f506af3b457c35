//! Normalizes URL paths in the same way as the backends behind the proxy do. A different spelling of a path then cannot
//! bypass an Ingress rule.

use std::borrow::Cow;
use std::fmt::Write;

/// The characters, other than letters and digits, that need no escape in a path (RFC 3986, `pchar` and `/`).
const UNESCAPED_CHARACTERS: &[u8] = b"-._~!$&'()*+,;=:@/";

/// Decodes percent-escapes, removes empty segments, and resolves `.` and `..`.
///
/// Returns `None` if a `..` leads above the root, or if an escape is broken. Also returns `None` for a segment such as
/// `..;`, which only some backends read as `..`.
pub(crate) fn normalize(path: &str) -> Option<Cow<'_, str>> {
    if !path.contains('%') && !path.contains("//") && !path.contains("/.") && !path.contains("\\.")
    {
        return Some(Cow::Borrowed(path));
    }
    let decoded = decode(path)?;
    let mut segments: Vec<&str> = Vec::new();
    for segment in decoded.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()?),
            segment if is_parent_segment(segment) => return None,
            segment => segments.push(segment),
        }
    }
    let mut normalized = format!("/{}", segments.join("/"));
    let is_directory = ["/", "/.", "/.."]
        .iter()
        .any(|suffix| decoded.ends_with(suffix));
    if is_directory && !segments.is_empty() {
        normalized.push('/');
    }
    Some(Cow::Owned(normalized))
}

/// Converts a normalized path to the form that Java and Windows backends see: `;` parameters are dropped and `\` becomes
/// `/`. Returns `None` if the path contains neither `;` nor `\`.
pub(crate) fn as_java_or_windows_path(path: &str) -> Option<String> {
    path.contains([';', '\\']).then(|| {
        let segments = path
            .split(['/', '\\'])
            .filter_map(|segment| segment.split(';').next());
        let segments: Vec<_> = segments
            .filter(|segment| !["", "."].contains(segment))
            .collect();
        let suffix = if path.ends_with('/') && !segments.is_empty() {
            "/"
        } else {
            ""
        };
        format!("/{}{suffix}", segments.join("/"))
    })
}

/// Whether a backend may read a segment as `..`. Windows and Node.js treat `\` as `/`, and Java drops the text after
/// `;`.
fn is_parent_segment(segment: &str) -> bool {
    let mut parts = segment.split('\\');
    parts.any(|part| part.split(';').next() == Some(".."))
}

/// Whether a path contains `..` in any spelling. Some backends resolve `..` differently than [`normalize`] does.
pub(crate) fn has_parent_segment(path: &str) -> bool {
    let may_have_parent_segment = path.contains("..") || path.contains('%');
    may_have_parent_segment
        && decode(path).is_some_and(|decoded| decoded.split('/').any(is_parent_segment))
}

/// Decodes percent-escapes. Returns `None` for a broken escape or `%00`.
fn decode(path: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(path.len());
    let mut rest = path.bytes();
    while let Some(byte) = rest.next() {
        if byte != b'%' {
            bytes.push(byte);
            continue;
        }
        let mut next_hex_digit = || char::from(rest.next()?).to_digit(16);
        let value = next_hex_digit()? * 16 + next_hex_digit()?;
        bytes.push(u8::try_from(value).ok().filter(|byte| *byte != 0)?);
    }
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// Percent-encodes the characters that a URI's path must not contain.
pub(crate) fn encode(path: &str) -> String {
    encode_all_but(path, UNESCAPED_CHARACTERS)
}

/// Percent-encodes everything but letters, digits and `punctuation`.
pub(crate) fn encode_all_but(text: &str, punctuation: &[u8]) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || punctuation.contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            // Writing to a `String` cannot fail.
            let _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn java_or_windows_path_has_no_semicolon_parameters_and_no_backslashes() {
        for path in ["/admin;x/y", "/.;/admin/y", "/admin\\y", "/;/admin/y;a=b"] {
            assert_eq!(
                as_java_or_windows_path(path).as_deref(),
                Some("/admin/y"),
                "{path}"
            );
        }
        assert_eq!(as_java_or_windows_path("/admin/y"), None);
    }

    #[test]
    fn spellings_of_a_path_are_normalized() {
        let cases = [
            ("/a/b", Some("/a/b")),
            ("/", Some("/")),
            ("/a/", Some("/a/")),
            ("/x/../admin", Some("/admin")),
            ("/%61dmin", Some("/admin")),
            ("//admin", Some("/admin")),
            ("/./admin/.", Some("/admin/")),
            ("/x/%2e%2e/admin", Some("/admin")),
            ("/a/.hidden", Some("/a/.hidden")),
            ("/a%20b", Some("/a b")),
            ("/..", None),
            ("/x/..;/admin", None),
            ("/x/y\\..\\admin", None),
            ("/a..b;c", Some("/a..b;c")),
            ("/%zz", None),
            ("/%0", None),
            ("/%00", None),
        ];
        for (path, expected) in cases {
            assert_eq!(normalize(path).as_deref(), expected, "{path}");
        }
        assert!(
            has_parent_segment("/static/../a")
                && has_parent_segment("/a/.%2e%2fb")
                && !has_parent_segment("/a..b/%20")
        );
        assert_eq!(encode("/a b?%ä"), "/a%20b%3F%25%C3%A4");
    }
}
