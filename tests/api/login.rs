//! Tests users who log in through an OpenID Connect provider. The test provider signs its tokens with Kagero's own
//! `TokenKeys`, but derives these keys from a secret that the cluster does not have.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use actix_web::test::{TestRequest, init_service};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::FutureExt;
use kagero::env::clock::SystemClock;
use kagero::env::issuer::Issuer;
use kagero::http::{Login, LoginRules, State};
use kagero_test_support::client::{post, send, start};
use kagero_trust::{ClusterSecret, TokenKeys};
use serde_json::{Value, json};

use crate::accounts::secured_state;
use crate::fixtures::hooks::WebhookServer;

/// Starts a provider on this machine; returns the provider, its URL and its CA certificate.
async fn start_provider(keys: &TokenKeys) -> (WebhookServer, String, Vec<u8>) {
    let key = &keys.public_keys()[0];
    let key_set = json!({"keys": [
        {"kty": "EC", "crv": "P-256", "use": "sig", "kid": key.id, "x": key.x, "y": key.y},
    ]});
    // The responses contain the provider's URL, which is known only after the start.
    let url: Rc<RefCell<String>> = Rc::default();
    let shared_url = url.clone();
    let provider = WebhookServer::start(move |path, _| match path {
        "/.well-known/openid-configuration" => {
            let shared_url = shared_url.borrow();
            json!({"issuer": *shared_url, "jwks_uri": format!("{shared_url}/keys")})
        }
        "/keys" => key_set.clone(),
        _ => Value::Null,
    })
    .await;
    let config = provider.client_config("");
    config["url"]
        .as_str()
        .unwrap()
        .clone_into(&mut url.borrow_mut());
    let ca_certificate = STANDARD
        .decode(config["caBundle"].as_str().unwrap())
        .unwrap();
    let url = url.borrow().clone();
    (provider, url, ca_certificate)
}

#[actix_web::test]
async fn users_log_in_through_a_provider_and_have_the_rights_of_their_groups() {
    let secret = ClusterSecret::parse(&"fedcba9876543210".repeat(2)).unwrap();
    let keys = TokenKeys::new(&secret);
    let (provider, url, ca_certificate) = start_provider(&keys).await;
    let (backend, admin_api) = start().await;
    let state = secured_state(&backend);
    let issuer = Issuer::new(&url, &ca_certificate, state.clock.clone()).unwrap();
    let now = state.clock.wall_time().as_second();
    let rules = LoginRules {
        issuer: url.clone(),
        client: "kagero".to_owned(),
        user_claim: "email".to_owned(),
        groups_claim: Some("groups".to_owned()),
        groups_prefix: "oidc:".to_owned(),
        ..LoginRules::default()
    };
    let api = init_service(kagero::http::app(State {
        login: Some(Rc::new(Login { rules, issuer })),
        ..state
    }))
    .await;
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let binding = json!({
        "metadata": {"name": "dev"}, "roleRef": {"kind": "ClusterRole", "name": "view"},
        "subjects": [{"kind": "Group", "name": "oidc:dev"}],
    });
    let rule = json!({"verbs": ["list"], "apiGroups": [""], "resources": ["configmaps"]});
    let role = json!({"metadata": {"name": "view"}, "rules": [rule]});
    post(&admin_api, &format!("{rbac}/clusterroles"), &role).await;
    post(&admin_api, &format!("{rbac}/clusterrolebindings"), &binding).await;
    let list_with_token = async |issuer: &str, group: &str, audience: &str| {
        let claims = json!({"iss": issuer, "aud": audience, "exp": now + 600, "email": "alice@example.com", "groups": [group]});
        let token = keys.sign(claims.to_string().as_bytes());
        let request = TestRequest::get().uri("/api/v1/namespaces/default/configmaps");
        send(
            &api,
            request.insert_header(("authorization", format!("Bearer {token}"))),
        )
        .await
    };
    assert_eq!(list_with_token(&url, "dev", "kagero").await.code, 200);
    let refused = list_with_token(&url, "sales", "kagero").await;
    let message_text = refused.assert_fails(403, "Forbidden")["message"].to_string();
    assert!(message_text.contains("alice@example.com"), "{message_text}");
    let refused = list_with_token(&url, "dev", "other").await;
    refused.assert_fails(401, "Unauthorized");
    let refused = list_with_token("https://elsewhere.example", "dev", "kagero").await;
    refused.assert_fails(401, "Unauthorized");
    assert_eq!(
        provider.paths().len(),
        2,
        "the configuration and the keys should each be fetched once"
    );
}

#[actix_web::test]
async fn the_keys_are_fetched_once_even_if_the_client_disconnects() {
    let secret = ClusterSecret::parse(&"fedcba9876543210".repeat(2)).unwrap();
    let keys = TokenKeys::new(&secret);
    let (provider, url, ca_certificate) = start_provider(&keys).await;
    let issuer = Issuer::new(&url, &ca_certificate, Rc::new(SystemClock::new())).unwrap();
    let token = keys.sign(b"{}");
    // `claims` verifies the token, and needs the provider's keys for that. Its future is polled once and then dropped,
    // as if the client had disconnected.
    assert!(issuer.claims(&token).now_or_never().is_none());
    let first_request = async {
        while provider.paths().is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), first_request)
        .await
        .unwrap();
    assert_eq!(issuer.claims(&token).await.unwrap(), b"{}");
    // One request fetched the provider's configuration, and one fetched its keys.
    assert_eq!(provider.paths().len(), 2);
}
