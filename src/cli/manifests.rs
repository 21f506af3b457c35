//! `--manifests DIR`: reads the Kubernetes objects that the leader creates after a cluster has formed.
//!
//! All files are parsed when the node starts. So a typing error is found at once. Otherwise it might stay hidden until
//! the cluster has to form again after a disaster. Only YAML and JSON files are read. Subfolders are ignored.

use std::fs;
use std::path::Path;

use anyhow::{Context, bail};
use kagero_actors::leader::manifests::Manifest;
use kagero_client::output::print_stderr;
use kagero_client::text_file;
use kagero_resource::schema::document::yaml::{self, Scalars};
use kagero_resource::schema::{self, Leaf, Shape, Type};
use serde_json::Value;

/// The maximum total size of all files. The limit is low because each object becomes an entry of the Raft log.
const TOTAL_BYTES_MAX: u64 = 16 << 20;

/// Reads the objects of all files in `directory`, in the order of the files' names.
pub fn read(directory: &Path) -> anyhow::Result<Vec<Manifest>> {
    let path_text = directory.display();
    let entries = fs::read_dir(directory).with_context(|| format!("--manifests {path_text}"))?;
    let mut files = Vec::new();
    for entry in entries {
        let path = entry
            .with_context(|| format!("--manifests {path_text}"))?
            .path();
        let suffix = path.extension().and_then(|suffix| suffix.to_str());
        if matches!(suffix, Some("yaml" | "yml" | "json")) && path.is_file() {
            files.push(path);
        }
    }
    files.sort();
    let (mut manifests, mut total_bytes) = (Vec::new(), 0);
    for path in files {
        let flag_and_path = || format!("--manifests {}", path.display());
        total_bytes += path.metadata().with_context(flag_and_path)?.len();
        if total_bytes > TOTAL_BYTES_MAX {
            bail!("--manifests {path_text}: more than {TOTAL_BYTES_MAX} bytes in all");
        }
        let text = text_file::read(&path).with_context(flag_and_path)?;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        manifests.extend(parse(&name, &text).with_context(flag_and_path)?);
    }
    Ok(manifests)
}

/// Parses the objects of one file. An object of kind `List` is replaced by its items.
fn parse(file_name: &str, text: &str) -> anyhow::Result<Vec<Manifest>> {
    let mut manifests = Vec::new();
    let documents = yaml::documents(text, Scalars::Typed).into_iter();
    for (index, (document, as_text)) in documents
        .zip(yaml::documents(text, Scalars::Text))
        .enumerate()
    {
        let origin = format!("{file_name}, document {}", index + 1);
        let document_label = || format!("document {}", index + 1);
        let document = document.with_context(document_label)?;
        for duplicate in &document.duplicate_lines {
            print_stderr(format_args!(
                "warning: --manifests {file_name}: {duplicate}; the last one counts"
            ));
        }
        let mut value = document.value;
        keep_texts(&mut value, &as_text.with_context(document_label)?.value);
        let objects = match (&value["kind"], &value["items"]) {
            // An empty document, for example between two `---` lines.
            _ if value.is_null() => Vec::new(),
            (Value::String(kind), Value::Array(items)) if kind == "List" => items.clone(),
            _ => vec![value],
        };
        for object in objects {
            manifests.push(Manifest::new(origin.clone(), object).with_context(document_label)?);
        }
    }
    Ok(manifests)
}

/// Gives each field that needs text the text that was written, such as `1.10` or `no`. kubectl would send a number or a
/// boolean and show the API's refusal, but nobody watches when a cluster forms. `as_text` is the same document, with
/// text for each value.
fn keep_texts(object: &mut Value, as_text: &Value) {
    let name = |key| as_text[key].as_str().unwrap_or_default();
    if name("kind") == "List" {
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

    /// Writes `files` (name and content) to a directory and reads it. Returns the origin of each manifest: its file
    /// name and document number.
    fn read_files(files: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in files {
            fs::write(directory.path().join(name), text).unwrap();
        }
        let manifests = read(directory.path()).map_err(|error| format!("{error:#}"))?;
        Ok(manifests
            .into_iter()
            .map(|manifest| manifest.origin)
            .collect())
    }

    const NAMESPACE_YAML: &str = "apiVersion: v1\nkind: Namespace\nmetadata: {name: a}\n";

    #[test]
    fn manifests_are_ordered_by_file_name_then_by_document() {
        let two_objects = format!("---\n{NAMESPACE_YAML}---\n# nothing\n---\n{NAMESPACE_YAML}");
        let list = r#"{"apiVersion":"v1","kind":"List","items":[
            {"apiVersion":"v1","kind":"Namespace","metadata":{"name":"b"}},
            {"apiVersion":"v1","kind":"Secret","metadata":{"name":"c"}}]}"#;
        let files = [
            ("b.yaml", two_objects.as_str()),
            ("a.json", list),
            ("c.txt", "{"),
            ("d.yml", ""),
        ];
        let origins = read_files(&files).unwrap();
        let expected = [
            "a.json, document 1",
            "a.json, document 1",
            "b.yaml, document 1",
            "b.yaml, document 3",
        ];
        assert_eq!(origins, expected);
    }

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

    #[test]
    fn the_error_for_an_invalid_manifest_names_its_file_and_document() {
        let as_second_document = |text: &str| format!("{NAMESPACE_YAML}---\n{text}");
        for (text, reason) in [
            ("a: [", "document 2"),
            ("kind: Pod\nmetadata: {name: a}\n", "apiVersion is missing"),
            ("apiVersion: v1\nkind: Pod\n", "metadata.name is missing"),
            ("just words\n", "apiVersion is missing"),
            (
                "apiVersion: example.com/v1\nkind: Gadget\nmetadata: {name: a}\n",
                "Gadget of example.com/v1 is not served",
            ),
        ] {
            let error = read_files(&[("web.yaml", &as_second_document(text))]).unwrap_err();
            for part in ["--manifests", "web.yaml", "document 2", reason] {
                assert!(error.contains(part), "{part} is missing in: {error}");
            }
        }
        let error = format!("{:#}", read(Path::new("/nowhere")).unwrap_err());
        assert!(error.contains("--manifests /nowhere"), "{error}");
    }
}
