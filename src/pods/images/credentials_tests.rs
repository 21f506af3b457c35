//! Tests the reading of Docker's `config.json`, and the credential helpers that it names.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::testing::run;
use crate::{Credentials, CredentialsError};
use kagero_image_format::credentials::{self, Login};

/// A fake credential helper. For most registries, it returns its own name as the user and the registry as the password.
const HELPER_SCRIPT: &str = r#"#!/bin/sh
[ "$1" = get ] || exit 2
read -r registry
case "$registry" in
  unknown.example) echo "credentials not found in native keychain"; exit 1 ;;
  locked.example) echo '{"Username": "a", "Secret": "b"}'; exit 1 ;;
  garbled.example) echo "no JSON" ;;
  token.example) echo '{"Username": "<token>", "Secret": "identity"}' ;;
  *) echo "{\"Username\": \"${0##*-}\", \"Secret\": \"$registry\"}" ;;
esac
"#;

fn password(user: &str, password: &str) -> Login {
    Login::Password {
        user: user.to_owned(),
        password: password.to_owned(),
    }
}

fn load_config(content: &Value) -> Result<Credentials, CredentialsError> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), content.to_string()).unwrap();
    Credentials::from_docker_config(file.path())
}

#[tokio::test]
async fn the_most_specific_login_of_a_file_comes_first() {
    let credentials = load_config(&json!({"psFormat": "table", "auths": {
        "https://index.docker.io/v1/": {"auth": "aHViOnM6MQ"}, // the base64 of `hub:s:1`
        "*.example": {"username": "all", "password": "1"},
        "a.example": {"identitytoken": "2"},
        "a.example/team": {"registrytoken": "3"},
        "a.example:5000": {},
    }}));
    let credentials = credentials.unwrap();
    let team_logins = [
        Login::Token("3".to_owned()),
        Login::Identity("2".to_owned()),
        password("all", "1"),
    ];
    for (registry, repository, expected) in [
        ("docker.io", "library/app", &[password("hub", "s:1")][..]),
        ("a.example", "team/app", &team_logins),
        ("a.example", "teams/app", &team_logins[1..]),
        ("b.example", "team/app", &team_logins[2..]),
        ("a.example:5000", "app", &[]),
        ("a.example.org", "app", &[]),
    ] {
        let logins = credentials::logins(&credentials, registry, repository).await;
        assert!(logins == expected, "{registry}/{repository}");
    }
}

#[tokio::test]
async fn a_missing_file_is_accepted_and_errors_do_not_show_passwords() {
    let folder = TempDir::new().unwrap();
    let anonymous = Credentials::from_docker_config(&folder.path().join("config.json")).unwrap();
    assert!(
        credentials::logins(&anonymous, "a.example", "app")
            .await
            .is_empty()
    );
    let unreadable = Credentials::from_docker_config(folder.path());
    assert!(matches!(unreadable, Err(CredentialsError::File { .. })));
    for login in [json!("hunter2"), json!({"auth": "hunter2"})] {
        let error = load_config(&json!({"auths": {"a.example": login}})).unwrap_err();
        assert!(!error.to_string().contains("hunter2"), "{error}");
    }
}

/// Helpers are found through `PATH`. A test cannot change its own `PATH`, so this test runs the next test in a child
/// process.
#[test]
fn helpers_are_run_for_the_nodes_config_but_not_for_secrets() {
    let folder = TempDir::new().unwrap();
    for name in ["store", "cloud"] {
        let helper = folder.path().join(format!("docker-credential-{name}"));
        fs::write(&helper, HELPER_SCRIPT).unwrap();
        fs::set_permissions(&helper, fs::Permissions::from_mode(0o755)).unwrap();
    }
    let mut child = Command::new(std::env::current_exe().unwrap());
    child.args([
        "--ignored",
        "--nocapture",
        "helpers_in_the_path_provide_logins",
    ]);
    let output = run(child.env("PATH", folder.path()));
    assert!(output.contains("1 passed"), "{output}");
}

#[tokio::test]
#[ignore = "the test above runs this test in a child process"]
async fn helpers_in_the_path_provide_logins() {
    let config = json!({
        "auths": {"both.example": {"username": "file", "password": "1"}},
        "credsStore": "store",
        "credHelpers": {"cloud.example": "cloud", "missing.example": "missing"},
    });
    let credentials = load_config(&config).unwrap();
    let file_and_helper_logins = vec![password("file", "1"), password("store", "both.example")];
    let hub_login = password("store", "https://index.docker.io/v1/");
    for (registry, expected) in [
        ("cloud.example", vec![password("cloud", "cloud.example")]),
        ("other.example", vec![password("store", "other.example")]),
        ("both.example", file_and_helper_logins),
        ("docker.io", vec![hub_login]),
        ("token.example", vec![Login::Identity("identity".into())]),
        ("unknown.example", vec![]),
        ("locked.example", vec![]),
        ("garbled.example", vec![]),
        ("missing.example", vec![]),
    ] {
        let logins = credentials::logins(&credentials, registry, "app").await;
        assert!(logins == expected, "{registry}");
    }
    let secret_credentials = Credentials::from_secret(config.to_string().as_bytes()).unwrap();
    assert!(
        credentials::logins(&secret_credentials, "cloud.example", "app")
            .await
            .is_empty()
    );
    let both = secret_credentials.and(credentials);
    let logins = credentials::logins(&both, "cloud.example", "app").await;
    assert!(logins == [password("cloud", "cloud.example")]);
}
