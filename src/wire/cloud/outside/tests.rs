//! Tests of the logins with a key. No request leaves the process.

use std::cell::RefCell;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use hyper::{Request, Response};
use kagero_transport::clock::SystemClock;
use serde_json::{Value, json};

use super::*;

/// The requests of a listing that the API forbids. Every variable has `value`.
async fn requests(provider: Provider, value: &str) -> Result<Vec<Request<Bytes>>, CloudError> {
    let seen = Rc::new(RefCell::new(Vec::new()));
    let log = seen.clone();
    let web = Web::without_network(Rc::new(move |request| {
        let answer = if request.uri().path().ends_with("/token") {
            Response::new(r#"{"access_token": "granted", "expires_in": 3599}"#.into())
        } else {
            fake_clouds::refuse(403, "forbidden")
        };
        log.borrow_mut().push(request);
        Box::pin(std::future::ready(answer))
    }))?;
    let optional = ["AWS_SESSION_TOKEN", "AWS_ENDPOINT_URL_EC2"];
    let variable = |name: &str| (!optional.contains(&name)).then(|| format!("{value}\r\n"));
    let cloud = FromOutside::new(web, provider, &variable, Rc::new(SystemClock::new()))?;
    assert_eq!(cloud.notice().await, Ok(None));
    cloud.machines().await.unwrap_err();
    Ok(seen.take())
}

fn login(request: &Request<Bytes>) -> &str {
    request.headers()["authorization"].to_str().unwrap()
}

#[tokio::test]
async fn a_missing_or_broken_key_is_named() {
    for (provider, value, name) in [
        (Provider::Aws, "", "AWS_ACCESS_KEY_ID"),
        (Provider::Azure, "", "AZURE_TENANT_ID"),
        (Provider::Gcp, "key.json", "GOOGLE_SERVICE_ACCOUNT_KEY"),
    ] {
        let CloudError(why) = requests(provider, value).await.unwrap_err();
        assert!(why.contains(name), "{why}");
    }
}

#[tokio::test]
async fn aws_gets_a_signature_without_a_session() {
    let seen = requests(Provider::Aws, "x").await.unwrap();
    assert!(login(&seen[0]).contains("Credential=x/"));
    assert!(!seen[0].headers().contains_key("x-amz-security-token"));
}

#[tokio::test]
async fn azure_trades_the_secret_for_a_token() {
    let seen = requests(Provider::Azure, "a+b").await.unwrap();
    assert_eq!(seen[0].uri().host(), Some("login.microsoftonline.com"));
    assert!(String::from_utf8_lossy(seen[0].body()).contains("&client_secret=a%2Bb&"));
    assert_eq!(login(&seen[1]), "Bearer granted");
}

#[tokio::test]
async fn google_gets_a_token_for_its_compute_api() {
    let mut openssl = tokio::process::Command::new("openssl");
    let made = openssl.args(["genpkey", "-algorithm", "RSA"]).output();
    let key = String::from_utf8(made.await.unwrap().stdout).unwrap();
    let file = json!({"project_id": "shop", "client_email": "a@b", "private_key_id": "1", "private_key": key});
    let seen = requests(Provider::Gcp, &file.to_string()).await.unwrap();
    assert!(seen[0].uri().path().contains("/projects/shop/"));
    let claims = URL_SAFE_NO_PAD.decode(login(&seen[0]).split('.').nth(1).unwrap());
    let claims: Value = serde_json::from_slice(&claims.unwrap()).unwrap();
    assert_eq!(
        [&claims["sub"], &claims["aud"]],
        ["a@b", "https://compute.googleapis.com/"]
    );
}
