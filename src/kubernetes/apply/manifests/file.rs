//! Parses one file of manifests.

use kagero_resource::schema::document::yaml::{self, Scalars};
use kagero_resource::schema::{self, Leaf, Shape, Type};
use serde_json::Value;

use crate::api::text;

/// What a file holds.
#[derive(Default)]
pub struct File {
    /// Each object, with the number of its document. A list is replaced by its items.
    pub objects: Vec<(usize, Value)>,
    /// A message for each repeated key. The last value counts.
    pub duplicate_keys: Vec<String>,
}

/// Parses YAML or JSON, and takes the memory of the result from `bytes_left`.
pub fn parse(text: &str, bytes_left: &mut usize) -> Result<File, String> {
    let (mut file, mut bytes_for_texts) = (File::default(), *bytes_left);
    let documents = yaml::documents_within(text, Scalars::Typed, bytes_left);
    let count = documents.len();
    let in_last_document = |error| format!("document {count}: {error}");
    let documents: Result<Vec<_>, _> = documents.into_iter().collect();
    let documents = (1..).zip(documents.map_err(in_last_document)?);
    let as_texts = yaml::documents_within(text, Scalars::Text, &mut bytes_for_texts);
    for ((number, document), as_text) in documents.zip(as_texts) {
        file.duplicate_keys.extend(document.duplicate_lines);
        let as_text = as_text.map_err(|error| format!("document {number}: {error}"))?;
        let mut value = document.value;
        keep_texts(&mut value, &as_text.value);
        if is_list(&value) {
            file.objects
                .extend(items_of(value).map(|item| (number, item)));
        } else if !value.is_null() {
            file.objects.push((number, value));
        }
    }
    Ok(file)
}

/// Whether it is a `List`, a `ConfigMapList` or the like.
fn is_list(value: &Value) -> bool {
    text(&value["kind"]).ends_with("List") && value["items"].is_array()
}

/// The API leaves out the version and the kind of a typed list's items.
fn items_of(mut list: Value) -> impl Iterator<Item = Value> {
    let kind = text(&list["kind"]).trim_end_matches("List").to_owned();
    let items = list["items"].as_array_mut().map(std::mem::take);
    items.into_iter().flatten().map(move |mut item| {
        if item.is_object() && item["kind"].is_null() && !kind.is_empty() {
            item["apiVersion"] = list["apiVersion"].clone();
            item["kind"] = kind.clone().into();
        }
        item
    })
}

/// Gives each field that needs text the text that was written, such as `1.10` or `no`. kubectl would send a number or a
/// boolean and show the API's refusal, but nobody watches when a cluster forms. `as_text` is the same document, with
/// text for each value.
fn keep_texts(object: &mut Value, as_text: &Value) {
    let name = |key| as_text[key].as_str().unwrap_or_default();
    if is_list(object) {
        let items = object["items"].as_array_mut().into_iter().flatten();
        items
            .enumerate()
            .for_each(|(index, item)| keep_texts(item, &as_text["items"][index]));
    } else if let Some(root) = schema::root(name("apiVersion"), name("kind")) {
        keep_texts_of_fields(object, as_text, root);
    }
}

fn keep_texts_of_fields(object: &mut Value, as_text: &Value, fields: &Type) {
    for (key, value) in object.as_object_mut().into_iter().flatten() {
        if let Some(field) = fields.field(key) {
            keep_text(value, &as_text[key], field.shape);
        }
    }
}

fn keep_text(value: &mut Value, as_text: &Value, shape: Shape) {
    match (shape, value) {
        (Shape::One(Leaf::String | Leaf::Bytes), value) => value.clone_from(as_text),
        (Shape::One(Leaf::Object(id)), value) => keep_texts_of_fields(value, as_text, id.get()),
        (Shape::List(_), Value::Array(items)) => {
            for (index, item) in items.iter_mut().enumerate() {
                keep_text(item, &as_text[index], shape.element());
            }
        }
        (Shape::Map(_) | Shape::MapOfLists(_), Value::Object(members)) => {
            for (key, member) in members {
                // After a restore the object is sent as a merge patch, in which null would remove the key.
                if member.is_null() && matches!(shape, Shape::Map(Leaf::String | Leaf::Bytes)) {
                    *member = "".into();
                    continue;
                }
                keep_text(member, &as_text[key], shape.element());
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_a_number_or_text_as_its_field_needs() {
        let pod = "{apiVersion: v1, kind: Pod, metadata: {name: 007, labels: {a: 1.10, b: }}, spec: {hostPID: yes,
            containers: [{args: [no, 0400]}], volumes: [{secret: {defaultMode: 0400}}]}}";
        let expected = serde_json::json!({"hostPID": true, "containers": [{"args": ["no", "0400"]}],
            "volumes": [{"secret": {"defaultMode": 256}}]});
        for text in [pod.to_owned(), format!("{{kind: List, items: [{pod}]}}")] {
            let read = |scalars| yaml::file(&text, scalars).unwrap().value;
            let mut value = read(Scalars::Typed);
            keep_texts(&mut value, &read(Scalars::Text));
            let object = value.pointer("/items/0").unwrap_or(&value);
            assert_eq!(
                object["metadata"],
                serde_json::json!({"name": "007", "labels": {"a": "1.10", "b": ""}})
            );
            assert_eq!(object["spec"], expected);
        }
    }
}
