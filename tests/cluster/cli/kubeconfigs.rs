//! Tests that commands read a kubeconfig as kubectl does, and that logins are renewed.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;
use std::rc::Rc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::future::join_all;
use json_patch::merge;
use kagero::resource::schema::document::from_yaml;
use kagero_client::client::Client;
use kagero_client::cluster_choice::ClusterChoice;
use serde_json::{Value, json};
use tokio::process::Command;

use super::mirror::Mirror;
use crate::fixtures::dev::{KAGERO, block_on};

const LOGIN: &str = r#"#!/bin/sh -e
cd "$(dirname "$0")"
printf x >>logins
given() { echo "$KUBERNETES_EXEC_INFO" | grep -o "\"$1\":\"[^\"]*" | cut -d '"' -f 4; }
token() { echo "{\"token\": \"$1\", \"expirationTimestamp\": \"${2:-2200}-01-01T00:00:00Z\"}"; }
status=$(eval "$1")
printf '{"kind": "ExecCredential", "apiVersion": "%s", "status": %s}' "$(given apiVersion)" "$status"
"#;
const OTHER_KUBECONFIG: &str = "current-context: other
contexts: [{name: other, context: {cluster: c, user: other}}]
users: [{name: c, user: {token: shadow}}, {name: other, user: {tokenFile: token}}]";

async fn mirror_with_files() -> Rc<Mirror> {
    let mirror = Mirror::start().await;
    mirror.write("login", LOGIN);
    fs::set_permissions(mirror.path("login"), Permissions::from_mode(0o755)).unwrap();
    mirror.write("empty", "");
    mirror.write("other/config", OTHER_KUBECONFIG);
    mirror.write("other/token", "beside-other\r\n");
    let status = json!({"clientCertificateData": mirror.read("ec.crt"), "clientKeyData": mirror.read("ec.key")});
    mirror.write("certificate.json", status.to_string());
    mirror
}

/// `kubeconfigs.yaml` describes the form of a case.
fn write_kubeconfig(mirror: &Mirror, case: &Value) {
    let changed = |key: &str, mut entry| {
        merge(&mut entry, case.get(key).unwrap_or(&json!({})));
        entry
    };
    let exec = json!({"apiVersion": "client.authentication.k8s.io/v1", "command": "./login", "interactiveMode": "Never"});
    let user = match case.get("exec") {
        Some(_) => json!({"exec": changed("exec", exec)}),
        None => json!({"token": "t"}),
    };
    let cluster = json!({"server": format!("https://{}", mirror.address), "certificate-authority": "server.crt"});
    let config = json!({
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c", "namespace": "team"}}],
        "clusters": [{"name": "c", "cluster": changed("cluster", cluster)}],
        "users": [{"name": "c", "user": changed("user", user)}],
    });
    let yaml = kagero_client::yaml::to_text(&config);
    let windows_text = format!("\u{feff}{}", yaml.replace('\n', "\r\n"));
    let bytes: Vec<u8> = match case["saved"].as_str() {
        Some("json") => format!("{config:#}").replace("  ", "\t").into(),
        Some("notepad") => windows_text.into(),
        Some("powershell") => windows_text
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect(),
        _ => yaml.into(),
    };
    mirror.write("config", bytes);
}

/// Runs a command with the case's flags and variables. Returns its standard error.
async fn run(mirror: &Mirror, case: &Value, program: &str, arguments: &[&str]) -> String {
    let flags = case["flags"].as_array().into_iter().flatten();
    let variables = case["env"].as_object().into_iter().flatten();
    let mut command = Command::new(program);
    command
        .args(arguments)
        .args(flags.map(|flag| flag.as_str().unwrap()))
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap())
        .env("HOME", mirror.path("home"))
        .env("KUBECONFIG", mirror.path("config"))
        .envs(variables.map(|(name, value)| (name, value.as_str().unwrap())))
        .current_dir(mirror.path("other"))
        .stdin(Stdio::null());
    String::from_utf8(command.output().await.unwrap().stderr).unwrap()
}

/// What the mirror saw, according to an error message.
fn seen_in(message: &str) -> Option<&str> {
    Some(message.rsplit_once("[[")?.1.split_once("]]")?.0)
}

async fn log_in(mirror: &Mirror, case: Value) -> Client {
    write_kubeconfig(mirror, &case);
    mirror.write("logins", "");
    let choice = ClusterChoice {
        kubeconfig: Some(mirror.path("config")),
        ..ClusterChoice::default()
    };
    choice.client().await.unwrap()
}

/// What the mirror sees of a write, or else the error.
async fn ask(client: &Client) -> String {
    let error = client.post("/", &json!({})).await.unwrap_err().to_string();
    seen_in(&error).unwrap_or(&error).to_owned()
}

#[test]
fn kagero_and_kubectl_agree_on_each_kubeconfig() {
    block_on(async {
        let mirror = mirror_with_files().await;
        let mut table = fs::read_to_string("tests/cluster/cli/kubeconfigs.yaml")
            .unwrap()
            .replace("@MIRROR", &mirror.address)
            .replace("@PORT", mirror.address.rsplit(':').next().unwrap())
            .replace("@DIR/", mirror.path("").to_str().unwrap());
        for file in ["server.crt", "ec.crt", "ec.key"] {
            table = table.replace(&format!("@{file}"), &STANDARD.encode(mirror.read(file)));
        }
        let cases = from_yaml(table.as_bytes()).unwrap().value;
        let mut failures = Vec::new();
        for case in cases.as_array().unwrap() {
            write_kubeconfig(&mirror, case);
            let (theirs, ours) = tokio::join!(
                run(&mirror, case, "kubectl", &["create", "configmap", "a"]),
                run(&mirror, case, KAGERO, &["status", "--cost"]),
            );
            let is_explained = ours.contains(case["error"].as_str().unwrap_or_default());
            if [seen_in(&theirs), seen_in(&ours)] != [case["seen"].as_str(); 2] || !is_explained {
                failures.push(format!("{case}\nkubectl: {theirs}kagero: {ours}"));
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    });
}

#[test]
fn each_command_prefers_a_context_to_variables_and_refuses_a_secret_beside_it() {
    block_on(async {
        let mirror = mirror_with_files().await;
        let stranger = Mirror::start().await;
        let variables = json!({
            "KUBECONFIG": "../config:config",
            "KAGERO_API": stranger.address,
            "KAGERO_SERVER": format!("https://{}", stranger.address),
            "KAGERO_SECRET": "missing",
        });
        let case = json!({"env": variables, "flags": ["--context", "other"]});
        write_kubeconfig(&mirror, &case);
        for command in [
            "status",
            "evict n1",
            "roll true",
            "revoke user/a",
            "backup list",
            "recover --dry-run",
        ] {
            let arguments: Vec<_> = command.split(' ').collect();
            let error = run(&mirror, &case, KAGERO, &arguments).await;
            assert_eq!(
                seen_in(&error),
                Some("Bearer beside-other"),
                "{command}: {error}"
            );
            let arguments = [&arguments[..], &["--secret", "missing"]].concat();
            let error = run(&mirror, &case, KAGERO, &arguments).await;
            assert!(error.contains("--secret replaces"), "{command}: {error}");
        }
    });
}

#[test]
fn a_server_that_the_kubeconfig_cannot_verify_gets_no_token() {
    block_on(async {
        let (mirror, stranger) = (mirror_with_files().await, Mirror::start().await);
        let server = format!("https://{}", stranger.address);
        let insecure = json!({"certificate-authority": null, "insecure-skip-tls-verify": true});
        for (cluster, expected) in [
            (json!({}), "invalid peer certificate"),
            (insecure, "cannot verify"),
        ] {
            let case = json!({"cluster": cluster});
            write_kubeconfig(&mirror, &case);
            let error = run(&mirror, &case, KAGERO, &["status", "--server", &server]).await;
            assert!(error.contains(expected), "{error}");
        }
    });
}

#[test]
fn a_login_is_renewed_when_it_expires_or_is_refused_and_not_more_often() {
    block_on(async {
        let mirror = mirror_with_files().await;
        // Each case is what the first and the later runs of the program do, the outcome, and the number of runs.
        for (first, later, expected, runs) in [
            ("token old", "token new", "Bearer old", 1),
            (
                "token old | sed s/2200-01-01/9999-12-31/",
                "token new",
                "Bearer old",
                1,
            ),
            ("token old 2001", "token new", "Bearer new", 2),
            ("token revoked", "token new", "Bearer new", 2),
            ("token revoked", "cat certificate.json", "certificate ec", 2),
            ("token revoked", "token revoked", "Bearer revoked", 2),
            ("token old 2001", "exit 1", "logging in with ./login", 2),
        ] {
            mirror.write("script", first);
            let client = log_in(&mirror, json!({"exec": {"args": [". ./script"]}})).await;
            mirror.write("script", later);
            let mut answers = join_all([ask(&client), ask(&client)]).await;
            answers.push(ask(&client).await);
            assert!(
                answers.iter().all(|one| one.starts_with(expected)),
                "{answers:?}"
            );
            assert_eq!(mirror.read("logins").len(), runs, "{first}, {later}");
        }
        mirror.write("token", "revoked");
        let client = log_in(&mirror, json!({"user": {"tokenFile": "token"}})).await;
        mirror.write("token", "new");
        assert_eq!(ask(&client).await, "Bearer new");
        assert_eq!(client.namespace(), "team");
    });
}

#[test]
fn status_ignores_a_secret_beside_a_kubeconfig_and_a_proxy_beside_a_server() {
    block_on(async {
        let mirror = mirror_with_files().await;
        let server = format!("https://{}", mirror.address);
        for case in [
            json!({"flags": ["--kubeconfig", "../config", "--secret", "missing"]}),
            json!({"flags": ["--server", server], "cluster": {"proxy-url": server}}),
        ] {
            write_kubeconfig(&mirror, &case);
            let error = run(&mirror, &case, KAGERO, &["status"]).await;
            assert_eq!(seen_in(&error), Some("Bearer t"), "{case}: {error}");
        }
    });
}
