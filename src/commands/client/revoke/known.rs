//! Tells a mistyped name from a real one, as far as the cluster can. Credentials are issued without it, so it has no
//! list of them, only traces.

use anyhow::Context;
use serde_json::{Value, json};

use super::{Kind, Subject, config_map_path};
use crate::client::Client;
use crate::status::items;

/// The user of `kagero kubeconfig` without a name.
const DEFAULT_USER: &str = "admin";
const REVIEW_PATH: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
const BINDINGS_PATHS: [&str; 2] = [
    "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings",
    "/apis/rbac.authorization.k8s.io/v1/rolebindings",
];

/// Whether the name is revoked already, or is that of a user who has a role or runs this command.
pub(super) async fn has_trace(client: &Client, subject: &Subject) -> anyhow::Result<bool> {
    let remedy = "the name cannot be checked; if it is right, add --force";
    look_for(client, subject).await.context(remedy)
}

async fn look_for(client: &Client, subject: &Subject) -> anyhow::Result<bool> {
    let revoked = match client.get(&config_map_path()).await {
        Err(error) if error.code() == Some(404) => Value::Null,
        answer => answer?,
    };
    if subject.is_listed_in(&revoked) {
        return Ok(true);
    }
    if subject.kind != Kind::User {
        return Ok(false);
    }
    let name = &*subject.name;
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
    let caller = client.post(REVIEW_PATH, &review).await?;
    if name == DEFAULT_USER || caller["status"]["userInfo"]["username"] == name {
        return Ok(true);
    }
    for path in BINDINGS_PATHS {
        let bindings = client.get(path).await?;
        let lists = items(&bindings).iter().map(|it| it["subjects"].as_array());
        let mut subjects = lists.flatten().flatten();
        if subjects.any(|it| it["kind"] == "User" && it["name"] == name) {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) fn describe_unknown(Subject { kind, name }: &Subject) -> String {
    match kind {
        Kind::User => format!(
            "no role binding names the user {name:?}; `kubectl auth whoami` shows the user of a kubeconfig"
        ),
        Kind::Token => format!("no node of the cluster has joined with a token {name:?}"),
        Kind::Node => format!("no node {name:?} in the cluster: `kagero status` lists them"),
    }
}
