//! Tests ServiceAccounts and their tokens. A node issues tokens and requires authentication only if it has the
//! cluster's secret.

use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use actix::Addr;
use actix_web::http::Method;
use actix_web::test::{TestRequest, init_service};
use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kagero::env::clock::{Clock, SystemClock};
use kagero::env::network::{BoxStream, Listener, Network};
use kagero::env::signer::Signer;
use kagero::http::State;
use kagero::resource::kinds::registry;
use kagero_test_support::client::{Answer, Api, WatchStream, get, patch, post, send, start};
use kagero_test_support::{Backend, state};
use kagero_trust::{
    Authorities, ClusterSecret, JoinRequest, JoinTokenIssuer, Realm, TokenScope, WorkerKey,
};
use ring::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use serde_json::{Value, json};

const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
const TOKEN_REVIEWS: &str = "/apis/authentication.k8s.io/v1/tokenreviews";

/// A `Network` that only provides the cluster's secret. It cannot listen or connect.
struct SecretNetwork(ClusterSecret);

#[async_trait(?Send)]
impl Network for SecretNetwork {
    async fn listen(&self, _: &str) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn connect(&self, _: &str) -> io::Result<BoxStream> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn secret(&self) -> Option<ClusterSecret> {
        Some(self.0.clone())
    }
}

/// The state of a node that requires authentication.
pub fn secured_state(backend: &Addr<Backend>) -> State {
    let secret = ClusterSecret::parse(&"0123456789abcdef".repeat(2)).unwrap();
    State {
        signer: Signer::new(Rc::new(SecretNetwork(secret))),
        ..state(backend)
    }
}

async fn send_with_token(api: &impl Api, token: &str, request: TestRequest) -> Answer {
    let header = ("authorization", format!("Bearer {token}"));
    send(api, request.insert_header(header)).await
}

/// Returns the backend, an API that treats every client as the administrator, an API that requires authentication, and
/// a new token of the ServiceAccount `ci`.
async fn apis_with_ci_token() -> (Addr<Backend>, impl Api, impl Api, String) {
    let (backend, admin_api) = start().await;
    let account = json!({"metadata": {"name": "ci"}});
    assert_eq!(post(&admin_api, ACCOUNTS, &account).await.code, 201);
    let secured_api = init_service(kagero::http::app(secured_state(&backend))).await;
    let request = TestRequest::post()
        .uri(&format!("{ACCOUNTS}/ci/token"))
        .set_json(json!({"spec": {}}))
        .to_request();
    let admin_certificate = kagero::env::network::Certificate {
        user: "ann".to_owned(),
        groups: vec!["system:masters".to_owned()],
        problem: None,
    };
    actix_web::HttpMessage::extensions_mut(&request).insert(Rc::new(admin_certificate));
    let created = actix_web::dev::Service::call(&secured_api, request)
        .await
        .unwrap();
    assert_eq!(created.status(), 201);
    let created = actix_web::body::to_bytes(created.into_body())
        .await
        .unwrap();
    let created: Value = serde_json::from_slice(&created).unwrap();
    let token = created["status"]["token"].as_str().unwrap().to_owned();
    (backend, admin_api, secured_api, token)
}

/// A worker is a node that only runs pods. An attacker who compromises a worker gets its certificate and key, so these
/// must not give access to the API. `src/node/assembly/tests/workers.rs` tests what a worker may ask of other nodes.
#[actix_web::test]
async fn a_workers_certificate_grants_access_to_no_resource() {
    let (_backend, _admin, secured_api, _) = apis_with_ci_token().await;
    let secret = ClusterSecret::parse(&"0123456789abcdef".repeat(2)).unwrap();
    let token_scope = TokenScope {
        token: "spot".to_owned(),
        nodes: vec!["*".to_owned()],
        labels: BTreeMap::new(),
        expires_at: None,
    };
    let join_request = JoinRequest {
        node: "admin".to_owned(),
        labels: BTreeMap::new(),
    };
    let (key, now) = (
        WorkerKey::new([1; 32]),
        SystemClock::new().wall_time().into(),
    );
    let issuer = JoinTokenIssuer::new(&secret);
    let chain = issuer.certify(
        (&token_scope, &join_request),
        (&key.public, None),
        now,
        [2; 32],
    );
    let certificate = Authorities::new(&secret, Realm::Api).verify_client(&chain.unwrap()[0], now);
    let certificate = Rc::new(certificate);
    let mut paths = vec!["/metrics".to_owned(), "/kagero/v1/status".to_owned()];
    for kind in registry::kinds() {
        let root = match kind.group {
            "" => format!("/api/{}", kind.version),
            group => format!("/apis/{group}/{}", kind.version),
        };
        let scope = if kind.namespaced {
            "/namespaces/default"
        } else {
            ""
        };
        let collection = format!("{root}{scope}/{}", kind.plural);
        paths.extend([
            format!("{collection}/x"),
            format!("{collection}/x/status"),
            collection,
        ]);
    }
    assert!(paths.len() > 100, "every kind should be tried");
    for path in paths {
        for method in ["GET", "POST", "PUT", "PATCH", "DELETE"] {
            let method = Method::from_bytes(method.as_bytes()).unwrap();
            let request = TestRequest::with_uri(&path).method(method.clone());
            let request = request.set_json(json!({})).to_request();
            actix_web::HttpMessage::extensions_mut(&request).insert(certificate.clone());
            let answer = actix_web::dev::Service::call(&secured_api, request).await;
            assert_eq!(answer.unwrap().status(), 401, "{method} {path}");
        }
    }
}

/// A TokenReview authenticates a valid token, but not a damaged token or a token for another audience.
///
/// Conformance: `serviceaccount-tokenreview`.
#[actix_web::test]
async fn a_token_review_authenticates_only_a_valid_token() {
    let (_backend, admin_api, secured_api, token) = apis_with_ci_token().await;
    assert!(!token.is_empty());
    // Allow the account itself to create TokenReviews, so that the test needs no other client.
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let rule = json!({"verbs": ["create"], "apiGroups": ["authentication.k8s.io"], "resources": ["tokenreviews"]});
    let role = json!({"metadata": {"name": "r"}, "rules": [rule]});
    post(&admin_api, &format!("{rbac}/clusterroles"), &role).await;
    let binding = json!({
        "metadata": {"name": "r"}, "roleRef": {"kind": "ClusterRole", "name": "r"},
        "subjects": [{"kind": "ServiceAccount", "name": "ci", "namespace": "default"}],
    });
    post(&admin_api, &format!("{rbac}/clusterrolebindings"), &binding).await;
    let review = async |reviewed_token: &str, audiences: Value| {
        let body = json!({"spec": {"token": reviewed_token, "audiences": audiences}});
        let request = TestRequest::post().uri(TOKEN_REVIEWS).set_json(&body);
        let answer = send_with_token(&secured_api, &token, request).await;
        assert_eq!(answer.code, 201, "{}", answer.text());
        answer.json()["status"].clone()
    };
    let status = review(&token, Value::Null).await;
    assert_eq!(status["authenticated"], true, "{status}");
    assert_eq!(
        status["user"]["username"],
        "system:serviceaccount:default:ci"
    );
    assert_eq!(
        review(&format!("{token}x"), Value::Null).await["authenticated"],
        Value::Null
    );
    assert_eq!(
        review(&token, json!(["vault"])).await["authenticated"],
        Value::Null
    );
}

#[actix_web::test]
async fn a_token_authenticates_until_its_account_is_deleted() {
    let (_backend, admin_api, secured_api, token) = apis_with_ci_token().await;
    let list = || TestRequest::get().uri(ACCOUNTS);
    let denied = send_with_token(&secured_api, &token, list()).await;
    let status = denied.assert_fails(403, "Forbidden");
    let message_text = status["message"].as_str().unwrap();
    assert!(
        message_text.contains("User \"system:serviceaccount:default:ci\" cannot list"),
        "{message_text}"
    );
    send_with_token(&secured_api, "a.b.c", list())
        .await
        .assert_fails(401, "Unauthorized");
    send(
        &admin_api,
        TestRequest::delete().uri(&format!("{ACCOUNTS}/ci")),
    )
    .await;
    let status = send_with_token(&secured_api, &token, list())
        .await
        .assert_fails(401, "Unauthorized");
    let message_text = status["message"].as_str().unwrap();
    assert!(
        message_text.contains("ended with its ServiceAccount \"ci\""),
        "{message_text}"
    );
    // `admin_api` has no cluster secret, so it cannot issue tokens.
    let answer = post(&admin_api, &format!("{ACCOUNTS}/default/token"), &json!({})).await;
    answer.assert_fails(400, "BadRequest");
}

#[actix_web::test]
async fn a_watch_ends_when_its_service_account_is_deleted() {
    let (_backend, admin_api, secured_api, token) = apis_with_ci_token().await;
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let rule = json!({"verbs": ["watch"], "apiGroups": [""], "resources": ["secrets"]});
    let role = json!({"metadata": {"name": "r"}, "rules": [rule]});
    post(&admin_api, &format!("{rbac}/clusterroles"), &role).await;
    let binding = json!({
        "metadata": {"name": "r"}, "roleRef": {"kind": "ClusterRole", "name": "r"},
        "subjects": [{"kind": "Group", "name": "system:serviceaccounts"}],
    });
    post(&admin_api, &format!("{rbac}/clusterrolebindings"), &binding).await;
    let request = TestRequest::get()
        .uri("/api/v1/secrets?watch=true")
        .insert_header(("authorization", format!("Bearer {token}")));
    let answer = actix_web::dev::Service::call(&secured_api, request.to_request()).await;
    let answer = answer.unwrap();
    assert_eq!(answer.status(), 200);
    let mut watch = WatchStream {
        body: answer.into_body(),
        buffer: Vec::new(),
    };
    send(
        &admin_api,
        TestRequest::delete().uri(&format!("{ACCOUNTS}/ci")),
    )
    .await;
    assert_eq!(watch.next().await, None);
}

/// The server closes the connection after the response. Otherwise, an unauthenticated client could keep the node busy
/// with thousands of requests on one connection.
#[actix_web::test]
async fn an_unauthenticated_client_gets_one_response_per_connection() {
    let (_backend, _admin, secured_api, token) = apis_with_ci_token().await;
    for (path, token, code, connection_header) in [
        ("/version", "", 200, "close"),
        (ACCOUNTS, "", 401, "close"),
        (ACCOUNTS, "a.b.c", 401, "close"),
        (ACCOUNTS, &*token, 403, ""),
    ] {
        let answer = send_with_token(&secured_api, token, TestRequest::get().uri(path)).await;
        assert_eq!(
            (answer.code, answer.header("connection")),
            (code, connection_header),
            "{path}"
        );
    }
}

#[actix_web::test]
async fn tokens_can_be_verified_with_the_published_keys() {
    let (_backend, admin_api, secured_api, token) = apis_with_ci_token().await;
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let paths = ["/.well-known/openid-configuration", "/openid/v1/jwks"];
    let rule = json!({"verbs": ["get"], "nonResourceURLs": paths});
    let role = json!({"metadata": {"name": "r"}, "rules": [rule]});
    post(&admin_api, &format!("{rbac}/clusterroles"), &role).await;
    let binding = json!({
        "metadata": {"name": "r"}, "roleRef": {"kind": "ClusterRole", "name": "r"},
        "subjects": [{"kind": "Group", "name": "system:serviceaccounts"}],
    });
    post(&admin_api, &format!("{rbac}/clusterrolebindings"), &binding).await;
    let fetch = async |path: &str| {
        let answer = send_with_token(&secured_api, &token, TestRequest::get().uri(path)).await;
        assert_eq!(answer.code, 200, "{}", answer.text());
        answer.json()
    };
    let (text, signature) = token.rsplit_once('.').unwrap();
    let decode = |text: &str| URL_SAFE_NO_PAD.decode(text).unwrap();
    let claims: Value = serde_json::from_slice(&decode(text.split_once('.').unwrap().1)).unwrap();
    let discovery = fetch(paths[0]).await;
    assert_eq!(discovery["issuer"], claims["iss"]);
    assert!(discovery["jwks_uri"].as_str().unwrap().ends_with(paths[1]));
    let key = &fetch(paths[1]).await["keys"][0];
    let mut point = vec![4]; // the prefix of an uncompressed curve point
    for part in ["x", "y"] {
        point.extend(decode(key[part].as_str().unwrap()));
    }
    let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point);
    assert!(key.verify(text.as_bytes(), &decode(signature)).is_ok());
}

#[actix_web::test]
async fn a_binding_opens_only_the_published_keys_to_strangers() {
    let (_backend, admin_api, secured_api, _) = apis_with_ci_token().await;
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    assert_eq!(get(&secured_api, "/openid/v1/jwks").await.code, 401);
    let role =
        json!({"metadata": {"name": "r"}, "rules": [{"verbs": ["get"], "nonResourceURLs": ["*"]}]});
    post(&admin_api, &format!("{rbac}/clusterroles"), &role).await;
    let binding = json!({
        "metadata": {"name": "r"}, "roleRef": {"kind": "ClusterRole", "name": "r"},
        "subjects": [{"kind": "Group", "name": "system:unauthenticated"}],
    });
    let bound = post(&admin_api, &format!("{rbac}/clusterrolebindings"), &binding).await;
    assert!(bound.header("warning").contains("system:unauthenticated"));
    for (path, code) in [
        ("/openid/v1/jwks", 200),
        ("/.well-known/openid-configuration", 200),
        ("/metrics", 401),
    ] {
        assert_eq!(get(&secured_api, path).await.code, code, "{path}");
    }
}

/// A ServiceAccount can be updated.
#[actix_web::test]
async fn serviceaccount_update() {
    let (_backend, api) = start().await;
    let mut account = post(&api, ACCOUNTS, &json!({"metadata": {"name": "a"}}))
        .await
        .json();
    account["automountServiceAccountToken"] = json!(false);
    let uri = format!("{ACCOUNTS}/a");
    let changed = send(&api, TestRequest::put().uri(&uri).set_json(&account)).await;
    assert_eq!(changed.code, 200);
    assert_eq!(
        get(&api, &uri).await.json()["automountServiceAccountToken"],
        false
    );
}

/// A ServiceAccount can be created, patched, listed and deleted by label, and a watch sees each change.
#[actix_web::test]
async fn serviceaccount_lifecycle() {
    let (_backend, api) = start().await;
    let account = json!({"metadata": {"name": "a", "labels": {"test": "life"}}});
    let start_version = get(&api, ACCOUNTS).await.json()["metadata"]["resourceVersion"].clone();
    assert_eq!(post(&api, ACCOUNTS, &account).await.code, 201);
    let uri = format!("{ACCOUNTS}/a");
    let merge = "application/merge-patch+json";
    let changed = patch(
        &api,
        &uri,
        merge,
        &json!({"automountServiceAccountToken": false}),
    )
    .await;
    assert_eq!(changed.json()["automountServiceAccountToken"], false);
    let list_uri = "/api/v1/serviceaccounts?labelSelector=test%3Dlife";
    let list = get(&api, list_uri).await.json();
    assert_eq!(list["items"][0]["metadata"]["name"], "a");
    let delete_uri = format!("{ACCOUNTS}?labelSelector=test%3Dlife");
    assert_eq!(
        send(&api, TestRequest::delete().uri(&delete_uri))
            .await
            .code,
        200
    );
    let start_version = start_version.as_str().unwrap();
    let watch = format!("{list_uri}&watch=1&timeoutSeconds=1&resourceVersion={start_version}");
    let events = get(&api, &watch).await;
    let event_types = events.text().lines().map(|line| {
        let event: Value = serde_json::from_str(line).unwrap();
        event["type"].as_str().unwrap().to_owned()
    });
    assert_eq!(
        event_types.collect::<Vec<_>>(),
        ["ADDED", "MODIFIED", "DELETED"]
    );
}

/// A clock whose wall time follows tokio's, which a test can advance.
struct MovableClock(SystemClock);

impl Clock for MovableClock {
    fn now(&self) -> Duration {
        self.0.now()
    }

    fn wall_time(&self) -> jiff::Timestamp {
        self.0.wall_time() + self.now()
    }

    fn since_boot(&self) -> Duration {
        self.now()
    }
}

#[actix_web::test]
async fn a_token_that_was_accepted_still_expires_and_can_be_revoked() {
    let (backend, admin_api, _, token) = apis_with_ci_token().await;
    let clock = Rc::new(MovableClock(SystemClock::new()));
    let api = init_service(kagero::http::app(State {
        clock,
        ..secured_state(&backend)
    }))
    .await;
    let list = async || send_with_token(&api, &token, TestRequest::get().uri(ACCOUNTS)).await;
    list().await.assert_fails(403, "Forbidden");

    let namespace = json!({"metadata": {"name": "kube-system"}});
    post(&admin_api, "/api/v1/namespaces", &namespace).await;
    let revoked = json!({"metadata": {"name": "kagero-revoked"}, "data": {"users": "system:serviceaccount:default:ci"}});
    let created = post(
        &admin_api,
        "/api/v1/namespaces/kube-system/configmaps",
        &revoked,
    )
    .await;
    assert_eq!(created.code, 201);
    assert!(list().await.text().contains("was revoked"));

    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(2 * 3_600)).await;
    assert!(list().await.text().contains("this token ended at"));
}
