//! Decodes a request body into an object of a known type: sets apiVersion and kind, checks the fields, and normalises
//! them.
//!
//! The result is the same as after Kubernetes' typed decoding. It has no nulls, unknown fields, managedFields or
//! redundant zero values. Quantities are strings, times are in UTC, and base64 texts are on one line.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::super::custom::{self, wrong_types};
use super::super::kinds::registry::KindInfo;
use super::super::request::Status;
use super::super::schema;
use super::super::schema::json::{min_encoded_bytes, non_empty_str, remove};
use super::super::schema::normalize::{normalize_fields, normalize_metadata};
use super::super::schema::prune::prune;
use super::super::schema::strict::{self, Problem, ProblemKind};
use super::super::validate::{self, Causes};
use super::Context;

/// A decoded object, and the warnings for the client.
pub(super) struct Decoded {
    pub object: Value,
    pub warnings: Vec<String>,
    pub managed_fields: ManagedFieldsSource,
}

/// The source of `metadata.managedFields` after the write.
#[derive(Default)]
pub(super) enum ManagedFieldsSource {
    /// The client did not send the field.
    #[default]
    Absent,
    /// The client sent this list, either unchanged or modified.
    Sent(Value),
    /// The request is a server-side apply, which has computed this list.
    Applied(Value),
}

/// The type that a body must have.
pub(super) struct ExpectedType<'a> {
    pub api_version: &'a str,
    pub kind: &'a str,
}

impl Context<'_> {
    /// Decodes a body of the request's own kind.
    pub(super) fn decode(&self, body: Value) -> Result<Decoded, Status> {
        self.decode_with_validation(body, &self.request.options.field_validation)
    }

    /// Decodes an object that was changed on the server, by a webhook or by server-side apply. Unknown fields cause no
    /// warning for the client.
    pub(super) fn decode_patched(&self, body: Value) -> Result<Value, Status> {
        Ok(self.decode_with_validation(body, "Ignore")?.object)
    }

    fn decode_with_validation(
        &self,
        body: Value,
        field_validation: &str,
    ) -> Result<Decoded, Status> {
        let api_version = self.kind.api_version();
        let expected_type = ExpectedType {
            api_version: &api_version,
            kind: self.kind.kind,
        };
        let mut decoded = match self.kind.rules.custom {
            Some(resource) => decode_custom(body, resource, &expected_type, field_validation)?,
            None => decode(body, &expected_type, field_validation)?,
        };
        // The size is checked before validation, because an object that is too large cannot be stored anyway. The
        // control plane may make an object `STATUS_RESERVE_BYTES` larger when it writes the status. A client may send
        // such an object back, so the limit includes these bytes.
        let bytes_max = super::OBJECT_BYTES_MAX + super::STATUS_RESERVE_BYTES;
        super::check_size(min_encoded_bytes(&decoded.object), bytes_max)?;
        self.refuse_long_lists(&decoded.object)?;
        let find = |object: &Value| match self.kind.rules.custom {
            Some(resource) => wrong_types::in_embedded_metadata(object, resource.schema()),
            None if self.kind.built_in_kind() == "CustomResourceDefinition" => {
                wrong_types::in_definition(object)
            }
            None => None,
        };
        if let Some(why) = self.first_wrong_type(&decoded.object, find)? {
            return Err(undecodable(&expected_type, &why));
        }
        let warning = drop_repeated_owners(&mut decoded.object["metadata"]);
        decoded.warnings.extend(warning);
        Ok(decoded)
    }

    /// What `find` says of a client's object. If the stored object has a wrong type too, it is left to the validation,
    /// which refuses only new ones.
    fn first_wrong_type(
        &self,
        object: &Value,
        find: impl Fn(&Value) -> Option<String>,
    ) -> Result<Option<String>, Status> {
        let Some(why) = find(object).filter(|_| !self.request.is_internal()) else {
            return Ok(None);
        };
        let exists = |name: &str| {
            self.view
                .get(&self.kind.key(self.namespace(), name))
                .is_some()
        };
        let is_known = self.request.name.as_deref().is_some_and(exists)
            && find(&self.load_stored()?.object).is_some();
        Ok((!is_known).then_some(why))
    }

    /// Refuses a client's object with too long a list before defaults are added. The validation would refuse it too,
    /// but 49,000 empty containers take seconds to get there.
    fn refuse_long_lists(&self, object: &Value) -> Result<(), Status> {
        let mut causes = Causes::default();
        // The other subresources accept what is already stored, and Kagero's own writes may have exceeded the limit.
        let sets_lists = matches!(
            self.request.subresource.as_deref(),
            None | Some("ephemeralcontainers")
        );
        if sets_lists && self.kind.rules.custom.is_none() && !self.request.is_internal() {
            validate::check_lengths(object, &mut causes);
        }
        if causes.is_empty() {
            return Ok(());
        }
        let field = |name: &str| non_empty_str(&object["metadata"][name]);
        let name = field("name").or(field("generateName")).unwrap_or_default();
        Err(Status::invalid(self.kind, name, &causes))
    }

    /// Checks a configuration for server-side apply, and returns it unchanged. Unknown fields are always an error,
    /// regardless of `fieldValidation`, because no field manager could own them.
    pub(super) fn check_apply_config(&self, body: &Value) -> Result<Value, Status> {
        let api_version = self.kind.api_version();
        let expected_type = ExpectedType {
            api_version: &api_version,
            kind: self.kind.kind,
        };
        let config = with_type(body.clone(), &expected_type)?;
        super::check_size(min_encoded_bytes(&config), super::OBJECT_BYTES_MAX)?;
        let problems = match self.kind.rules.custom {
            Some(resource) => {
                let find = |it: &Value| wrong_types::in_configuration(it, resource.schema());
                if let Some(why) = self.first_wrong_type(&config, find)? {
                    return Err(schema_mismatch(self, &why));
                }
                let mut object = config.clone();
                let mut problems = normalize_metadata(&mut object["metadata"]);
                problems.extend(unknown_field_problems(resource.prune(&mut object)));
                problems
            }
            None => schema::root(expected_type.api_version, expected_type.kind)
                .map_or_default(|ty| strict::check(&config, ty)),
        };
        let field_validation = match &*self.request.options.field_validation {
            "Ignore" | "Strict" => "Warn",
            other => other,
        };
        let warnings = apply_field_validation(problems, &expected_type, field_validation)?;
        // Turn the warnings into an error. A warning has the path of the unknown field in double quotes.
        let paths = warnings.iter().filter_map(|text| text.split('"').nth(1));
        let errors: Vec<_> = paths
            .map(|path| format!(".{path}: field not declared in schema"))
            .collect();
        let why = match errors.as_slice() {
            [] => return Ok(config),
            [single] => single.clone(),
            several => format!("errors:\n  {}", several.join("\n  ")),
        };
        Err(schema_mismatch(self, &why))
    }

    /// Checks that the object's name and namespace match the URL path. A missing name or namespace is taken from the path.
    pub(super) fn check_or_fill_name(&self, object: &mut Value) -> Result<(), Status> {
        let metadata = &mut object["metadata"];
        let name = self.name()?;
        match non_empty_str(&metadata["name"]) {
            None => metadata["name"] = name.into(),
            Some(in_body) if in_body == name => {}
            Some(in_body) => {
                return Err(Status::bad_request(format!(
                    "the name of the object ({in_body}) does not match the name on the URL ({name})"
                )));
            }
        }
        self.check_or_fill_namespace(object)
    }

    /// Checks that the object's namespace matches the URL path. A missing namespace is taken from the path. If the path
    /// has no namespace, the object's namespace is removed.
    pub(super) fn check_or_fill_namespace(&self, object: &mut Value) -> Result<(), Status> {
        let metadata = &mut object["metadata"];
        let in_body = non_empty_str(&metadata["namespace"]);
        match (self.namespace(), in_body) {
            (None, _) => remove(metadata, "namespace"),
            (Some(namespace), Some(in_body)) if in_body != namespace => {
                return Err(Status::bad_request(
                    "the namespace of the provided object does not match the namespace sent on the request",
                ));
            }
            (Some(namespace), _) => metadata["namespace"] = namespace.into(),
        }
        Ok(())
    }
}

/// Removes owner references that equal an earlier one. Returns a warning if there were any.
fn drop_repeated_owners(metadata: &mut Value) -> Option<String> {
    let owners = metadata.get_mut("ownerReferences")?.as_array_mut()?;
    let (count, mut seen) = (owners.len(), BTreeSet::new());
    owners.retain(|owner| count == 1 || seen.insert(owner.to_string()));
    (owners.len() < count)
        .then(|| "metadata.ownerReferences: repeated entries were dropped".to_owned())
}

/// Checks or sets a body's `apiVersion` and `kind`.
fn with_type(mut object: Value, expected_type: &ExpectedType<'_>) -> Result<Value, Status> {
    let Some(members) = object.as_object_mut() else {
        let message = "the object provided is unrecognized: the body must be a JSON object";
        return Err(Status::bad_request(message));
    };
    set_or_check_type_field(
        members,
        "apiVersion",
        expected_type.api_version,
        expected_type,
    )?;
    set_or_check_type_field(members, "kind", expected_type.kind, expected_type)?;
    Ok(object)
}

/// Decodes an object of a custom resource. Its metadata is checked against the built-in schema, and the rest against
/// the schema in the CustomResourceDefinition.
fn decode_custom(
    body: Value,
    resource: &custom::Resource,
    expected_type: &ExpectedType<'_>,
    field_validation: &str,
) -> Result<Decoded, Status> {
    let mut object = with_type(body, expected_type)?;
    let managed_fields = sent_managed_fields(&object);
    let mut problems = normalize_metadata(&mut object["metadata"]);
    let unknown_field_messages = resource.normalize(&mut object);
    problems.extend(unknown_field_problems(
        unknown_field_messages.map_err(|exceeded| Status::too_large(exceeded.to_string()))?,
    ));
    let warnings = apply_field_validation(problems, expected_type, field_validation)?;
    Ok(Decoded {
        object,
        warnings,
        managed_fields,
    })
}

/// Converts the messages about a custom object's unknown fields to problems.
fn unknown_field_problems(messages: Vec<String>) -> impl Iterator<Item = Problem> {
    messages.into_iter().map(|message| Problem {
        path: String::new(),
        message,
        kind: ProblemKind::Unknown,
    })
}

/// The `managedFields` that a client sent.
fn sent_managed_fields(object: &Value) -> ManagedFieldsSource {
    match &object["metadata"]["managedFields"] {
        Value::Null => ManagedFieldsSource::Absent,
        fields => ManagedFieldsSource::Sent(fields.clone()),
    }
}

/// Decodes a body of a built-in kind. `field_validation` is the query parameter `fieldValidation`.
pub(super) fn decode(
    body: Value,
    expected_type: &ExpectedType<'_>,
    field_validation: &str,
) -> Result<Decoded, Status> {
    let mut object = with_type(body, expected_type)?;
    let mut warnings = Vec::new();
    if let Some(ty) = schema::root(expected_type.api_version, expected_type.kind) {
        warnings =
            apply_field_validation(strict::check(&object, ty), expected_type, field_validation)?;
        normalize_fields(&mut object, ty);
        prune(&mut object, ty);
    }
    if object["metadata"].is_null() {
        object["metadata"] = json!({});
    }
    let managed_fields = sent_managed_fields(&object);
    let metadata = &mut object["metadata"];
    remove(metadata, "managedFields");
    remove(metadata, "selfLink");
    Ok(Decoded {
        object,
        warnings,
        managed_fields,
    })
}

/// Sets `apiVersion` or `kind` if absent; otherwise checks that it is as expected.
fn set_or_check_type_field(
    members: &mut Map<String, Value>,
    field: &str,
    expected: &str,
    expected_type: &ExpectedType<'_>,
) -> Result<(), Status> {
    match members.get(field) {
        Some(Value::String(text)) if text == expected => Ok(()),
        Some(Value::String(text)) if !text.is_empty() => Err(Status::bad_request(format!(
            "{field} {text:?} in the data does not match the expected {}, {}",
            expected_type.api_version, expected_type.kind
        ))),
        None | Some(Value::Null | Value::String(_)) => {
            members.insert(field.to_owned(), expected.into());
            Ok(())
        }
        Some(other) => Err(Status::bad_request(format!(
            "{field} must be a string, not {other}"
        ))),
    }
}

/// Handles unknown fields as the client chose with `fieldValidation`: `Strict` gives an error, `Ignore` gives nothing,
/// and the default, `Warn`, gives warnings. Returns the warnings. A value of the wrong type is always an error.
fn apply_field_validation(
    problems: Vec<Problem>,
    expected_type: &ExpectedType<'_>,
    field_validation: &str,
) -> Result<Vec<String>, Status> {
    if !matches!(field_validation, "" | "Ignore" | "Warn" | "Strict") {
        let mut causes = Causes::default();
        causes.not_supported(
            "fieldValidation",
            &json!(field_validation),
            &["Ignore", "Strict", "Warn"],
        );
        return Err(Status::invalid_as(
            "meta.k8s.io",
            "CreateOptions",
            "",
            &causes,
        ));
    }
    let refuse = |why: &str| Err(undecodable(expected_type, why));
    if let Some(type_problem) = problems
        .iter()
        .find(|problem| problem.kind == ProblemKind::WrongType)
    {
        return refuse(&type_problem.message);
    }
    let unknown_field_messages: Vec<String> = problems
        .into_iter()
        .map(|problem| problem.message)
        .collect();
    match field_validation {
        "Strict" if !unknown_field_messages.is_empty() => refuse(&format!(
            "strict decoding error: {}",
            unknown_field_messages.join(", ")
        )),
        "Ignore" => Ok(Vec::new()),
        _ => Ok(unknown_field_messages),
    }
}

fn undecodable(expected_type: &ExpectedType<'_>, why: &str) -> Status {
    let ExpectedType { api_version, kind } = expected_type;
    let version = api_version.rsplit('/').next().unwrap_or_default();
    Status::bad_request(format!(
        "{kind} in version {version:?} cannot be handled as a {kind}: {why}"
    ))
}

/// The HTTP status of a failed patch.
impl From<super::super::patch::PatchError> for Status {
    fn from(error: super::super::patch::PatchError) -> Self {
        let reason = match error.code() {
            413 => "RequestEntityTooLarge",
            415 => "UnsupportedMediaType",
            422 => "Invalid",
            _ => "BadRequest",
        };
        Self::new(error.code(), reason, error.to_string())
    }
}

/// The resourceVersion in a client's object. Returns `None` if it is missing or "0".
pub(super) fn sent_resource_version<'a>(
    kind: &KindInfo<'_>,
    name: &str,
    object: &'a Value,
) -> Result<Option<&'a str>, Status> {
    let text = match non_empty_str(&object["metadata"]["resourceVersion"]) {
        None | Some("0") => return Ok(None),
        Some(text) => text,
    };
    if text.parse::<u64>().is_err() {
        let mut causes = Causes::default();
        causes.invalid(
            "metadata.resourceVersion",
            &json!(text),
            "must be a decimal number",
        );
        return Err(Status::invalid(kind, name, &causes));
    }
    Ok(Some(text))
}

/// The error (400) for a server-side apply whose configuration does not match the schema. Kubernetes uses the same
/// message, but with the code 500.
pub(super) fn schema_mismatch(ctx: &Context<'_>, why: &str) -> Status {
    let (namespace, name) = (
        ctx.namespace().unwrap_or_default(),
        ctx.name().unwrap_or_default(),
    );
    let (version, kind) = (ctx.kind.api_version(), ctx.kind.kind);
    Status::bad_request(format!(
        "failed to create typed patch object ({namespace}/{name}; {version}, Kind={kind}): {why}"
    ))
}
