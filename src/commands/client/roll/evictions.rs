//! [`Evictions`] moves pods off a node as fast as their disruption budgets allow, until the rest may stop together.
//!
//! A termination notice cannot do that, because it ends all pods by its deadline. So the node is only cordoned, as by
//! `kubectl drain`. That also tells a database's operator to move its primary.

use std::collections::BTreeSet;

use kagero_protocol::gate::{Budget, Refusal, Stop};
use serde_json::json;

use super::HEAL_TIMEOUT;
use super::interruptions::Interruptions;
use crate::client::{Client, Patch};
use crate::gate;
use crate::output::print_stderr;
use crate::wait::{self, Deadline, Unmet};

pub(super) struct Evictions<'a> {
    client: &'a Client,
    node: &'a str,
    deadline: Deadline,
    /// Whether this command may have cordoned the node. An operator's cordon stays.
    has_cordoned: bool,
}

impl<'a> Evictions<'a> {
    pub(super) fn new(client: &'a Client, node: &'a str, deadline: Deadline) -> Self {
        Self {
            client,
            node,
            deadline,
            has_cordoned: false,
        }
    }

    /// Returns when the gate lets the machine stop. However it ends, [`Self::uncordon`] must follow.
    pub(super) async fn run(&mut self, interruptions: &mut Interruptions) -> anyhow::Result<()> {
        let first_answer = wait::until(self.deadline.or_after(HEAL_TIMEOUT), async || {
            Ok(self.exceeded_budget().await?)
        });
        if interruptions.race(first_answer).await?.is_some() {
            // Not interrupted, because the undoing could then overtake the request.
            self.cordon().await?;
            interruptions.race(self.evict_surplus()).await?;
        }
        Ok(())
    }

    pub(super) async fn uncordon(&self) -> anyhow::Result<()> {
        if self.has_cordoned {
            self.set_unschedulable(None).await?;
        }
        Ok(())
    }

    async fn cordon(&mut self) -> anyhow::Result<()> {
        let node = self.client.get(&self.path()).await?;
        if node["spec"]["unschedulable"] != true {
            self.has_cordoned = true;
            self.set_unschedulable(Some(true)).await?;
        }
        Ok(())
    }

    async fn evict_surplus(&self) -> anyhow::Result<()> {
        // A later pod ignores the cordon, so its successors would be evicted without end.
        let pods = gate::pods_on(self.client, self.node).await?.into_iter();
        let pods = pods.filter_map(|pod| pod.metadata.namespace.zip(pod.metadata.name));
        let mut left: BTreeSet<_> = pods.collect();
        let mut evict_next = async || -> Result<bool, Unmet> {
            let Some(budget) = self.exceeded_budget().await? else {
                return Ok(false);
            };
            self.evict_one(budget, &mut left).await?;
            Ok(true)
        };
        while wait::until(self.deadline.or_after(HEAL_TIMEOUT), &mut evict_next).await? {}
        Ok(())
    }

    /// Evicts a pod of `budget` that is among `left`, and removes it there.
    async fn evict_one(
        &self,
        budget: Budget,
        left: &mut BTreeSet<(String, String)>,
    ) -> Result<(), Unmet> {
        let mut pods = budget
            .pods
            .iter()
            .map(|pod| (budget.namespace.clone(), pod.clone()));
        let Some(pod) = pods.find(|pod| budget.allowed > 0 && left.contains(pod)) else {
            let error = anyhow::Error::new(Refusal::Budget(budget));
            return Err(error
                .context(format!("{} cannot be drained", self.node))
                .into());
        };
        let (namespace, name) = &pod;
        let path = format!("/api/v1/namespaces/{namespace}/pods/{name}/eviction");
        let eviction =
            json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
        match self.client.post(&path, &eviction).await {
            // The pod has gone or changed since the gate saw it.
            Err(error) if matches!(error.code(), Some(404 | 409)) => {
                return Err(Unmet::passing(error));
            }
            answer => answer?,
        };
        print_stderr(format_args!("{}: evicted {namespace}/{name}", self.node));
        left.remove(&pod);
        Ok(())
    }

    /// Asks the gate. Any other refusal is an error.
    async fn exceeded_budget(&self) -> anyhow::Result<Option<Budget>> {
        let Err(error) = gate::ask(self.client, self.node, Stop::Machine).await else {
            return Ok(None);
        };
        match error.downcast_ref() {
            Some(Refusal::Budget(budget)) => Ok(Some(budget.clone())),
            _ => Err(error),
        }
    }

    async fn set_unschedulable(&self, value: Option<bool>) -> anyhow::Result<()> {
        let change = json!({"spec": {"unschedulable": value}});
        self.client
            .patch(&self.path(), Patch::Merge, &change)
            .await?;
        Ok(())
    }

    fn path(&self) -> String {
        format!("/api/v1/nodes/{}", self.node)
    }
}
