//! The paths and operations of a kind in an OpenAPI v3 document, with the names (`operationId`) that Kubernetes gives
//! them. A [`Served`] describes one kind that the API serves.
//!
//! Client generators read every operation. `kubectl apply` and `kubectl create` only look for a PATCH operation that
//! has the right group, version and kind, and the parameter `fieldValidation`.

use serde_json::{Map, Value, json};

use super::{Served, component_name, reference};
use crate::kinds::info::Subresource;

const JSON: &str = "application/json";
const STATUS_TYPE: &str = "apimachinery.pkg.apis.meta.v1.Status";
const DELETE_OPTIONS_TYPE: &str = "apimachinery.pkg.apis.meta.v1.DeleteOptions";

// The names of the query parameters, for each type of operation.
const WRITE_PARAMS: &[&str] = &["dryRun", "fieldManager", "fieldValidation"];
const DELETE_PARAMS: &[&str] = &["dryRun", "gracePeriodSeconds", "propagationPolicy"];
const SELECTOR_PARAMS: &[&str] = &["fieldSelector", "labelSelector"];
const LIST_PARAMS: &[&str] = &[
    "allowWatchBookmarks",
    "continue",
    "limit",
    "resourceVersion",
    "resourceVersionMatch",
    "sendInitialEvents",
    "timeoutSeconds",
    "watch",
];
const LOG_PARAMS: &[&str] = &[
    "container",
    "follow",
    "limitBytes",
    "previous",
    "sinceSeconds",
    "tailLines",
    "timestamps",
];
const EXEC_AND_ATTACH_PARAMS: &[&str] = &["container", "stderr", "stdin", "stdout", "tty"];

/// Describes the OpenAPI operation for one API verb, such as `list`.
struct Verb {
    name: &'static str,
    /// The HTTP method, in lower case.
    method: &'static str,
    /// Its `x-kubernetes-action`.
    action: &'static str,
    /// The first word of its `operationId`.
    id_prefix: &'static str,
    /// The names of its query parameters. They are given as several lists, so that verbs can share a list.
    query: &'static [&'static [&'static str]],
}

const fn verb(
    [name, method, action, id_prefix]: [&'static str; 4],
    query: &'static [&'static [&'static str]],
) -> Verb {
    Verb {
        name,
        method,
        action,
        id_prefix,
        query,
    }
}

// The four strings of each verb are its name, its HTTP method, its action and the prefix of its `operationId`.
const CREATE: Verb = verb(["create", "post", "post", "create"], &[WRITE_PARAMS]);
const COLLECTION_VERBS: [Verb; 3] = [
    verb(
        ["list", "get", "list", "list"],
        &[SELECTOR_PARAMS, LIST_PARAMS],
    ),
    CREATE,
    verb(
        ["deletecollection", "delete", "deletecollection", "delete"],
        &[SELECTOR_PARAMS, DELETE_PARAMS],
    ),
];
const OBJECT_VERBS: [Verb; 4] = [
    verb(["get", "get", "get", "read"], &[]),
    verb(["update", "put", "put", "replace"], &[WRITE_PARAMS]),
    verb(
        ["patch", "patch", "patch", "patch"],
        &[WRITE_PARAMS, &["force"]],
    ),
    verb(["delete", "delete", "delete", "delete"], &[DELETE_PARAMS]),
];

/// All paths of a kind that have operations.
pub(super) fn paths_of(kind: &Served<'_>) -> Vec<(String, Value)> {
    let collection_path = kind.collection_path();
    let scope = if kind.namespaced { "Namespaced" } else { "" };
    let id_suffix = format!("{scope}{}", kind.kind);
    let operations = |verbs: &[Verb], id_suffix: &str| -> Map<String, Value> {
        let verbs = verbs.iter().filter(|verb| kind.verbs.contains(&verb.name));
        let operations =
            verbs.map(|verb| (verb.method.into(), operation(kind, kind, verb, id_suffix)));
        operations.collect()
    };
    let object_path = format!("{collection_path}/{{name}}");
    let mut paths = vec![
        (collection_path, operations(&COLLECTION_VERBS, &id_suffix)),
        (object_path.clone(), operations(&OBJECT_VERBS, &id_suffix)),
    ];
    if kind.namespaced {
        let id_suffix = format!("{}ForAllNamespaces", kind.kind);
        let path = format!("/{}/{}", kind.root_path(), kind.plural);
        let list_verb = &COLLECTION_VERBS[..1];
        paths.push((path, operations(list_verb, &id_suffix)));
    }
    for subresource in kind.subresources {
        let id_suffix = format!("{id_suffix}{}", capitalize(subresource.name));
        let path = format!("{object_path}/{}", subresource.name);
        paths.push((path, subresource_operations(kind, subresource, &id_suffix)));
    }
    paths.retain(|(_, operations)| !operations.is_empty());
    let with_path_parameters = |(path, mut item): (String, Map<String, Value>)| {
        let names = ["name", "namespace"].into_iter();
        let names = names.filter(|name| path.contains(&format!("{{{name}}}")));
        item.insert("parameters".into(), names.map(path_parameter).collect());
        (path, item.into())
    };
    paths.into_iter().map(with_path_parameters).collect()
}

fn subresource_operations(
    kind: &Served<'_>,
    subresource: &Subresource,
    id_suffix: &str,
) -> Map<String, Value> {
    let body_kind = kind.subresource_kind(subresource);
    // These subresources return text or a stream, not an object.
    let stream_params: Option<&[&[&str]]> = match subresource.name {
        "log" => Some(&[LOG_PARAMS]),
        "attach" => Some(&[EXEC_AND_ATTACH_PARAMS]),
        "exec" => Some(&[EXEC_AND_ATTACH_PARAMS, &["command"]]),
        "portforward" => Some(&[&["ports"]]),
        "proxy" => Some(&[]),
        _ => None,
    };
    let verbs = OBJECT_VERBS.iter().chain([&CREATE]);
    let verbs = verbs.filter(|verb| subresource.verbs.contains(&verb.name));
    let build_operation = |verb: &Verb| {
        let Some(query) = stream_params else {
            return operation(kind, &body_kind, verb, id_suffix);
        };
        let (action, id) = if subresource.name == "log" {
            (verb.action, operation_id(verb.id_prefix, kind, id_suffix))
        } else {
            let id_suffix = format!("{}{id_suffix}", capitalize(verb.method));
            ("connect", operation_id("connect", kind, &id_suffix))
        };
        let content = json!({"*/*": {"schema": {"type": "string"}}});
        json!({
            "operationId": id,
            "parameters": query_parameters(query),
            "responses": {"200": {"description": "OK", "content": content}, "default": error_response()},
            "x-kubernetes-action": action,
            "x-kubernetes-group-version-kind": body_kind.group_version_kind(),
        })
    };
    verbs
        .map(|verb| (verb.method.into(), build_operation(verb)))
        .collect()
}

/// Builds an operation on a path of `path_kind`. The operation accepts and returns objects of `kind`. The two kinds
/// differ for some subresources: for `deployments/scale`, they are Deployment and Scale.
fn operation(path_kind: &Served<'_>, kind: &Served<'_>, verb: &Verb, id_suffix: &str) -> Value {
    let object = reference(&kind.schema_name());
    let status = || reference(&component_name(STATUS_TYPE));
    let response_schema = match verb.name {
        "list" => reference(&format!("{}List", kind.schema_name())),
        "deletecollection" => status(),
        // DELETE returns the object if its deletion is still in progress, and a Status if the object is gone.
        "delete" => json!({"type": "object", "anyOf": [object, status()]}),
        "create" if matches!(kind.kind, "Binding" | "Eviction") => status(),
        _ => object.clone(),
    };
    let content = json!({JSON: {"schema": response_schema}});
    let mut responses =
        json!({"200": {"description": "OK", "content": content}, "default": error_response()});
    if matches!(verb.name, "create" | "update" | "patch") {
        responses["201"] = json!({"description": "Created", "content": content});
    }
    let id_suffix = match verb.name {
        "deletecollection" => format!("Collection{id_suffix}"),
        _ => id_suffix.to_owned(),
    };
    let mut operation = json!({
        "operationId": operation_id(verb.id_prefix, path_kind, &id_suffix),
        "parameters": query_parameters(verb.query),
        "responses": responses,
        "x-kubernetes-action": verb.action,
        "x-kubernetes-group-version-kind": kind.group_version_kind(),
    });
    let request_content = match verb.method {
        "post" | "put" => json!({JSON: {"schema": object}}),
        "delete" => json!({JSON: {"schema": reference(&component_name(DELETE_OPTIONS_TYPE))}}),
        "patch" => patch_content_types(path_kind),
        _ => return operation,
    };
    operation["requestBody"] =
        json!({"content": request_content, "required": verb.method != "delete"});
    operation
}

fn patch_content_types(kind: &Served<'_>) -> Value {
    let object = json!({"schema": {"type": "object"}});
    let mut content = json!({
        "application/json-patch+json": {"schema": {"type": "array", "items": {"type": "object"}}},
        "application/merge-patch+json": object,
        "application/apply-patch+yaml": object,
    });
    // kubectl sends a strategic merge patch whenever that content type is listed. Only built-in types support it.
    if kind.built_in_type().is_some() {
        content["application/strategic-merge-patch+json"] = object;
    }
    content
}

fn error_response() -> Value {
    let content = json!({JSON: {"schema": reference(&component_name(STATUS_TYPE))}});
    json!({"description": "Why the request failed", "content": content})
}

/// Builds an `operationId`, for example `readAppsV1NamespacedDeployment`.
fn operation_id(id_prefix: &str, kind: &Served<'_>, id_suffix: &str) -> String {
    let group = match kind.group {
        "" => "core",
        group => group.strip_suffix(".k8s.io").unwrap_or(group),
    };
    let group: String = group.split(['.', '-']).map(capitalize).collect();
    format!("{id_prefix}{group}{}{id_suffix}", capitalize(kind.version))
}

fn capitalize(word: &str) -> String {
    let mut letters = word.chars();
    let first = letters.next().map(|first| first.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}

fn query_parameters(name_lists: &[&[&str]]) -> Value {
    let parameter = |name: &&str| {
        let ty = match *name {
            "allowWatchBookmarks"
            | "follow"
            | "force"
            | "previous"
            | "sendInitialEvents"
            | "stderr"
            | "stdin"
            | "stdout"
            | "timestamps"
            | "tty"
            | "watch" => "boolean",
            "gracePeriodSeconds" | "limit" | "limitBytes" | "ports" | "sinceSeconds"
            | "tailLines" | "timeoutSeconds" => "integer",
            _ => "string",
        };
        json!({"name": name, "in": "query", "schema": {"type": ty, "uniqueItems": true}})
    };
    name_lists
        .iter()
        .copied()
        .flatten()
        .map(parameter)
        .collect()
}

fn path_parameter(name: &str) -> Value {
    json!({"name": name, "in": "path", "required": true, "schema": {"type": "string", "uniqueItems": true}})
}
