//! [`Html`]: markup in which a user's text stays text.

use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Invariant: all text in it is escaped, and the names of its tags and attributes are the program's.
#[derive(Clone, Default)]
pub struct Html(String);

impl Html {
    /// Empty attributes are left out.
    pub fn element(
        tag: &'static str,
        attributes: &[(&'static str, &str)],
        content: impl Into<Self>,
    ) -> Self {
        let attribute =
            |(name, value): &(&str, &str)| format!(" {name}=\"{}\"", Self::from(*value));
        let given = attributes.iter().filter(|(_, value)| !value.is_empty());
        let attributes: Vec<_> = given.map(attribute).collect();
        Self(format!(
            "<{tag}{}>{}</{tag}>",
            attributes.concat(),
            content.into()
        ))
    }

    /// An element with a class, which may be empty.
    pub fn of(tag: &'static str, class: &str, content: impl Into<Self>) -> Self {
        Self::element(tag, &[("class", class)], content)
    }
}

impl From<&str> for Html {
    fn from(text: &str) -> Self {
        let text = text.replace('&', "&amp;").replace('"', "&quot;");
        Self(text.replace('<', "&lt;").replace('>', "&gt;"))
    }
}

impl From<String> for Html {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl<const N: usize> From<[Self; N]> for Html {
    fn from(parts: [Self; N]) -> Self {
        parts.into_iter().collect()
    }
}

impl FromIterator<Self> for Html {
    fn from_iter<I: IntoIterator<Item = Self>>(parts: I) -> Self {
        Self(parts.into_iter().map(|part| part.0).collect())
    }
}

impl fmt::Display for Html {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// The URL of a file for a page in `folder`. It is relative, so that both can be moved together. Both paths are canonical.
pub fn url(folder: &Path, file: &Path) -> String {
    let pairs = folder.components().zip(file.components());
    let shared = pairs.take_while(|(a, b)| a == b).count();
    let up = folder.components().skip(shared).map(|_| "..".to_owned());
    let down = file.components().skip(shared).map(|name| {
        let encode = |byte: &u8| match char::from(*byte) {
            plain @ ('0'..='9' | 'a'..='z' | 'A'..='Z' | '.' | '-' | '_') => plain.to_string(),
            _ => format!("%{byte:02X}"),
        };
        name.as_os_str().as_bytes().iter().map(encode).collect()
    });
    up.chain(down).collect::<Vec<String>>().join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_text_and_a_name_stays_a_name() {
        let link = Html::element("a", &[("title", "\"><b>"), ("class", "")], "<i>&lt;");
        assert_eq!(
            link.to_string(),
            "<a title=\"&quot;&gt;&lt;b&gt;\">&lt;i&gt;&amp;lt;</a>"
        );
        for (folder, file, expected) in [
            ("/p/pages", "/p/runs/a/#1 é?", "../runs/a/%231%20%C3%A9%3F"),
            ("/p", "/p/data:a/1", "data%3Aa/1"),
        ] {
            assert_eq!(url(folder.as_ref(), file.as_ref()), expected);
        }
    }
}
