//! Brings back what somebody has deleted or edited. It needs no rollout, because the record says what the tenant is.

use anyhow::{Context, ensure};
use kagero_records::tenants::State;
use serde_json::{Value, json};

use super::{Reconciler, Seen, is_temporary};
use crate::address::{self, Door};
use crate::controller::writing::{Flaw, repeat};
use crate::is_deleted;
use crate::kept::Shelf;
use crate::objects::{CONFIG_MAPS, DEPLOYMENTS, NAMESPACES, SECRETS, SERVICES};
use crate::pods::Pods;
use crate::record::{RECORD, SECRET, Stored, TENANT_LABEL};
use crate::template::member_name;

impl Reconciler<'_> {
    /// The namespace of a tenant that has served is the one with its record, whatever its label says.
    pub(super) async fn repair_namespace(&self, seen: &mut Seen) -> anyhow::Result<()> {
        if seen.status.image.is_empty()
            || seen.namespace.is_null()
            || self.name.check_owns(&seen.namespace).is_ok()
        {
            return Ok(());
        }
        if self.memory.stored.is_some() || self.own.get(CONFIG_MAPS, RECORD).await?.is_some() {
            let patch = json!({"metadata": {"labels": {TENANT_LABEL: self.name.as_str()}}});
            let name = self.name.namespace();
            seen.namespace = self.cluster.merge(NAMESPACES, &name, patch).await?;
        }
        Ok(())
    }

    /// What the record's ConfigMap should say. `None` until a creation has come far enough.
    pub(super) async fn recall_record(&mut self, seen: &Seen) -> anyhow::Result<Option<Stored>> {
        let mut record = self.own.get(CONFIG_MAPS, RECORD).await?;
        if record.is_none() && self.memory.stored.is_none() {
            let shelf = Shelf::read(self.cluster.api, &self.name).await?;
            let copy = shelf.keepsake_of(&seen.namespace).await?.record;
            // A leader of c41cf81e changes a tenant, but not its copy.
            let is_current =
                |it: Stored| it.state.is_some() && it.record.image == seen.status.image;
            record = Stored::of(&copy).is_ok_and(is_current).then_some(copy);
        }
        self.memory.recall_record(record.as_ref())
    }

    /// Makes the tenant's objects what its record says. Notes in `seen.damage` what it cannot repair.
    pub(super) async fn repair(&mut self, seen: &mut Seen) -> anyhow::Result<()> {
        let Some(stored) = seen.stored.clone() else {
            return Ok(());
        };
        match Box::pin(self.try_repair(seen, &stored)).await {
            Err(error) if !is_temporary(&error) => seen.damage.push(format!("{error:#}")),
            result => result?,
        }
        Ok(())
    }

    async fn try_repair(&mut self, seen: &mut Seen, stored: &Stored) -> anyhow::Result<()> {
        self.repair_secrets(seen, stored).await?;
        let (tenant, ports) = self.load(stored).await?;
        let flaws = self
            .apply(&tenant, stored, &seen.host, Some(&ports))
            .await?;
        seen.damage.extend(flaws.iter().map(Flaw::to_string));
        self.bind_disks(seen).await?;
        let has_nested = stored.record.nested > 0;
        self.set_security_level(seen, has_nested && seen.spec.nested > 0, has_nested)
            .await?;
        self.check_address(stored.record.door).await
    }

    async fn repair_secrets(&mut self, seen: &mut Seen, stored: &Stored) -> anyhow::Result<()> {
        // Until the tenant has served, its user may find that the secret is the wrong one.
        let secret = stored.record.is_founded.then_some(SECRET);
        let plans = stored.records().map(|it| it.plan.as_str());
        let names = secret.into_iter().chain(plans);
        let names: Vec<_> = names.chain(seen.spec.secret_name.as_deref()).collect();
        self.memory.keep_secrets(&names);
        for name in names {
            let mut copy = None;
            if !self.memory.has_secret(name) && self.own.get(SECRETS, name).await?.is_none() {
                let shelf = Shelf::read(self.cluster.api, &self.name).await?;
                copy = shelf.copy_of(&seen.namespace, name).await?;
            }
            let repaired = repeat(async || {
                let live = self.own.get(SECRETS, name).await?;
                let (live, has_answered) = (live.as_ref(), !self.inquiry.accepted.is_empty());
                let wanted = self.memory.recall_secret(
                    &self.name,
                    name,
                    live.or(copy.as_ref()),
                    has_answered,
                );
                let Some(wanted) = wanted else {
                    return Ok(None);
                };
                let need = self.exact.need(&self.own, &wanted, live).await?;
                self.exact.meet(&self.own, &wanted, live, &need).await?;
                Ok(Flaw::of_leaving(live))
            });
            let flaw = repaired.await;
            let flaw = flaw.or_else(|status| Flaw::of_refusal("Secret", name, status).map(Some))?;
            seen.damage.extend(flaw.map(|it| it.to_string()));
        }
        Ok(())
    }

    /// Fails if the Service `address` cannot have the address that kubeconfigs name.
    async fn check_address(&self, door: Door) -> anyhow::Result<()> {
        if let Door::Own(Some(address)) = door
            && let Some(service) = self.own.get(SERVICES, "address").await?
        {
            ensure!(
                address::assigned(&service) == Some(address),
                "the Service address does not have {address}: {}",
                address::problem(&service).unwrap_or("no node has taken it yet")
            );
        }
        Ok(())
    }

    /// Fails unless the member may stop now. Only one is away at a time, and none while a rollout runs.
    pub(in crate::controller) async fn check_may_stop(
        &mut self,
        stored: &Stored,
        index: usize,
    ) -> anyhow::Result<()> {
        let (record, pods) = (&stored.record, Pods::read(&self.own).await?);
        if !pods.serves(index) {
            return Ok(());
        }
        ensure!(stored.rollout().is_none(), "a change comes first");
        for other in (0..record.members.len()).filter(|it| *it != index) {
            let name = member_name(other);
            let deployment = self.own.get(DEPLOYMENTS, &name).await?;
            ensure!(
                pods.serves(other) && deployment.as_ref().is_some_and(is_at_rest),
                "{name} must be ready first"
            );
        }
        self.inquiry
            .find(&self.name, &self.own, record, &pods)
            .await?;
        // The edit may be why nobody answers, and then nobody can agree.
        if self.inquiry.health(record.size).await.state == State::NoAnswer {
            return Ok(());
        }
        let spared = self.inquiry.check_spared(index, record.members.len());
        spared.await.context("the tenant does not agree")
    }
}

/// Whether the Deployment has one ready pod, and is not about to replace it.
fn is_at_rest(deployment: &Value) -> bool {
    let status = &deployment["status"];
    let counts = ["replicas", "updatedReplicas", "readyReplicas"];
    !is_deleted(deployment)
        && status["observedGeneration"] == deployment["metadata"]["generation"]
        && (deployment["spec"]["paused"] == true || counts.iter().all(|it| status[it] == 1))
}
