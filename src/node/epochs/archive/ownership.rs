//! [`ArchiveOwner`] checks that the archive (the object store for snapshots) belongs to this node's cluster, and claims
//! epochs there.
//!
//! An epoch is one generation of a cluster, and an epoch claim is an object in the archive that reserves an epoch. A leader
//! claims its cluster's epoch before it saves any data. If another cluster is later given the same archive, that
//! cluster sees that the archive is in use.
//!
//! `archive/claim.rs` decides what claims mean. This file does the I/O. It queries the node that made a claim, and the
//! claim's *seeds*: the peer addresses at which the claim's cluster can be found. If their reports show that the
//! claimed epoch never began, the claim is marked as *void* and no longer counts.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use futures::future::join_all;
use kagero_interfaces::clock::Clock;
use kagero_protocol::registration::decode_registered_node;
use kagero_protocol::wire::{Answer, Call, Contact};
use kagero_raft::{ClusterId, PeerId, ProcessInfo, RecoveryPlan, RecoveryReport};
use kagero_replica::raft::peer::RaftPeer;
use kagero_replica::raft::peer::recovery::GetRaftSummary;
use kagero_replica::replica::StoreHandle;
use kagero_replica::rpc as client;
use kagero_replica::rpc::RpcClient;
use kagero_resource::Status;
use kagero_resource::request::time;
use kagero_store::View;
use tokio::time::Instant;

use super::lineage::{Kin, Lineage};
use super::{Archive, ArchiveError, ClaimRefused, EpochClaim, Purpose};

/// How long another node may take to report its Raft state. This is twice the timeout for connecting.
const REPORT_TIMEOUT_MS: u64 = 2_000;

/// Why this node may not save to the archive.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OwnershipError {
    /// The archive did not answer.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The archive belongs to another cluster or epoch.
    #[error("the cluster's state is not saved: {0}")]
    ClaimRefused(#[from] ClaimRefused),
}

/// The archive, together with everything that a node needs to claim epochs in it. Cheap to clone.
#[derive(Clone)]
pub struct ArchiveOwner {
    /// The archive.
    pub archive: Archive,
    /// Sends requests to other nodes.
    pub rpc_client: Addr<RpcClient>,
    /// Reports this node's own Raft state.
    pub peer: Addr<RaftPeer>,
    /// The Raft id of this process.
    pub id: PeerId,
    /// This node's addresses.
    pub contact: Contact,
    /// The peer addresses that the operator configured for finding the cluster.
    pub seeds: Vec<String>,
    /// Provides the timestamps of claims.
    pub clock: Rc<dyn Clock>,
}

/// A history that wants to use the archive.
pub(crate) struct Contender<'a> {
    pub(crate) cluster: u64,
    pub(crate) lineage: Lineage,
    /// Has its Nodes.
    pub(crate) view: Option<View>,
    /// The node that asks, which may have no Node yet.
    pub(crate) own: &'a Contact,
}

impl Contender<'_> {
    /// Judges the claims of the sorted `epochs`, the newest first. Returns the verdict, with the newest claim that is not
    /// abandoned; `None` if there is no such claim.
    pub(crate) async fn judge(
        &self,
        archive: &Archive,
        epochs: &[u64],
    ) -> Result<Option<(Kin, EpochClaim)>, OwnershipError> {
        let mut verdict: Option<(Kin, EpochClaim)> = None;
        for epoch in epochs.iter().rev() {
            let claim = archive.claim_of(*epoch).await?;
            if claim.cluster != self.cluster {
                return Err(claim.other_cluster_error().into());
            }
            let kin = if self.lineage.has(&claim) {
                Kin::Own
            } else {
                let saved = archive.newest_snapshot_name().await?.map(|name| name.epoch);
                self.lineage.kin(&claim, self.has_machine_of(&claim), saved)
            };
            if kin != Kin::Abandoned {
                let (worst, _) = verdict.get_or_insert((kin, claim));
                *worst = kin.max(*worst);
            }
            if kin.is_final() {
                break;
            }
        }
        Ok(verdict)
    }

    /// A clone may keep its original's name and machine id, so the address counts too. Some claims have none.
    fn has_machine_of(&self, claim: &EpochClaim) -> bool {
        let own = self.own;
        let earlier = self.listed(&own.name);
        if earlier.is_some_and(|earlier| earlier.address != own.address) {
            // The state's Nodes may be the original's.
            return is_by(claim, own) && claim.address == own.address;
        }
        let has_made = |node: &Contact| {
            is_by(claim, node) && (claim.address.is_empty() || claim.address == node.address)
        };
        has_made(own) || self.listed(&claim.node).as_ref().is_some_and(has_made)
    }

    fn listed(&self, node: &str) -> Option<Contact> {
        let record = self.view.as_ref()?.get(&format!("nodes//{node}"))?;
        decode_registered_node(&record.value).map(|(_, _, contact)| contact)
    }
}

/// Whether this node has made the claim, on the same machine.
pub(crate) fn is_by(claim: &EpochClaim, node: &Contact) -> bool {
    node.name == claim.node && node.machine_id == claim.machine
}

impl ArchiveOwner {
    /// Makes sure that the archive belongs to this cluster's history, and that the cluster's present epoch is claimed.
    pub async fn ensure_ownership(&self, cluster: ClusterId) -> Result<(), OwnershipError> {
        let mut claims = self.archive.epoch_claims().await?;
        while let Some(epoch) = claims.valid.pop_if(|epoch| *epoch > cluster.epoch) {
            let claim = self.archive.claim_of(epoch).await?;
            ensure_same_cluster(&claim, cluster)?;
            if !self.epoch_never_began(&claim).await? {
                return Err(claim.superseded_error().into());
            }
            self.archive.make_void(&claim).await?;
            let (epoch, node) = (claim.epoch, &claim.node);
            tracing::warn!(epoch, node, "made a claim void: its epoch never began");
        }
        let contender = self.contender(cluster);
        match contender.judge(&self.archive, &claims.valid).await? {
            Some((Kin::Own, claim)) if claim.epoch == cluster.epoch => return Ok(()),
            Some((kin, claim)) if kin.is_rival() => return Err(claim.superseded_error().into()),
            _ => {}
        }
        if contender.view.is_none() && self.archive.state.is_some() {
            let reason = "the leader has not claimed the store; if this lasts, see `kagero status`";
            return Err(ArchiveError::from(
                self.archive.objects.error("write", "anything", &reason),
            )
            .into());
        }
        let claim = self.claim_for_running_epoch(cluster, contender.lineage.founder());
        let winner = self.archive.claim_after(claims.latest, &claim).await?;
        ensure_same_cluster(&winner, cluster)?;
        if winner.epoch == cluster.epoch && contender.lineage.has(&winner) {
            return Ok(());
        }
        Err(winner.superseded_error().into())
    }

    /// This node's history. If the node has no state of this epoch, only the number is known.
    fn contender(&self, cluster: ClusterId) -> Contender<'_> {
        let view = self.archive.state.as_ref().and_then(StoreHandle::view);
        let known = view.map(|view| (Lineage::of(&view), view));
        let (lineage, view) = known
            .filter(|(lineage, _)| lineage.epoch == cluster.epoch)
            .unzip();
        Contender {
            cluster: cluster.id,
            lineage: lineage.unwrap_or_else(|| Lineage {
                epoch: cluster.epoch,
                ..Lineage::default()
            }),
            view,
            own: &self.contact,
        }
    }

    /// Whether a recovery from this epoch may claim the next one. Otherwise it would take the archive from another history
    /// by its number. [`Self::next_recovery_epoch`] judges the later claims.
    pub(crate) async fn may_claim_after(&self, from: ClusterId) -> Result<bool, ArchiveError> {
        let mut epochs = self.archive.epoch_claims().await?.valid;
        epochs.retain(|epoch| *epoch <= from.epoch);
        match self.contender(from).judge(&self.archive, &epochs).await {
            Ok(verdict) => Ok(!verdict.is_some_and(|(kin, _)| kin.is_rival())),
            Err(OwnershipError::ClaimRefused(_)) => Ok(false),
            Err(OwnershipError::Archive(error)) => Err(error),
        }
    }

    /// The epoch that a planned recovery may claim. This is `plan.epoch`, or a later epoch if failed attempts have left
    /// their claims behind. If the archive belongs to another cluster, the claims are ignored, because this cluster is
    /// never restored from that archive.
    pub async fn next_recovery_epoch(&self, plan: &RecoveryPlan) -> Result<u64, Status> {
        let unavailable_error =
            |error: ArchiveError| Status::unavailable(format!("no recovery was started: {error}"));
        let epoch_claims = self
            .archive
            .epoch_claims()
            .await
            .map_err(unavailable_error)?;
        let survivors = plan.survivors().map(|(id, ..)| id).collect();
        for epoch in epoch_claims.after(plan.from.epoch) {
            let claim = self
                .archive
                .claim_of(epoch)
                .await
                .map_err(unavailable_error)?;
            if claim.cluster != plan.from.id {
                return Ok(plan.epoch);
            }
            if claim.is_aborted_recovery(&survivors) {
                continue;
            }
            let reports = self.collect_reports(&claim).await;
            let names = self.archive.snapshot_names().await;
            let names = names.map_err(unavailable_error)?;
            let has_snapshot = names.iter().any(|name| name.epoch >= epoch);
            if !claim.has_left_no_state(reports, has_snapshot) {
                return Err(Status::new(
                    409,
                    "Conflict",
                    claim.superseded_error().to_string(),
                ));
            }
        }
        let first_unclaimed = epoch_claims.latest.map_or(0, |latest| latest + 1);
        Ok(plan.epoch.max(first_unclaimed))
    }

    /// Claims the epoch of a recovery. Does nothing if the archive belongs to another cluster, because this cluster is
    /// never restored from that archive.
    pub async fn claim_recovery(&self, new_claim: &EpochClaim) -> Result<(), OwnershipError> {
        if let Some(latest_epoch) = self.archive.epoch_claims().await?.latest {
            let latest_claim = self.archive.claim_of(latest_epoch).await?;
            if let Err(error) = ensure_same_cluster(&latest_claim, new_claim.cluster()) {
                tracing::warn!(%error, "did not claim the recovery's epoch: the archive is another cluster's");
                return Ok(());
            }
        }
        let winner = self.archive.claim(new_claim).await?;
        let has_won = winner.claimant == new_claim.claimant && winner.purpose == new_claim.purpose;
        if has_won || winner.cluster != new_claim.cluster {
            return Ok(());
        }
        Err(winner.superseded_error().into())
    }

    /// Whether the epoch of a claim certainly never began and never will. Asks the claim's seeds and the node that made
    /// the claim.
    pub async fn epoch_never_began(&self, claim: &EpochClaim) -> Result<bool, ArchiveError> {
        // Ask the nodes first, and then the archive. In the opposite order, an epoch that begins between the two
        // queries would be missed.
        let reports = self.collect_reports(claim).await;
        let has_archived_data = self.archive.has_data_since(claim.epoch).await?;
        Ok(claim.epoch_never_began(&reports, has_archived_data))
    }

    async fn collect_reports(&self, claim: &EpochClaim) -> BTreeMap<String, RecoveryReport> {
        let own_address = &self.contact.address;
        let mut reports = BTreeMap::new();
        let mut addresses = claim.addresses();
        // This node builds its own report without a request. Its Raft peer fails to answer only while it is stopping.
        if addresses.remove(own_address)
            && let Ok(summary) = self.peer.send(GetRaftSummary).await
        {
            let report = RecoveryReport {
                id: self.id,
                process: ProcessInfo {
                    name: self.contact.name.clone(),
                    machine: self.contact.machine_id.clone(),
                    address: own_address.clone(),
                },
                contact: self.contact.encode(),
                is_coordinating: false,
                summary,
            };
            reports.insert(own_address.clone(), report);
        }
        let queries = addresses.into_iter().map(async |address| {
            let request = client::RpcRequest {
                address: address.clone(),
                call: Call::GetRecoveryReport,
                deadline: Instant::now() + Duration::from_millis(REPORT_TIMEOUT_MS),
            };
            match self.rpc_client.send(request).await {
                Ok(Ok(Answer::RecoveryReport(report))) => Some((address, report)),
                _ => None,
            }
        });
        reports.extend(join_all(queries).await.into_iter().flatten());
        reports
    }

    /// Builds the claim for an epoch that is already running. A claim in its `founder`'s name has no address.
    fn claim_for_running_epoch(&self, cluster: ClusterId, founder: Option<PeerId>) -> EpochClaim {
        EpochClaim {
            cluster: cluster.id,
            epoch: cluster.epoch,
            purpose: Purpose::AlreadyRunning,
            claimant: founder.unwrap_or(self.id),
            node: self.contact.name.clone(),
            address: founder.map_or_else(|| self.contact.address.clone(), |_| String::new()),
            machine: self.contact.machine_id.clone(),
            seeds: self.seeds.iter().cloned().collect(),
            time: time::text(self.clock.wall_time()),
        }
    }
}

fn ensure_same_cluster(claim: &EpochClaim, cluster: ClusterId) -> Result<(), ClaimRefused> {
    if claim.cluster == cluster.id {
        return Ok(());
    }
    Err(claim.other_cluster_error())
}
