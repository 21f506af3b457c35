//! Answers review requests, which ask for a user's identity or permissions. `kubectl auth whoami` and
//! `kubectl auth can-i` send such requests.

use actix_web::HttpResponse;
use actix_web::http::StatusCode;
use k8s_openapi::api::authorization::v1::{
    NonResourceAttributes, ResourceAttributes, SelfSubjectAccessReviewSpec, SubjectAccessReviewSpec,
};
use kagero_resource::Status;
use kagero_resource::limits::VALUES_MAX;
use kagero_resource::rbac::{Access, MASTERS, Policy, Rule, Target, User};
use kagero_resource::schema::always;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::tokens;
use crate::request::body::CompleteBody;
use crate::request::call::Call;
use crate::request::{accept, body};

/// Answers the POST of a review. The response is the posted object, with the result in its `status`.
pub(crate) async fn review(call: &Call, body: &CompleteBody) -> Result<HttpResponse, Status> {
    accept::require_json(call.accept())?;
    // Holds the decoded body's share of the memory budget until this function returns.
    let mut memory_reservation = None;
    let mut review = body::object(call, body, &mut memory_reservation)
        .await?
        .value;
    let kind = call.path.kind.info();
    review["apiVersion"] = kind.api_version().into();
    review["kind"] = kind.kind.into();
    if !matches!(review["metadata"], Value::Object(_) | Value::Null) {
        return Err(Status::bad_request("metadata: must be an object"));
    }
    review["metadata"]["creationTimestamp"] = Value::Null;
    let user = &call.identity.user;
    // The RBAC policy is copied if a role changes while a request holds the policy. To avoid this copy, each arm below
    // fetches the policy itself and does not hold it across an `await`.
    let context = &call.context;
    let spec = &review["spec"];
    review["status"] = match kind.kind {
        "SelfSubjectReview" => json!({"userInfo": tokens::user_info(user)}),
        "TokenReview" => tokens::review(context, spec).await?,
        "SelfSubjectRulesReview" => {
            let namespace = spec["namespace"].as_str().unwrap_or_default();
            if namespace.is_empty() {
                return Err(Status::bad_request("no namespace on request"));
            }
            let policy = context.policy().await?;
            review_rules(&policy, user, namespace)
        }
        "SelfSubjectAccessReview" => {
            let spec: SelfSubjectAccessReviewSpec = parse_spec(spec)?;
            let non_resource = spec.non_resource_attributes.as_ref();
            let policy = context.policy().await?;
            review_access(
                &policy,
                user,
                spec.resource_attributes.as_ref(),
                non_resource,
            )?
        }
        _ => {
            let policy = context.policy().await?;
            review_subject_access(&policy, spec, call.path.namespace.as_deref())?
        }
    };
    Ok(HttpResponse::build(StatusCode::CREATED)
        .content_type("application/json")
        .body(call.context.budget.hold_text(always::to_text(&review))?))
}

fn parse_spec<T: DeserializeOwned>(spec: &Value) -> Result<T, Status> {
    T::deserialize(spec).map_err(|error| Status::bad_request(format!("spec: {error}")))
}

/// Returns the status of a `SubjectAccessReview`, or of a `LocalSubjectAccessReview` if `path_namespace` is set.
fn review_subject_access(
    policy: &Policy,
    spec: &Value,
    path_namespace: Option<&str>,
) -> Result<Value, Status> {
    let spec: SubjectAccessReviewSpec = parse_spec(spec)?;
    let user = User {
        name: spec.user.unwrap_or_default(),
        uid: spec.uid.unwrap_or_default(),
        groups: spec.groups.unwrap_or_default(),
        extra: spec.extra.unwrap_or_default(),
    };
    if user.name.is_empty() && user.groups.is_empty() {
        let message =
            "spec.user: Invalid value: \"\": at least one of user or group must be specified";
        return Err(Status::bad_request(message));
    }
    let resource = spec.resource_attributes;
    if let Some(path_namespace) = path_namespace {
        let namespace = resource
            .as_ref()
            .and_then(|attributes| attributes.namespace.as_deref());
        if namespace != Some(path_namespace) {
            let message = format!(
                "spec.resourceAttributes.namespace: Invalid value: {:?}: must match metadata.namespace {path_namespace:?}",
                namespace.unwrap_or_default()
            );
            return Err(Status::bad_request(message));
        }
    }
    let non_resource = spec.non_resource_attributes;
    review_access(policy, &user, resource.as_ref(), non_resource.as_ref())
}

/// Decides whether `user` may access a resource or a non-resource URL, and returns the review's status. A master is a
/// member of the group [`MASTERS`], and may do everything.
fn review_access(
    policy: &Policy,
    user: &User,
    resource: Option<&ResourceAttributes>,
    non_resource: Option<&NonResourceAttributes>,
) -> Result<Value, Status> {
    fn or_empty(text: Option<&String>) -> &str {
        text.map(String::as_str).unwrap_or_default()
    }
    let access = match (resource, non_resource) {
        (Some(attributes), None) => Access {
            verb: or_empty(attributes.verb.as_ref()),
            target: Target::Resource {
                group: or_empty(attributes.group.as_ref()),
                resource: or_empty(attributes.resource.as_ref()),
                subresource: or_empty(attributes.subresource.as_ref()),
                namespace: or_empty(attributes.namespace.as_ref()),
                name: or_empty(attributes.name.as_ref()),
            },
        },
        (None, Some(attributes)) => Access {
            verb: or_empty(attributes.verb.as_ref()),
            target: Target::Path(or_empty(attributes.path.as_ref())),
        },
        _ => {
            let message = "spec: exactly one of nonResourceAttributes or resourceAttributes must be specified";
            return Err(Status::bad_request(message));
        }
    };
    if user.is_superuser() {
        let reason = format!("members of {MASTERS} may do everything");
        return Ok(json!({"allowed": true, "reason": reason}));
    }
    Ok(match policy.find_grant(user, &access) {
        Some(grant) => json!({"allowed": true, "reason": grant.reason()}),
        None => json!({"allowed": false}),
    })
}

/// Lists the rules that apply to a user in a namespace. The size of the result is limited, because building it blocks
/// the API's lane. If the rules have more than [`VALUES_MAX`] strings, the result is cut and marked
/// `incomplete`.
fn review_rules(policy: &Policy, user: &User, namespace: &str) -> Value {
    let everything = Rule::everything();
    let mut rules: Vec<&Rule> = if user.is_superuser() {
        everything.iter().collect()
    } else {
        let grants = policy.grants(user, namespace);
        grants.map(|grant| grant.rule).collect()
    };
    let (total_rules, mut string_count) = (rules.len(), 0);
    rules.retain(|rule| {
        string_count += rule.strings().count();
        string_count <= VALUES_MAX
    });
    let is_incomplete = rules.len() < total_rules;
    // Several bindings may grant the same rule.
    rules.sort();
    rules.dedup();
    let (non_resource_rules, resource_rules): (Vec<&Rule>, Vec<&Rule>) =
        rules.into_iter().partition(|rule| !rule.urls.is_empty());
    json!({"resourceRules": resource_rules, "nonResourceRules": non_resource_rules, "incomplete": is_incomplete})
}

#[cfg(test)]
mod tests {
    use kagero_resource::rbac::GROUP;

    use super::*;

    #[test]
    fn a_review_of_too_many_rules_is_incomplete() {
        let rule = json!({"verbs": vec!["get"; 1_000], "apiGroups": [""], "resources": ["pods"]});
        let subjects = json!([{"kind": "User", "name": "eve"}]);
        let binding = json!({"roleRef": {"kind": "Role", "name": "a"}, "subjects": subjects});
        let mut policy = Policy::default();
        let binding = binding.to_string();
        policy.update(
            &format!("rolebindings.{GROUP}/shop/a"),
            Some(binding.as_bytes()),
        );
        // Each rule has 1,002 strings, and `VALUES_MAX` is 50,000.
        for (rule_count, is_incomplete) in [(49, false), (50, true)] {
            let role = json!({"rules": vec![rule.clone(); rule_count]}).to_string();
            policy.update(&format!("roles.{GROUP}/shop/a"), Some(role.as_bytes()));
            let status = review_rules(&policy, &User::new("eve", &[]), "shop");
            assert_eq!(status["incomplete"], is_incomplete);
        }
    }
}
