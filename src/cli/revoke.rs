//! `kagero revoke`: revokes credentials before they expire.
//!
//! The command writes the name of the user, token or node into a ConfigMap that every node watches. The leader then
//! deletes the revoked Nodes, so that their pods are replaced elsewhere (`control/revoked_nodes.rs`). The revoked
//! machines may still have the Secrets of their pods, so the command lists these Secrets.

use std::collections::BTreeSet;
use std::str::FromStr;

use anyhow::{Context, bail};
use clap::Args;
use serde_json::{Value, json};

use super::access::Access;
use super::client::{Client, ClientError, Patch};
use super::print_stderr;
use super::secret_source::SecretSource;
use super::status::items;
use crate::actors::protocol::registration::registered;
use crate::resource::cache::reads::{Read, reads};

pub(super) const EXAMPLES: &str = "Examples:
  kagero revoke user/alice          her kubeconfigs; ServiceAccounts and their tokens are deleted with kubectl
  kagero revoke node/spot-7         a possibly compromised worker: it is disconnected, and its pods move
  kagero revoke token/spot          a join token, and all nodes that joined with it

Takes effect within 5 seconds, on open connections too. Nodes with the cluster's secret cannot be revoked: replace the secret
(`kagero secret --help`). To undo: kubectl edit configmap kagero-revoked -n kube-system

Exit codes: 0 done, 1 failed, 2 bad usage.";

const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
const CONFIG_MAP_NAME: &str = "kagero-revoked";
/// How often to try to write the ConfigMap. An attempt fails if another client writes at the same time.
const ATTEMPTS_MAX: usize = 5;

/// The user, token or node whose credentials are revoked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    /// The key in the ConfigMap's `data`: `users`, `tokens` or `nodes`.
    entry: &'static str,
    name: String,
}

impl FromStr for Subject {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = || format!("`{text}`: expected user/NAME, token/NAME or node/NAME");
        let (kind, name) = text.split_once('/').ok_or_else(expected)?;
        let entry = match kind {
            "user" => "users",
            "token" => "tokens",
            "node" => "nodes",
            _ => return Err(expected()),
        };
        let is_one_line = !name.trim().is_empty() && !name.contains(['\n', '\r']);
        let name = name.trim().to_owned();
        is_one_line
            .then_some(Self { entry, name })
            .ok_or_else(expected)
    }
}

/// Arguments of `kagero revoke`.
#[derive(Args, Debug)]
pub struct RevokeArgs {
    /// Subject to revoke: user/NAME, token/NAME or node/NAME
    #[arg(value_name = "SUBJECT")]
    pub whose: Subject,
    /// API of any node, HOST:PORT [default: the kubeconfig's; with --secret or without a kubeconfig, this machine's]
    #[arg(long, env = "KAGERO_API", value_name = "HOST:PORT", value_parser = super::address)]
    pub api: Option<String>,
    /// File or vault with the cluster's secret, to authenticate as an administrator without a kubeconfig
    #[arg(long, env = "KAGERO_SECRET", value_name = "FILE")]
    pub secret: Option<SecretSource>,
}

impl RevokeArgs {
    /// Writes the name into the ConfigMap, and prints the consequences.
    pub(super) async fn execute(self) -> anyhow::Result<()> {
        let secret = self.secret.as_ref();
        let access = match &self.api {
            Some(address) => Access::to(address, secret).await?,
            None => Access::without_address(secret).await?,
        };
        let client = access.client()?;
        let Subject { entry, name } = &self.whose;
        let nodes = client.get("/api/v1/nodes").await;
        let nodes = nodes.with_context(|| format!("asking {}", access.address))?;
        let affected_nodes = affected_nodes(items(&nodes), &self.whose)?;
        let mut secrets = BTreeSet::new();
        for (node, _) in &affected_nodes {
            let pods = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}");
            secrets.extend(secrets_read_by(&client.get(&pods).await?));
        }
        add_revocation(&client, entry, name).await?;
        super::print(format_args!("revoked {name}\n"));
        for (node, token) in &affected_nodes {
            super::print(format_args!(
                "node {node} is cut off; its pods are replaced elsewhere\n"
            ));
            if *entry == "nodes" {
                print_stderr(format_args!(
                    "Its machine still has the join token, which may allow other names. If somebody has read it, give the other \
                     nodes a new token, then: kagero revoke token/{token}"
                ));
            }
        }
        if !secrets.is_empty() {
            print_stderr(
                "These Secrets were on the nodes, so whoever has a machine knows them. Replace them:",
            );
            secrets.iter().for_each(print_stderr);
        }
        Ok(())
    }
}

/// The nodes that lose their rights. Each item is a node's name and the name of the token with which the node joined.
fn affected_nodes(nodes: &[Value], subject: &Subject) -> anyhow::Result<Vec<(String, String)>> {
    let mut affected = Vec::new();
    for node in nodes {
        let node = serde_json::from_value(node.clone()).context("reading the Nodes")?;
        let Some((_, contact)) = registered(&node) else {
            continue;
        };
        match (subject.entry, contact.token) {
            ("nodes", None) if contact.name == subject.name => bail!(
                "node {} has the cluster's secret, so only another secret takes its rights away: `kagero secret --help`",
                subject.name
            ),
            ("nodes", Some(token)) if contact.name == subject.name => {
                affected.push((contact.name, token));
            }
            ("tokens", Some(token)) if token == subject.name => {
                affected.push((contact.name, token));
            }
            _ => {}
        }
    }
    Ok(affected)
}

/// The Secrets that these pods read.
fn secrets_read_by(pods: &Value) -> BTreeSet<String> {
    let pods = items(pods).iter();
    let pods = pods.filter_map(|pod| serde_json::from_value(pod.clone()).ok());
    let reads = pods.flat_map(|pod| reads(&pod));
    reads
        .filter_map(|read| match read {
            Read::Secret(key) => Some(format!("  {key}")),
            _ => None,
        })
        .collect()
}

/// Adds `name` as a new line to the value of the key `entry` in the ConfigMap.
async fn add_revocation(client: &Client, entry: &str, name: &str) -> anyhow::Result<()> {
    let path = format!("{CONFIG_MAPS}/{CONFIG_MAP_NAME}");
    for _ in 0..ATTEMPTS_MAX {
        let written = match client.get(&path).await {
            Ok(map) => {
                let revoked = map["data"][entry].as_str().unwrap_or_default();
                if revoked.lines().any(|line| line.trim() == name) {
                    return Ok(());
                }
                let lines = format!("{}\n{name}\n", revoked.trim_end());
                let version = &map["metadata"]["resourceVersion"];
                let change = json!({
                    "metadata": { "resourceVersion": version },
                    "data": { entry: lines.trim_start() },
                });
                client.patch(&path, Patch::Merge, &change).await
            }
            Err(ClientError::Refused { code: 404, .. }) => {
                let map = json!({ "metadata": { "name": CONFIG_MAP_NAME }, "data": { entry: format!("{name}\n") } });
                client.post(CONFIG_MAPS, &map).await
            }
            Err(error) => return Err(error).context("reading what was revoked before"),
        };
        match written {
            Ok(_) => return Ok(()),
            // Another client has written the ConfigMap in the meantime.
            Err(ClientError::Refused { code: 409, .. }) => {}
            Err(error) => return Err(error).context("writing the ConfigMap kagero-revoked"),
        }
    }
    bail!("other clients keep changing the ConfigMap {CONFIG_MAP_NAME}; try again")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actors::protocol::registration::register;
    use crate::actors::testing::host::contact;
    use crate::raft::PeerId;
    use crate::resource::Verb;

    fn node(number: u16, token: Option<&str>) -> Value {
        let mut contact = contact(number);
        contact.token = token.map(str::to_owned);
        let Verb::Create(node) = register(None, PeerId(1), &contact).verb else {
            panic!("registering a new node must create it");
        };
        node
    }

    #[test]
    fn revoking_a_token_cuts_off_its_workers_but_no_members() {
        let nodes = [
            node(1, None),
            node(4, Some("spot")),
            node(5, Some("other")),
            node(6, Some("spot")),
        ];
        let affected = |whose: &str| affected_nodes(&nodes, &whose.parse().unwrap());
        let pair = |node: &str, token: &str| (node.to_owned(), token.to_owned());
        assert_eq!(
            affected("token/spot").unwrap(),
            [pair("n4", "spot"), pair("n6", "spot")]
        );
        assert_eq!(affected("node/n5").unwrap(), [pair("n5", "other")]);
        assert!(affected("user/n5").unwrap().is_empty());
        assert!(
            affected("node/n1")
                .unwrap_err()
                .to_string()
                .contains("another secret")
        );
        for wrong in ["alice", "user/", "pod/a", "user/a\nb"] {
            assert!(wrong.parse::<Subject>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_secrets_that_pods_read_are_listed() {
        let volume = json!({"name": "v", "secret": {"secretName": "db"}});
        let pod = json!({
            "metadata": {"name": "p", "namespace": "a"},
            "spec": {"containers": [], "volumes": [volume]},
        });
        let secrets: Vec<_> = secrets_read_by(&json!({ "items": [pod] }))
            .into_iter()
            .collect();
        assert_eq!(secrets, ["  a/db"]);
    }
}
