//! Answers review requests, which ask for a user's identity or permissions. `kubectl auth whoami` and
//! `kubectl auth can-i` send such requests.

use actix_web::HttpResponse;
use actix_web::http::StatusCode;
use k8s_openapi::api::authorization::v1::SubjectAccessReviewSpec;
use kagero_resource::Status;
use kagero_resource::limits::VALUES_MAX;
use kagero_resource::rbac::{Access, MASTERS, Policy, Rule, Target, User};
use kagero_resource::schema::always;
use kagero_resource::validate::Causes;
use serde::Deserialize;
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
        "SelfSubjectReview" => json!({"userInfo": user.info()}),
        "TokenReview" => tokens::review(context, spec).await?,
        "SelfSubjectRulesReview" => {
            let namespace = spec["namespace"].as_str().unwrap_or_default();
            if namespace.is_empty() {
                return Err(Status::bad_request("no namespace on request"));
            }
            let policy = context.policy().await?;
            review_rules(&policy, user, namespace)
        }
        _ => {
            let spec = Option::<SubjectAccessReviewSpec>::deserialize(spec)
                .map_err(|error| Status::bad_request(format!("spec: {error}")))?
                .unwrap_or_default();
            let is_own = kind.kind == "SelfSubjectAccessReview";
            let mut causes = Causes::default();
            let named_user = (!is_own).then(|| subject_of(&spec, &mut causes));
            let access = access_of(&spec, call.path.namespace.as_deref(), &mut causes);
            let Some(access) = access.filter(|_| causes.is_empty()) else {
                return Err(Status::invalid_as(kind.group, kind.kind, "", &causes));
            };
            let policy = context.policy().await?;
            review_access(&policy, named_user.as_ref().unwrap_or(user), &access)
        }
    };
    Ok(HttpResponse::build(StatusCode::CREATED)
        .content_type("application/json")
        .body(call.context.budget.hold_text(always::to_text(&review))?))
}

/// The user that a review asks about.
fn subject_of(spec: &SubjectAccessReviewSpec, causes: &mut Causes) -> User {
    let user = User {
        name: spec.user.clone().unwrap_or_default(),
        groups: spec.groups.clone().unwrap_or_default(),
        ..User::default()
    };
    if user.name.is_empty() && user.groups.is_empty() {
        let detail = "at least one of user or group must be specified";
        causes.invalid("spec.user", &json!(""), detail);
    }
    user
}

/// The access that a review asks about. A `LocalSubjectAccessReview` must stay in `path_namespace`.
fn access_of<'a>(
    spec: &'a SubjectAccessReviewSpec,
    path_namespace: Option<&str>,
    causes: &mut Causes,
) -> Option<Access<'a>> {
    let text = |text: &'a Option<String>| text.as_deref().unwrap_or_default();
    match (&spec.resource_attributes, &spec.non_resource_attributes) {
        (Some(attributes), None) => {
            let namespace = text(&attributes.namespace);
            if path_namespace.is_some_and(|it| it != namespace) {
                let field = "spec.resourceAttributes.namespace";
                causes.invalid(field, &json!(namespace), "must match metadata.namespace");
            }
            Some(Access {
                verb: text(&attributes.verb),
                target: Target::Resource {
                    group: text(&attributes.group),
                    resource: text(&attributes.resource),
                    subresource: text(&attributes.subresource),
                    namespace,
                    name: text(&attributes.name),
                },
            })
        }
        (None, Some(attributes)) => {
            if path_namespace.is_some() {
                let detail = "disallowed on this kind of request";
                causes.invalid("spec.nonResourceAttributes", &json!(attributes), detail);
            }
            Some(Access {
                verb: text(&attributes.verb),
                target: Target::Path(text(&attributes.path)),
            })
        }
        (resource, _) => {
            let detail =
                "exactly one of nonResourceAttributes or resourceAttributes must be specified";
            causes.invalid("spec.resourceAttributes", &json!(resource), detail);
            None
        }
    }
}

/// The status of a review that asks whether `user` has this access.
fn review_access(policy: &Policy, user: &User, access: &Access<'_>) -> Value {
    if user.is_superuser() {
        let reason = format!("members of {MASTERS} may do everything");
        return json!({"allowed": true, "reason": reason});
    }
    match policy.find_grant(user, access) {
        Some(grant) => json!({"allowed": true, "reason": grant.reason()}),
        None => json!({"allowed": false}),
    }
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
