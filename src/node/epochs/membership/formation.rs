//! The requests that seeds (the nodes in `--seeds`) send each other before a cluster exists, and the first
//! configuration of a new cluster.
//!
//! `joiner/phases.rs` decides when to send the requests.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::prelude::*;
use kagero_protocol::errors::stopping;
use kagero_protocol::wire::{Answer, Call, Contact, Identity};
use kagero_raft::{ClusterId, Configuration, PeerId};
use kagero_replica::rpc::{RpcClient, RpcError, RpcRequest};
use tokio::time::Instant;

/// A seed that has not answered within this time counts as silent until it is asked again.
const REQUEST_TIMEOUT_MS: u64 = 1_000;

/// How long seeds without a cluster wait before they bootstrap a new cluster. All seeds may have restarted while their
/// old cluster is still alive on other nodes. The delay gives the old cluster's leader time to connect to the seeds.
/// The leader needs up to 2 s (see `leader/session.rs`), and an election may take another second.
pub const BOOTSTRAP_DELAY_MS: u64 = 3_000;

/// Delays a bootstrap until the node has been ready for it for a while, without interruption.
#[derive(Debug, Default)]
pub struct BootstrapDelay {
    ready_since: Option<Duration>,
}

impl BootstrapDelay {
    /// Whether the node must still wait. `delay` is `None` if the node is not ready to bootstrap a cluster. Then this
    /// returns false, and the delay starts from the beginning next time.
    pub fn must_wait(&mut self, delay: Option<Duration>, now: Duration) -> bool {
        let ready_since = self.ready_since.take().unwrap_or(now);
        self.ready_since = delay.map(|_| ready_since);
        delay.is_some_and(|delay| now < ready_since + delay)
    }
}

/// Asks a seed for its identity; `None` if it does not answer.
pub(super) async fn ask_identity(rpc_client: &Addr<RpcClient>, address: &str) -> Option<Identity> {
    try_ask_identity(rpc_client, address).await.ok()
}

/// Like [`ask_identity`], with the reason why there is no answer.
pub(super) async fn try_ask_identity(
    rpc_client: &Addr<RpcClient>,
    address: &str,
) -> Result<Identity, RpcError> {
    match call(rpc_client, address, Call::GetIdentity).await {
        Ok(Answer::Identity(mut identity)) => {
            if let Some(standing) = &identity.standing {
                identity.contacted_by_leader = standing.is_called;
            }
            Ok(identity)
        }
        Ok(other) => {
            tracing::warn!(address, ?other, "a seed sent the wrong kind of answer");
            Err(RpcError::Lost(
                "it sent the wrong kind of answer".to_owned(),
            ))
        }
        Err(error) => {
            tracing::debug!(address, %error, "a seed does not answer");
            Err(error)
        }
    }
}

/// Sends a request that the other node answers at once.
pub(super) async fn call(
    rpc_client: &Addr<RpcClient>,
    address: &str,
    call: Call,
) -> Result<Answer, RpcError> {
    let request = RpcRequest {
        address: address.to_owned(),
        call,
        deadline: Instant::now() + Duration::from_millis(REQUEST_TIMEOUT_MS),
    };
    let answer = rpc_client.send(request).await;
    answer.unwrap_or_else(|_| Err(RpcError::Refused(stopping())))
}

/// The seeds' replies to the request to form a new cluster.
#[derive(Debug, Default)]
pub struct BootstrapReplies {
    /// The seeds that have agreed to join the new cluster.
    pub accepted: Vec<PeerId>,
    /// Whether a seed refused because it knows of a running cluster.
    pub vetoed: bool,
}

/// Status code with which a seed refuses a new cluster because one exists already.
pub const VETO_CODE: u16 = 409;

/// Asks these nodes to become members of a new cluster.
pub(super) async fn ask_to_join_new_cluster(
    rpc_client: Addr<RpcClient>,
    others: BTreeMap<PeerId, String>,
    cluster: ClusterId,
    configuration: Configuration,
) -> BootstrapReplies {
    let requests = others.into_iter().map(async |(id, address)| {
        let configuration = configuration.clone();
        let bootstrap = Call::Bootstrap {
            cluster,
            configuration,
        };
        (id, call(&rpc_client, &address, bootstrap).await)
    });
    let mut replies = BootstrapReplies::default();
    for (id, answer) in futures::future::join_all(requests).await {
        match answer {
            Ok(Answer::Bootstrapped) => replies.accepted.push(id),
            Err(RpcError::Refused(status)) => replies.vetoed |= status.code == VETO_CODE,
            _ => {}
        }
    }
    replies
}

/// Builds a configuration with all seeds. In order of name, the first `voters_wanted` seeds that may vote become
/// voters. The other seeds become learners.
pub fn first_configuration(
    seeds: BTreeMap<PeerId, Contact>,
    voters_wanted: usize,
) -> Configuration {
    let mut seeds: Vec<(PeerId, Contact)> = seeds.into_iter().collect();
    seeds.sort_by(|(a_id, a), (b_id, b)| (&a.name, a_id).cmp(&(&b.name, b_id)));
    let mut configuration = Configuration::default();
    for (id, contact) in seeds {
        configuration.contacts.insert(id, contact.encode());
        if contact.may_vote && configuration.voters.len() < voters_wanted {
            configuration.voters.insert(id);
        } else {
            configuration.learners.insert(id);
        }
    }
    configuration
}

/// Whether all seeds have answered. `identities` holds the answers, by seed address.
pub fn all_have_answered(seeds: &[String], identities: &BTreeMap<String, Identity>) -> bool {
    silent_seeds(seeds, identities).next().is_none()
}

/// The seeds that did not answer.
pub fn silent_seeds<'a>(
    seeds: &'a [String],
    identities: &BTreeMap<String, Identity>,
) -> impl Iterator<Item = &'a str> {
    let silent = seeds.iter().filter(|seed| !identities.contains_key(*seed));
    silent.map(String::as_str)
}

/// Returns an error text if the seed addresses do not belong to distinct nodes.
pub fn seed_conflict(identities: &BTreeMap<String, Identity>) -> Option<String> {
    duplicate_name(identities).or_else(|| duplicate_process(identities))
}

/// Returns an error text if one process responds at two seed addresses. A certificate contains no address, so an
/// attacker on the network could redirect a node's requests back to the node itself. The node would then conclude that
/// no seed has a cluster, and would replace the running cluster with a snapshot from the archive (the backups in the
/// object store).
fn duplicate_process(identities: &BTreeMap<String, Identity>) -> Option<String> {
    let mut address_by_id: BTreeMap<PeerId, &str> = BTreeMap::new();
    identities.iter().find_map(|(address, identity)| {
        let other = address_by_id.insert(identity.id, address)?;
        let name = &identity.contact.name;
        Some(format!(
            "the node {name:?} answers at both {other} and {address}: name each node once in --seeds; if you did, somebody \
             redirects this node's connections"
        ))
    })
}

/// Returns an error text if two seeds have the same name. Only one process can have a node name, so the cluster would
/// treat one seed as a restart of the other seed.
fn duplicate_name(identities: &BTreeMap<String, Identity>) -> Option<String> {
    let mut by_name: BTreeMap<&str, &Identity> = BTreeMap::new();
    identities.values().find_map(|identity| {
        let Contact { name, address, .. } = &identity.contact;
        let first = *by_name.entry(name).or_insert(identity);
        (first.id != identity.id).then(|| {
            let other = &first.contact.address;
            format!("the processes at {other} and {address} have one node name, {name:?}: each needs its own --name")
        })
    })
}

/// The number of voters that is needed to elect a leader.
pub fn majority(configuration: &Configuration) -> usize {
    configuration.voters.len() / 2 + 1
}
