//! [`Cluster`]: the requests of `kagero roll`. They work while any one node is down.

use std::time::Duration;

use anyhow::Context;
use k8s_openapi::api::core::v1::Node;
use kagero_protocol::departure::{Step, step_of_members};
use kagero_protocol::gate::Stop;
use kagero_protocol::messages::ClusterStatus;
use kagero_protocol::registration::{SHUTDOWN_QUERY, read_registration};
use kagero_resource::cache::nodes::{
    TERMINATION_NOTICE, TerminationNotice, address_of, announced_termination_of, is_ready,
};
use kagero_resource::cache::shutdown;
use serde_json::{Value, json};

use crate::client::{Client, Patch};
use crate::status::items;
use crate::wait::Deadline;
use crate::{evict, gate};

/// What the cluster's Node object says about a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeState {
    pub(super) name: String,
    /// The node's IP address.
    pub(super) address: String,
    /// The id of the node's current process. It changes with each restart.
    pub(super) incarnation: String,
    pub(super) ready: bool,
    pub(super) notice: Option<TerminationNotice>,
}

impl NodeState {
    /// `None` for a Node that no Kagero process has registered.
    fn of(node: &Value) -> Option<Self> {
        let node: Node = serde_json::from_value(node.clone()).ok()?;
        let (id, _) = read_registration(&node)?;
        Some(Self {
            name: node.metadata.name.clone()?,
            address: address_of(&node, "InternalIP")?.to_owned(),
            incarnation: id.to_string(),
            ready: is_ready(&node),
            notice: announced_termination_of(&node),
        })
    }
}

/// The API of a cluster.
pub(super) struct Cluster {
    /// The cluster's id when the command began.
    pub(super) id: String,
    pub(super) client: Client,
    /// The whole command's. Without a limit, each step has its own.
    pub(super) deadline: Deadline,
}

impl Cluster {
    /// Asks the cluster for its id.
    pub(super) async fn connect(client: Client, deadline: Deadline) -> anyhow::Result<Self> {
        let mut cluster = Self {
            id: String::new(),
            client,
            deadline,
        };
        let status = deadline.bound("no answer came", cluster.status()).await??;
        cluster.id = status.cluster_id;
        Ok(cluster)
    }

    /// The cluster's status, and all nodes that run a Kagero process. The leader comes last, so that leadership has to
    /// move only once.
    pub(super) async fn describe(&self) -> anyhow::Result<(ClusterStatus, Vec<NodeState>)> {
        let status = self.status().await?;
        let list = self.get("/api/v1/nodes").await?;
        let mut nodes: Vec<_> = items(&list).iter().filter_map(NodeState::of).collect();
        nodes.sort_by_key(|node| (node.name == status.leader, node.name.clone()));
        Ok((status, nodes))
    }

    pub(super) async fn node(&self, name: &str) -> anyhow::Result<NodeState> {
        let node = self.get(&format!("/api/v1/nodes/{name}")).await?;
        NodeState::of(&node).with_context(|| format!("{name} has no process"))
    }

    /// The first step of a node's departure that the cluster has not taken. The node takes those after [`Step::MovePods`].
    pub(super) async fn departure_step(&self, name: &str) -> anyhow::Result<Step> {
        let facts = gate::facts(&self.client, name, Stop::Process).await?;
        Ok(match step_of_members(&facts, name) {
            Some(step) => step,
            None if self.have_pods_moved(name).await? => Step::StopPods,
            None => Step::MovePods,
        })
    }

    async fn have_pods_moved(&self, name: &str) -> anyhow::Result<bool> {
        let node: Node = serde_json::from_value(self.get(&format!("/api/v1/nodes/{name}")).await?)?;
        let path = format!("/api/v1/pods?fieldSelector=spec.nodeName={name}");
        let pods = self.get(&path).await?;
        if shutdown::is_drained(&node) {
            let stays = |pod: &Value| pod["metadata"]["deletionTimestamp"].is_null();
            return Ok(items(&pods).iter().all(stays));
        }
        // A cloud's notice, or a leader of an earlier release, deletes all pods.
        let is_daemon_pod = |pod: &Value| {
            let owner = &pod["metadata"]["ownerReferences"][0]["kind"];
            *owner == "DaemonSet"
        };
        Ok(items(&pods).iter().all(is_daemon_pod))
    }

    /// Announces a [`shutdown`] of the node.
    pub(super) async fn announce_termination(
        &self,
        name: &str,
        within: Duration,
    ) -> anyhow::Result<()> {
        let notice = json!({ "node": name, "inMs": within.as_millis() as u64 });
        let path = format!("{}?{SHUTDOWN_QUERY}", evict::PATH);
        self.client.post(&path, &notice).await?;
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
            notice.incarnation = self.node(name).await?.incarnation;
        }
        let text = notice.as_ref().map(TerminationNotice::encode);
        let change = json!({ "metadata": { "annotations": { TERMINATION_NOTICE: text } } });
        self.client.patch(&path, Patch::Merge, &change).await?;
        Ok(())
    }

    async fn status(&self) -> anyhow::Result<ClusterStatus> {
        gate::cluster_status(&self.client).await
    }

    async fn get(&self, path: &str) -> anyhow::Result<Value> {
        Ok(self.client.get(path).await?)
    }
}
