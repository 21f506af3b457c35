//! The texts that may be the password of a chart's hash. Each is tried on the hash, so a wrong one only costs time.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kagero_resource::schema::document::yaml::{self, Scalars};
use serde_json::Value;

use super::rendering::Rendering;
use super::tree::{PARSED_BYTES_MAX, has_manifest_name};

const COUNT_MAX: usize = 200;
/// bcrypt reads no more.
const BYTES_MAX: usize = 72;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Chance {
    High,
    Middle,
    Low,
}

/// The values of the chart, and of the `objects` that it has printed or looked up. The likeliest come first.
pub(super) fn candidates<'a>(
    rendering: &Rendering,
    objects: impl Iterator<Item = &'a Value>,
) -> Vec<String> {
    let (mut all, mut bytes_left) = (Vec::new(), PARSED_BYTES_MAX);
    for argument in &rendering.arguments {
        if let [_, _, value] = argument.splitn(3, '=').collect::<Vec<_>>()[..] {
            all.push((Chance::High, value.replace("\\,", ",")));
        }
    }
    for (path, bytes) in &rendering.files {
        let text = yaml::decode(bytes).unwrap_or_default();
        for line in (text.lines()).filter(|it| it.contains("htpasswd ") || it.contains("bcrypt")) {
            let quoted = line.split('"').skip(1).step_by(2);
            all.extend(quoted.map(|it| (Chance::Middle, it.to_owned())));
        }
        if has_manifest_name(path) {
            let documents = yaml::documents_within(&text, Scalars::Text, &mut bytes_left);
            for document in documents.into_iter().flatten() {
                add(&document.value, Chance::Low, &mut all);
            }
        }
    }
    for object in objects {
        if object["kind"] != "Secret" {
            add(object, Chance::Low, &mut all);
            continue;
        }
        for (key, value) in object["data"].as_object().into_iter().flatten() {
            let plain = STANDARD.decode(crate::text(value)).ok();
            let plain = plain.and_then(|it| String::from_utf8(it).ok());
            all.extend(plain.map(|it| (chance_of(key, Chance::Middle), it)));
        }
    }
    all.sort_by_key(|(chance, _)| *chance);
    let mut seen = BTreeSet::new();
    let texts = all.into_iter().map(|(_, text)| text);
    let texts = texts.filter(|it| it.len() <= BYTES_MAX && seen.insert(it.clone()));
    texts.take(COUNT_MAX).collect()
}

fn add(value: &Value, chance: Chance, all: &mut Vec<(Chance, String)>) {
    match value {
        Value::String(text) => all.push((chance, text.clone())),
        Value::Array(items) => items.iter().for_each(|it| add(it, chance, all)),
        Value::Object(fields) => {
            for (key, value) in fields {
                add(value, chance_of(key, chance), all);
            }
        }
        _ => {}
    }
}

fn chance_of(key: &str, otherwise: Chance) -> Chance {
    if key.to_lowercase().contains("pass") {
        Chance::High
    } else {
        otherwise
    }
}
