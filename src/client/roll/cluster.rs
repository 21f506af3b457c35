//! [`Cluster`]: the requests of `kagero roll`. They work while any one node is down.

use std::time::Duration;

use anyhow::Context;
use k8s_openapi::api::core::v1::Node;
use kagero_protocol::messages::ClusterStatus;
use kagero_protocol::registration::read_registration;
use kagero_resource::cache::nodes::{
    TERMINATION_NOTICE, TerminationNotice, address_of, announced_termination_of, is_ready,
};
use serde_json::{Value, json};

use crate::addresses::ip;
use crate::client::{Client, ClientError, Patch};
use crate::status::items;
use crate::{evict, status};

/// How long one particular node may take to answer. The time is short, because a firewall may drop the request.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// What the cluster's Node object says about a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeState {
    pub(super) name: String,
    /// The node's IP address.
    pub(super) address: String,
    /// The `host:port` of the node's API.
    pub(super) api: String,
    /// The id of the node's current process. It changes with each restart.
    pub(super) incarnation: String,
    pub(super) ready: bool,
    /// Whether the node keeps a copy of the cluster's state on its disk.
    pub(super) keeps_copy: bool,
    /// Whether the node is known to run a release that gives its vote away when it stops.
    pub(super) hands_over: bool,
    pub(super) notice: Option<TerminationNotice>,
}

impl NodeState {
    /// `None` for a Node that no Kagero process has registered.
    fn of(node: &Value) -> Option<Self> {
        let node: Node = serde_json::from_value(node.clone()).ok()?;
        let (id, contact) = read_registration(&node)?;
        Some(Self {
            name: node.metadata.name.clone()?,
            address: address_of(&node, "InternalIP")?.to_owned(),
            api: contact.api,
            incarnation: id.to_string(),
            ready: is_ready(&node),
            keeps_copy: contact.keeps_copy,
            hands_over: contact.keeps_copy,
            notice: announced_termination_of(&node),
        })
    }
}

/// The API of a cluster.
pub(super) struct Cluster {
    /// The cluster's id when the command began.
    pub(super) id: String,
    client: Client,
}

impl Cluster {
    /// Asks the cluster for its id.
    pub(super) async fn connect(client: Client) -> anyhow::Result<Self> {
        let mut cluster = Self {
            id: String::new(),
            client,
        };
        cluster.id = cluster.status().await?.cluster_id;
        Ok(cluster)
    }

    /// The cluster's status, and all nodes that run a Kagero process. The leader comes last, so that leadership has to
    /// move only once.
    pub(super) async fn describe(&self) -> anyhow::Result<(ClusterStatus, Vec<NodeState>)> {
        let status = self.status().await?;
        let list = self.get("/api/v1/nodes").await?;
        let mut nodes: Vec<_> = items(&list).iter().filter_map(NodeState::of).collect();
        nodes.sort_by_key(|node| (node.name == status.leader, node.name.clone()));
        let voters = status
            .members
            .iter()
            .filter(|member| member.role != "learner");
        if voters.clone().count() <= 2 {
            let is_voter =
                |node: &&mut NodeState| voters.clone().any(|voter| voter.name == node.name);
            for node in nodes.iter_mut().filter(is_voter) {
                node.hands_over = node.hands_over || self.runs_current_release(node).await;
            }
        }
        Ok((status, nodes))
    }

    /// Whether the node's own API shows a release later than 51897ac5. The Node object may not show it, because an
    /// earlier leader drops the fields that it does not know when it admits a node.
    async fn runs_current_release(&self, node: &NodeState) -> bool {
        // With another address, such as loopback, a different node could answer.
        let is_own_address = ip(&node.api).is_some_and(|ip| ip.to_string() == node.address);
        let (true, Some(client)) = (is_own_address, self.client.of_node(&node.api)) else {
            return false;
        };
        let status = client.with_timeout(NODE_TIMEOUT).get(status::PATH).await;
        let status = status.ok().map(serde_json::from_value::<ClusterStatus>);
        matches!(status, Some(Ok(status)) if status.at_risk.is_some())
    }

    /// Why the node's `/readyz` says no. `None` if it says yes, or if this machine cannot reach the node's API: `roll`
    /// then relies on the leader's account of the voters.
    pub(super) async fn readiness_problem(&self, name: &str) -> Option<String> {
        let node = match self.get(&format!("/api/v1/nodes/{name}")).await {
            Ok(node) => NodeState::of(&node)?,
            Err(error) => return Some(format!("{error:#}")),
        };
        let client = self.client.of_node(&node.api)?;
        match client.with_timeout(NODE_TIMEOUT).text("/readyz").await {
            Err(
                error @ ClientError::Refused {
                    code: 500 | 503, ..
                },
            ) => Some(error.to_string()),
            _ => None,
        }
    }

    /// Whether a node has only DaemonSet pods, and does not lead while another voter could. A drained node may still be
    /// a voter, because there may be no other node that could take over the vote.
    pub(super) async fn is_drained(&self, name: &str) -> anyhow::Result<bool> {
        let status = self.status().await?;
        let has_other_voter = status.members.iter().any(|member| member.role == "voter");
        if status.leader == name && has_other_voter {
            return Ok(false);
        }
        let path = format!("/api/v1/pods?fieldSelector=spec.nodeName={name}");
        let pods = self.get(&path).await?;
        let is_daemon_pod = |pod: &Value| {
            let owner = &pod["metadata"]["ownerReferences"][0]["kind"];
            *owner == "DaemonSet"
        };
        Ok(items(&pods).iter().all(is_daemon_pod))
    }

    /// Gives the node a termination notice, as `kagero evict` does.
    pub(super) async fn announce_termination(
        &self,
        name: &str,
        within: Duration,
    ) -> anyhow::Result<()> {
        let notice = json!({ "node": name, "inMs": within.as_millis() as u64 });
        self.client.post(evict::PATH, &notice).await?;
        Ok(())
    }

    /// Replaces the termination notice of the node's current process, or removes it.
    pub(super) async fn set_notice(
        &self,
        name: &str,
        notice: Option<&TerminationNotice>,
    ) -> anyhow::Result<()> {
        let path = format!("/api/v1/nodes/{name}");
        let mut notice = notice.cloned();
        if let Some(notice) = &mut notice {
            let node = NodeState::of(&self.get(&path).await?);
            notice.incarnation = node.context("the node has no process")?.incarnation;
        }
        let text = notice.as_ref().map(TerminationNotice::encode);
        let change = json!({ "metadata": { "annotations": { TERMINATION_NOTICE: text } } });
        self.client.patch(&path, Patch::Merge, &change).await?;
        Ok(())
    }

    async fn status(&self) -> anyhow::Result<ClusterStatus> {
        serde_json::from_value(self.get(status::PATH).await?).context("not a kagero API")
    }

    async fn get(&self, path: &str) -> anyhow::Result<Value> {
        Ok(self.client.get(path).await?)
    }
}
