//! Keeps what a chart draws at random, such as a password or a certificate, as the cluster has it. Two runs of the chart
//! show where that is.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

/// Puts the values of `live` where `new` and `other` differ. The error names a field whose random part cannot be found.
pub(crate) fn keep(new: &mut Value, other: &Value, live: &Value) -> Result<(), String> {
    let is_secret = new["kind"] == "Secret";
    for (key, value) in new.as_object_mut().into_iter().flatten() {
        keep_in(
            key,
            value,
            &other[key],
            &live[key],
            is_secret && key == "data",
        )?;
    }
    Ok(())
}

fn keep_in(
    field: &str,
    new: &mut Value,
    other: &Value,
    live: &Value,
    is_base64: bool,
) -> Result<(), String> {
    if new == other || live.is_null() {
        return Ok(());
    }
    match (new, other, live) {
        (Value::Object(fields), ..) => {
            for (key, value) in fields {
                keep_in(
                    &format!("{field}.{key}"),
                    value,
                    &other[key],
                    &live[key],
                    is_base64,
                )?;
            }
        }
        (Value::Array(items), _, Value::Array(live_items)) => {
            for (index, item) in items.iter_mut().enumerate() {
                let live = match item.get("name") {
                    Some(name) => live_items.iter().find(|it| it["name"] == *name),
                    None => live_items.get(index),
                };
                keep_in(
                    field,
                    item,
                    &other[index],
                    live.unwrap_or(&Value::Null),
                    false,
                )?;
            }
        }
        (Value::String(new), Value::String(other), Value::String(live)) => {
            let decode = |text: &String| match STANDARD.decode(text) {
                Ok(bytes) if is_base64 => bytes,
                _ => text.clone().into_bytes(),
            };
            let merged = merge(&decode(new), &decode(other), &decode(live)).ok_or(field)?;
            *new = if is_base64 {
                STANDARD.encode(merged)
            } else {
                String::from_utf8(merged).map_err(|_| field)?
            };
        }
        (new, ..) => new.clone_from(live),
    }
    Ok(())
}

/// The fixed words of `new`, with the random ones of `live`.
fn merge(new: &[u8], other: &[u8], live: &[u8]) -> Option<Vec<u8>> {
    let [new_pieces, other_pieces, live_pieces] = [new, other, live].map(pieces);
    let pairs = || new_pieces.iter().zip(&other_pieces);
    let head = pairs().take_while(|(a, b)| a == b).count();
    let from_end = new_pieces.iter().rev().zip(other_pieces.iter().rev());
    let tail = from_end.take_while(|(a, b)| a == b).count();
    let (head, tail) = (&new_pieces[..head], &new_pieces[new_pieces.len() - tail..]);
    let is_word = |piece: &&[u8]| piece.len() > 1 && is_in_word(piece[0]);
    if !head.iter().chain(tail).any(is_word) {
        return Some(live.to_vec());
    }
    if new_pieces.len() == other_pieces.len() && new_pieces.len() == live_pieces.len() {
        // A random word must still follow the word that names it.
        let is_random = |index: usize| new_pieces[index] != other_pieces[index];
        let is_in_place = |index: usize| {
            index < 2 || is_random(index - 2) || new_pieces[index - 2] == live_pieces[index - 2]
        };
        let piece = |index| {
            if is_random(index) {
                is_in_place(index).then_some(live_pieces[index])
            } else {
                Some(new_pieces[index])
            }
        };
        return Some(
            (0..new_pieces.len())
                .map(piece)
                .collect::<Option<Vec<_>>>()?
                .concat(),
        );
    }
    (live_pieces.starts_with(head) && live_pieces.ends_with(tail)).then(|| live.to_vec())
}

/// Words, and what is between them.
fn pieces(text: &[u8]) -> Vec<&[u8]> {
    text.chunk_by(|a, b| is_in_word(*a) == is_in_word(*b))
        .collect()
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
