//! The directive `rewrite name` (<https://coredns.io/plugins/rewrite/>).

use regex_lite::{Regex, RegexBuilder};

use super::normalized;

/// The size of a compiled pattern. It bounds the time of each query, and is enough for some hundred letters.
const PATTERN_BYTES_MAX: usize = 16 << 10;
/// The longest name that DNS allows, with its last dot.
pub(super) const NAME_BYTES_MAX: usize = 254;
const USAGE: &str = "only this form is served: rewrite [stop|continue] name [exact|prefix|suffix|substring|regex] FROM TO \
                     [answer auto | answer name FROM TO]";

#[derive(Debug)]
pub(super) struct Rewrite {
    from: Pattern,
    to: String,
    /// Whether later rules apply to the result.
    continues: bool,
}

#[derive(Debug)]
enum Pattern {
    Exact(String),
    Prefix(String),
    Suffix(String),
    Substring(String),
    Regex(Regex),
}

impl Rewrite {
    /// Reads the words after `rewrite`.
    pub(super) fn parse(words: &[&str]) -> Result<Self, String> {
        let (continues, words) = match words {
            [mode @ ("stop" | "continue"), rest @ ..] => (*mode == "continue", rest),
            _ => (false, words),
        };
        // An answer always has the name that was asked for, which is the purpose of these endings.
        let ([words @ .., "answer", "auto"] | [words @ .., "answer", "name", _, _] | words) = words;
        let (kind, from, to) = match *words {
            ["name", from, to] => ("exact", from, to),
            ["name", kind, from, to] => (kind, from, to),
            _ => return Err(USAGE.to_owned()),
        };
        if to.len() > NAME_BYTES_MAX {
            return Err("the new name is longer than DNS allows".to_owned());
        }
        let from = match kind {
            "regex" => {
                let regex = RegexBuilder::new(from)
                    .size_limit(PATTERN_BYTES_MAX)
                    .build();
                Pattern::Regex(regex.map_err(|error| format!("invalid pattern: {error}"))?)
            }
            _ if from.contains('*') => return Err("a wildcard needs rewrite name regex".to_owned()),
            "exact" => Pattern::Exact(normalized(from)),
            "prefix" => Pattern::Prefix(normalized(from)),
            "suffix" => Pattern::Suffix(normalized(from)),
            "substring" => Pattern::Substring(normalized(from)),
            _ => return Err(USAGE.to_owned()),
        };
        Ok(Self {
            from,
            to: normalized(to),
            continues,
        })
    }

    fn apply(&self, name: &str) -> Option<String> {
        let to = &self.to;
        match &self.from {
            Pattern::Exact(from) => (name == from).then(|| to.clone()),
            Pattern::Prefix(from) => Some(format!("{to}{}", name.strip_prefix(from)?)),
            Pattern::Suffix(from) => Some(format!("{}{to}", name.strip_suffix(from)?)),
            Pattern::Substring(from) => name.contains(from).then(|| name.replace(from, to)),
            Pattern::Regex(regex) => {
                let mut result = to.clone();
                for (index, group) in regex.captures(name)?.iter().enumerate() {
                    result = result.replace(
                        &format!("{{{index}}}"),
                        group.map_or("", |group| group.as_str()),
                    );
                }
                Some(result)
            }
        }
    }
}

/// The name after these rules; `None` if none matches.
pub(super) fn apply(rules: &[Rewrite], name: &str) -> Option<String> {
    let mut rewritten = None;
    for rule in rules {
        if let Some(result) = rule.apply(rewritten.as_deref().unwrap_or(name)) {
            if !rule.continues || result.len() > NAME_BYTES_MAX {
                return Some(result);
            }
            rewritten = Some(result);
        }
    }
    rewritten
}
