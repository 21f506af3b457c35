//! Keeps what a chart draws at random, such as a password or a certificate, as the cluster has it. Two runs of the chart
//! show where that is.

pub(crate) mod agreement;
mod certificates;
pub(crate) mod hashes;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::api::items;

/// Fewer equal bytes between two random parts may be chance.
const FIXED_BYTES_MIN: usize = 3;
/// How many pieces of a random part are searched for the next fixed one.
const RANDOM_PIECES_MAX: usize = 512;
/// Bounds the search for the end of a key or a certificate.
const PEM_BYTES_MAX: usize = 16 << 10;
/// A shorter word before `=` is a key, and no base64.
const PADDED_BYTES_MIN: usize = 16;

/// Where a field is in its object.
struct Place<'a> {
    path: &'a str,
    is_base64: bool,
}

/// Takes a field of the first run, of the other, and of the cluster or null.
type Visitor<'a> = dyn FnMut(&Place<'_>, &mut Value, &Value, &Value) + 'a;

impl Place<'_> {
    fn bytes(&self, value: &Value) -> Vec<u8> {
        let Value::String(text) = value else {
            return value.to_string().into_bytes();
        };
        match STANDARD.decode(text) {
            Ok(bytes) if self.is_base64 => bytes,
            _ => text.clone().into_bytes(),
        }
    }
}

/// Puts the values of `live` where `new` and `other` differ. The error names a field whose random part cannot be found.
pub(crate) fn keep(new: &mut Value, other: &Value, live: &Value) -> Result<(), String> {
    let mut failed = None;
    visit(new, other, live, &mut |at, new, other, live| {
        if live.is_null() || new == live {
            return;
        } else if !(new.is_string() && other.is_string() && live.is_string()) {
            return new.clone_from(live);
        }
        let [own, other, live] = [&*new, other, live].map(|it| at.bytes(it));
        let merged = merge(&own, &other, &live);
        let text = match merged.filter(|_| !certificates::has_other_names(&own, &other, &live)) {
            Some(merged) if at.is_base64 => Some(STANDARD.encode(merged)),
            merged => merged.and_then(|it| String::from_utf8(it).ok()),
        };
        match text {
            Some(text) => *new = text.into(),
            None => failed = Some(at.path.to_owned()),
        }
    });
    failed.map_or(Ok(()), Err)
}

/// Visits each field in which `new` and `other` differ.
fn visit(new: &mut Value, other: &Value, live: &Value, visitor: &mut Visitor<'_>) {
    let is_secret = new["kind"] == "Secret";
    for (path, value) in new.as_object_mut().into_iter().flatten() {
        let is_base64 = is_secret && path == "data";
        let at = Place { path, is_base64 };
        visit_at(&at, value, &other[path], &live[path], visitor);
    }
}

fn visit_at(
    at: &Place<'_>,
    new: &mut Value,
    other: &Value,
    live: &Value,
    visitor: &mut Visitor<'_>,
) {
    match new {
        _ if new == other => {}
        Value::Object(fields) => {
            for (key, value) in fields {
                let path = &format!("{}.{key}", at.path);
                let at = Place { path, ..*at };
                visit_at(&at, value, &other[key], &live[key], visitor);
            }
        }
        Value::Array(all) => {
            for (index, item) in all.iter_mut().enumerate() {
                let live = match item.get("name") {
                    Some(name) => items(live).iter().find(|it| it["name"] == *name),
                    None => live.get(index),
                };
                let path = &format!("{}[{index}]", at.path);
                let at = Place { path, ..*at };
                visit_at(
                    &at,
                    item,
                    &other[index],
                    live.unwrap_or(&Value::Null),
                    visitor,
                );
            }
        }
        _ => visitor(at, new, other, live),
    }
}

/// The fixed words of `new`, with the random ones of `live`. `None` if the two cannot be told apart in `live`.
fn merge(new: &[u8], other: &[u8], live: &[u8]) -> Option<Vec<u8>> {
    let is_binary = str::from_utf8(new).is_err();
    let [new, other] = [new, other].map(pieces);
    if is_binary || Pattern::of(&new, &other).matches(live) {
        return Some(live.to_vec());
    }
    let live = pieces(live);
    if new.len() != other.len() || new.len() != live.len() {
        return None;
    }
    // A random word must still follow the word that names it.
    let is_random = |index: usize| new[index] != other[index];
    let is_in_place = |index: usize| {
        let is_named = index < 2 || is_random(index - 2) || new[index - 2] == live[index - 2];
        is_named && is_word(new[index]) && is_word(live[index])
    };
    let piece = |index| {
        if is_random(index) {
            return is_in_place(index).then_some(live[index]);
        }
        // Signs between two random words may be a part of one password.
        let is_enclosed =
            (1..new.len() - 1).contains(&index) && is_random(index - 1) && is_random(index + 1);
        (!is_enclosed || new[index] == live[index]).then_some(new[index])
    };
    let merged: Option<Vec<_>> = (0..new.len()).map(piece).collect();
    Some(merged?.concat())
}

/// What all runs of a chart make of one text.
struct Pattern<'a> {
    /// One more than `random`, which lie between them. The first and the last may be empty.
    fixed: Vec<Vec<u8>>,
    /// Each as both runs have it.
    random: Vec<[&'a [&'a [u8]]; 2]>,
}

impl<'a> Pattern<'a> {
    fn of(new: &'a [&'a [u8]], other: &'a [&'a [u8]]) -> Self {
        let head = common(new, other);
        let (mut new, mut other) = (&new[head.len()..], &other[head.len()..]);
        let from_end = new.iter().rev().zip(other.iter().rev());
        let count = from_end.take_while(|(a, b)| a == b).count();
        let tail = &new[new.len() - count..];
        (new, other) = (&new[..new.len() - count], &other[..other.len() - count]);
        let (mut fixed, mut random) = (vec![head.concat()], Vec::new());
        while let Some((at, other_at)) = next_fixed(new, other) {
            let equal = common(&new[at..], &other[other_at..]);
            random.push([&new[..at], &other[..other_at]]);
            fixed.push(equal.concat());
            (new, other) = (&new[at + equal.len()..], &other[other_at + equal.len()..]);
        }
        random.push([new, other]);
        fixed.push(tail.concat());
        Self { fixed, random }
    }

    /// Whether a run could have made `live`.
    fn matches(&self, live: &[u8]) -> bool {
        // A line without a fixed word is one value. Two passwords may have the same signs by chance.
        let random = self.random.iter().flat_map(|[new, _]| *new).copied();
        if !self.fixed.concat().into_iter().any(is_in_word)
            && !random.flatten().any(|it| *it == b'\n')
        {
            return true;
        }
        let [head, between @ .., tail] = &self.fixed[..] else {
            unreachable!("a pattern has a head and a tail");
        };
        let rest = live.strip_prefix(&**head);
        let Some(mut rest) = rest.and_then(|rest| rest.strip_suffix(&**tail)) else {
            return false;
        };
        let mut parts = Vec::new();
        for fixed in between {
            let Some(at) = rest.windows(fixed.len()).position(|it| it == fixed) else {
                return false;
            };
            parts.push(&rest[..at]);
            rest = &rest[at + fixed.len()..];
        }
        parts.push(rest);
        let mut pairs = self.random.iter().zip(parts);
        pairs.all(|(runs, live)| has_form(*runs, &pieces(live)))
    }
}

/// The line breaks and the signs that both runs have in a random part are fixed too. Tokens and hashes draw `.`, `_` and `-`.
fn has_form([new, other]: [&[&[u8]]; 2], live: &[&[u8]]) -> bool {
    let counted: [fn(&u8) -> bool; 2] = [|it| *it == b'\n', |it| !b"._-".contains(it)];
    counted.iter().all(|is_counted| {
        let [new, other, live] = [new, other, live].map(|pieces| {
            let signs = pieces.iter().filter(|it| !is_word(it)).copied().flatten();
            signs.copied().filter(is_counted).collect::<Vec<_>>()
        });
        new != other || new == live
    })
}

/// The pieces with which both begin.
fn common<'a>(one: &'a [&'a [u8]], other: &[&[u8]]) -> &'a [&'a [u8]] {
    &one[..one.iter().zip(other).take_while(|(a, b)| a == b).count()]
}

/// The nearest places from which both go on alike, with at least one word.
fn next_fixed(new: &[&[u8]], other: &[&[u8]]) -> Option<(usize, usize)> {
    let mut places = (1..RANDOM_PIECES_MAX).flat_map(|sum| (0..=sum).map(move |at| (at, sum - at)));
    places.find(|&(at, other_at)| {
        let rests = new.get(at..).zip(other.get(other_at..));
        let equal = rests.map_or(&[][..], |(new, other)| common(new, other));
        equal.iter().any(|it| is_word(it))
            && equal.iter().map(|it| it.len()).sum::<usize>() >= FIXED_BYTES_MIN
    })
}

/// Words, and what is between them. A PEM block is one word, since two certificates may share some lines by chance.
fn pieces(mut text: &[u8]) -> Vec<&[u8]> {
    const END: &[u8] = b"-----END";
    let mut pieces = Vec::new();
    while !text.is_empty() {
        let is_alike = |it: &&u8| is_in_word(**it) == is_word(text);
        let mut length = text.iter().take_while(is_alike).count();
        let pem_end = || {
            text.windows(END.len())
                .take(PEM_BYTES_MAX)
                .position(|it| it == END)
        };
        if let Some(end) = text.starts_with(b"BEGIN ").then(pem_end).flatten() {
            length = end + END.len();
        } else if length >= PADDED_BYTES_MIN {
            let padding = text[length..].iter().take_while(|it| **it == b'=').count();
            if !is_word(&text[length + padding..]) {
                length += padding;
            }
        }
        let (piece, rest) = text.split_at(length);
        pieces.push(piece);
        text = rest;
    }
    pieces
}

fn is_word(piece: &[u8]) -> bool {
    piece.first().is_some_and(|it| is_in_word(*it))
}

fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"+/".contains(&byte)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_random_part_stays() {
        for (new, other, live, expected) in [
            ("abc", "def", "o!d", Some("o!d")),
            ("@a@bc", "@de@f", "o@@l@d", Some("o@@l@d")),
            (
                "size: 2\nkey: abc",
                "size: 2\nkey: def",
                "size: 1\nkey: old",
                Some("size: 2\nkey: old"),
            ),
            (
                "BEGIN ab cd END",
                "BEGIN ef END",
                "BEGIN gh ij kl END",
                Some("BEGIN gh ij kl END"),
            ),
            ("new: 1\nkey: abc", "new: 1\nkey: def", "key: old", None),
            (
                "size: 1\nkey: abc",
                "size: 1\nkey: def",
                "key: old\nsize: 1",
                None,
            ),
        ] {
            let merged = merge(new.as_bytes(), other.as_bytes(), live.as_bytes());
            assert_eq!(merged.as_deref(), expected.map(str::as_bytes), "{new}");
        }
    }

    /// `%` stands for a random part.
    fn merged(text: &str, former: &str, [new, other, live]: [&str; 3]) -> Option<String> {
        let [new, other, live] = [(text, new), (text, other), (former, live)]
            .map(|(text, random)| text.replace('%', random).into_bytes());
        merge(&new, &other, &live).map(|it| String::from_utf8(it).unwrap())
    }

    #[test]
    fn a_change_between_two_random_parts_is_made_or_refused() {
        let (words, with_signs) = (["abc", "def", "old"], ["a!b", "c", "o#l;d"]);
        for (text, former, random, is_made) in [
            ("%:new:%", "%:former:%", words, false),
            ("dsn: %@%", "dsn: %:%", words, false),
            ("a: %\nn: 2\nb: %", "a: %\nn: 1\nb: %", words, true),
            ("a: %\nn: 2\nb: %", "a: %\nn: 1\nb: %", with_signs, false),
            ("a: %\nn: 2\nb: %", "a: %\nb: %", words, false),
            ("a: %\nb: %", "a: %\nn: 1\nb: %", words, false),
            ("a: %\nb: %", "a: %\nn: 1\nb: %", with_signs, false),
            ("a=% b=%", "a=% n=1 b=%", words, false),
            ("key: %", "key: %\nn: 1", words, false),
        ] {
            let expected = is_made.then(|| text.replace('%', random[2]));
            assert_eq!(merged(text, former, random), expected, "{former}");
        }
    }

    #[test]
    fn an_unchanged_text_stays_whatever_is_drawn() {
        let pem = |body| format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----");
        let [one, two, three] =
            ["aa\ntoday\nbb=", "cc\ntoday\ndd=", "ee\nformerly\nff\ng"].map(pem);
        for random in [
            ["a!b", "c", "o#l;d"],
            ["$2a$10$abc", "$2a$10$def", "$2a$10$g.h"],
            ["0a-1b-2c", "3d-4e-5f", "6a-7b-8c"],
            [
                "0123456789abcdefg==",
                "123456789abcdefgh==",
                "23456789abcdefghij=",
            ],
            [&*one, &two, &three],
        ] {
            for text in ["%", "a: %\nn: 1\nb: \"%\"\n"] {
                let expected = Some(text.replace('%', random[2]));
                assert_eq!(merged(text, text, random), expected);
            }
        }
    }

    #[test]
    fn a_variable_is_found_by_its_name() {
        let with =
            |key| json!({"env": [{"name": "NEW", "value": "1"}, {"name": "KEY", "value": key}]});
        let mut new = with("abc");
        keep(
            &mut new,
            &with("def"),
            &json!({"env": [{"name": "KEY", "value": "old"}]}),
        )
        .unwrap();
        assert_eq!(new, with("old"));
    }
}
