//! [`RestorePlanner`] does the slow steps of a restore outside of the joiner's actor. It loads the newest snapshot from
//! the archive (an object store), asks other nodes whether they have a newer state, and claims the next epoch
//! (generation of the cluster).
//!
//! Loading may take minutes, so it comes first. Then the planner asks the nodes that the archive lists, and after them
//! the seeds (the nodes in `--seeds`). Claiming (reserving the epoch in the archive) comes last, so that a claimed
//! epoch is almost always started. If the archive cannot be read, the planner fails instead of starting with an empty
//! state, because waiting loses no data.

use std::collections::BTreeMap;
use std::rc::Rc;

use actix::prelude::*;
use futures::future::join_all;
use kagero_env::clock::Clock;
use kagero_env::entropy::Entropy;
use kagero_raft::{BOOTSTRAP_INDEX, BOOTSTRAP_TERM, ClusterId};
use kagero_resource::request::time;
use kagero_store::Store;
use rand::RngCore;

use super::super::formation::{ask_identity, first_configuration};
use super::JoinerConfig;
use super::survivors::find_survivor;
use crate::archive::{
    Archive, ArchiveError, Claim, ClaimRefused, FoundSnapshot, Purpose, SnapshotName, listed_nodes,
    restore_record,
};
use crate::protocol::client::RpcClient;
use crate::protocol::wire::Identity;
use crate::raft::start_epoch::StartEpoch;

/// The epoch that this node starts after a successful claim.
#[derive(Debug)]
pub(super) enum NewEpoch {
    /// Epoch 0, because the archive is empty.
    First(ClusterId),
    /// A later epoch. This node begins it alone, and the other seeds join afterwards.
    Later(Box<StartEpoch>),
}

/// Why no cluster can be started from the archive.
#[derive(Debug, thiserror::Error)]
pub(super) enum RestorePlanError {
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error("no cluster is formed: {0}")]
    ClaimRefused(#[from] ClaimRefused),
    #[error("no cluster is formed: none of its seeds may vote")]
    NoVoter,
    #[error("no cluster is formed yet: the archive has changed meanwhile, so it is read again")]
    ArchiveChanged,
    #[error(
        "no cluster is formed: {node} still holds the archived cluster's state, perhaps a later one; run \
         `kagero recover` to continue from there, or stop that node's process to give its state up"
    )]
    SurvivorFound { node: String },
    #[error(
        "no cluster is formed: {node} claimed epoch {epoch} at the same time; if it is gone for good, start \
         this node again"
    )]
    ClaimLost { node: String, epoch: u64 },
}

/// What the archive contained before this node claimed anything.
#[derive(Debug)]
pub(super) struct LoadedArchive {
    /// The latest claim, even if it is void (its epoch never started).
    latest_claim: Option<Claim>,
    /// The newest snapshot's name, even if that snapshot could not be read.
    newest_name: Option<SnapshotName>,
    /// The newest snapshot that could be read.
    snapshot: Option<FoundSnapshot>,
}

impl LoadedArchive {
    /// The latest epoch in the archive.
    fn cluster(&self) -> Option<ClusterId> {
        let claimed = self.latest_claim.as_ref().map(Claim::cluster);
        let saved = self
            .snapshot
            .as_ref()
            .map(|snapshot| snapshot.header.cluster());
        let clusters = [claimed, saved].into_iter().flatten();
        clusters.max_by_key(|cluster| cluster.epoch)
    }
}

/// Reads the archive, asks other nodes, and claims an epoch.
pub(super) struct RestorePlanner {
    pub(super) archive: Archive,
    pub(super) clock: Rc<dyn Clock>,
    pub(super) entropy: Entropy,
    pub(super) config: JoinerConfig,
    pub(super) rpc_client: Addr<RpcClient>,
}

impl RestorePlanner {
    /// Checks that this node may use the archive, and loads the newest snapshot.
    pub(super) async fn load(&self) -> Result<LoadedArchive, RestorePlanError> {
        if !self.config.contact.may_vote {
            return Err(RestorePlanError::NoVoter);
        }
        let claims = self.archive.epoch_claims().await?;
        let latest_claim = match claims.latest {
            Some(epoch) => Some(self.archive.claim_of(epoch).await?),
            None => None,
        };
        let last_valid_epoch = claims.valid.last().filter(|_| !self.config.init);
        if let Some(epoch) = last_valid_epoch {
            let claim = self.archive.claim_of(*epoch).await?;
            let own = &self.config.contact.address;
            claim.check_may_bootstrap(&self.config.seeds, own)?;
        }
        let newest_name = self.archive.newest_snapshot_name().await?;
        let claimed = latest_claim.as_ref().map(|claim| claim.cluster);
        let snapshot = self.archive.newest_snapshot(claimed).await?;
        Ok(LoadedArchive {
            latest_claim,
            newest_name,
            snapshot,
        })
    }

    /// Checks that the archive has not changed since it was loaded, and that no node listed in the archive still has a
    /// newer state. Then asks the seeds once more, and returns their identities.
    pub(super) async fn survey(
        &self,
        loaded: &LoadedArchive,
    ) -> Result<BTreeMap<String, Identity>, RestorePlanError> {
        let claims = self.archive.epoch_claims().await?;
        let loaded_epoch = loaded.latest_claim.as_ref().map(|claim| claim.epoch);
        if claims.latest != loaded_epoch
            || self.archive.newest_snapshot_name().await? != loaded.newest_name
        {
            return Err(RestorePlanError::ArchiveChanged);
        }
        if let Some(cluster) = loaded.cluster() {
            let snapshot = loaded.snapshot.as_ref();
            let view = snapshot.map(|snapshot| snapshot.store.view());
            let snapshot_nodes = view.map(|view| listed_nodes(&view, std::iter::empty()));
            let mut nodes = snapshot_nodes.unwrap_or_default();
            let node_list = self.archive.newest_node_list(cluster.id).await?;
            nodes.extend(node_list.into_iter().flat_map(|node_list| node_list.nodes));
            let (rpc_client, own) = (&self.rpc_client, self.config.id);
            if let Some(node) = find_survivor(rpc_client, own, cluster.id, nodes).await {
                return Err(RestorePlanError::SurvivorFound { node });
            }
        }
        let seeds = &self.config.seeds;
        let answers = seeds
            .iter()
            .map(|seed| ask_identity(&self.rpc_client, seed));
        let answers = seeds.iter().cloned().zip(join_all(answers).await);
        Ok(answers
            .filter_map(|(seed, identity)| Some((seed, identity?)))
            .collect())
    }

    /// Claims the next epoch, and returns the initial state of that epoch.
    pub(super) async fn claim(
        mut self,
        loaded: LoadedArchive,
        seeds: &BTreeMap<String, Identity>,
    ) -> Result<NewEpoch, RestorePlanError> {
        let claim = self.next_claim(&loaded, seeds);
        let stored_claim = self.archive.claim(&claim).await?;
        if stored_claim.claimant == claim.claimant && stored_claim != claim {
            // The stored claim is from an earlier attempt that this process abandoned. The claim must not be used:
            // other nodes may have seen that this node was not starting the epoch, and claimed the next one.
            return Err(RestorePlanError::ArchiveChanged);
        }
        if stored_claim.claimant != claim.claimant {
            return Err(RestorePlanError::ClaimLost {
                node: stored_claim.node,
                epoch: stored_claim.epoch,
            });
        }
        tracing::info!(claim.epoch, "claimed an epoch");
        Ok(if loaded.cluster().is_none() {
            NewEpoch::First(claim.cluster())
        } else {
            NewEpoch::Later(Box::new(self.start_epoch_message(&claim, loaded.snapshot)))
        })
    }

    /// Builds a claim of the next epoch of the archived cluster, or of epoch 0 of a new cluster if the archive is
    /// empty.
    fn next_claim(
        &mut self,
        loaded: &LoadedArchive,
        identities: &BTreeMap<String, Identity>,
    ) -> Claim {
        let (cluster, epoch) = match loaded.cluster() {
            Some(latest) => (latest.id, latest.epoch.saturating_add(1)),
            None => (self.entropy.next_u64(), 0),
        };
        let config = &self.config;
        let contact = &config.contact;
        let mut seeds: std::collections::BTreeSet<_> = config.seeds.iter().cloned().collect();
        // Before another node claims a later epoch, it must ask the seeds in this claim. So this node must be one of
        // them.
        if !identities.values().any(|identity| identity.id == config.id) {
            seeds.insert(contact.address.clone());
        }
        Claim {
            cluster,
            epoch,
            purpose: Purpose::Bootstrap,
            claimant: config.id,
            node: contact.name.clone(),
            address: contact.address.clone(),
            machine: contact.machine_id.clone(),
            seeds,
            time: time::text(self.clock.wall_time()),
        }
    }

    fn start_epoch_message(
        &mut self,
        claim: &Claim,
        snapshot: Option<FoundSnapshot>,
    ) -> StartEpoch {
        let url = self.archive.url().to_owned();
        let record =
            restore_record::describe(claim, snapshot.as_ref(), &url, self.clock.wall_time());
        tracing::warn!(
            record.epoch,
            record.source,
            record.age_seconds,
            record.may_be_lost,
            "beginning an epoch from the archive"
        );
        let operations = restore_record::config_map_writes(&record, &mut self.entropy);
        let own_seed = (self.config.id, self.config.contact.clone());
        let empty_state = (BOOTSTRAP_INDEX, BOOTSTRAP_TERM, Store::new());
        let (index, term, store) = snapshot.map_or(empty_state, |snapshot| {
            (snapshot.header.index, snapshot.header.term, snapshot.store)
        });
        StartEpoch {
            cluster: claim.cluster(),
            configuration: first_configuration([own_seed].into(), 1),
            store,
            index,
            term,
            record: operations,
        }
    }
}

#[cfg(test)]
mod tests {
    use kagero_env::clock::SystemClock;
    use kagero_env::testing::network::TestNet;
    use kagero_env::testing::objects::MemoryObjectStore;
    use kagero_raft::PeerId;

    use super::*;
    use crate::testing::host::contact;

    fn planner(bucket: &MemoryObjectStore) -> RestorePlanner {
        let config = JoinerConfig {
            id: PeerId(1),
            contact: contact(1),
            seeds: vec![contact(1).address],
            init: false,
            voters_wanted: 3,
        };
        RestorePlanner {
            archive: Archive::new(bucket.as_objects()),
            clock: Rc::new(SystemClock::new()),
            entropy: Entropy::from_seed(1),
            config,
            rpc_client: RpcClient::new(TestNet::default().network()).start(),
        }
    }

    fn empty_archive() -> LoadedArchive {
        LoadedArchive {
            latest_claim: None,
            newest_name: None,
            snapshot: None,
        }
    }

    /// The object store creates the claim long after the node has abandoned the attempt.
    #[actix::test]
    async fn the_claim_of_an_abandoned_attempt_starts_no_epoch() {
        let bucket = MemoryObjectStore::default();
        let abandoned_claim = planner(&bucket).next_claim(&empty_archive(), &BTreeMap::new());
        let time = "2026-11-22T00:00:00Z".to_owned();
        let archive = Archive::new(bucket.as_objects());
        archive
            .claim(&Claim {
                time,
                ..abandoned_claim
            })
            .await
            .unwrap();
        let retry = planner(&bucket);
        let claimed = retry.claim(empty_archive(), &BTreeMap::new()).await;
        assert!(
            matches!(claimed, Err(RestorePlanError::ArchiveChanged)),
            "{claimed:?}"
        );
        let planner_with_empty_archive = planner(&MemoryObjectStore::default());
        let claimed = planner_with_empty_archive
            .claim(empty_archive(), &BTreeMap::new())
            .await;
        assert!(matches!(claimed, Ok(NewEpoch::First(_))), "{claimed:?}");
    }
}
