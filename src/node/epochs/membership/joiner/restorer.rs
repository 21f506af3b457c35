//! [`Restorer`] does the slow steps of a restore outside of the joiner's actor. It loads the newest snapshot from
//! the archive (an object store) or from this node's disk, asks other nodes whether they have a newer state, and claims the next epoch
//! (generation of the cluster).
//!
//! Loading may take minutes, so it comes first. Then the restorer asks the nodes that the archive lists, and after them
//! the seeds (the nodes in `--seeds`). Claiming (reserving the epoch in the archive) comes last, so that a claimed
//! epoch is almost always started. A majority of the voters with their state goes on without an archive that fails.
//! Otherwise the restorer fails, because waiting loses no data.

mod loading;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use actix::prelude::*;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::cloud::Cloud;
use kagero_interfaces::entropy::Entropy;
use kagero_protocol::standing::Backing;
use kagero_protocol::wire::Identity;
use kagero_raft::{BOOTSTRAP_INDEX, BOOTSTRAP_TERM, ClusterId};
use kagero_replica::epoch::migration;
use kagero_replica::raft::start_epoch::StartEpoch;
use kagero_replica::rpc::RpcClient;
use kagero_resource::request::time;
use kagero_store::Store;
use rand::RngCore;

use super::super::backing::{self, Backer, NotBacked};
use super::super::cloud::gone_members;
use super::super::formation::first_configuration;
use super::JoinerConfig;
use super::founding::{Failure, Loaded, NewEpoch};
use super::restore_plan::{RestorePlan, memory_of, waiting_for};
use super::survivors::find_survivor;
use crate::archive::lineage::{Start, write_moved};
use crate::archive::restore_record::Kept;
use crate::archive::{
    Archive, ArchiveError, ClaimRefused, EpochClaim, FoundSnapshot, ListedNode, Purpose,
    SnapshotName, listed_nodes, restore_record, trial,
};
use crate::disk::reading::Source;
use crate::disk::{Disk, position_of};

/// Why no cluster can be started from the archive.
#[derive(Debug, thiserror::Error)]
pub(super) enum RestoreError {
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
    #[error("no cluster is formed yet: this node has just agreed to a restore by another node")]
    OtherAttempt,
    #[error("no cluster is formed: {0}")]
    VotersSilent(String),
    #[error("no cluster is formed yet: {0}")]
    NotBacked(#[from] NotBacked),
    #[error(
        "no cluster is formed yet: the node with the newest copy must compare it with the object store"
    )]
    NotNewest,
    #[error(
        "no cluster is formed: --restore-from {0} has no snapshot. Give it the URL that the other cluster has as --snapshots"
    )]
    NothingToCopy(String),
    #[error(
        "no cluster is formed: {0} has no conditional writes, so it cannot keep two machines from taking it over at once. If \
         its cluster is gone for good, add --init (`init: true`) to one node, and restart that"
    )]
    Unordered(String),
    #[error(
        "no cluster is formed: the nodes' disks and {url} hold different histories ({node} claimed its epoch {epoch}). To keep \
         the first, start a majority of the voters, or start without --snapshots; to restore the second, run `kagero reset` on \
         each node"
    )]
    Forked {
        url: String,
        node: String,
        epoch: u64,
    },
    #[error(
        "no cluster is formed: the newest copy of its state cannot be read ({}). If the secret has changed, add the \
         former one as a further line of the secret's file; to give these copies up, run `kagero reset` on each node",
        .0.join("; ")
    )]
    NoReadableCopy(Vec<String>),
    #[error(
        "no cluster is formed: changes of its state cannot be read ({}). Put that file back; to go on without these changes, \
         add --init (`init: true`) to a node that ran without, and restart it; or run `kagero reset` to begin empty",
        .0.join("; ")
    )]
    ChangesLost(Vec<String>),
    #[error(
        "no cluster is formed: the nodes' disks hold cluster {on_disk:016x}, but {url} holds cluster {archived:016x}. To \
         keep the first, set another --snapshots; to restore the second, run `kagero reset` on each node"
    )]
    OtherClusterArchived {
        on_disk: u64,
        archived: u64,
        url: String,
    },
}

impl From<RestoreError> for Failure {
    fn from(error: RestoreError) -> Self {
        let message = error.to_string();
        match error {
            RestoreError::ArchiveChanged => Self::ArchiveChanged(message),
            RestoreError::ClaimLost { .. } => Self::ClaimLost(message),
            _ => Self::Other(message),
        }
    }
}

/// What the archive and the disk contained before this node claimed anything.
#[derive(Debug, Default)]
pub(super) struct LoadedArchive {
    /// The latest epoch claim, even if it is void (its epoch never started).
    latest_claim: Option<EpochClaim>,
    /// The newest snapshot's name, even if that snapshot could not be read.
    newest_name: Option<SnapshotName>,
    /// The newest snapshot that could be read.
    snapshot: Option<FoundSnapshot>,
    /// Where `snapshot` is from, or was looked for.
    url: String,
    /// What kind of state `snapshot` is, if it is from this machine.
    source: Option<Source>,
    /// The cluster that the disks remember, with the epoch whose voters were proven dead.
    remembered: Option<ClusterId>,
    /// Whether the restore can do without the archive.
    has_majority: bool,
    /// Why the restore does without the archive, for the operator.
    left_out: Option<String>,
    /// Whether `snapshot` is from `restore-from`.
    is_trial: bool,
    /// The nodes of another history in the archive.
    rivals: BTreeMap<String, ListedNode>,
}

fn dead_epoch(plan: &RestorePlan) -> ClusterId {
    ClusterId {
        id: plan.latest.id,
        epoch: plan.dead_epoch,
    }
}

impl Loaded for LoadedArchive {
    fn is_empty(&self) -> bool {
        self.snapshot.is_none()
    }

    fn is_for(&self, plan: Option<&RestorePlan>) -> bool {
        self.remembered == plan.map(dead_epoch)
            && (!self.has_majority || plan.is_some_and(|it| it.has_majority))
    }
}

impl LoadedArchive {
    /// Passes over a failure of the archive, if the restore can do without it. The leader then claims the epoch later.
    fn tolerate(&self, result: Result<(), RestoreError>) -> Result<(), RestoreError> {
        match result {
            Err(RestoreError::Archive(error)) if self.has_majority => {
                tracing::warn!(%error, "going on without the object store");
                Ok(())
            }
            result => result,
        }
    }

    /// The latest epoch in the archive and on the disks.
    fn cluster(&self) -> Option<ClusterId> {
        let claimed = self.latest_claim.as_ref().map(EpochClaim::cluster);
        let saved = self
            .snapshot
            .as_ref()
            .map(|snapshot| snapshot.header.cluster());
        let clusters = [claimed, saved, self.remembered].into_iter().flatten();
        clusters.max_by_key(|cluster| cluster.epoch)
    }
}

/// Reads the archive, asks other nodes, and claims an epoch.
pub(super) struct Restorer {
    pub(super) archive: Option<Archive>,
    pub(super) restore_from: Option<Archive>,
    pub(super) disk: Option<Disk>,
    pub(super) has_other_firmware: bool,
    pub(super) cloud: Option<Rc<dyn Cloud>>,
    pub(super) clock: Rc<dyn Clock>,
    pub(super) entropy: Entropy,
    pub(super) config: JoinerConfig,
    pub(super) rpc_client: Addr<RpcClient>,
}

impl Restorer {
    /// The archive, unless the restore leaves it out.
    fn archive_for(&self, loaded: &LoadedArchive) -> Option<Archive> {
        let archive = self.archive.clone().filter(|_| loaded.left_out.is_none())?;
        Some(if loaded.has_majority {
            archive.impatient()
        } else {
            archive
        })
    }

    /// Checks that the archive has not changed since it was loaded, and that no node that the snapshot or the archive
    /// lists still has a newer state.
    pub(super) async fn survey(&self, loaded: &LoadedArchive) -> Result<(), RestoreError> {
        let snapshot = loaded.snapshot.as_ref().filter(|_| !loaded.is_trial);
        let view = snapshot.map(|snapshot| snapshot.store.view());
        let mut nodes = view.map_or_default(|view| listed_nodes(&view, std::iter::empty()));
        nodes.extend(loaded.rivals.clone());
        if let Some(archive) = self.archive_for(loaded) {
            let asking = async {
                let claims = archive.epoch_claims().await?;
                let loaded_epoch = loaded.latest_claim.as_ref().map(|claim| claim.epoch);
                if claims.latest != loaded_epoch
                    || archive.newest_snapshot_name().await? != loaded.newest_name
                {
                    return Err(RestoreError::ArchiveChanged);
                }
                if let Some(cluster) = loaded.cluster() {
                    let node_list = archive.newest_node_list(cluster.id).await?;
                    nodes.extend(node_list.into_iter().flat_map(|node_list| node_list.nodes));
                }
                Ok(())
            };
            loaded.tolerate(asking.await)?;
        }
        let Some(cluster) = loaded.cluster() else {
            return Ok(());
        };
        // A former member keeps its old log. Once the voters are proven dead, such a log matters only if it is newer.
        let end = snapshot.map(|found| position_of(&found.header));
        let saved = (cluster.id, end.filter(|_| loaded.remembered.is_some()));
        let epoch = end.map(|it| it.epoch);
        match find_survivor(&self.rpc_client, self.config.id, saved, epoch, nodes).await {
            Some(node) => Err(RestoreError::SurvivorFound { node }),
            None => Ok(()),
        }
    }

    /// Claims the next epoch, from the nodes that remember the cluster and in the archive. Returns its initial state.
    pub(super) async fn claim(
        mut self,
        loaded: LoadedArchive,
        seeds: &BTreeMap<String, Identity>,
        plan: Option<&RestorePlan>,
    ) -> Result<NewEpoch, RestoreError> {
        let mut claim = self.next_claim(&loaded, seeds);
        if let Some(plan) = plan {
            claim.epoch = claim.epoch.max(plan.latest.epoch.saturating_add(1));
            self.ensure_gone(&plan.unproven, seeds).await?;
            self.collect_backing(claim.epoch, seeds).await?;
        }
        // A clone must not take the archive from its original.
        let moved = plan.map_or(&[][..], |plan| &plan.moved);
        let may_be_clone = loaded.has_majority
            && (self.is_only_voter_on_other_firmware() || !self.not_gone(moved).await.is_empty());
        if let Some(archive) = self.archive_for(&loaded).filter(|_| !may_be_clone) {
            let latest = loaded.latest_claim.as_ref().map(|claim| claim.epoch);
            loaded.tolerate(Self::claim_in(&archive, latest, &claim).await)?;
        }
        tracing::info!(claim.epoch, "claimed an epoch");
        Ok(if loaded.cluster().is_none() {
            NewEpoch::First(claim.cluster())
        } else {
            let mut start = self.start_epoch_message(&claim, loaded, plan);
            start
                .record
                .extend(may_be_clone.then(|| write_moved(claim.epoch)));
            NewEpoch::Later(Box::new(start))
        })
    }

    /// Whether the only voter's disk has changed machines, and the operator has not given the former one up.
    fn is_only_voter_on_other_firmware(&self) -> bool {
        let disk = self.disk.as_ref().filter(|_| self.has_other_firmware);
        let memory = disk.map(Disk::memory).filter(|memory| !memory.is_forced);
        let is_own = |voter: &ListedNode| voter.name == self.config.contact.name;
        let members = memory.and_then(|memory| memory.remembered.members);
        members.is_some_and(|members| members.all_voters().all(is_own))
    }

    /// Those of `voters` whose machines no cloud reports as gone.
    async fn not_gone<'a>(&self, voters: &'a [ListedNode]) -> Vec<&'a ListedNode> {
        let by_name = voters
            .iter()
            .map(|voter| (voter.name.clone(), voter.clone()));
        let gone = match &self.cloud {
            Some(cloud) => gone_members(&**cloud, by_name).await,
            None => BTreeSet::new(),
        };
        let remaining = voters.iter().filter(|voter| !gone.contains(&voter.name));
        remaining.collect()
    }

    async fn ensure_gone(
        &self,
        voters: &[ListedNode],
        answers: &BTreeMap<String, Identity>,
    ) -> Result<(), RestoreError> {
        let silent = self.not_gone(voters).await;
        if silent.is_empty() {
            return Ok(());
        }
        Err(RestoreError::VotersSilent(waiting_for(&silent, answers)))
    }

    /// Gets the backing of every node that has reported its memory, this one included.
    async fn collect_backing(
        &self,
        epoch: u64,
        answers: &BTreeMap<String, Identity>,
    ) -> Result<(), RestoreError> {
        let backing = Backing {
            epoch,
            founder: self.config.id,
            node: self.config.contact.clone().into(),
        };
        // A node may have answered at several addresses.
        let backers = answers.iter().filter_map(|(address, identity)| {
            let (name, memory) = (&identity.contact.name, Some(memory_of(identity)?));
            Some((
                identity.id,
                Backer {
                    name,
                    address,
                    memory,
                },
            ))
        });
        let mut backers: BTreeMap<_, _> = backers.collect();
        if let (Some(disk), Some(own)) = (&self.disk, backers.remove(&self.config.id)) {
            let seen = own.memory.and_then(|it| it.remembered.backing.as_ref());
            disk.back(seen, backing.clone())
                .ok_or(RestoreError::OtherAttempt)?
                .await;
        }
        Ok(backing::collect(&self.rpc_client, &backing, backers).await?)
    }

    async fn claim_in(
        archive: &Archive,
        latest: Option<u64>,
        claim: &EpochClaim,
    ) -> Result<(), RestoreError> {
        let stored_claim = archive.claim_after(latest, claim).await?;
        if stored_claim.claimant == claim.claimant && stored_claim != *claim {
            // The stored claim is from an earlier attempt that this process abandoned. The claim must not be used:
            // other nodes may have seen that this node was not starting the epoch, and claimed the next one.
            return Err(RestoreError::ArchiveChanged);
        }
        if stored_claim.claimant != claim.claimant {
            return Err(RestoreError::ClaimLost {
                node: stored_claim.node,
                epoch: stored_claim.epoch,
            });
        }
        Ok(())
    }

    /// Builds a claim of the next epoch of the archived cluster, or of epoch 0 of a new cluster if the archive is
    /// empty.
    fn next_claim(
        &mut self,
        loaded: &LoadedArchive,
        identities: &BTreeMap<String, Identity>,
    ) -> EpochClaim {
        let (cluster, epoch) = match loaded.cluster() {
            Some(latest) => (latest.id, latest.epoch.saturating_add(1)),
            None => (self.entropy.next_u64(), 0),
        };
        let config = &self.config;
        let contact = &config.contact;
        let mut seeds: BTreeSet<_> = config.seeds.iter().cloned().collect();
        // Before another node claims a later epoch, it must ask the seeds in this claim. So this node must be one of
        // them.
        if !identities.values().any(|identity| identity.id == config.id) {
            seeds.insert(contact.address.clone());
        }
        EpochClaim {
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
        claim: &EpochClaim,
        LoadedArchive {
            snapshot,
            url,
            source,
            left_out,
            is_trial,
            ..
        }: LoadedArchive,
        plan: Option<&RestorePlan>,
    ) -> StartEpoch {
        let from = snapshot.as_ref().map(|found| found.header.epoch);
        // Only a forged epoch is too high to have a next one.
        assert!(
            from < Some(claim.epoch) || claim.epoch == u64::MAX,
            "a restored epoch must follow that of its state"
        );
        let now = self.clock.wall_time();
        let mut record = restore_record::describe(claim, snapshot.as_ref(), &url, now);
        if let Some(plan) = plan {
            record.skipped.retain(|line| !plan.damaged.contains(line));
            record.skipped.extend_from_slice(&plan.damaged);
            record.skipped.extend(left_out);
            // A copy that could be read at the start may have been damaged since.
            let is_newest =
                snapshot.as_ref().map(|found| position_of(&found.header)) >= plan.newest_copy;
            let kept = match source {
                // If the object store is ahead of the disks, what those say of themselves is outdated.
                _ if !is_newest || source.is_none() => None,
                Some(Source::Journal) if plan.is_lossless => Some(Kept::ByJournals),
                _ if plan.is_lossless => Some(Kept::ByStop),
                Some(Source::SyncedChanges) if plan.is_intact => Some(Kept::BySyncs),
                _ => None,
            };
            record.may_be_lost = kept.map_or(record.may_be_lost, |it| it.may_be_lost().to_owned());
        }
        tracing::warn!(
            record.epoch,
            record.source,
            record.age_seconds,
            record.may_be_lost,
            "beginning an epoch from a snapshot"
        );
        let mut operations = restore_record::config_map_writes(&record, &mut self.entropy);
        let own_seed = (self.config.id, self.config.contact.clone());
        let empty_state = (BOOTSTRAP_INDEX, BOOTSTRAP_TERM, Store::new());
        let (index, term, store) = snapshot.map_or(empty_state, |snapshot| {
            (snapshot.header.index, snapshot.header.term, snapshot.store)
        });
        operations.extend(restore_record::removals(&store.view(), claim.epoch));
        operations.extend(migration::writes(&store.view(), now, &mut self.entropy));
        let start = Start {
            founder: claim.claimant,
            from: record.from_epoch,
            index,
            term: Some(term),
        };
        operations.push(start.write(claim.epoch));
        if is_trial {
            operations.extend(trial::writes(&store.view()));
        }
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
    use kagero_interfaces::clock::SystemClock;
    use kagero_interfaces::testing::network::TestNet;
    use kagero_interfaces::testing::objects::MemoryObjectStore;
    use kagero_protocol::testing::contact;
    use kagero_raft::PeerId;

    use super::*;

    fn restorer(bucket: &MemoryObjectStore) -> Restorer {
        let config = JoinerConfig {
            id: PeerId(1),
            contact: contact(1),
            seeds: vec![contact(1).address],
            init: false,
            voters_wanted: 3,
        };
        Restorer {
            archive: Some(Archive::new(bucket.as_objects())),
            restore_from: None,
            disk: None,
            has_other_firmware: false,
            cloud: None,
            clock: Rc::new(SystemClock::new()),
            entropy: Entropy::from_seed(1),
            config,
            rpc_client: RpcClient::new(TestNet::default().network()).start(),
        }
    }

    fn empty_archive() -> LoadedArchive {
        LoadedArchive::default()
    }

    /// The object store creates the claim long after the node has abandoned the attempt.
    #[actix::test]
    async fn the_claim_of_an_abandoned_attempt_starts_no_epoch() {
        let bucket = MemoryObjectStore::default();
        let abandoned_claim = restorer(&bucket).next_claim(&empty_archive(), &BTreeMap::new());
        let time = "2026-11-22T00:00:00Z".to_owned();
        let archive = Archive::new(bucket.as_objects());
        archive
            .claim(&EpochClaim {
                time,
                ..abandoned_claim
            })
            .await
            .unwrap();
        let retry = restorer(&bucket);
        let claimed = retry.claim(empty_archive(), &BTreeMap::new(), None).await;
        assert!(
            matches!(claimed, Err(RestoreError::ArchiveChanged)),
            "{claimed:?}"
        );
        let planner_with_empty_archive = restorer(&MemoryObjectStore::default());
        let claimed = planner_with_empty_archive
            .claim(empty_archive(), &BTreeMap::new(), None)
            .await;
        assert!(matches!(claimed, Ok(NewEpoch::First(_))), "{claimed:?}");
    }
}
