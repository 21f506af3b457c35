//! `kagero revoke`: revokes credentials before they expire.
//!
//! Credentials belong to a user, a join token or a worker. A worker is a node that joined with a join token and does
//! not have the cluster's secret. The command writes the name of the user, token or worker into a ConfigMap that every
//! node watches. The leader then deletes the revoked Nodes, so that their pods are replaced elsewhere
//! (`kubernetes/control/revoked_nodes.rs`). The revoked machines may still have the Secrets of their pods, and those of the
//! Ingresses that they served, so the command lists these Secrets.

mod effect;
mod known;

use std::collections::BTreeSet;
use std::str::FromStr;

use anyhow::{Context, bail, ensure};
use clap::Args;
use kagero_protocol::registration::read_registration;
use kagero_records::traffic::named_secrets;
use kagero_resource::cache::nodes::ALL_NODES_PATH;
use kagero_resource::cache::reads::{ReadTarget, objects_read_by};
use kagero_trust::INGRESS_LABEL;
use serde_json::{Value, json};

use super::client::{Client, ClientError, Patch};
use super::cluster_choice::ClusterChoice;
use super::status::items;
use crate::output::print_stderr;
use crate::wait::{Deadline, Timeout};

pub use super::retired::RevokeArgs;

/// The end of the command's `--help`.
pub const EXAMPLES: &str = "Examples:
  kagero revoke user/alice          her kubeconfigs; ServiceAccounts and their tokens are deleted with kubectl
  kagero revoke node/spot-7         a possibly compromised worker: it is disconnected, and its pods move
  kagero revoke token/spot          a join token, and all nodes that joined with it
  kagero revoke user/bob --force    a name of which the cluster has no trace

Credentials are issued without the cluster. So it knows only the users in its role bindings, its workers, and their tokens, and
takes any other name for a typing error. The command ends when the members have refused the name for 5 seconds, by which time
they have closed its connections. Nodes with the cluster's secret cannot be revoked: replace the secret (`kagero secret --help`).
To undo: kubectl edit configmap kagero-revoked -n kube-system

Exit codes: 0 done, 1 failed, 2 bad usage.";

const CONFIG_MAPS_PATH: &str = "/api/v1/namespaces/kube-system/configmaps";
const INGRESSES_PATH: &str = "/apis/networking.k8s.io/v1/ingresses";
const CONFIG_MAP_NAME: &str = "kagero-revoked";
/// The maximum number of attempts to write the ConfigMap. An attempt fails if another client writes at the same time.
const ATTEMPTS_MAX: usize = 5;

/// The user, token or node whose credentials are revoked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    kind: Kind,
    name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    User,
    Token,
    Node,
}

impl Kind {
    /// The key in the ConfigMap's `data`.
    fn data_key(self) -> &'static str {
        match self {
            Self::User => "users",
            Self::Token => "tokens",
            Self::Node => "nodes",
        }
    }
}

impl Subject {
    fn is_listed_in(&self, config_map: &Value) -> bool {
        let names = config_map["data"][self.kind.data_key()].as_str();
        let mut names = names.unwrap_or_default().lines();
        names.any(|line| line.trim() == self.name)
    }
}

impl FromStr for Subject {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || format!("`{text}`: expected user/NAME, token/NAME or node/NAME");
        let (kind, name) = text.split_once('/').ok_or_else(invalid)?;
        let kind = match kind {
            "user" => Kind::User,
            "token" => Kind::Token,
            "node" => Kind::Node,
            _ => return Err(invalid()),
        };
        let is_valid_name = !name.trim().is_empty() && !name.contains(['\n', '\r']);
        let name = name.trim().to_owned();
        is_valid_name
            .then_some(Self { kind, name })
            .ok_or_else(invalid)
    }
}

/// Arguments of `kagero revoke`.
#[derive(Args, Debug)]
pub struct Revoke {
    /// What to revoke.
    #[command(flatten)]
    pub revocation: Revocation,
    /// The limit for the revocation to take effect.
    #[command(flatten)]
    pub timeout: Timeout<60>,
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterChoice,
}

/// The arguments that `kagero revoke` and `kagero tenant revoke` share.
#[derive(Args, Debug)]
pub struct Revocation {
    /// Subject to revoke: user/NAME, token/NAME or node/NAME
    #[arg(value_name = "SUBJECT")]
    pub subject: Subject,
    /// Revoke the name even if the cluster has no trace of it
    #[arg(long)]
    pub force: bool,
}

impl Revoke {
    /// Revokes in the chosen cluster.
    pub async fn execute(self) -> anyhow::Result<()> {
        let client = self.cluster.client_for_change().await?;
        let deadline = self.timeout.deadline();
        self.revocation.carry_out(&client, deadline).await
    }
}

impl Revocation {
    /// Writes the name into the ConfigMap, waits until that has its effect, and prints the consequences.
    pub async fn carry_out(&self, client: &Client, deadline: Deadline) -> anyhow::Result<()> {
        let subject = &self.subject;
        let reason = "no answer came, so the name may not be revoked";
        let (affected_nodes, secrets) = deadline.bound(reason, self.write(client)).await??;
        let names: Vec<_> = affected_nodes.iter().map(|(name, _)| &**name).collect();
        let effect = effect::wait_for(client, subject, &names, deadline).await;
        if effect.is_ok() {
            crate::output::print(format_args!("revoked {}\n", subject.name));
            for node in names {
                crate::output::print(format_args!(
                    "node {node} is cut off; its pods are replaced elsewhere\n"
                ));
            }
        }
        // Also after a timeout: when the command is repeated, the Nodes are gone.
        if let (Kind::Node, [(_, token)]) = (subject.kind, &affected_nodes[..]) {
            print_stderr(format_args!(
                "Its machine still has the join token, which may allow other names. If somebody has read it, give the other \
                 nodes a new token, then revoke token/{token} in the same way."
            ));
        }
        if !secrets.is_empty() {
            print_stderr(
                "These Secrets were on the nodes, so whoever has a machine knows them. Replace them:",
            );
            secrets.iter().for_each(print_stderr);
        }
        effect.context("the revocation is written, but may not hold everywhere yet")
    }

    /// Returns the [`affected_nodes`], and the Secrets that they had.
    async fn write(
        &self,
        client: &Client,
    ) -> anyhow::Result<(Vec<(String, String)>, BTreeSet<String>)> {
        let subject = &self.subject;
        let nodes = client.get(ALL_NODES_PATH).await;
        let nodes = nodes.with_context(|| format!("asking {}", client.current_address()))?;
        let affected_nodes = affected_nodes(items(&nodes), subject)?;
        ensure!(
            self.force || !affected_nodes.is_empty() || known::has_trace(client, subject).await?,
            "{}. Nothing was revoked. If the name is right, add --force",
            known::describe_unknown(subject)
        );
        let mut secrets = BTreeSet::new();
        for (node, _) in &affected_nodes {
            let pods_path = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}");
            secrets.extend(secrets_read_by(&client.get(&pods_path).await?));
        }
        if has_ingress_keys(items(&nodes), &affected_nodes) {
            secrets.extend(secrets_named_by(&client.get(INGRESSES_PATH).await?));
        }
        add_revocation(client, subject).await?;
        Ok((affected_nodes, secrets))
    }
}

/// The nodes that lose their rights. Each item is a node's name and the name of the token with which the node joined.
fn affected_nodes(nodes: &[Value], subject: &Subject) -> anyhow::Result<Vec<(String, String)>> {
    let mut affected = Vec::new();
    for node in nodes {
        let node = serde_json::from_value(node.clone()).context("reading the Nodes")?;
        let Some((_, contact)) = read_registration(&node) else {
            continue;
        };
        match (subject.kind, contact.token) {
            (Kind::Node, None) if contact.name == subject.name => bail!(
                "node {} has the cluster's secret, so only another secret takes its rights away: `kagero secret --help`",
                subject.name
            ),
            (Kind::Node, Some(token)) if contact.name == subject.name => {
                affected.push((contact.name, token));
            }
            (Kind::Token, Some(token)) if token == subject.name => {
                affected.push((contact.name, token));
            }
            _ => {}
        }
    }
    Ok(affected)
}

/// The Secrets that these pods read. Each Secret is returned as `namespace/name`, indented for printing.
fn secrets_read_by(pods: &Value) -> BTreeSet<String> {
    let pods = items(pods).iter();
    let pods = pods.filter_map(|pod| serde_json::from_value(pod.clone()).ok());
    let read_targets = pods.flat_map(|pod| objects_read_by(&pod));
    read_targets
        .filter_map(|target| match target {
            ReadTarget::Secret(key) => Some(format!("  {key}")),
            _ => None,
        })
        .collect()
}

/// Whether the token of one of the affected nodes lets it serve Ingresses.
fn has_ingress_keys(nodes: &[Value], affected: &[(String, String)]) -> bool {
    let nodes = nodes
        .iter()
        .filter_map(|node| serde_json::from_value(node.clone()).ok());
    let mut registrations = nodes.filter_map(|node| read_registration(&node));
    registrations.any(|(_, contact)| {
        contact.labels.contains_key(INGRESS_LABEL)
            && affected.iter().any(|(name, _)| *name == contact.name)
    })
}

/// The Secrets that these Ingresses name, in the format of [`secrets_read_by`].
fn secrets_named_by(ingresses: &Value) -> BTreeSet<String> {
    let ingresses = items(ingresses).iter();
    let ingresses = ingresses.filter_map(|ingress| serde_json::from_value(ingress.clone()).ok());
    let secrets = ingresses.flat_map(|ingress| named_secrets(&ingress));
    secrets.map(|key| format!("  {key}")).collect()
}

fn config_map_path() -> String {
    format!("{CONFIG_MAPS_PATH}/{CONFIG_MAP_NAME}")
}

/// Adds the name as a new line to the ConfigMap.
async fn add_revocation(client: &Client, subject: &Subject) -> anyhow::Result<()> {
    let (path, data_key, name) = (config_map_path(), subject.kind.data_key(), &subject.name);
    for _ in 0..ATTEMPTS_MAX {
        let write_result = match client.get(&path).await {
            Ok(config_map) if subject.is_listed_in(&config_map) => return Ok(()),
            Ok(config_map) => {
                let revoked_names = config_map["data"][data_key].as_str().unwrap_or_default();
                let lines = format!("{}\n{name}\n", revoked_names.trim_end());
                let version = &config_map["metadata"]["resourceVersion"];
                let patch_body = json!({
                    "metadata": { "resourceVersion": version },
                    "data": { data_key: lines.trim_start() },
                });
                client.patch(&path, Patch::Merge, &patch_body).await
            }
            Err(ClientError::Refused { code: 404, .. }) => {
                let config_map = json!({ "metadata": { "name": CONFIG_MAP_NAME }, "data": { data_key: format!("{name}\n") } });
                client.post(CONFIG_MAPS_PATH, &config_map).await
            }
            Err(error) => return Err(error).context("reading what was revoked before"),
        };
        match write_result {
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
    use kagero_protocol::registration::register;
    use kagero_protocol::testing::contact;
    use kagero_raft::PeerId;
    use kagero_resource::Verb;

    use super::*;

    fn node(number: u16, token: Option<&str>) -> Value {
        let mut contact = contact(number);
        contact.token = token.map(str::to_owned);
        let Verb::Create(node) = register(None, PeerId(1), &contact).verb else {
            panic!("registering a new node must create it");
        };
        node
    }

    #[test]
    fn the_secrets_of_ingresses_are_listed_for_a_worker_that_had_them() {
        let mut trusted = contact(5);
        trusted
            .labels
            .insert(INGRESS_LABEL.to_owned(), "true".to_owned());
        let Verb::Create(trusted) = register(None, PeerId(1), &trusted).verb else {
            panic!("registering a new node must create it");
        };
        let nodes = [node(4, Some("spot")), trusted];
        let had_keys = |name: &str| has_ingress_keys(&nodes, &[(name.to_owned(), String::new())]);
        assert_eq!((had_keys("n4"), had_keys("n5")), (false, true));
        let ingress =
            json!({"metadata": {"namespace": "a"}, "spec": {"tls": [{"secretName": "b"}]}});
        let secrets = secrets_named_by(&json!({"items": [ingress]}));
        assert_eq!(secrets, BTreeSet::from(["  a/b".to_owned()]));
    }

    #[test]
    fn only_nodes_that_joined_with_a_token_can_be_revoked() {
        let nodes = [
            node(1, None),
            node(4, Some("spot")),
            node(5, Some("other")),
            node(6, Some("spot")),
        ];
        let affected = |subject: &str| affected_nodes(&nodes, &subject.parse().unwrap());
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
        for invalid in ["alice", "user/", "pod/a", "user/a\nb"] {
            assert!(invalid.parse::<Subject>().is_err(), "{invalid}");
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
