//! `kagero secret rotate`: replaces the secret of a running cluster.
//!
//! Each node reads the secret from a file on its machine, and this command cannot write those files. So the command
//! changes only the file on this machine, prints where to copy that file, and waits until every node has loaded it. If
//! the secret is in a vault, the command writes to the vault, and nothing has to be copied.
//!
//! To find out whether a node accepts a secret, the command tries a TLS handshake with that secret. A failed
//! handshake proves nothing, because a machine in the network's path can break it. So the old secret counts as removed
//! only after a successful handshake in which the node shows that it trusts only the new secret.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use async_trait::async_trait;
use clap::Args;
use futures::{StreamExt, stream};
use kagero_apply::sealed::SEALED_WITH_LABEL;
use kagero_protocol::dial::{RECONNECT_INTERVAL, dial_any_role};
use kagero_protocol::registration::read_registration;
use kagero_protocol::wire::{Answer, Call, Contact, FromDialler, FromListener};
use kagero_records::backups::{self, KEY_ANSWER, STATE_NAMESPACE};
use kagero_resource::cache::nodes::ALL_NODES_PATH;
use kagero_transport::clock::SystemClock;
use kagero_transport::entropy::Entropy;
use kagero_transport::network::Network;
use kagero_transport::tls::{ServerNames, TlsNetwork};
use kagero_trust::{BYTE_ORDER_MARK, ClusterSecret};
use tokio::time::timeout;

use super::access::API_ADDRESS_DEFAULT;
use super::backup::LIST_PATH;
use super::client::Client;
use super::cluster_choice::{ClusterChoice, administrator_client_among, name_cluster};
use super::secret_source::{SecretSource, SecretStore};
use super::status::items;
use crate::output::print_stderr;
use crate::roll::Destinations;
use crate::ssh;
use crate::wait::{Deadline, Timeout, UNLIMITED, Unmet, Wait, not_yet};

pub use super::retired::RotateArgs;

/// The end of the command's `--help`.
pub const EXAMPLES: &str = "Example, on a machine of the cluster or one that reaches the nodes' ports:
  kagero secret rotate --secret secret --api 10.0.0.1:6443            add a new secret alongside the old one
  kagero secret rotate --secret secret --api 10.0.0.1:6443 --finish   remove the old secret

Without --secret, it takes the current context, the secret that `kagero up` keeps for it, and ssh where the nodes' ports are closed.

The first command writes the new secret above the old one into the file, lists the machines to copy it to, and waits until all nodes
accept both. Then make new kubeconfigs and join tokens. The second command removes the old secret in the same way, and credentials derived
from it are then rejected. Both can be interrupted and run again. No node restarts, and no request fails. Backups stay readable.

With a vault (--secret azure://VAULT/NAME) nothing has to be copied. Run it on a machine whose identity may write that secret.

Exit codes: 0 done, 1 failed, 2 bad usage.";

/// Pause before the nodes are asked again.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long a node may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for the leader's word on the backups. This outlasts its timeout for the store.
const KEY_TIMEOUT: Duration = Duration::from_secs(30);
/// How many nodes are checked at the same time.
const CONCURRENT_CHECKS: usize = 16;
/// The maximum number of names in one line of output.
const NAMES_SHOWN_MAX: usize = 8;

/// Arguments of `kagero secret rotate`.
#[derive(Args, Debug)]
#[command(mut_arg("secret", |secret| secret.help(
    "File or vault with the cluster's secret; this command updates it [default: the one that `kagero up` keeps for the context]"
)))]
pub struct RotateSecret {
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterChoice,
    /// Remove the old secret, once all nodes accept the new one
    #[arg(long)]
    pub finish: bool,
    /// The limit for the whole step.
    #[command(flatten)]
    pub timeout: Timeout<UNLIMITED>,
}

/// Which secrets a node accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AcceptedSecrets {
    /// The node accepts the old secret, but not the new one.
    Old,
    /// The node accepts the new secret, and has not proven that it refuses the old one.
    Both,
    /// The node has proven that it accepts only the new secret.
    New,
    /// The node accepted neither secret, or did not answer.
    Neither,
}

const ACCEPTS_NEW: [AcceptedSecrets; 2] = [AcceptedSecrets::Both, AcceptedSecrets::New];

/// The checks that together show which secrets a node accepts.
struct SecretChecks {
    old: SecretCheck,
    new: SecretCheck,
    /// Succeeds only with nodes that trust the new secret and no other.
    only_new: SecretCheck,
}

/// Tests whether nodes accept one secret.
struct SecretCheck {
    secret: ClusterSecret,
    /// Opens TLS connections with certificates that are derived from `secret`.
    network: Rc<dyn Network>,
}

/// Where a cluster's nodes get their secret. It is shown in messages.
#[doc(hidden)]
#[async_trait(?Send)]
pub trait Keyring: fmt::Display {
    /// The secret, and its text as it is stored.
    async fn read_with_text(&self) -> anyhow::Result<(ClusterSecret, String)>;
    /// Replaces that text.
    async fn write(&self, text: &str) -> anyhow::Result<()>;
    /// Says how a change gets to the nodes.
    fn explain(&self, nodes: &BTreeMap<String, Contact>);
    /// What `--secret` takes for it.
    fn argument(&self) -> String;
    /// The command that removes the old secret.
    fn finishing_command(&self, api: &str) -> String;
    /// Whether somebody else makes sure that this node has the new secret.
    fn vouches_for(&self, _node: &Contact) -> bool {
        false
    }
}

#[async_trait(?Send)]
impl Keyring for SecretStore {
    async fn read_with_text(&self) -> anyhow::Result<(ClusterSecret, String)> {
        Self::read_with_text(self).await
    }

    async fn write(&self, text: &str) -> anyhow::Result<()> {
        Self::write(self, text).await
    }

    fn explain(&self, nodes: &BTreeMap<String, Contact>) {
        print_how_nodes_get_secret(self, nodes);
    }

    fn argument(&self) -> String {
        self.to_string()
    }

    fn finishing_command(&self, api: &str) -> String {
        format!("kagero secret rotate --secret {self} --api {api} --finish")
    }
}

/// One of the two steps of a rotation.
#[doc(hidden)]
pub struct Rotation<'a> {
    /// Where the secret is.
    pub store: &'a dyn Keyring,
    /// The API of any node.
    pub api: &'a str,
    /// What `ssh` takes for the nodes at these addresses, in case their port is closed to this computer.
    pub machines: &'a [(IpAddr, String)],
    /// Whether the old secret is removed.
    pub finish: bool,
    /// When to give up waiting for the nodes.
    pub deadline: Deadline,
}

impl RotateSecret {
    /// Begins, continues or finishes a rotation of `secret`, which the caller has found for the chosen cluster.
    /// `destinations_of` gets the name of the chosen context.
    pub async fn execute(
        self,
        secret: SecretSource,
        destinations_of: fn(&str) -> anyhow::Result<Destinations>,
    ) -> anyhow::Result<()> {
        let chosen = match self.cluster.secret {
            Some(_) => None,
            None => self.cluster.chosen_context()?,
        };
        let (context, server) = chosen.unzip();
        let api = self.cluster.node()?.or(server);
        let api = api.as_deref().unwrap_or(API_ADDRESS_DEFAULT);
        name_cluster(context.as_deref(), api);
        let machines = context.as_deref().map(destinations_of).transpose()?;
        let rotation = Rotation {
            machines: &machines.unwrap_or_default(),
            store: &secret.open()?,
            api,
            finish: self.finish,
            deadline: self.timeout.deadline(),
        };
        rotation.run().await
    }
}

impl Rotation<'_> {
    /// Returns once all nodes have made the step.
    pub async fn run(&self) -> anyhow::Result<()> {
        let store = self.store;
        let (secret, stored_text) = store.read_with_text().await?;
        let servers = ssh::servers_with(&secret)?;
        let peers = Box::pin(ssh::to_peers(&servers, self.machines)).await?;
        // During a rotation, the store holds two secrets: the new one, then the old one.
        let (new_text, checks) = match (&secret.split()[..], self.finish) {
            // Otherwise the secret without its mark would be taken for a new one, although it may have leaked.
            (_, false) if stored_text.starts_with(BYTE_ORDER_MARK) => bail!(
                "{store} begins with a byte order mark. Remove it first, as manual/docs/guides/secret.md describes"
            ),
            ([new, old], _) => (None, SecretChecks::new(old, new, &peers)?),
            ([only], true) => return Box::pin(self.resume_finish(only, &servers, &peers)).await,
            ([old], false) => {
                let text = ClusterSecret::generate(Entropy::from_system().bytes());
                let new = ClusterSecret::parse(&text).context("making a secret")?;
                let both = format!("{text}\n{}\n", stored_text.trim());
                (Some(both), SecretChecks::new(old, &new, &peers)?)
            }
            _ => bail!("{store} has no secret"),
        };
        let client_with =
            |check: &SecretCheck| administrator_client_among(&servers, &check.secret, self.api);
        let (old_client, new_client) = (client_with(&checks.old)?, client_with(&checks.new)?);
        // The secret that stays valid during this command comes first, so that its client learns the other members.
        let clients = if self.finish {
            [&new_client, &old_client]
        } else {
            [&old_client, &new_client]
        };
        let nodes = self
            .deadline
            .bound("no answer came", self.list_nodes(clients));
        let nodes = nodes.await??;
        if self.finish {
            let lagging_names = checks.lagging_nodes(&nodes, &ACCEPTS_NEW).await;
            if !lagging_names.is_empty() {
                bail!(
                    "these nodes do not accept the new secret yet, or do not answer, and would be shut out: {}. Wait for them: leave out \
                     --finish. Or, if they will never come back: kubectl delete node NAME",
                    format_names(&lagging_names)
                );
            }
            let sealed = crate::seal::sealed_with_older(&new_client, &secret).await?;
            if !sealed.is_empty() {
                bail!(
                    "the files of these Secrets are sealed with the old secret: {}. Without it, the cluster could not apply its \
                     manifests, nor be rebuilt from them. Seal each file again, and wait until it is applied:\n  \
                     kagero seal --secret {} --in-place FILE\n\
                     If the file is gone, or you have replaced it in a folder that is applied only once:\n  \
                     kubectl label secret -n NAMESPACE NAME {SEALED_WITH_LABEL}-",
                    format_names(&sealed),
                    store.argument()
                );
            }
            if let Err(reason) = await_former_key(&new_client, &checks, self.deadline).await {
                bail!(
                    "the backups and moved volumes in the object store still need the old secret: {reason:#}. Fix that, and run this \
                     again. If it cannot wait, keep a copy of the old secret, and remove its line on all machines yourself"
                );
            }
            // Nodes that have had the new secret this long have replaced the connections that use the old one, so no
            // write fails.
            self.wait_for_nodes(clients, &checks, &ACCEPTS_NEW, 2 * RECONNECT_INTERVAL)
                .await?;
            store.write(&first_line(&stored_text)).await?;
            print_stderr(format_args!("{store} has only the new secret now."));
        } else if let Some(new_text) = new_text {
            store.write(&new_text).await?;
            print_stderr(format_args!(
                "{store} has a new secret now, above the old one."
            ));
        }
        store.explain(&nodes);
        let expected_states = if self.finish {
            &[AcceptedSecrets::New][..]
        } else {
            &ACCEPTS_NEW
        };
        self.wait_for_nodes(clients, &checks, expected_states, Duration::ZERO)
            .await?;
        self.print_result();
        Ok(())
    }

    /// Goes on with a `--finish` that has changed the store, but not yet all nodes.
    async fn resume_finish(
        &self,
        secret: &ClusterSecret,
        servers: &[ssh::Server],
        peers: &Rc<dyn Network>,
    ) -> anyhow::Result<()> {
        let store = self.store;
        let checks = SecretChecks::without_old(secret, peers)?;
        let client = administrator_client_among(servers, secret, self.api)?;
        let nodes = self
            .deadline
            .bound("no answer came", self.list_nodes([&client; 2]));
        let nodes = nodes.await??;
        let expected_states = &[AcceptedSecrets::New];
        // No success, because the user may have left out the first step, and take a leaked secret for replaced.
        ensure!(
            !checks
                .lagging_nodes(&nodes, expected_states)
                .await
                .is_empty(),
            "{store} has only one secret, and no node accepts another, so there is none to remove. To replace it, leave out --finish"
        );
        store.explain(&nodes);
        self.wait_for_nodes([&client; 2], &checks, expected_states, Duration::ZERO)
            .await?;
        self.print_result();
        Ok(())
    }

    /// Returns the [`Contact`] (name and address) of each registered node. The key is the node's name.
    async fn list_nodes(
        &self,
        [client, fallback]: [&Client; 2],
    ) -> anyhow::Result<BTreeMap<String, Contact>> {
        let mut nodes = client.get(ALL_NODES_PATH).await;
        if nodes.is_err() {
            // The node may accept only the other secret. If this request fails too, the first error is more useful.
            nodes = fallback.get(ALL_NODES_PATH).await.or(nodes);
        }
        let nodes = nodes.with_context(|| format!("asking {}", client.current_address()))?;
        let nodes = items(&nodes).iter().cloned();
        let nodes = nodes.filter_map(|node| read_registration(&serde_json::from_value(node).ok()?));
        Ok(nodes
            .filter(|(_, contact)| !self.store.vouches_for(contact))
            .map(|(_, contact)| (contact.name.clone(), contact))
            .collect())
    }

    /// Waits until every node has been in one of the `expected_states` for `hold_time`.
    async fn wait_for_nodes(
        &self,
        clients: [&Client; 2],
        checks: &SecretChecks,
        expected_states: &[AcceptedSecrets],
        hold_time: Duration,
    ) -> anyhow::Result<()> {
        let wait = Wait::new(self.deadline).every(POLL_INTERVAL);
        let all_nodes = wait.holding(hold_time).until(async || {
            // A node that is between two secrets may refuse either.
            let nodes = self.list_nodes(clients).await.map_err(Unmet::passing)?;
            let lagging_names = checks.lagging_nodes(&nodes, expected_states).await;
            if lagging_names.is_empty() {
                return Ok(());
            }
            not_yet(format!(
                "{} of {} nodes have made the step, but not {}",
                nodes.len() - lagging_names.len(),
                nodes.len(),
                format_names(&lagging_names)
            ))
        });
        let remedy = "the step is not complete; run the command again to go on";
        all_nodes.await.context(remedy)
    }

    fn print_result(&self) {
        if self.finish {
            crate::output::print("The old secret is not accepted any more, by any node.\n");
            print_stderr(
                "Replace each saved copy of the secret, since the old one cannot read new backups. If `kagero up` manages the \
                 cluster, run it now: it renews this computer's login.",
            );
            return;
        }
        crate::output::print("All nodes accept the new secret.\n");
        print_stderr(format_args!(
            "Now make new kubeconfigs (kagero kubeconfig) and join tokens (kagero token) with it, because the old ones end with the \
             old secret. Seal your sealed files again (kagero seal --in-place). Then remove the old secret:\n  {}",
            self.store.finishing_command(self.api)
        ));
    }
}

impl SecretChecks {
    fn new(
        old: &ClusterSecret,
        new: &ClusterSecret,
        peers: &Rc<dyn Network>,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            old: SecretCheck::new(old, peers)?,
            new: SecretCheck::new(new, peers)?,
            only_new: SecretCheck::exclusive(new, peers)?,
        })
    }

    /// For an old secret that is no longer known. One that no node accepts stands in for it, so that only the exclusive check
    /// tells [`AcceptedSecrets::New`] from [`AcceptedSecrets::Both`].
    fn without_old(new: &ClusterSecret, peers: &Rc<dyn Network>) -> anyhow::Result<Self> {
        let unknown = ClusterSecret::generate(Entropy::from_system().bytes());
        Self::new(&ClusterSecret::parse(&unknown)?, new, peers)
    }

    /// The names of the nodes that are not in one of the `expected_states`.
    async fn lagging_nodes(
        &self,
        nodes: &BTreeMap<String, Contact>,
        expected_states: &[AcceptedSecrets],
    ) -> Vec<String> {
        let probes = stream::iter(nodes.values().cloned()).map(async |contact| {
            let accepted = self.accepted_secrets(&contact).await;
            (!expected_states.contains(&accepted)).then_some(contact.name)
        });
        let lagging_names = probes.buffered(CONCURRENT_CHECKS).collect::<Vec<_>>().await;
        lagging_names.into_iter().flatten().collect()
    }

    async fn accepted_secrets(&self, node: &Contact) -> AcceptedSecrets {
        let (old, new) = futures::join!(self.old.is_accepted(node), self.new.is_accepted(node));
        match (old, new) {
            (false, true) if self.only_new.is_accepted(node).await => AcceptedSecrets::New,
            (_, true) => AcceptedSecrets::Both,
            (true, false) => AcceptedSecrets::Old,
            (false, false) => AcceptedSecrets::Neither,
        }
    }
}

impl SecretCheck {
    fn new(secret: &ClusterSecret, peers: &Rc<dyn Network>) -> anyhow::Result<Self> {
        Ok(Self {
            secret: secret.clone(),
            network: Rc::new(tls_network(secret, peers)?),
        })
    }

    /// A check that fails if the node also trusts a second secret.
    fn exclusive(secret: &ClusterSecret, peers: &Rc<dyn Network>) -> anyhow::Result<Self> {
        Ok(Self {
            secret: secret.clone(),
            network: Rc::new(tls_network(secret, peers)?.refusing_peers_with_two_secrets()),
        })
    }

    /// Whether the node accepts this secret. The name in the answer is checked too, because a machine in the network's
    /// path could have forwarded the connection to another node.
    async fn is_accepted(&self, node: &Contact) -> bool {
        // Use a new connection each time, because only a handshake shows what the node accepts now.
        let handshake = async {
            let dialled = dial_any_role(&*self.network, &node.address, None).await;
            let ((outbox, mut inbox), peer_role) = dialled.ok()?;
            let call = Call::GetIdentity;
            outbox.send(&FromDialler::Call { id: 1, call }).ok()?;
            match inbox.next().await?.ok()? {
                FromListener::Answer { answer, .. } => answer.ok()?.trusted_part(&peer_role),
                _ => None,
            }
        };
        let answer = timeout(ANSWER_TIMEOUT, handshake).await;
        matches!(answer, Ok(Some(Answer::Identity(identity))) if identity.contact.name == node.name)
    }
}

/// Waits until the leader has read the key of the older backups back from the object store, if there is one.
async fn await_former_key(
    client: &Client,
    checks: &SecretChecks,
    deadline: Deadline,
) -> anyhow::Result<()> {
    // 412: the cluster has no object store. Any other failure is for the leader to tell.
    if matches!(client.get(LIST_PATH).await, Err(error) if error.code() == Some(412)) {
        return Ok(());
    }
    let request = [&checks.new, &checks.old]
        .map(|check| check.secret.fingerprint())
        .join("-");
    let path = format!("/api/v1/namespaces/{STATE_NAMESPACE}");
    let wait = Wait::new(deadline.or_after(KEY_TIMEOUT));
    wait.until(async || {
        let namespace = client.get(&path).await?;
        let text = namespace["metadata"]["annotations"][KEY_ANSWER].as_str();
        let answer = text.and_then(|text| serde_json::from_str::<backups::Answer>(text).ok());
        match answer.filter(|answer| answer.request == request) {
            Some(answer) if !answer.backup.is_empty() => Ok(()),
            Some(answer) if !answer.error.is_empty() => not_yet(answer.error),
            Some(_) => not_yet("the leader is still saving a snapshot"),
            None => not_yet(
                "the leader has not saved their key. It needs this version of Kagero, the setting `snapshots`, and the new \
                 secret in the first line",
            ),
        }
    })
    .await
}

/// A network that uses TLS, with the same kind of certificates as a node that has `secret`.
fn tls_network(secret: &ClusterSecret, peers: &Rc<dyn Network>) -> anyhow::Result<TlsNetwork> {
    let (clock, entropy) = (Rc::new(SystemClock::new()), Entropy::from_system());
    let names = ServerNames::default();
    TlsNetwork::new(peers.clone(), secret, names, clock, entropy).context("making certificates")
}

/// Prints how the changed secret gets to the nodes.
fn print_how_nodes_get_secret(store: &SecretStore, nodes: &BTreeMap<String, Contact>) {
    if matches!(store, SecretStore::Vault(_)) {
        let minutes = store.reload_interval().as_secs() / 60;
        print_stderr(format_args!(
            "Nodes read the vault within {minutes} minutes. Workers learn it from them within 10 more."
        ));
        return;
    }
    print_stderr(format_args!(
        "Copy {store} to each of these machines, in any order. It belongs where --secret points, usually /etc/kagero/secret:"
    ));
    for contact in nodes.values().filter(|contact| contact.token.is_none()) {
        print_stderr(format_args!("  {}  {}", contact.name, contact.address));
    }
    print_stderr(
        "Nodes read it within 10 seconds. Workers have no such file, and learn it from the others within 10 minutes.",
    );
}

/// The first line that is not empty. During a rotation, this line has the new secret.
fn first_line(text: &str) -> String {
    // Only at the very start is a mark no part of the secret.
    let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text);
    let line = text.lines().find(|line| !line.trim().is_empty());
    format!("{}\n", line.unwrap_or_default().trim())
}

fn format_names(names: &[String]) -> String {
    let shown_names = names[..names.len().min(NAMES_SHOWN_MAX)].join(", ");
    match names.len().saturating_sub(NAMES_SHOWN_MAX) {
        0 => shown_names,
        hidden_count => format!("{shown_names} and {hidden_count} more"),
    }
}

#[cfg(test)]
mod tests {
    use kagero_protocol::testing::contact;
    use kagero_protocol::wire::Identity;
    use kagero_raft::PeerId;

    use super::*;

    fn tcp() -> Rc<dyn Network> {
        Rc::new(kagero_transport::tcp::Tcp)
    }

    fn identity() -> Identity {
        Identity {
            id: PeerId(1),
            contact: contact(1),
            cluster: None,
            contacted_by_leader: false,
            is_bootstrapping: false,
            leader: None,
            members: Vec::new(),
            api_addresses: Vec::new(),
            peer_addresses: Vec::new(),
            standing: None,
        }
    }

    /// Starts a fake node that accepts `secret`, on a port of this machine. The node answers until its task is aborted.
    async fn start_node(secret: &ClusterSecret) -> (String, tokio::task::JoinHandle<()>) {
        let check = SecretCheck::new(secret, &tcp()).unwrap();
        let mut listener = check.network.listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = tokio::task::spawn_local(async move {
            use kagero_protocol::dial::receive_hello;
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(mut greeted) = receive_hello(stream).await else {
                    continue;
                };
                if let Some(Ok(FromDialler::Call { id, .. })) = greeted.inbox.next().await {
                    let answer = FromListener::Answer {
                        id,
                        answer: Ok(Answer::Identity(identity())),
                    };
                    greeted.outbox.send(&answer).unwrap();
                    let _ = greeted.inbox.next().await;
                }
            }
        });
        (address, server)
    }

    #[actix::test]
    async fn handshakes_show_which_secrets_a_node_accepts() {
        let [old, new] = ["0123456789abcdef", "fedcba9876543210"].map(|half| half.repeat(2));
        let parse = |text: &str| ClusterSecret::parse(text).unwrap();
        let checks = SecretChecks::new(&parse(&old), &parse(&new), &tcp()).unwrap();
        for (secret_text, accepted) in [
            (old.clone(), AcceptedSecrets::Old),
            (format!("{new}\n{old}"), AcceptedSecrets::Both),
            (format!("{old}\n{new}"), AcceptedSecrets::Both),
            (new.clone(), AcceptedSecrets::New),
            (
                "another one, 0123456789abcdefghijkl".to_owned(),
                AcceptedSecrets::Neither,
            ),
        ] {
            let (address, server) = start_node(&parse(&secret_text)).await;
            // The fake node identifies itself as node 1. Both contacts get its address, so for node 2 it looks as if a
            // proxy had forwarded the connection to the wrong node.
            for (number, expected) in [(1, accepted), (2, AcceptedSecrets::Neither)] {
                let mut dialled_node = contact(number);
                dialled_node.address.clone_from(&address);
                assert_eq!(
                    checks.accepted_secrets(&dialled_node).await,
                    expected,
                    "{secret_text}"
                );
            }
            server.abort();
        }
    }

    #[actix::test]
    async fn a_failed_handshake_does_not_prove_that_the_old_secret_is_refused() {
        let [old, new, unknown] =
            ["0123456789abcdef", "fedcba9876543210", "02468ace13579bdf"].map(|half| half.repeat(2));
        let parse = |text: &str| ClusterSecret::parse(text).unwrap();
        // `unknown` takes the place of the old secret in the checks. So each handshake for the old secret fails, as if
        // a machine in the network's path had broken it.
        let checks = SecretChecks::new(&parse(&unknown), &parse(&new), &tcp()).unwrap();
        let (address, server) = start_node(&parse(&format!("{new}\n{old}"))).await;
        let dialled_node = Contact {
            address,
            ..contact(1)
        };
        assert_eq!(
            checks.accepted_secrets(&dialled_node).await,
            AcceptedSecrets::Both
        );
        server.abort();
    }

    #[test]
    fn the_new_secret_is_the_first_line() {
        assert_eq!(first_line("\n new \nold\n"), "new\n");
        assert_eq!(first_line("\u{feff}new\r\n"), "new\n");
        assert_eq!(first_line("\n\u{feff}new\nold\n"), "\u{feff}new\n");
    }

    #[test]
    fn a_long_list_of_names_is_shortened() {
        let names: Vec<_> = (0..10).map(|number| format!("n{number}")).collect();
        assert!(format_names(&names).ends_with("n7 and 2 more"));
        assert_eq!(format_names(&names[..2]), "n0, n1");
    }
}
