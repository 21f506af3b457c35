//! Kubernetes' descriptions of the fields of built-in kinds, for `kubectl explain`.
//!
//! `kubernetes/resource/schema/generate.py --descriptions` writes the descriptions to a compressed text file. The file is unpacked
//! whenever an OpenAPI document is built, which happens once for each group and version.

use std::io::Read;
use std::sync::LazyLock;

use flate2::read::ZlibDecoder;
use serde_json::Value;

/// The compressed text has one line for each type, followed by one line for each of its fields. A field's line starts
/// with a space. Each line has a name, a tab, and the description as a JSON string.
static COMPRESSED_DESCRIPTIONS: &[u8] = include_bytes!("descriptions.zz");

/// The lines for the types that the documents of custom resources have too, such as `ObjectMeta`.
static COMMON_DESCRIPTIONS: LazyLock<String> = LazyLock::new(|| {
    let (text, mut is_common) = (unpack(), false);
    let lines = text.split_inclusive('\n').filter(|line| {
        if !line.starts_with(' ') {
            is_common = line.starts_with("apimachinery.");
        }
        is_common
    });
    lines.collect()
});

/// Adds the descriptions to the schemas of an OpenAPI v3 document.
pub(crate) fn add(document: &mut Value) {
    add_from(&unpack(), document);
    add_from(include_str!("own_descriptions.txt"), document);
}

/// Like [`add`], but quicker, for a document of custom resources.
pub(crate) fn add_common(document: &mut Value) {
    add_from(&COMMON_DESCRIPTIONS, document);
}

fn unpack() -> String {
    let mut text = String::new();
    let unpacked = ZlibDecoder::new(COMPRESSED_DESCRIPTIONS).read_to_string(&mut text);
    unpacked.expect("the embedded descriptions are valid zlib, which a test checks");
    text
}

fn add_from(text: &str, document: &mut Value) {
    let mut type_name = "";
    for line in text.lines() {
        let Some((name, description)) = line.split_once('\t') else {
            continue;
        };
        let field = name.strip_prefix(' ');
        if field.is_none() {
            type_name = name;
        }
        let schema = document["components"]["schemas"].get_mut(format!("io.k8s.{type_name}"));
        let schema = match (schema, field) {
            (Some(schema), Some(field)) => schema["properties"].get_mut(field),
            (schema, _) => schema,
        };
        if let Some(Value::Object(schema)) = schema
            && let Ok(Value::String(description)) = serde_json::from_str(description)
        {
            // Kagero stores some kinds without acting on them. Their schemas already have a note about this, and the
            // description is added after the note.
            let full_text = match schema.get("description").and_then(Value::as_str) {
                Some(note) => format!("{note}\n\n{description}"),
                None => description,
            };
            schema.insert("description".into(), full_text.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use kagero_resource::schema;

    use super::*;
    use crate::catalog::documents;

    #[test]
    fn every_field_is_described() {
        let (mut field_count, mut undescribed) = (0, Vec::new());
        for root in schema::roots() {
            let path = match root.group {
                "" => format!("api/{}", root.version),
                group => format!("apis/{group}/{}", root.version),
            };
            let Some(document) = documents::build(&path) else {
                continue; // Some kinds, such as webhook reviews, have no API path and no document.
            };
            let document: Value = serde_json::from_slice(&document).unwrap();
            let schema =
                &document["components"]["schemas"][format!("io.k8s.{}", root.id.get().name)];
            for (name, field) in schema["properties"].as_object().into_iter().flatten() {
                let description = field["description"].as_str().unwrap_or_default();
                if description.is_empty() {
                    undescribed.push(format!("{}.{name}", root.kind));
                }
                field_count += 1;
            }
        }
        assert!(field_count > 200, "{field_count}");
        assert_eq!(
            undescribed,
            ["CertificateSigningRequest.metadata"],
            "only fields that Kubernetes leaves undescribed may lack a description"
        );
    }
}
