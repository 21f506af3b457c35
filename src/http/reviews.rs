//! Answers the reviews behind `kubectl auth whoami` and `kubectl auth can-i`: a user's identity and permissions.

use actix_web::HttpResponse;
use actix_web::http::StatusCode;
use k8s_openapi::api::authorization::v1::{
    NonResourceAttributes, ResourceAttributes, SelfSubjectAccessReviewSpec, SubjectAccessReviewSpec,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::budget::CompleteBody;
use super::call::Call;
use super::{accept, body, tokens};
use crate::resource::Status;
use crate::resource::rbac::{Access, MASTERS, Policy, Rule, Target, User};

/// Answers the POST of a review with the same object and its status.
pub(super) async fn answer(call: &Call, body: &CompleteBody) -> Result<HttpResponse, Status> {
    accept::json(call.accept())?;
    let mut held = None;
    let mut review = body::object(call, body, &mut held).await?.value;
    let kind = call.path.kind.row();
    review["apiVersion"] = kind.api_version().into();
    review["kind"] = kind.kind.into();
    review["metadata"]["creationTimestamp"] = Value::Null;
    let user = &call.identity.user;
    let policy = call.context.policy().await?;
    let spec = &review["spec"];
    review["status"] = match kind.kind {
        "SelfSubjectReview" => json!({"userInfo": tokens::user_info(user)}),
        "TokenReview" => tokens::review(&call.context, spec).await?,
        "SelfSubjectRulesReview" => {
            let namespace = spec["namespace"].as_str().unwrap_or_default();
            if namespace.is_empty() {
                return Err(Status::bad_request("no namespace on request"));
            }
            rules(&policy, user, namespace)
        }
        "SelfSubjectAccessReview" => {
            let spec: SelfSubjectAccessReviewSpec = read(spec)?;
            let paths = spec.non_resource_attributes.as_ref();
            decide(&policy, user, spec.resource_attributes.as_ref(), paths)?
        }
        _ => about_others(&policy, spec, call.path.namespace.as_deref())?,
    };
    Ok(HttpResponse::build(StatusCode::CREATED)
        .content_type("application/json")
        .body(review.to_string()))
}

fn read<T: DeserializeOwned>(spec: &Value) -> Result<T, Status> {
    T::deserialize(spec).map_err(|error| Status::bad_request(format!("spec: {error}")))
}

/// `SubjectAccessReview`, or in a namespace `LocalSubjectAccessReview`.
fn about_others(
    policy: &Policy,
    spec: &Value,
    path_namespace: Option<&str>,
) -> Result<Value, Status> {
    let spec: SubjectAccessReviewSpec = read(spec)?;
    let user = User {
        name: spec.user.unwrap_or_default(),
        uid: spec.uid.unwrap_or_default(),
        groups: spec.groups.unwrap_or_default(),
        extra: spec.extra.unwrap_or_default(),
    };
    if user.name.is_empty() && user.groups.is_empty() {
        let why = "spec.user: Invalid value: \"\": at least one of user or group must be specified";
        return Err(Status::bad_request(why));
    }
    let resource = spec.resource_attributes;
    if let Some(path_namespace) = path_namespace {
        let asked = resource
            .as_ref()
            .and_then(|asked| asked.namespace.as_deref());
        if asked != Some(path_namespace) {
            let why = format!(
                "spec.resourceAttributes.namespace: Invalid value: {:?}: must match metadata.namespace {path_namespace:?}",
                asked.unwrap_or_default()
            );
            return Err(Status::bad_request(why));
        }
    }
    let paths = spec.non_resource_attributes;
    decide(policy, &user, resource.as_ref(), paths.as_ref())
}

fn decide(
    policy: &Policy,
    user: &User,
    resource: Option<&ResourceAttributes>,
    path: Option<&NonResourceAttributes>,
) -> Result<Value, Status> {
    fn text(text: Option<&String>) -> &str {
        text.map(String::as_str).unwrap_or_default()
    }
    let access = match (resource, path) {
        (Some(asked), None) => Access {
            verb: text(asked.verb.as_ref()),
            target: Target::Resource {
                group: text(asked.group.as_ref()),
                resource: text(asked.resource.as_ref()),
                subresource: text(asked.subresource.as_ref()),
                namespace: text(asked.namespace.as_ref()),
                name: text(asked.name.as_ref()),
            },
        },
        (None, Some(asked)) => Access {
            verb: text(asked.verb.as_ref()),
            target: Target::Path(text(asked.path.as_ref())),
        },
        _ => {
            let why = "spec: exactly one of nonResourceAttributes or resourceAttributes must be specified";
            return Err(Status::bad_request(why));
        }
    };
    if user.is_master() {
        let reason = format!("members of {MASTERS} may do everything");
        return Ok(json!({"allowed": true, "reason": reason}));
    }
    Ok(match policy.grant(user, &access) {
        Some(grant) => json!({"allowed": true, "reason": grant.reason()}),
        None => json!({"allowed": false}),
    })
}

/// All rules that apply to a user in a namespace.
fn rules(policy: &Policy, user: &User, namespace: &str) -> Value {
    let everything = Rule::everything();
    let mut rules: Vec<&Rule> = if user.is_master() {
        everything.iter().collect()
    } else {
        let grants = policy.grants(user, namespace);
        grants.map(|grant| grant.rule).collect()
    };
    // Several bindings may grant the same rule.
    rules.sort();
    rules.dedup();
    let (paths, resources): (Vec<&Rule>, Vec<&Rule>) =
        rules.into_iter().partition(|rule| !rule.urls.is_empty());
    json!({"resourceRules": resources, "nonResourceRules": paths, "incomplete": false})
}
