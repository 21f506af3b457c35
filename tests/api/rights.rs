//! Tests authorization. Most tests need no authentication, because an administrator impersonates the other users.

use std::rc::Rc;

use actix_web::HttpMessage;
use actix_web::dev::Service;
use actix_web::test::{TestRequest, init_service};
use kagero::env::network::Certificate;
use kagero::resource::kinds::registry;
use kagero_test_support::client::{Answer, Api, CONFIG_MAPS, config_map, get, post, send, start};
use kagero_test_support::{Backend, state};
use serde_json::{Value, json};

use crate::accounts::secured_state;

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

async fn send_as(api: &impl Api, user: &str, request: TestRequest) -> Answer {
    let user = ("impersonate-user", user.to_owned());
    send(api, request.insert_header(user)).await
}

async fn create(api: &impl Api, uri: &str, object: &Value) {
    let created = post(api, uri, object).await;
    assert_eq!(created.code, 201, "{}", created.text());
    assert_eq!(created.header("warning"), "");
}

/// Grants these rules to a subject in the namespace `default`, with a Role and a RoleBinding that are called `name`.
async fn grant(api: &impl Api, name: &str, subject: Value, rules: Value) {
    let role = json!({"metadata": {"name": name}, "rules": rules});
    create(api, &format!("{RBAC}/namespaces/default/roles"), &role).await;
    let binding = json!({
        "metadata": {"name": name},
        "roleRef": {"kind": "Role", "name": name},
        "subjects": [subject],
    });
    let bindings = format!("{RBAC}/namespaces/default/rolebindings");
    create(api, &bindings, &binding).await;
}

fn user(name: &str) -> Value {
    json!({"kind": "User", "name": name})
}

/// Clients differ in which characters they escape. For example, Go's client sends `+` and Python's sends `%2B`.
#[actix_web::test]
async fn a_role_is_found_when_any_character_of_its_name_is_escaped() {
    let (_backend, api) = start().await;
    let roles = format!("{RBAC}/clusterroles");
    for character in (' '..='~').filter(|character| !['/', '%'].contains(character)) {
        let name = format!("a{character}");
        create(&api, &roles, &json!({"metadata": {"name": name}})).await;
        let code = u32::from(character);
        for end in [format!("%{code:02X}"), format!("%{code:02x}/")] {
            let found = get(&api, &format!("{roles}/a{end}")).await;
            assert_eq!(found.json()["metadata"]["name"], name, "{end}");
        }
    }
    // An escape is decoded only once.
    assert_eq!(get(&api, &format!("{roles}/a%252B")).await.code, 404);
}

#[actix_web::test]
async fn a_user_without_rights_is_refused_for_every_verb() {
    let (_backend, api) = start().await;
    for kind in registry::served() {
        let group_path = match kind.group {
            "" => format!("/api/{}", kind.version),
            group => format!("/apis/{group}/{}", kind.version),
        };
        let namespace_path = if kind.namespaced {
            "/namespaces/default"
        } else {
            ""
        };
        let collection = format!("{group_path}{namespace_path}/{}", kind.plural);
        let subresource_requests = kind.subresources.iter().flat_map(|sub| {
            let path = format!("{collection}/x/{}", sub.name);
            sub.verbs.iter().map(move |verb| (*verb, path.clone()))
        });
        let resource_requests = kind.verbs.iter().map(|verb| match *verb {
            "create" | "list" | "deletecollection" => (*verb, collection.clone()),
            "watch" => (*verb, format!("{collection}?watch=1")),
            _ => (*verb, format!("{collection}/x")),
        });
        for (verb, uri) in resource_requests.chain(subresource_requests) {
            let request = match verb {
                "create" => TestRequest::post(),
                "update" => TestRequest::put(),
                "patch" => TestRequest::patch(),
                "delete" | "deletecollection" => TestRequest::delete(),
                _ => TestRequest::get(),
            };
            let answer = send_as(&api, "nobody", request.uri(&uri)).await;
            answer.assert_fails(403, "Forbidden");
        }
    }
    for path in [
        "/metrics",
        "/api",
        "/apis/apps",
        "/apis/apps/v1",
        "/openapi/v3",
        "/kagero/v1/status",
        "/kagero/v1/history",
        "/kagero/v1/gate",
    ] {
        let answer = send_as(&api, "nobody", TestRequest::get().uri(path)).await;
        answer.assert_fails(403, "Forbidden");
    }
    let recover = TestRequest::post().uri("/kagero/v1/recovery");
    send_as(&api, "nobody", recover)
        .await
        .assert_fails(403, "Forbidden");
}

#[actix_web::test]
async fn a_secured_node_requires_authentication() {
    let backend = Backend::start_new();
    let api = init_service(kagero::http::app(secured_state(&backend))).await;
    for path in ["/livez", "/readyz", "/healthz", "/version"] {
        assert_eq!(get(&api, path).await.code, 200, "{path}");
    }
    for path in ["/api", "/api/v1/pods", "/metrics", "/nowhere", "/"] {
        get(&api, path).await.assert_fails(401, "Unauthorized");
        let request = TestRequest::get().uri(path);
        send_as(&api, "ann", request)
            .await
            .assert_fails(401, "Unauthorized");
    }
}

#[actix_web::test]
async fn a_certificate_identifies_the_user() {
    let backend = Backend::start_new();
    let api = init_service(kagero::http::app(secured_state(&backend))).await;
    // `problem` is the reason why the certificate is not valid, if there is one.
    let get_nodes = async |user: &str, group: &str, problem: Option<&str>| {
        let request = TestRequest::get().uri("/api/v1/nodes").to_request();
        request.extensions_mut().insert(Rc::new(Certificate {
            user: user.to_owned(),
            groups: vec![group.to_owned()],
            problem: problem.map(str::to_owned),
        }));
        let answer = api.call(request).await.unwrap();
        let code = answer.status().as_u16();
        let body = actix_web::body::to_bytes(answer.into_body()).await.unwrap();
        (code, String::from_utf8(body.to_vec()).unwrap())
    };
    assert_eq!(get_nodes("ann", "system:masters", None).await.0, 200);
    let (code, response_body) = get_nodes("ann", "cooks", None).await;
    assert!(
        code == 403 && response_body.contains("User \\\"ann\\\" cannot list"),
        "{response_body}"
    );
    let (code, response_body) = get_nodes(
        "ann",
        "system:masters",
        Some("this certificate expired on 3 May 2027"),
    )
    .await;
    assert!(
        code == 401 && response_body.contains("expired on 3 May 2027"),
        "{response_body}"
    );
    // User names that start with `system:kagero:` are reserved for Kagero's internal use.
    let (code, _) = get_nodes("system:kagero:node-link", "system:masters", None).await;
    assert_eq!(
        code, 403,
        "a client with an internal user name must get 403"
    );
    assert_eq!(get_nodes("bob", "kagero:admins", None).await.0, 200);
    let admin_api = init_service(kagero::http::app(state(&backend))).await;
    let namespace = json!({"metadata": {"name": "kube-system"}});
    create(&admin_api, "/api/v1/namespaces", &namespace).await;
    let revocations =
        json!({"metadata": {"name": "kagero-revoked"}, "data": {"users": "carl\nbob\n"}});
    create(
        &admin_api,
        "/api/v1/namespaces/kube-system/configmaps",
        &revocations,
    )
    .await;
    let (code, response_body) = get_nodes("bob", "kagero:admins", None).await;
    assert!(
        code == 401 && response_body.contains("revoked"),
        "{response_body}"
    );
    assert_eq!(get_nodes("ann", "kagero:admins", None).await.0, 200);
}

#[actix_web::test]
async fn rbac_rules_decide_which_requests_are_allowed() {
    let (_backend, api) = start().await;
    let rules = json!([
        {"verbs": ["create", "list"], "apiGroups": [""], "resources": ["configmaps"]},
        {"verbs": ["get", "list", "watch"], "apiGroups": [""], "resources": ["secrets"], "resourceNames": ["s"]},
        {"verbs": ["get"], "apiGroups": [""], "resources": ["pods/exec", "namespaces"]},
        {"verbs": ["patch"], "apiGroups": [""], "resources": ["serviceaccounts"]},
    ]);
    let refused = send_as(&api, "ann", TestRequest::get().uri(CONFIG_MAPS)).await;
    let status = refused.assert_fails(403, "Forbidden");
    let expected = "configmaps is forbidden: User \"ann\" cannot list resource \"configmaps\" in API group \"\" in the \
                    namespace \"default\". To allow it: kubectl create role ";
    let message = status["message"].as_str().unwrap();
    assert!(message.starts_with(expected), "{message}");
    grant(&api, "ann", user("ann"), rules).await;
    let body = config_map("a", &json!({}));
    let cases = [
        (TestRequest::get().uri(CONFIG_MAPS), 200),
        (TestRequest::post().uri(CONFIG_MAPS).set_json(&body), 201),
        (TestRequest::delete().uri(CONFIG_MAPS), 403),
        (TestRequest::get().uri("/api/v1/configmaps"), 403),
        (TestRequest::get().uri("/api/v1/namespaces/default"), 200),
        (TestRequest::get().uri("/api/v1/namespaces"), 403),
        (
            TestRequest::get().uri("/api/v1/namespaces/default/secrets"),
            403,
        ),
        (
            TestRequest::get()
                .uri("/api/v1/namespaces/default/secrets?fieldSelector=metadata.name%3Ds"),
            200,
        ),
        // This server-side apply would create the account. The right to `patch` is not enough for that.
        (
            TestRequest::patch()
                .uri("/api/v1/namespaces/default/serviceaccounts/new?fieldManager=m")
                .insert_header(("content-type", "application/apply-patch+yaml"))
                .set_payload("{apiVersion: v1, kind: ServiceAccount}"),
            403,
        ),
        // `exec` over a WebSocket is a GET request, but the right to `get` must not be enough to run commands.
        (
            TestRequest::get().uri("/api/v1/namespaces/default/pods/p/exec?command=id"),
            403,
        ),
    ];
    for (request, expected) in cases {
        let answer = send_as(&api, "ann", request).await;
        assert_eq!(answer.code, expected, "{}", answer.text());
    }
}

#[actix_web::test]
async fn users_cannot_grant_rights_that_they_lack() {
    let (_backend, api) = start().await;
    let verbs = ["get", "list", "create", "update", "patch"];
    let rules = json!([
        {"verbs": verbs, "apiGroups": ["rbac.authorization.k8s.io"], "resources": ["roles", "rolebindings"]},
        {"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]},
    ]);
    grant(&api, "ann", user("ann"), rules).await;
    let allow_all = json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]});
    let role = json!({"metadata": {"name": "god"}, "rules": [allow_all]});
    create(&api, &format!("{RBAC}/clusterroles"), &role).await;
    let (roles, bindings) = (
        format!("{RBAC}/namespaces/default/roles"),
        format!("{RBAC}/namespaces/default/rolebindings"),
    );
    let binding = |name: &str, role_kind: &str, role_name: &str| json!({"metadata": {"name": name}, "roleRef": {"kind": role_kind, "name": role_name}, "subjects": [user("ann")]});
    let get_pods = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]});
    let get_secrets = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["secrets"]});
    let role = |rule: &Value| json!({"metadata": {"name": "new"}, "rules": [rule]});
    let cases = [
        (&roles, role(&get_secrets), 403),
        (&roles, role(&get_pods), 201),
        (&bindings, binding("a", "ClusterRole", "god"), 403),
        (&bindings, binding("a", "Role", "nowhere"), 404),
        (&bindings, binding("a", "Role", "new"), 201),
    ];
    for (uri, object, expected) in cases {
        let request = TestRequest::post().uri(uri).set_json(&object);
        let answer = send_as(&api, "ann", request).await;
        assert_eq!(answer.code, expected, "{}", answer.text());
    }
    let patch = TestRequest::patch()
        .uri(&format!("{roles}/new"))
        .insert_header(("content-type", "application/merge-patch+json"))
        .set_payload(json!({"rules": [get_secrets]}).to_string());
    let status = send_as(&api, "ann", patch)
        .await
        .assert_fails(403, "Forbidden");
    let message = status["message"].as_str().unwrap();
    assert!(
        message.contains("RBAC permissions not currently held"),
        "{message}"
    );
    assert!(message.contains("secrets"), "{message}");
}

/// A SubjectAccessReview allows a request exactly if the real request is allowed.
///
/// Conformance: `access-reviews`.
#[actix_web::test]
async fn an_access_review_agrees_with_the_real_request() {
    let (_backend, api) = start().await;
    let account = json!({"kind": "ServiceAccount", "name": "ci", "namespace": "default"});
    let rules = json!([{"verbs": ["list"], "apiGroups": [""], "resources": ["configmaps"]}]);
    grant(&api, "ci", account, rules).await;
    let account_user = "system:serviceaccount:default:ci";
    for (verb, uri) in [
        ("list", CONFIG_MAPS.to_owned()),
        ("get", format!("{CONFIG_MAPS}/x")),
    ] {
        let response = send_as(&api, account_user, TestRequest::get().uri(&uri)).await;
        let allowed = response.code != 403;
        assert_eq!(allowed, verb == "list");
        let attributes = json!({"namespace": "default", "verb": verb, "resource": "configmaps"});
        let review = json!({"spec": {"user": account_user, "resourceAttributes": attributes}});
        for resource in [
            "subjectaccessreviews",
            "namespaces/default/localsubjectaccessreviews",
        ] {
            let uri = format!("/apis/authorization.k8s.io/v1/{resource}");
            let answer = post(&api, &uri, &review).await;
            assert_eq!(answer.code, 201, "{}", answer.text());
            assert_eq!(
                answer.json()["status"]["allowed"],
                allowed,
                "{verb} {resource}"
            );
        }
    }
    let other_namespace_uri =
        "/apis/authorization.k8s.io/v1/namespaces/other/localsubjectaccessreviews";
    let attributes = json!({"namespace": "default", "verb": "get", "resource": "pods"});
    let review = json!({"spec": {"user": account_user, "resourceAttributes": attributes}});
    let refused = post(&api, other_namespace_uri, &review).await;
    refused.assert_fails(422, "Invalid");
    for spec in [
        json!(null),
        json!({"user": "a"}),
        json!({"resourceAttributes": {"namespace": "other"}}),
        json!({"user": "a", "nonResourceAttributes": {}}),
        json!({"user": "a", "nonResourceAttributes": {}, "resourceAttributes": {"namespace": "other"}}),
    ] {
        let refused = post(&api, other_namespace_uri, &json!({ "spec": spec })).await;
        refused.assert_fails(422, "Invalid");
    }
}

#[actix_web::test]
async fn all_users_can_review_their_own_access() {
    let (_backend, api) = start().await;
    let rules = json!([{
        "verbs": ["create"], "apiGroups": ["authentication.k8s.io", "authorization.k8s.io"],
        "resources": ["selfsubjectreviews", "selfsubjectaccessreviews", "selfsubjectrulesreviews"],
    }]);
    let role = json!({"metadata": {"name": "basic"}, "rules": rules});
    create(&api, &format!("{RBAC}/clusterroles"), &role).await;
    let binding = json!({
        "metadata": {"name": "basic"},
        "roleRef": {"kind": "ClusterRole", "name": "basic"},
        "subjects": [{"kind": "Group", "name": "system:authenticated"}],
    });
    create(&api, &format!("{RBAC}/clusterrolebindings"), &binding).await;
    let review = |group: &str, plural: &str, spec: Value| {
        let uri = format!("/apis/{group}.k8s.io/v1/{plural}");
        TestRequest::post()
            .uri(&uri)
            .set_json(json!({ "spec": spec }))
    };
    let identity = review("authentication", "selfsubjectreviews", json!({}));
    let identity = identity.insert_header(("impersonate-group", "team"));
    let identity = identity.insert_header(("impersonate-extra-a%2Fb", "c"));
    let identity = send_as(&api, "ann", identity).await.json();
    let expected = json!({"username": "ann", "groups": ["team", "system:authenticated"], "extra": {"a/b": ["c"]}});
    assert_eq!(identity["status"]["userInfo"], expected);
    let attributes =
        json!({"resourceAttributes": {"verb": "get", "resource": "pods", "namespace": "default"}});
    let access = review("authorization", "selfsubjectaccessreviews", attributes);
    let access = send_as(&api, "ann", access).await.json();
    assert_eq!(access["status"], json!({"allowed": false}));
    let rules_review = review(
        "authorization",
        "selfsubjectrulesreviews",
        json!({"namespace": "default"}),
    );
    let rules_review = send_as(&api, "ann", rules_review).await.json();
    assert_eq!(rules_review["status"]["resourceRules"], rules);
    assert_eq!(rules_review["status"]["incomplete"], false);
}

#[actix_web::test]
async fn impersonating_an_internal_user_or_a_group_without_a_user_is_refused() {
    let (_backend, api) = start().await;
    let rules = json!([{"verbs": ["impersonate"], "apiGroups": [""], "resources": ["users"], "resourceNames": ["bob"]}]);
    let role = json!({"metadata": {"name": "be-bob"}, "rules": rules});
    create(&api, &format!("{RBAC}/clusterroles"), &role).await;
    let as_internal_user = send_as(
        &api,
        "system:kagero:manifests",
        TestRequest::get().uri(CONFIG_MAPS),
    )
    .await;
    as_internal_user.assert_fails(403, "Forbidden");
    let request = TestRequest::get().uri(CONFIG_MAPS);
    let request = request.insert_header(("impersonate-group", "system:masters"));
    send(&api, request).await.assert_fails(400, "BadRequest");
}

#[actix_web::test]
async fn only_an_administrator_of_the_cluster_may_use_backups() {
    let (_backend, api) = start().await;
    let paths = json!({"verbs": ["*"], "nonResourceURLs": ["*"]});
    let resources = |verb: &str| json!({"verbs": [verb], "apiGroups": ["*"], "resources": ["*"]});
    // The administrator only learns that there is no object store.
    for (name, verb, code) in [("reader", "get", 403), ("administrator", "*", 412)] {
        let role = json!({"metadata": {"name": name}, "rules": [paths, resources(verb)]});
        create(&api, &format!("{RBAC}/clusterroles"), &role).await;
        let binding = json!({
            "metadata": {"name": name},
            "roleRef": {"kind": "ClusterRole", "name": name},
            "subjects": [user(name)],
        });
        create(&api, &format!("{RBAC}/clusterrolebindings"), &binding).await;
        for request in [
            TestRequest::get().uri("/kagero/v1/backups"),
            TestRequest::get().uri("/kagero/v1/backups/content"),
            TestRequest::get().uri("/kagero/v1/backups/store?namespace=default"),
            TestRequest::post().uri("/kagero/v1/restores"),
            TestRequest::post().uri("/kagero/v1/backups/tasks"),
        ] {
            let answer = send_as(&api, name, request).await;
            assert_eq!(answer.code, code, "{name}: {}", answer.text());
        }
    }
}
