//! [`Redactor`] removes secrets from text. Errors quote URLs, settings and the answers of servers, and people paste the
//! output into public bug reports.

use std::path::Path;

use kagero_client::secret_source::SecretSource;

use crate::cli::run::Run;

const HIDDEN: &str = "[hidden]";
/// A variable is secret if its name has one of these words.
const SECRET_WORDS: [&str; 5] = ["SECRET", "TOKEN", "KEY", "PASSWORD", "SAS"];
/// A shorter value, such as `true`, would match ordinary words.
const VALUE_CHARS_MIN: usize = 6;
/// A run of so many letters and digits counts as a key.
const KEY_CHARS_MIN: usize = 32;

pub(super) struct Redactor {
    /// Known secrets, the longest first.
    secrets: Vec<String>,
}

impl Redactor {
    pub fn new(node: Option<&Run>) -> Self {
        let mut secrets = Vec::new();
        for (name, value) in std::env::vars_os() {
            let name = name.to_string_lossy();
            if !name.starts_with("KAGERO_")
                && name.split('_').any(|word| SECRET_WORDS.contains(&word))
            {
                secrets.push(value.to_string_lossy().into_owned());
            }
        }
        // A secret may have been given in place of its file's name.
        let mut files: Vec<&Path> = node
            .and_then(|node| node.token.as_deref())
            .into_iter()
            .collect();
        if let Some(SecretSource::File(file)) = node.and_then(|node| node.secret_flag.as_ref()) {
            files.push(file);
        }
        files.retain(|file| {
            file.is_relative() && file.as_os_str().len() >= KEY_CHARS_MIN / 2 && !file.exists()
        });
        secrets.extend(files.iter().map(|file| file.display().to_string()));
        secrets.retain(|secret| secret.len() >= VALUE_CHARS_MIN);
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        Self { secrets }
    }

    pub fn redact(&self, text: &str) -> String {
        let mut text = without_documents(text);
        for secret in &self.secrets {
            text = text.replace(secret, HIDDEN);
        }
        let text: String = text
            .split_inclusive(char::is_whitespace)
            .map(without_login)
            .collect();
        text.split_inclusive(is_separator)
            .map(without_key)
            .collect()
    }
}

/// Keeps only the code of a store's XML error. The rest may repeat the request, with its session token.
fn without_documents(text: &str) -> String {
    let mut pieces = text.split("<Error>");
    let start = pieces.next().unwrap_or_default();
    let mut result = start.split("<?xml").next().unwrap_or_default().to_owned();
    for piece in pieces {
        let (document, rest) = piece.split_once("</Error>").unwrap_or((piece, ""));
        let code = document.split_once("<Code>");
        result.extend(code.and_then(|(_, code)| code.split('<').next()));
        result.push_str(rest);
    }
    result
}

/// Hides the user, the password and the query of a URL. The URL may be invalid, so it is not parsed.
fn without_login(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else {
        return word.to_owned();
    };
    let (url, end) = rest.split_at(
        rest.trim_end()
            .trim_end_matches(['\'', '"', '`', ')', ':', ',', ';'])
            .len(),
    );
    let query_start = url.find(['?', '#']).unwrap_or(url.len());
    let place_start = url.rfind('@').map_or(0, |at| at + 1);
    let login = if place_start > 0 { "[hidden]@" } else { "" };
    let query = if query_start < url.len() {
        "?[hidden]"
    } else {
        ""
    };
    let place = url.get(place_start..query_start).unwrap_or_default();
    format!("{scheme}://{login}{place}{query}{end}")
}

fn is_separator(character: char) -> bool {
    !character.is_ascii_alphanumeric() && !"+%".contains(character)
}

fn without_key(word: &str) -> String {
    let run = word.trim_end_matches(is_separator);
    if run.len() >= KEY_CHARS_MIN && run.contains(|character: char| character.is_ascii_digit()) {
        return word.replace(run, HIDDEN);
    }
    word.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_and_the_rest_stays() {
        let redactor = Redactor {
            secrets: vec!["open sesame".to_owned()],
        };
        for (text, expected) in [
            ("said open sesame.", "said [hidden]."),
            ("`s3://me:a/b@c@bucket/é` is", "`s3://[hidden]@bucket/é` is"),
            (
                "(https://[::1]/a?sig=b): no",
                "(https://[::1]/a?[hidden]): no",
            ),
            ("s3://me:a?b@bucket", "s3://[hidden]@?[hidden]"),
            (
                "key 0123456789abcdef0123456789abcdef: no",
                "key [hidden]: no",
            ),
            (
                "403: <?xml?><Error><Code>Denied</Code><Request>t</Request></Error>; ask",
                "403: Denied; ask",
            ),
            (
                "file:///mnt/a ec2:StartInstances",
                "file:///mnt/a ec2:StartInstances",
            ),
        ] {
            assert_eq!(redactor.redact(text), expected);
        }
    }
}
