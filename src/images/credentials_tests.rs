//! Docker's `config.json`, and the credential helpers that it names.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::credentials::Login;
use crate::testing::run;
use crate::{Credentials, CredentialsError};

/// A helper whose user is its own name, and whose password is the registry that it was asked for.
const HELPER: &str = r#"#!/bin/sh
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

fn of_file(content: &Value) -> Result<Credentials, CredentialsError> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), content.to_string()).unwrap();
    Credentials::of_docker(file.path())
}

#[tokio::test]
async fn the_most_specific_login_of_a_file_comes_first() {
    let credentials = of_file(&json!({"psFormat": "table", "auths": {
        "https://index.docker.io/v1/": {"auth": "aHViOnM6MQ"}, // hub:s:1
        "*.example": {"username": "all", "password": "1"},
        "a.example": {"identitytoken": "2"},
        "a.example/team": {"registrytoken": "3"},
        "a.example:5000": {},
    }}));
    let credentials = credentials.unwrap();
    let of_team = [
        Login::Token("3".to_owned()),
        Login::Identity("2".to_owned()),
        password("all", "1"),
    ];
    for (registry, repository, expected) in [
        ("docker.io", "library/app", &[password("hub", "s:1")][..]),
        ("a.example", "team/app", &of_team),
        ("a.example", "teams/app", &of_team[1..]),
        ("b.example", "team/app", &of_team[2..]),
        ("a.example:5000", "app", &[]),
        ("a.example.org", "app", &[]),
    ] {
        let logins = credentials.logins(registry, repository).await;
        assert!(logins == expected, "{registry}/{repository}");
    }
}

#[tokio::test]
async fn a_missing_file_is_no_error_and_a_broken_one_shows_no_password() {
    let folder = TempDir::new().unwrap();
    let none = Credentials::of_docker(&folder.path().join("config.json")).unwrap();
    assert!(none.logins("a.example", "app").await.is_empty());
    let unreadable = Credentials::of_docker(folder.path());
    assert!(matches!(unreadable, Err(CredentialsError::File { .. })));
    for login in [json!("hunter2"), json!({"auth": "hunter2"})] {
        let output = of_file(&json!({"auths": {"a.example": login}})).unwrap_err();
        assert!(!output.to_string().contains("hunter2"), "{output}");
    }
}

/// Helpers are found by `PATH`, which a test cannot change for its own process.
#[test]
fn only_the_nodes_own_file_runs_helpers() {
    let folder = TempDir::new().unwrap();
    for name in ["store", "cloud"] {
        let helper = folder.path().join(format!("docker-credential-{name}"));
        fs::write(&helper, HELPER).unwrap();
        fs::set_permissions(&helper, fs::Permissions::from_mode(0o755)).unwrap();
    }
    let mut test = Command::new(std::env::current_exe().unwrap());
    test.args(["--ignored", "--nocapture", "with_helpers_in_the_path"]);
    let output = run(test.env("PATH", folder.path()));
    assert!(output.contains("1 passed"), "{output}");
}

#[tokio::test]
#[ignore = "another test starts it"]
async fn with_helpers_in_the_path() {
    let file = json!({
        "auths": {"both.example": {"username": "file", "password": "1"}},
        "credsStore": "store",
        "credHelpers": {"cloud.example": "cloud", "missing.example": "missing"},
    });
    let credentials = of_file(&file).unwrap();
    let both = vec![password("file", "1"), password("store", "both.example")];
    let hub = password("store", "https://index.docker.io/v1/");
    for (registry, expected) in [
        ("cloud.example", vec![password("cloud", "cloud.example")]),
        ("other.example", vec![password("store", "other.example")]),
        ("both.example", both),
        ("docker.io", vec![hub]),
        ("token.example", vec![Login::Identity("identity".into())]),
        ("unknown.example", vec![]),
        ("locked.example", vec![]),
        ("garbled.example", vec![]),
        ("missing.example", vec![]),
    ] {
        let logins = credentials.logins(registry, "app").await;
        assert!(logins == expected, "{registry}");
    }
    let secret = Credentials::of_secret(file.to_string().as_bytes()).unwrap();
    assert!(secret.logins("cloud.example", "app").await.is_empty());
    let logins = secret.and(credentials).logins("cloud.example", "app").await;
    assert!(logins == [password("cloud", "cloud.example")]);
}
