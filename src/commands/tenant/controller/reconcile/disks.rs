//! The members' disks: a claim that somebody deletes gets its volume back, and a member whose disk is lost is replaced.

use std::time::Duration;

use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::PersistentVolume;
use kagero_records::tenants::{Phase, Spec};
use kagero_resource::cache::storage::{FOLDER_MISSING, annotation, folder_node};
use serde_json::Value;
use tokio::time::Instant;

use super::{Reconciler, Seen, is_temporary};
use crate::kept::Shelf;
use crate::objects::{CLAIMS, NAMESPACES, NODES, PODS, VOLUMES};
use crate::plan::Plan;
use crate::pods::Pods;
use crate::record::Stored;
use crate::resolve::resolve;
use crate::rollout::{Rollout, Wish, check_replacement};
use crate::template::{self, claim_name, member_name};
use crate::{address, is_deleted, name_of, text};

/// The generation in the wish of a replacement that nobody has asked for. A Tenant's is at least 1.
const UNASKED: i64 = 0;
/// The pause before the next try, after the replacement of a lost member has failed.
const REST: Duration = Duration::from_secs(60);

impl Reconciler<'_> {
    /// The volume that a claim of this name has had, if it still exists. The tenant's volumes outlive their claims.
    async fn former_volume(&self, claim: &str) -> anyhow::Result<Option<Value>> {
        let namespace = self.cluster.get(NAMESPACES, &self.name.namespace()).await?;
        let shelf = Shelf::read(self.cluster.api, &self.name).await?;
        let marker = shelf.of_namespace(&namespace.unwrap_or_default());
        let Some(name) = marker.and_then(|it| it.1.volumes.get(claim)) else {
            return Ok(None);
        };
        let volume = self.cluster.get(VOLUMES, name).await?;
        Ok(volume.filter(|it| !is_deleted(it) && it["spec"]["claimRef"]["name"] == claim))
    }

    /// Gives the claims that were made anew, here or by `tenant restore`, their volumes.
    pub(super) async fn bind_disks(&self, seen: &Seen) -> anyhow::Result<()> {
        for claim in self.own.list(CLAIMS).await? {
            if claim["status"]["phase"] == "Pending" && !is_deleted(&claim) {
                let shelf = Shelf::read(self.cluster.api, &self.name).await?;
                shelf.hand_over(&seen.namespace, &claim).await?;
            }
        }
        Ok(())
    }

    /// Prepares the claim of a member that has none. Returns whether it may be created.
    pub(in crate::controller) async fn find_disk(
        &self,
        stored: &Stored,
        index: usize,
        claim: &mut Value,
    ) -> anyhow::Result<bool> {
        if let Some(volume) = self.former_volume(name_of(claim)).await? {
            claim["spec"]["volumeName"] = name_of(&volume).into();
            return Ok(true);
        }
        // Only a rollout gives a member an empty disk.
        let (record, disk) = (&stored.record, stored.record.members[index].disk);
        Ok(
            stored.rollout().is_some()
                || record.settled.get(index).is_none_or(|it| it.disk != disk),
        )
    }

    /// Deletes the pods that hold a claim that is being deleted. It ends with them, and no other pod could use it.
    pub(in crate::controller) async fn let_go_of(
        &mut self,
        stored: &Stored,
        index: usize,
        claim: &str,
    ) -> anyhow::Result<()> {
        let volume = self.former_volume(claim).await?.unwrap_or_default();
        ensure!(
            volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain",
            "its volume would go with it. The member has the data until its pod ends, so copy its objects now. To give up that disk, delete the pod"
        );
        self.check_may_stop(stored, index).await?;
        let pods = Pods::read(&self.own).await?;
        for pod in pods.of_member(index) {
            if pod["spec"]["nodeName"].is_string() {
                self.own.delete(PODS, pod).await?;
            }
        }
        Ok(())
    }

    /// Begins the replacement of a member whose disk is lost, or says why not.
    pub(super) async fn replace_if_lost(&mut self, seen: &mut Seen) -> anyhow::Result<()> {
        let stored = seen.stored.clone();
        let Some(stored) = stored.filter(|it| it.record.is_founded && it.rollout().is_none())
        else {
            return Ok(());
        };
        for (index, member) in stored.record.members.iter().enumerate() {
            if seen.pods.serves(index) {
                continue;
            }
            let Some(loss) = self.loss(&claim_name(index, member.disk)).await? else {
                continue;
            };
            let name = member_name(index);
            match Box::pin(self.begin_replacement(seen, &stored, index)).await {
                Ok(()) => {
                    tracing::info!(tenant = %self.name, member = name, loss, "replacing a member");
                    return Ok(());
                }
                Err(error) if is_temporary(&error) => return Err(error),
                Err(error) => seen.damage.push(format!(
                    "{name} has lost its disk, because {loss}. It is not replaced yet: {error:#}"
                )),
            }
        }
        Ok(())
    }

    /// Says why a claim's data will not come back. That of a machine that is only down may.
    async fn loss(&self, claim: &str) -> anyhow::Result<Option<String>> {
        let Some(object) = self.own.get(CLAIMS, claim).await? else {
            let is_kept = self.former_volume(claim).await?.is_some();
            return Ok((!is_kept).then(|| format!("the claim {claim} was deleted")));
        };
        let volume = self
            .cluster
            .get(VOLUMES, text(&object["spec"]["volumeName"]));
        let Some(volume) = volume.await? else {
            let is_lost = object["status"]["phase"] == "Lost" && !is_deleted(&object);
            return Ok(is_lost.then(|| "its volume was deleted".to_owned()));
        };
        let volume: PersistentVolume = serde_json::from_value(volume)?;
        let Some(node) = folder_node(&volume) else {
            return Ok(None);
        };
        Ok(if self.cluster.get(NODES, node).await?.is_none() {
            Some(format!("its node {node} was deleted"))
        } else {
            annotation(&volume.metadata, FOLDER_MISSING)
                .map(|_| format!("its folder is missing on node {node}"))
        })
    }

    /// The rollout is that of `--replace`, but made from the record: a spec that waits or has failed plays no part.
    async fn begin_replacement(
        &mut self,
        seen: &mut Seen,
        stored: &Stored,
        index: usize,
    ) -> anyhow::Result<()> {
        let (name, record) = (member_name(index), &stored.record);
        let by_hand = format!("`kagero tenant set {} --replace {name}`", self.name);
        check_replacement(record, &seen.pods, &[index])?;
        let mut others = (0..record.members.len()).filter(|it| *it != index);
        ensure!(
            record.size > 1 && others.all(|it| seen.pods.serves(it)),
            "the host does that only while all other members serve. Decide with {by_hand}"
        );
        ensure!(
            stored.is_settled(),
            "a change has stopped halfway. Go on with {by_hand}"
        );
        self.renew_host(seen).await?;
        let ((tenant, ports), host) = (self.load(stored).await?, seen.host.clone());
        let disk = record.members[index].disk + 1;
        let spec = self.adopted(Spec::default(), stored, &seen.namespace);
        let mut spec = spec.await?;
        spec.disks.insert(name, disk);
        let inputs = Plan::from_inputs(tenant.plan.to_data())?;
        resolve(&spec, &inputs, Some((record, &tenant.plan)), &host)?;
        if let Some((at, failure)) = &self.failed_replacement {
            ensure!(at.elapsed() >= REST, "the last try failed: {failure}");
        }
        self.inquiry
            .find(&self.name, &self.own, record, &seen.pods)
            .await?;
        let health = self.inquiry.health(record.size).await;
        ensure!(
            !health.leader.is_empty(),
            "the tenant has {}",
            health.detail
        );

        let mut wanted = record.clone();
        wanted.members[index] = template::member(&tenant, &host, &ports, index, disk);
        // It may name the lost machine.
        let servers = address::candidates(record, &host, &ports, None);
        wanted.server = servers.into_iter().next().unwrap_or(wanted.server);
        let state = seen.stored.as_mut().and_then(|it| it.state.as_mut());
        let state = state.context("it is not adopted yet")?;
        let wish = Wish {
            revision: state.applied.clone(),
            generation: UNASKED,
            attempt: seen.status.attempt.clone(),
        };
        let rollout = Rollout::new(wish, record, &seen.pods, wanted, tenant.placement);
        (state.rollout, self.waiting) = (Some(rollout), None);
        Ok(())
    }

    /// Makes a step of that rollout. The status goes on telling what has become of the spec.
    pub(super) async fn step_replacement(&mut self, seen: &mut Seen) -> anyhow::Result<Duration> {
        let (status, begun) = (seen.status.clone(), self.begun.clone());
        seen.damage
            .push("a lost member is being replaced".to_owned());
        let rest = Box::pin(self.step(seen)).await;
        let told = std::mem::replace(&mut seen.status, status);
        self.begun = begun;
        if !seen.is_replacing() && told.phase == Some(Phase::Applied) {
            seen.damage.pop();
        } else if !told.message.is_empty() {
            seen.damage.push(told.message.clone());
        }
        if told.phase == Some(Phase::Failed) {
            self.failed_replacement = Some((Instant::now(), told.message));
        }
        rest
    }
}

impl Seen {
    /// Whether the rollout that runs is one of [`Reconciler::replace_if_lost`].
    pub(super) fn is_replacing(&self) -> bool {
        let rollout = self.stored.as_ref().and_then(Stored::rollout);
        rollout.is_some_and(|it| it.wish.generation == UNASKED)
    }
}
