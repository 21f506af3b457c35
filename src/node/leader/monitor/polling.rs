//! [`Polls`] asks the nodes for their vitals, a few at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kagero_problems::NodeAnswer;
use kagero_protocol::inquiry::{Inquiry, inquire};
use kagero_protocol::wire::Contact;
use kagero_records::vitals::Vitals;
use kagero_resource::Cache;
use kagero_resource::cache::ingresses::{serves_ingresses, serves_own_addresses};
use kagero_resource::cache::nodes::{CONTACT, INCARNATION, is_ready};
use kagero_resource::cache::storage::annotation;
use tokio::time::{Instant, timeout};

use super::Post;

/// How old a node's answer may be: for disks; for a node that serves sites or has not answered; while somebody reads.
const AGE_MAX: Duration = Duration::from_secs(60);
const URGENT_AGE_MAX: Duration = Duration::from_secs(15);
const ASKED_AGE_MAX: Duration = Duration::from_secs(3);
/// So many nodes are asked in one round. Each costs a TLS handshake, so the rate does not grow with the cluster.
const NODES_PER_ROUND_MAX: usize = 32;
/// A reader of the list may wait this long. A node gives a file server 2 s.
const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Polls {
    /// For each ready node that was asked.
    by_node: BTreeMap<String, Poll>,
    is_complete: bool,
}

struct Poll {
    at: Instant,
    /// The process that was asked.
    incarnation: Option<String>,
    answer: NodeAnswer,
}

fn incarnation_of(node: &Node) -> Option<&str> {
    annotation(&node.metadata, INCARNATION)
}

pub(super) fn contact_of(node: &Node) -> Option<Contact> {
    Contact::decode(annotation(&node.metadata, CONTACT)?.as_bytes()).ok()
}

impl Polls {
    /// Asks the nodes whose answers are oldest. Returns whether it has asked any.
    pub(super) async fn refresh(&mut self, post: &Post, cache: &Cache, is_asked: bool) -> bool {
        let (mut earlier, mut due) = (std::mem::take(&mut self.by_node), Vec::new());
        for (key, node) in cache.list::<Node>().filter(|(_, node)| is_ready(node)) {
            // A new process may have other settings.
            let known = earlier.remove_entry(&key.name).filter(|(_, poll)| {
                post.deps.settings.is_none() || poll.incarnation.as_deref() == incarnation_of(node)
            });
            let is_urgent = serves_ingresses(&node.metadata)
                || serves_own_addresses(&node.metadata)
                || known.as_ref().is_some_and(|(_, poll)| poll.answer.is_err());
            let age_max = match (is_asked, is_urgent) {
                (true, _) => ASKED_AGE_MAX,
                (false, true) => URGENT_AGE_MAX,
                (false, false) => AGE_MAX,
            };
            let asked_at = known.as_ref().map(|(_, poll)| poll.at);
            if asked_at.is_none_or(|time| time.elapsed() >= age_max) {
                due.push((asked_at, &key.name, node));
            }
            self.by_node.extend(known);
        }
        due.sort_by_key(|(asked_at, name, _)| (*asked_at, *name));
        self.is_complete = due
            .get(NODES_PER_ROUND_MAX)
            .is_none_or(|(asked_at, ..)| asked_at.is_some());
        due.truncate(NODES_PER_ROUND_MAX);
        let now = Instant::now();
        let answers = join_all(due.iter().map(|(_, name, node)| ask(post, name, node))).await;
        for ((_, name, node), answer) in due.iter().zip(answers) {
            let poll = Poll {
                at: now,
                incarnation: incarnation_of(node).map(str::to_owned),
                answer: answer.map(Arc::new),
            };
            self.by_node.insert((*name).clone(), poll);
        }
        !due.is_empty()
    }

    pub(super) fn answers(&self) -> BTreeMap<String, NodeAnswer> {
        let all = self.by_node.iter();
        all.map(|(name, poll)| (name.clone(), poll.answer.clone()))
            .collect()
    }

    /// Whether each ready node was asked.
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }
}

pub(super) async fn own_vitals(post: &Post) -> Vitals {
    let deps = &post.deps;
    Vitals {
        leaderless: post.look_for_leader(),
        notifies: deps.receivers.notify.is_some(),
        has_heartbeat: deps.receivers.heartbeat.is_some(),
        settings: deps.settings.clone(),
        ..(deps.vitals)().await
    }
}

async fn ask(post: &Post, name: &str, node: &Node) -> Result<Vitals, String> {
    let deps = &post.deps;
    let asking = async {
        if name == deps.node {
            return Ok(own_vitals(post).await);
        }
        let Contact { address, token, .. } = contact_of(node).ok_or("its Node has no address")?;
        let answer = inquire(
            &*deps.network,
            (&address, name, token.as_deref()),
            Inquiry::Vitals,
        )
        .await;
        let answer = answer.map_err(|error| format!("the leader cannot ask it: {error}"))?;
        let mut vitals: Vitals = serde_json::from_slice(&answer)
            .map_err(|error| format!("its answer is damaged: {error}"))?;
        if token.is_some() {
            // A worker's text does not go to the users of other namespaces. The members see the same Ingresses.
            (vitals.ingresses, vitals.orders_certificates) = (Vec::new(), false);
            (vitals.backup_failure, vitals.leaderless) = (None, None);
        }
        Ok(vitals)
    };
    let late = || format!("it gives no answer within {} s", TIMEOUT.as_secs());
    timeout(TIMEOUT, asking)
        .await
        .unwrap_or_else(|_| Err(late()))
}
