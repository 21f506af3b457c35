//! Tests what `--audit` logs, and what it must never log.

use std::io::{self, Write};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use actix_web::test::{TestRequest, init_service};
use futures::FutureExt;
use kagero::env::audit::{AuditLevel, AuditLog};
use kagero_test_support::client::{CONFIG_MAPS, get, post, send};
use kagero_test_support::{Backend, state};
use serde_json::{Value, json};

/// Receives the output of the audit log, and sends each line to the test as JSON.
struct LineSender(Sender<Value>);

impl Write for LineSender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let line = serde_json::from_slice(bytes)?;
        self.0.send(line).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn next_line(audit_lines: &Receiver<Value>) -> Value {
    audit_lines.recv_timeout(Duration::from_secs(10)).unwrap()
}

#[actix_web::test]
async fn writes_refusals_and_secret_reads_are_logged_without_secret_data() {
    const SECRETS: &str = "/api/v1/namespaces/default/secrets";
    let backend = Backend::start_new();
    let (sender, audit_lines) = channel();
    let mut state = state(&backend);
    state.audit = Some(AuditLog::new(AuditLevel::Writes, LineSender(sender)));
    let api = init_service(kagero::http::app(state)).await;
    let namespace = json!({"metadata": {"name": "default"}});
    assert_eq!(post(&api, "/api/v1/namespaces", &namespace).await.code, 201);
    assert_eq!(next_line(&audit_lines)["name"], "default");
    let secret = json!({"metadata": {"generateName": "db-"}, "stringData": {"password": "hidden"}});
    let created = post(&api, SECRETS, &secret).await;
    assert_eq!(created.code, 201, "{}", created.text());
    let write_line = next_line(&audit_lines);
    assert_eq!(write_line["auditId"], json!(created.header("audit-id")));
    assert_eq!(
        (&write_line["verb"], &write_line["code"]),
        (&json!("POST"), &json!(201))
    );
    assert_eq!(
        (&write_line["user"], &write_line["path"]),
        (&json!("system:admin"), &json!(SECRETS))
    );
    let name = write_line["name"].as_str().unwrap().to_owned();
    assert!(name.starts_with("db-"), "{write_line}");
    assert_eq!(get(&api, CONFIG_MAPS).await.code, 200);
    assert_eq!(
        get(&api, &format!("{SECRETS}/{name}?x=hidden")).await.code,
        200
    );
    let read_line = next_line(&audit_lines);
    assert_eq!(
        read_line["path"],
        json!(format!("{SECRETS}/{name}")),
        "the earlier read of ConfigMaps must not be logged"
    );
    let impersonating = TestRequest::get()
        .uri(CONFIG_MAPS)
        .insert_header(("impersonate-user", "ann"));
    send(&api, impersonating)
        .await
        .assert_fails(403, "Forbidden");
    let refusal_line = next_line(&audit_lines);
    assert_eq!(
        (&refusal_line["user"], &refusal_line["as"]),
        (&json!("system:admin"), &json!("ann"))
    );
    for line in [write_line, read_line, refusal_line] {
        assert!(!line.to_string().contains("hidden"), "{line}");
    }
}

/// A namespace and the RBAC objects for the user `ann`. She may create ConfigMaps in the namespace, and nothing else.
/// Each object comes with the path at which it is created.
fn rights_of_ann() -> [(&'static str, Value); 3] {
    let rule = json!({"verbs": ["create"], "apiGroups": [""], "resources": ["configmaps"]});
    let role_ref = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "r"});
    let ann = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "ann"});
    let binding = json!({"metadata": {"name": "b"}, "roleRef": role_ref, "subjects": [ann]});
    [
        (
            "/api/v1/namespaces",
            json!({"metadata": {"name": "default"}}),
        ),
        (
            "/apis/rbac.authorization.k8s.io/v1/namespaces/default/roles",
            json!({"metadata": {"name": "r"}, "rules": [rule]}),
        ),
        (
            "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings",
            binding,
        ),
    ]
}

/// A ValidatingAdmissionPolicy named `p`. Its second validation fails if the user may create ConfigMaps but may not
/// delete them. The policy also writes the object's name to the audit log, as the annotation `p/name`.
fn policy_for_config_maps() -> Value {
    let rule = json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]});
    json!({"metadata": {"name": "p"}, "spec": {
        "matchConstraints": {"resourceRules": [rule]},
        "matchConditions": [{"name": "a", "expression": "authorizer.requestResource.check('create').allowed()"}],
        "validations": [
            {"expression": "true"},
            {"expression": "authorizer.requestResource.check('delete').allowed()", "message": "cannot delete it"},
        ],
        "auditAnnotations": [{"key": "name", "valueExpression": "object.metadata.name"}],
    }})
}

#[actix_web::test]
async fn failed_policy_validations_are_written_to_the_audit_log() {
    const ADMISSION_API: &str = "/apis/admissionregistration.k8s.io/v1";
    let backend = Backend::start_new();
    let (sender, audit_lines) = channel();
    let mut state = state(&backend);
    state.audit = Some(AuditLog::new(AuditLevel::Writes, LineSender(sender)));
    let api = init_service(kagero::http::app(state)).await;
    let create = async |path: &str, object: Value| {
        let created = post(&api, path, &object).await;
        assert_eq!(created.code, 201, "{}", created.text());
        assert_eq!(next_line(&audit_lines)["annotations"], Value::Null);
    };
    for (path, object) in rights_of_ann() {
        create(path, object).await;
    }
    create(
        &format!("{ADMISSION_API}/validatingadmissionpolicies"),
        policy_for_config_maps(),
    )
    .await;
    let bind_policy = async |name: &str, action: &str| {
        let spec = json!({"policyName": "p", "validationActions": [action]});
        let binding = json!({"metadata": {"name": name}, "spec": spec});
        create(
            &format!("{ADMISSION_API}/validatingadmissionpolicybindings"),
            binding,
        )
        .await;
    };
    bind_policy("b", "Audit").await;
    let creation_by_ann = |name: &str| {
        let object = json!({"metadata": {"name": name}});
        let request = TestRequest::post().uri(CONFIG_MAPS).set_json(object);
        request.insert_header(("impersonate-user", "ann"))
    };
    let created = send(&api, creation_by_ann("m1")).await;
    assert_eq!(created.code, 201, "{}", created.text());
    let expected_failures = json!([{
        "message": "cannot delete it", "policy": "p", "binding": "b", "expressionIndex": 1, "validationActions": ["Audit"],
    }]);
    let assert_annotated = |name: &str| {
        let annotations = &next_line(&audit_lines)["annotations"];
        assert_eq!(annotations["p/name"], name, "{annotations}");
        let failures =
            annotations["validation.policy.admission.k8s.io/validation_failure"].as_str();
        let failures: Value = serde_json::from_str(failures.unwrap()).unwrap();
        assert_eq!(failures, expected_failures);
    };
    assert_annotated("m1");
    bind_policy("c", "Deny").await;
    let refused = send(&api, creation_by_ann("m2"))
        .await
        .assert_fails(422, "Invalid");
    assert!(
        refused.to_string().contains("cannot delete it"),
        "{refused}"
    );
    assert_annotated("m2");
    // The administrator may delete ConfigMaps, so no validation fails.
    assert_eq!(
        post(&api, CONFIG_MAPS, &json!({"metadata": {"name": "m3"}}))
            .await
            .code,
        201
    );
    let line = next_line(&audit_lines);
    assert_eq!(line["annotations"], json!({"p/name": "m3"}));
}

#[actix_web::test]
async fn abandoned_requests_and_requests_with_escaped_paths_are_logged() {
    let backend = Backend::start_new();
    let (sender, audit_lines) = channel();
    let mut state = state(&backend);
    state.audit = Some(AuditLog::new(AuditLevel::Writes, LineSender(sender)));
    let api = init_service(kagero::http::app(state)).await;
    let namespace = json!({"metadata": {"name": "default"}});
    // The request is polled once and then dropped, as if the client had disconnected. It is logged with code 499.
    let abandoned = post(&api, "/api/v1/namespaces", &namespace).now_or_never();
    assert!(abandoned.is_none());
    let line = next_line(&audit_lines);
    assert_eq!(line["code"], 499);
    assert_eq!(line["user"], "system:admin");
    // `%70` is an escaped `p`.
    get(&api, "/api/v1/namespaces/default/pods/a/%70roxy/b").await;
    let path = "/api/v1/namespaces/default/pods/a/proxy/b";
    assert_eq!(next_line(&audit_lines)["path"], path);
}
