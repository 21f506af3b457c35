//! [`PolicyKeeper`] enforces NetworkPolicies for the pods of this machine, from the node's own copy of the state.
//!
//! As long as the cluster has no policy, it reads no pods and writes no rules. While there is a policy, a new pod has
//! no connections until its address is in the state and its rules were computed here. That takes some tens of
//! milliseconds.

mod pod_policies;
mod selector_budget;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use serde::de::DeserializeOwned;

use self::pod_policies::{Cluster, Namespace, Pod, pod_policies};
use super::replica::{News, Objects, Replica};
use super::services::neighbours;
use crate::env::data_plane::{DataPlane, PodPolicies};
use crate::env::workers::{LONG_BYTES_MIN, Workers};
use crate::resource::ObjectKey;

/// The task. Invariant: `sent` holds the rules that the data plane last received.
pub struct PolicyKeeper {
    node: String,
    replica: Replica,
    data_plane: Rc<dyn DataPlane>,
    workers: Workers,
    policies: Objects<NetworkPolicy>,
    nodes: Objects<Node>,
    /// The nodes on this machine, including this one.
    here: BTreeSet<String>,
    /// `None` while the cluster has no policy.
    peers: Option<PolicyPeers>,
    sent: Option<PodPolicies>,
    /// Whether the data plane has received any rules yet.
    has_sent: bool,
}

/// The objects that policies can select.
struct PolicyPeers {
    pods: Objects<Pod>,
    namespaces: Objects<Namespace>,
    /// The pods for which the rules were last computed. Most changes of a pod do not matter here.
    judged: BTreeMap<ObjectKey, Arc<Pod>>,
}

impl PolicyPeers {
    fn new() -> Self {
        Self {
            pods: Objects::new("pods"),
            namespaces: Objects::new("namespaces"),
            judged: BTreeMap::new(),
        }
    }

    /// Applies the changes of the state. Returns true if the rules may change.
    async fn update(&mut self, news: &News) -> bool {
        let mut matters = !self.namespaces.update_in_turns(news).await.is_empty();
        for key in self.pods.update_in_turns(news).await {
            let now = self.pods.get(&key).cloned();
            let before = match &now {
                Some(now) => self.judged.insert(key, now.clone()),
                None => self.judged.remove(&key),
            };
            matters |= before != now;
        }
        matters
    }
}

impl PolicyKeeper {
    /// The keeper of one node.
    pub fn new(
        node: String,
        replica: Replica,
        data_plane: Rc<dyn DataPlane>,
        workers: Workers,
    ) -> Self {
        Self {
            here: [node.clone()].into(),
            node,
            replica,
            data_plane,
            workers,
            policies: Objects::new("networkpolicies.networking.k8s.io"),
            nodes: Objects::new("nodes"),
            peers: None,
            sent: None,
            has_sent: false,
        }
    }

    /// Works until the node stops.
    pub async fn run(mut self) {
        while let Some(news) = self.replica.next().await {
            let mut matters = !self.policies.update_in_turns(&news).await.is_empty();
            if !self.nodes.update(&news).is_empty() {
                let here = neighbours(&self.nodes, &self.node);
                matters |= here != self.here;
                self.here = here;
            }
            if self.policies.iter().next().is_none() {
                self.peers = None;
            } else if let Some(peers) = &mut self.peers {
                matters |= peers.update(&news).await;
            } else {
                let mut peers = PolicyPeers::new();
                peers.update(&news.whole()).await;
                self.peers = Some(peers);
                matters = true;
            }
            if matters || !self.has_sent {
                self.update_data_plane().await;
            }
        }
    }

    async fn update_data_plane(&mut self) {
        fn all<T: DeserializeOwned>(objects: &Objects<T>) -> pod_policies::All<T> {
            let all = objects.iter();
            all.map(|(key, object)| (key.clone(), object.clone()))
                .collect()
        }
        let wanted = match &self.peers {
            None => None,
            Some(peers) => {
                let cluster = Cluster {
                    policies: all(&self.policies),
                    pods: all(&peers.pods),
                    namespaces: all(&peers.namespaces),
                    nodes: self.here.clone(),
                };
                // Do not compute this on the node's only thread, because a single policy may have thousands of
                // selectors.
                match self
                    .workers
                    .run(LONG_BYTES_MIN, move || pod_policies(&cluster))
                    .await
                {
                    Ok(judged) => Some(judged),
                    Err(error) => {
                        tracing::error!(%error, "NetworkPolicies cannot be evaluated; the earlier rules stay");
                        return;
                    }
                }
            }
        };
        if self.sent != wanted || !self.has_sent {
            self.data_plane.limit(wanted.clone()).await;
            (self.sent, self.has_sent) = (wanted, true);
        }
    }
}
