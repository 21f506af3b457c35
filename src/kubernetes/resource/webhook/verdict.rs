//! [`Verdict`]: interprets the answer of an admission webhook.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::StatusDetails;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Hook;
use crate::external_calls::{Answer, decode_base64};
use crate::grounds::Ground;
use crate::request::Status;
use crate::schema::document;
use crate::schema::json::non_empty_str;

/// What a webhook has decided.
#[derive(Debug, PartialEq)]
pub(crate) enum Verdict {
    /// The write is allowed. `patch` is a JSON patch that the webhook wants to apply to the object.
    Allowed {
        patch: Option<Value>,
        warnings: Vec<String>,
    },
    /// The write is denied.
    Denied(Status),
}

impl Verdict {
    /// Parses the webhook's answer to the request with `uid`. If the answer is invalid, the webhook's `failurePolicy`
    /// decides the verdict.
    pub(crate) fn read(hook: &Hook, uid: &str, answer: &Answer) -> Self {
        let parsed = answer.as_ref().map_err(Clone::clone);
        let parsed = parsed.and_then(|review| Self::parse_review(hook, uid, review));
        match parsed {
            Ok(verdict) => verdict,
            Err(why) => Self::for_failed_call(hook, &why),
        }
    }

    /// The verdict if a webhook cannot be called or its answer is invalid. The write is allowed only if the webhook's
    /// `failurePolicy` is `Ignore`.
    pub(crate) fn for_failed_call(hook: &Hook, why: &str) -> Self {
        if hook.ignores_failure {
            return Self::Allowed {
                patch: None,
                warnings: Vec::new(),
            };
        }
        let name = &hook.name;
        let url = format!("{}?timeout={}s", hook.server.url(), hook.timeout_seconds);
        Self::Denied(
            Status::internal(format!(
                "failed calling webhook {name:?}: failed to call webhook: Post {url:?}: {why}"
            ))
            .because(Ground::WebhookFailed),
        )
    }

    fn parse_review(hook: &Hook, uid: &str, review: &Value) -> Result<Self, String> {
        let response = &review["response"];
        if !response.is_object() {
            return Err("webhook response was absent".to_owned());
        }
        let expected_version = format!("admission.k8s.io/{}", hook.review_version);
        if review["apiVersion"] != expected_version || review["kind"] != "AdmissionReview" {
            return Err(format!(
                "expected webhook response of {expected_version}, Kind=AdmissionReview"
            ));
        }
        if response["uid"] != uid {
            return Err(format!("expected response.uid={uid:?}"));
        }
        let warnings = response["warnings"].as_array().into_iter().flatten();
        let warnings = warnings.filter_map(Value::as_str).map(str::to_owned);
        let Some(allowed) = response["allowed"].as_bool() else {
            return Err("response.allowed must be true or false".to_owned());
        };
        if !allowed {
            return Ok(Self::Denied(denial_status(&hook.name, &response["status"])));
        }
        let patch = match non_empty_str(&response["patch"]) {
            None => None,
            Some(_) if response["patchType"] != "JSONPatch" => {
                return Err("response.patchType must be JSONPatch".to_owned());
            }
            Some(_) => {
                let patch = document::from_json(&decode_base64(&response["patch"]));
                let patch = patch
                    .map_err(|error| format!("response.patch is not a JSON patch: {error}"))?;
                Some(patch.value)
            }
        };
        Ok(Self::Allowed {
            patch,
            warnings: warnings.collect(),
        })
    }
}

/// The error for the client, with the code, reason and details that the webhook returned. If the webhook returned no
/// HTTP error code, the code is 400.
fn denial_status(hook_name: &str, status: &Value) -> Status {
    let code = status["code"]
        .as_u64()
        .and_then(|code| code.try_into().ok());
    let code = code
        .filter(|code| (400..1_000).contains(code))
        .unwrap_or(400);
    let reason = non_empty_str(&status["reason"]);
    let why = non_empty_str(&status["message"]).or(reason);
    let prefix = format!("admission webhook {hook_name:?} denied the request");
    let mut message = match why {
        Some(why) => format!("{prefix}: {why}"),
        None => format!("{prefix} without explanation"),
    };
    // Only Kubernetes' own fields are passed on, so a webhook cannot name a `Ground`.
    let details =
        Option::<StatusDetails>::deserialize(&status["details"]).unwrap_or_else(|error| {
            message = format!("{message} (its details are invalid: {error})");
            None
        });
    let mut status = Status::new(code, reason.unwrap_or_default(), message);
    if let Value::Object(details) = json!(details) {
        status = status.with_details(details);
    }
    if code >= 500 {
        status.because(Ground::WebhookFailed)
    } else {
        status
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hook(failure_policy: &str) -> Hook {
        let url = json!({"url": "https://a/b"});
        Hook::read(
            "c",
            &json!({"name": "h", "failurePolicy": failure_policy, "clientConfig": url}),
        )
    }

    fn verdict_for(failure_policy: &str, response: &Value) -> Verdict {
        let review = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response});
        Verdict::read(&hook(failure_policy), "u", &Ok(review))
    }

    #[test]
    fn a_denial_has_the_code_and_message_of_the_webhook() {
        for (status, code, message) in [
            (json!(null), 400, "without explanation"),
            (json!({"message": "no", "code": 403}), 403, ": no"),
            (json!({"message": "no", "code": 200}), 400, ": no"),
        ] {
            let response = json!({"uid": "u", "allowed": false, "status": status});
            let Verdict::Denied(status) = verdict_for("Ignore", &response) else {
                panic!("the write should be denied: {response}")
            };
            assert_eq!(status.code, code);
            assert!(status.message.ends_with(message), "{status}");
        }
    }

    #[test]
    fn a_denial_keeps_the_details_that_kubernetes_knows() {
        let cause = json!({"reason": "FieldValueInvalid", "message": "odd", "field": "spec.size"});
        let details = json!({"group": "g", "kind": "K", "name": "n", "uid": "u", "causes": [cause], "retryAfterSeconds": 3});
        let mut sent = details.clone();
        sent[crate::grounds::HEADER] = json!(Ground::AwaitingWebhook);
        for code in [422, 503] {
            let status = denial_status("h", &json!({"code": code, "details": sent}));
            assert_eq!(
                (status.code, &status.to_json()["details"]),
                (code, &details)
            );
            assert!(!status.is_awaiting_webhook());
        }
        let status = denial_status("h", &json!({"details": {"causes": 1}}));
        assert!(
            status.message.contains("its details are invalid"),
            "{status}"
        );
    }

    #[test]
    fn an_invalid_answer_is_handled_by_the_failure_policy() {
        let allowed = Verdict::Allowed {
            patch: None,
            warnings: Vec::new(),
        };
        for response in [
            json!(null),
            json!({"allowed": true}),
            json!({"uid": "other", "allowed": true}),
            json!({"uid": "u"}),
            // The patch is `x` in base64, which is not JSON.
            json!({"uid": "u", "allowed": true, "patch": "eA==", "patchType": "JSONPatch"}),
            // The patch is `[]` in base64, but `patchType` is missing.
            json!({"uid": "u", "allowed": true, "patch": "W10="}),
        ] {
            assert_eq!(verdict_for("Ignore", &response), allowed, "{response}");
            let Verdict::Denied(status) = verdict_for("Fail", &response) else {
                panic!("the write should be denied: {response}")
            };
            assert_eq!(status.code, 500);
            assert!(status.message.contains("failed calling webhook \"h\""));
        }
        assert_eq!(
            verdict_for("Fail", &json!({"uid": "u", "allowed": true})),
            allowed
        );
    }
}
