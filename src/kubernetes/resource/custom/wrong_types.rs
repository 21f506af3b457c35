//! Finds the values that Kubernetes cannot decode. It refuses them before its validation, and not with 422.

use serde_json::Value;

use super::keywords::{self, Problem};
use super::structure::{Schema, Type};
use super::values::{type_mismatch, type_name};
use crate::schema::json::items;
use crate::schema::strict::{self, ProblemKind};

/// The first keyword of a wrong type in the schemas of a CustomResourceDefinition, as a message.
pub(crate) fn in_definition(definition: &Value) -> Option<String> {
    let mut first = None;
    for (index, version) in items(&definition["spec"]["versions"]).iter().enumerate() {
        let schema = &version["schema"]["openAPIV3Schema"];
        let path = format!(".spec.versions[{index}].schema.openAPIV3Schema");
        keywords::inspect(schema, path, &mut |path, problem| {
            if let Problem::WrongType(value, expected) = problem {
                first.get_or_insert_with(|| {
                    format!("{path}: expected {expected}, got {}", type_name(value))
                });
            }
        });
    }
    first
}

/// The first wrong type in the metadata of an embedded object.
pub(crate) fn in_embedded_metadata(object: &Value, schema: &Schema) -> Option<String> {
    search(object, schema, |value, schema| {
        let problems = schema
            .is_embedded_resource
            .then(|| strict::check_metadata(&value["metadata"]))?;
        let problem = problems
            .iter()
            .find(|it| it.kind == ProblemKind::WrongType)?;
        Some(format!(".{}: {}", problem.path, problem.message))
    })
}

/// The first wrong type in the configuration of a server-side apply. That knows only one type of number, and takes any
/// scalar for an integer or string.
pub(crate) fn in_configuration(config: &Value, schema: &Schema) -> Option<String> {
    search(config, schema, |value, schema| {
        let is_left_to_validation = match value {
            Value::Null => true,
            Value::Array(_) | Value::Object(_) => false,
            Value::Number(_) if schema.ty == Some(Type::Integer) => true,
            _ => schema.int_or_string,
        };
        let expected = type_mismatch(value, schema).filter(|_| !is_left_to_validation)?;
        Some(format!(": expected {expected}, got {}", type_name(value)))
    })
}

/// The first message that `check` returns for a part of `value`, after the path of that part.
fn search(
    value: &Value,
    schema: &Schema,
    check: fn(&Value, &Schema) -> Option<String>,
) -> Option<String> {
    check(value, schema).or_else(|| match value {
        Value::Object(members) => members.iter().find_map(|(name, member)| {
            let rest = search(member, schema.member(name)?, check)?;
            Some(format!(".{name}{rest}"))
        }),
        Value::Array(items) => items.iter().enumerate().find_map(|(index, item)| {
            let rest = search(item, schema.items.as_deref()?, check)?;
            Some(format!("[{index}]{rest}"))
        }),
        _ => None,
    })
}
