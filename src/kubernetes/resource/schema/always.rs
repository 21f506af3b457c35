//! The keys that Go's encoder writes even without a value (`always` in the table), such as `"lastTimestamp": null`.
//! Clients in other languages rely on them.
//!
//! They are added to the text of each answer. They are not stored, because a template with one more key would count as
//! another template. But a list cannot afford to search each object. So a write marks an object that lacks nothing, and
//! such an object is served as it is. Only the absent times of a status are stored, because each pod lacks some.

use bytes::Bytes;
use serde_json::Value;

use super::cursor::Cursor;
use super::{Field, Leaf, Shape, Type};

/// The mark stands before the last closing braces. Earlier releases take it for white space, and drop it when they
/// replace the status. If the table gets a new `always` for a stored kind, this must become another white space.
const MARK: u8 = b' ';
/// How much the stored times may add to an object, whose size was checked without them.
const STORED_BYTES_MAX: usize = 1 << 10;

/// The text of an object with all keys. `None` if it lacks none, or is not of a built-in kind.
pub fn complete(json: &[u8]) -> Option<Vec<u8>> {
    if is_marked(json) {
        return None;
    }
    Completion::of(json)?.text()
}

/// Encodes an object with all keys.
pub fn to_text(object: &Value) -> Vec<u8> {
    let text = object.to_string().into_bytes();
    complete(&text).unwrap_or(text)
}

/// Adds the keys that an object lacks.
pub fn fill(object: &mut Value) {
    if let Some(text) = complete(object.to_string().as_bytes()) {
        *object = serde_json::from_slice(&text).expect("only whole members were added");
    }
}

/// The form in which an encoded object is stored: complete and marked, if that takes only the times of its status.
pub(crate) fn for_store(value: &Bytes) -> Bytes {
    let completion = (!is_marked(value)).then(|| Completion::of(value)).flatten();
    let Some(completion) = completion.filter(|it| it.may_be_stored) else {
        return value.clone();
    };
    let completed = completion.text();
    let text = completed.as_deref().unwrap_or(value);
    if text.len() > value.len() + STORED_BYTES_MAX {
        return value.clone();
    }
    let (content, braces) = text.split_at(start_of_last_braces(text));
    [content, &[MARK], braces].concat().into()
}

/// Takes out of a stored object the absent times that its write has added.
pub fn undo_for_store(object: &mut Value) {
    let status_type = type_of(object).and_then(|ty| ty.field("status")?.shape.object());
    if let (Some(ty), Some(status)) = (status_type, object.get_mut("status")) {
        remove_null_times(status, ty);
    }
}

fn remove_null_times(value: &mut Value, ty: &Type) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|it| remove_null_times(it, ty)),
        Value::Object(members) => members.retain(|name, member| {
            let shape = ty.field(name).map(|field| field.shape);
            if let Some(ty) = shape.and_then(Shape::object) {
                remove_null_times(member, ty);
            }
            !member.is_null() || shape != Some(Shape::One(Leaf::Time))
        }),
        _ => {}
    }
}

/// To Go, such a key with its zero is the same as no key. Where two versions of an object differ only in that, the `new`
/// one gets the form of the `stored` one. So a client that sends back what it has read changes nothing.
pub(crate) fn keep_stored_form(new: &mut Value, stored: &Value) {
    if let Some(ty) = type_of(stored) {
        keep_form(new, stored, ty);
    }
}

fn type_of(object: &Value) -> Option<&'static Type> {
    super::root(object["apiVersion"].as_str()?, object["kind"].as_str()?)
}

fn keep_form(new: &mut Value, stored: &Value, ty: &Type) {
    if new == stored {
        return;
    }
    let (Some(new), Some(stored)) = (new.as_object_mut(), stored.as_object()) else {
        return;
    };
    for (index, field) in ty.fields.iter().enumerate() {
        let nested_type = field.shape.object();
        match (new.get_mut(field.name), stored.get(field.name), nested_type) {
            (Some(Value::Array(items)), Some(Value::Array(stored)), Some(ty)) => {
                for (item, stored) in items.iter_mut().zip(stored) {
                    keep_form(item, stored, ty);
                }
            }
            (Some(value), Some(stored), Some(ty)) => keep_form(value, stored, ty),
            (Some(value), None, _) if is_zero(ty, index, value) => _ = new.remove(field.name),
            (None, Some(stored), _) if is_zero(ty, index, stored) => {
                new.insert(field.name.to_owned(), stored.clone());
            }
            _ => {}
        }
    }
}

/// What Go writes for a field without a value.
enum Zero {
    Text(&'static str),
    /// An object with the keys that its type always has.
    Object(&'static Type),
}

fn zero_of(ty: &Type, index: usize) -> Zero {
    match ty.fields[index].shape {
        _ if ty.flags.null.has(index) => Zero::Text("null"),
        Shape::One(Leaf::Object(id)) => Zero::Object(id.get()),
        Shape::One(Leaf::String) => Zero::Text(r#""""#),
        Shape::One(Leaf::Quantity) => Zero::Text(r#""0""#),
        Shape::One(Leaf::Bool) => Zero::Text("false"),
        Shape::One(Leaf::Int32 | Leaf::Int64 | Leaf::Number | Leaf::IntOrString) => Zero::Text("0"),
        _ => Zero::Text("null"),
    }
}

/// The keys that a type always has, sorted, each with its zero. That of an object is `{}`.
pub(crate) fn zeros(ty: &'static Type) -> impl Iterator<Item = (&'static str, Value)> {
    ty.flags.always.indexes().map(|index| {
        let zero = match zero_of(ty, index) {
            Zero::Text("null") => Value::Null,
            Zero::Text(r#""""#) => "".into(),
            Zero::Text(text) => serde_json::from_str(text).expect("a zero is JSON"),
            Zero::Object(_) => serde_json::Map::new().into(),
        };
        (ty.fields[index].name, zero)
    })
}

/// Whether the field is always written, and `value` is its zero.
fn is_zero(ty: &Type, index: usize, value: &Value) -> bool {
    ty.flags.always.has(index)
        && match zero_of(ty, index) {
            Zero::Text(text) => serde_json::from_str::<Value>(text).is_ok_and(|it| it == *value),
            Zero::Object(ty) => value.as_object().is_some_and(|members| {
                members.iter().all(|(name, member)| {
                    let index = ty.position(name.as_bytes());
                    index.is_some_and(|index| is_zero(ty, index, member))
                })
            }),
        }
}

fn start_of_last_braces(json: &[u8]) -> usize {
    json.len() - json.iter().rev().take_while(|byte| **byte == b'}').count()
}

fn is_marked(json: &[u8]) -> bool {
    json[..start_of_last_braces(json)].last() == Some(&MARK)
}

/// The type that the text of an object names.
fn type_in_text(json: &[u8]) -> Option<&'static Type> {
    let mut cursor = Cursor::new(json);
    cursor.enter(b'{').then_some(())?;
    let (mut api_version, mut kind) = (None, None);
    while api_version.is_none() || kind.is_none() {
        let (key, value) = (cursor.next_key()?, cursor.skip());
        match key {
            b"apiVersion" => api_version = serde_json::from_slice(value).ok(),
            b"kind" => kind = serde_json::from_slice(value).ok(),
            _ => {}
        }
    }
    super::root(api_version?, kind?)
}

/// One pass over the text of an object.
struct Completion<'a> {
    cursor: Cursor<'a>,
    /// The text up to `copied`, with the keys that it lacked. Empty while nothing was added.
    out: Vec<u8>,
    copied: usize,
    /// Whether all added keys are times in the status.
    may_be_stored: bool,
}

impl<'a> Completion<'a> {
    fn of(json: &'a [u8]) -> Option<Self> {
        let mut completion = Self {
            cursor: Cursor::new(json),
            out: Vec::new(),
            copied: 0,
            may_be_stored: true,
        };
        completion.object(type_in_text(json)?, None);
        Some(completion)
    }

    fn text(mut self) -> Option<Vec<u8>> {
        if self.out.is_empty() {
            return None;
        }
        self.out.extend_from_slice(&self.cursor.json[self.copied..]);
        Some(self.out)
    }

    /// `part` is the top-level field that holds this object.
    fn object(&mut self, ty: &Type, part: Option<&str>) {
        if !self.cursor.enter(b'{') {
            return;
        }
        let (mut missing, mut is_empty) = (ty.flags.always, true);
        while let Some(key) = self.cursor.next_key() {
            is_empty = false;
            if let Some(index) = ty.position(key) {
                missing.remove(index);
                let field = &ty.fields[index];
                self.value(field, part.or(Some(field.name)));
            } else {
                self.cursor.skip();
            }
        }
        if !missing.is_empty() {
            let is_time = |index: usize| ty.fields[index].shape == Shape::One(Leaf::Time);
            self.may_be_stored &= part == Some("status") && missing.indexes().all(is_time);
            let passed = &self.cursor.json[self.copied..self.cursor.at];
            self.out.extend_from_slice(passed);
            self.copied = self.cursor.at;
            write_zeros(&mut self.out, ty, missing, is_empty);
        }
        self.cursor.leave();
    }

    fn value(&mut self, field: &Field, part: Option<&str>) {
        match field.shape {
            Shape::One(Leaf::Object(id)) => self.object(id.get(), part),
            Shape::List(Leaf::Object(id)) => {
                if self.cursor.enter(b'[') {
                    while self.cursor.has_item() {
                        self.object(id.get(), part);
                    }
                    self.cursor.leave();
                }
            }
            Shape::Map(Leaf::Object(id)) => {
                if self.cursor.enter(b'{') {
                    while self.cursor.next_key().is_some() {
                        self.object(id.get(), part);
                    }
                    self.cursor.leave();
                }
            }
            _ => _ = self.cursor.skip(),
        }
    }
}

/// Appends these fields as members of an object. `is_first` says that it has no member yet.
fn write_zeros(out: &mut Vec<u8>, ty: &Type, fields: super::FieldSet, mut is_first: bool) {
    for index in fields.indexes() {
        if !std::mem::take(&mut is_first) {
            out.push(b',');
        }
        for piece in ["\"", ty.fields[index].name, "\":"] {
            out.extend_from_slice(piece.as_bytes());
        }
        match zero_of(ty, index) {
            Zero::Text(text) => out.extend_from_slice(text.as_bytes()),
            Zero::Object(ty) => {
                out.push(b'{');
                write_zeros(out, ty, ty.flags.always, true);
                out.push(b'}');
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::plan::codec;

    fn filled(mut object: Value) -> Value {
        fill(&mut object);
        object
    }

    fn pod(container: &Value, status: &Value) -> Value {
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a\\\"}"},
            "spec": {"containers": [container]}, "status": status})
    }

    #[test]
    fn each_kind_of_field_gets_the_zero_of_go() {
        let event = json!({"apiVersion": "v1", "kind": "Event", "count": 1, "series": {}});
        let expected = json!({"apiVersion": "v1", "kind": "Event", "count": 1, "series": {"lastObservedTime": null},
            "eventTime": null, "firstTimestamp": null, "lastTimestamp": null, "involvedObject": {}, "metadata": {},
            "reportingComponent": "", "reportingInstance": "", "source": {}});
        assert_eq!(filled(event), expected);
        let set = filled(json!({"apiVersion": "apps/v1", "kind": "ReplicaSet"}));
        let template = json!({"metadata": {}, "spec": {"containers": null}});
        assert_eq!(set["spec"], json!({"selector": null, "template": template}));
        assert_eq!(set["status"], json!({"replicas": 0}));
        let custom = json!({"apiVersion": "a.b/v1", "kind": "Event"});
        assert_eq!(filled(custom.clone()), custom);
    }

    #[test]
    fn a_complete_object_of_any_kind_lacks_nothing() {
        for root in crate::schema::roots() {
            let text = to_text(&json!({"apiVersion": root.api_version(), "kind": root.kind}));
            serde_json::from_slice::<Value>(&text).unwrap();
            assert_eq!(complete(&text), None, "{}", root.kind);
        }
    }

    #[test]
    fn only_the_times_of_a_status_are_stored() {
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        let usual = pod(&json!({"name": "c", "resources": {}}), &status);
        let stored = for_store(&codec::encode(&usual));
        assert!(is_marked(&stored));
        let mut decoded: Value = serde_json::from_slice(&stored).unwrap();
        assert_eq!(decoded, filled(usual.clone()));
        let condition = &decoded["status"]["conditions"][0];
        assert_eq!(condition.get("lastProbeTime"), Some(&Value::Null));
        undo_for_store(&mut decoded);
        assert_eq!(decoded, usual);
        // As an earlier release writes a status.
        let range = codec::locate(&stored, &["status"]).unwrap();
        assert!(complete(&codec::replace(&stored, range, &status)).is_some());

        let other = codec::encode(&pod(&json!({"name": "c"}), &status));
        assert_eq!(for_store(&other), other);
    }

    #[test]
    fn a_zero_is_no_change_but_a_value_is() {
        let with = |reference: Value| {
            let variable = json!({"name": "A", "valueFrom": {"resourceFieldRef": reference}});
            pod(&json!({"name": "c", "env": [variable]}), &json!({}))
        };
        let without = with(json!({"resource": "limits.cpu"}));
        let divided = |divisor| with(json!({"resource": "limits.cpu", "divisor": divisor}));
        for (mut new, stored, expected) in [
            (filled(without.clone()), &without, &without),
            (without.clone(), &divided("0"), &divided("0")),
            (without.clone(), &divided("1m"), &without),
            (divided("1m"), &without, &divided("1m")),
        ] {
            keep_stored_form(&mut new, stored);
            assert_eq!(new, *expected);
        }
    }

    proptest! {
        #[test]
        fn no_text_causes_a_panic(rest in r#"("spec"|"containers"|"name"|[\[\]{}:,"\\1 ]){0,30}"#) {
            let text = format!(r#"{{"apiVersion":"v1","kind":"Pod",{rest}"#);
            let completed = complete(text.as_bytes());
            prop_assert!(completed.is_none_or(|it| it.len() > text.len()));
        }
    }
}
