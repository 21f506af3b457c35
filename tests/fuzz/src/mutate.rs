//! [`Mutator`] changes the JSON in an input so that it stays JSON.
//!
//! libFuzzer itself changes single bytes. That mostly causes syntax errors, so the input never gets past the parser. If
//! the JSON names its `apiVersion` and `kind`, new values have the type that the schema gives their field.

use kagero_resource::schema::{self, Leaf, Shape};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde_json::{Map, Value, json};

/// How many levels of objects a new value may have.
const NEW_VALUE_DEPTH_MAX: usize = 4;
#[rustfmt::skip]
const NUMBERS: [i64; 19] = [
    0, 1, 2, 3, 5, 60, 80, 100, 101, 65_535, 65_536, 100_000, -1, 2_147_483_646, 2_147_483_647, -2_147_483_648,
    9_223_372_036, i64::MAX, i64::MIN,
];
#[rustfmt::skip]
const QUANTITIES: [&str; 12] = [
    "0", "1", "1n", "100m", "64Mi", "-1", "1e18", "1e100", "7Ei", "9223372036854775807", "9223372036854775807m", "0.1Ki",
];
#[rustfmt::skip]
const TIMES: [&str; 7] = [
    "0001-01-01T00:00:00", "1970-01-01T00:00:00", "2025-12-31T23:59:00", "2026-01-01T00:00:00", "2026-01-01T01:00:00",
    "2300-01-01T00:00:00", "9999-12-30T22:00:00",
];
#[rustfmt::skip]
const TEXTS: [&str; 32] = [
    "", "a", "web", "n1", "default", "*", "é", "0", "1", "-1", "0-2,4", "2147483647", "9223372036854775807", "50%",
    "2147483647%", "10.0.0.1", "10.0.0.0/8", "::1", "::/0", "/a", "..", "cpu", "memory", "True", "False", "In",
    "Exists", "* * * * *", "@every 1s", "a.example.com", "$(A)", "self == oldSelf",
];

/// Changes inputs that are JSON, or that have lines of the form `WORD JSON`.
pub struct Mutator {
    /// Values for string fields, in addition to `TEXTS`.
    texts: Vec<String>,
}

/// Makes one random change to a JSON document.
struct RandomEditor<'a> {
    entropy: StdRng,
    texts: &'a [String],
    /// The whole input. Its strings are reused as new values, so that objects can refer to each other by name.
    input: &'a str,
}

impl Mutator {
    /// Each line of `texts` is an additional value for string fields.
    pub fn new(texts: &str) -> Self {
        let texts = texts.lines().map(str::to_owned).collect();
        Self { texts }
    }

    /// Returns the changed input. If the result is `None`, libFuzzer changes the input itself. That happens if the
    /// input has no JSON, and also in a quarter of all other calls.
    pub fn mutate(&self, input: &[u8], seed: u64) -> Option<Vec<u8>> {
        let input = std::str::from_utf8(input).ok()?;
        let mut editor = RandomEditor {
            entropy: StdRng::seed_from_u64(seed),
            texts: &self.texts,
            input,
        };
        if editor.one_in(4) {
            return None;
        }
        if let Some(changed) = editor.change_document(input) {
            return Some(changed.into_bytes());
        }
        let mut lines: Vec<String> = input.lines().map(str::to_owned).collect();
        let at = editor.random_index(lines.len())?;
        let start = lines[at].find(['{', '['])?;
        let changed =
            lines[at][..start].to_owned() + &editor.change_document(&lines[at][start..])?;
        if editor.one_in(8) {
            let later_position = editor.entropy.random_range(at + 1..=lines.len());
            lines.insert(later_position, changed);
        } else {
            lines[at] = changed;
        }
        Some(lines.join("\n").into_bytes())
    }
}

impl RandomEditor<'_> {
    /// Returns true with a probability of 1 in `times`.
    fn one_in(&mut self, times: u32) -> bool {
        self.entropy.random_ratio(1, times)
    }

    fn random_index(&mut self, length: usize) -> Option<usize> {
        (length > 0).then(|| self.entropy.random_range(0..length))
    }

    fn choose<T: Copy>(&mut self, values: &[T]) -> T {
        *values.choose(&mut self.entropy).unwrap()
    }

    /// Returns the changed document, or `None` if `text` is not JSON.
    fn change_document(&mut self, text: &str) -> Option<String> {
        let mut value: Value = serde_json::from_str(text).ok()?;
        let (version, kind) = (value["apiVersion"].as_str(), value["kind"].as_str());
        // A `Root` is the schema of a whole kind, such as `Pod`.
        let is_same_kind =
            |root: &&schema::Root| Some(root.api_version()) == version && Some(root.kind) == kind;
        let root = schema::roots().iter().find(is_same_kind);
        self.change(
            &mut value,
            root.map(|root| Shape::One(Leaf::Object(root.id))),
        );
        Some(value.to_string())
    }

    /// Changes the value, or a part of it. `shape` is the value's type in the schema, if the type is known.
    fn change(&mut self, value: &mut Value, shape: Option<Shape>) {
        match value {
            Value::Object(fields) => self.change_object(fields, shape),
            Value::Array(items) => {
                let shape = shape.map(Shape::element);
                // A random number picks the change: add an item (0), remove an item (1), duplicate and change an item
                // (2), or only change an item.
                match (
                    self.random_index(items.len()),
                    self.entropy.random_range(0..10),
                ) {
                    (None, _) | (_, 0) => items.push(self.new_value(shape, NEW_VALUE_DEPTH_MAX)),
                    (Some(at), 1) => drop(items.remove(at)),
                    (Some(at), 2) => {
                        items.push(items[at].clone());
                        self.change(&mut items[at], shape);
                    }
                    (Some(at), _) => self.change(&mut items[at], shape),
                }
            }
            Value::String(_) if shape.is_none() && !self.one_in(4) => {
                *value = json!(self.random_text());
            }
            Value::Number(_) if shape.is_none() && !self.one_in(4) => {
                *value = json!(self.choose(&NUMBERS));
            }
            _ => *value = self.new_value(shape, NEW_VALUE_DEPTH_MAX),
        }
    }

    fn change_object(&mut self, fields: &mut Map<String, Value>, shape: Option<Shape>) {
        let schema_fields = match shape {
            Some(Shape::One(Leaf::Object(id))) => id.get().fields(),
            _ => &[],
        };
        let shape_of = |name: &str| match shape? {
            Shape::One(_) => Some(schema_fields.iter().find(|field| field.name == name)?.shape),
            map => Some(map.element()),
        };
        // A field that contains more values is chosen more often.
        let weighted_names: Vec<_> = fields
            .iter()
            .map(|(name, part)| (name.clone(), value_count(part)))
            .collect();
        let chosen_field = weighted_names.choose_weighted(&mut self.entropy, |(_, weight)| *weight);
        // A random number picks the change: add a field (0 to 3), remove a field (4), or change a field's value.
        match (chosen_field, self.entropy.random_range(0..12)) {
            (Err(_), _) | (_, 0..4) => {
                let field = schema_fields.choose(&mut self.entropy);
                let name = field.map_or_else(|| self.random_text(), |field| field.name.to_owned());
                let value = self.new_value(shape_of(&name), NEW_VALUE_DEPTH_MAX);
                fields.entry(name).or_insert(value);
            }
            // Only small fields are removed, so that most of the input is kept.
            (Ok((name, weight)), 4) if *weight < 8 => drop(fields.remove(name)),
            (Ok((name, _)), _) => self.change(&mut fields[name], shape_of(name)),
        }
    }

    /// Returns a random value of type `shape`, or of a random simple type if `shape` is `None`.
    fn new_value(&mut self, shape: Option<Shape>, levels_left: usize) -> Value {
        let fallback_types = [
            Leaf::String,
            Leaf::Int64,
            Leaf::Bool,
            Leaf::Raw,
            Leaf::Fields,
        ];
        let shape = shape.unwrap_or_else(|| Shape::One(self.choose(&fallback_types)));
        let leaf = match shape {
            Shape::One(leaf) => leaf,
            Shape::List(_) => return json!([self.new_value(Some(shape.element()), levels_left)]),
            Shape::Map(_) | Shape::MapOfLists(_) => {
                return json!({self.random_text(): self.new_value(Some(shape.element()), levels_left)});
            }
        };
        match leaf {
            Leaf::IntOrString if self.one_in(2) => {
                json!(self.choose(&["0%", "50%", "100%", "2147483647%", "http"]))
            }
            Leaf::Int32 | Leaf::Int64 | Leaf::Number | Leaf::IntOrString => {
                json!(self.choose(&NUMBERS))
            }
            Leaf::String => json!(self.random_text()),
            Leaf::Bool => json!(self.one_in(2)),
            Leaf::Quantity => json!(self.choose(&QUANTITIES)),
            Leaf::Time => json!(format!("{}Z", self.choose(&TIMES))),
            Leaf::MicroTime => json!(format!("{}.000001Z", self.choose(&TIMES))),
            Leaf::Bytes => json!(self.choose(&["", "YQ==", "/w=="])),
            Leaf::Raw | Leaf::Fields => self
                .choose(&["null", "{}", "[]", "[{}]", "0.5"])
                .parse()
                .unwrap(),
            Leaf::Object(id) => {
                let (mut object, fields) = (Map::new(), id.get().fields());
                for field in fields.iter().filter(|_| levels_left > 0) {
                    let is_required = field.presence == schema::Presence::Required;
                    if is_required || self.one_in(fields.len() as u32) {
                        object.insert(
                            field.name.to_owned(),
                            self.new_value(Some(field.shape), levels_left - 1),
                        );
                    }
                }
                Value::Object(object)
            }
        }
    }

    fn random_text(&mut self) -> String {
        let strings_in_input: Vec<&str> = self.input.split('"').skip(1).step_by(2).collect();
        let text = match self.entropy.random_range(0..16) {
            // These lengths are at or just above Kubernetes' limits for names.
            0 => return "a".repeat(self.choose(&[52, 63, 64, 253])),
            1..6 => strings_in_input.choose(&mut self.entropy).copied(),
            6..11 => self.texts.choose(&mut self.entropy).map(String::as_str),
            _ => None,
        };
        text.unwrap_or_else(|| self.choose(&TEXTS)).to_owned()
    }
}

/// The number of JSON values in `value`, including `value` itself and all nested values.
fn value_count(value: &Value) -> usize {
    1 + match value {
        Value::Object(fields) => fields.values().map(value_count).sum(),
        Value::Array(items) => items.iter().map(value_count).sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_lines_stay_json_and_get_fields_of_their_kind() {
        let input = r#"put {"apiVersion":"batch/v1","kind":"Job","spec":{"parallelism":1}}"#;
        let mutator = Mutator::new("");
        let changed = (0..2_000).filter_map(|seed| mutator.mutate(input.as_bytes(), seed));
        let changed: Vec<_> = changed
            .map(|bytes| String::from_utf8(bytes).unwrap())
            .collect();
        let json = |line: &str| line.strip_prefix("put ").unwrap().parse::<Value>().unwrap();
        let jobs: Vec<_> = changed
            .iter()
            .flat_map(|text| text.lines())
            .map(json)
            .collect();
        assert!(jobs.iter().any(|job| job["spec"]["completions"].is_i64()));
        assert!(
            jobs.iter()
                .any(|job| job["spec"]["parallelism"] == i32::MAX)
        );
    }
}
