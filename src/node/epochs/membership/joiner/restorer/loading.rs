//! Chooses the state that a restore begins with: this node's copy, the archive's newest snapshot, or that of `restore-from`.
//!
//! Positions are compared only within one history. If the archive holds another one, a majority of the voters keeps its own
//! state and leaves the archive alone, and fewer wait for the operator.

use kagero_raft::Position;
use rand::RngCore;

use super::{Loaded, LoadedArchive, RestoreError, RestorePlan, Restorer, dead_epoch};
use crate::archive::lineage::{Kin, Lineage};
use crate::archive::ownership::{Contender, OwnershipError, is_by};
use crate::archive::{Archive, ArchiveError, EpochClaim, FoundSnapshot, SnapshotName};
use crate::disk::position_of;

/// How often a majority reads an archive that answers with errors. After a power cut, it may have the last minute.
const ATTEMPTS_MAX: usize = 4;

fn position(snapshot: Option<&FoundSnapshot>) -> Option<Position> {
    snapshot.map(|found| position_of(&found.header))
}

impl Restorer {
    /// Loads the newest state.
    pub(in super::super) async fn load(
        &self,
        plan: Option<&RestorePlan>,
    ) -> Result<LoadedArchive, RestoreError> {
        if !self.config.contact.may_vote {
            return Err(RestoreError::NoVoter);
        }
        let mut loaded = LoadedArchive::default();
        let (Some(plan), Some(disk)) = (plan, &self.disk) else {
            self.load_archive(&mut loaded, None, None).await?;
            self.load_trial(&mut loaded).await?;
            return Ok(loaded);
        };
        let (found, skipped) = disk.read_newest().await.map_err(ArchiveError::from)?;
        let found = found.filter(|found| found.snapshot.header.cluster == plan.latest.id);
        let source = found.as_ref().map(|found| found.source);
        let (copy, place) = found.map(|found| (found.snapshot, found.place)).unzip();
        let own = position(copy.as_ref());
        loaded.remembered = Some(dead_epoch(plan));
        loaded.has_majority = plan.has_majority && copy.is_some();
        let mut attempts_left = if loaded.has_majority { ATTEMPTS_MAX } else { 1 };
        let result = loop {
            attempts_left -= 1;
            match self
                .load_archive(&mut loaded, Some(plan), copy.as_ref())
                .await
            {
                Err(RestoreError::Archive(ArchiveError::Objects(_))) if attempts_left > 0 => {}
                result => break result,
            }
        };
        let archived = position(loaded.snapshot.as_ref());
        // This node may be the founder only for a snapshot that it has seen in the archive.
        let epoch = |position: Option<Position>| position.map(|it| it.epoch);
        let is_ahead = archived >= plan.newest_copy && epoch(archived) == epoch(own);
        if disk.memory().copy.map(|copy| copy.position) < plan.newest_copy && !is_ahead {
            disk.forget_archived();
            return Err(RestoreError::NotNewest);
        }
        if let Err(error) = result {
            let url = &loaded.url;
            let reason = match error {
                error if !loaded.has_majority => return Err(error),
                RestoreError::Archive(error) => {
                    format!("{url} at that time, which may have had a newer state: {error}")
                }
                _ => format!("{url} at that time: it held another history"),
            };
            tracing::warn!(not_usable = reason, "going on without the object store");
            (loaded.left_out, loaded.latest_claim) = (Some(reason), None);
        }
        // A copy that only lacks its secret is intact. To go on from an older state would be a rollback.
        let is_outdated = own >= archived || archived.is_some_and(|it| it.epoch < plan.dead_epoch);
        if is_outdated && skipped.lacks_secret {
            return Err(RestoreError::NoReadableCopy(skipped.lines));
        }
        if own >= archived {
            if copy.is_some() && skipped.has_gap && !plan.accepts_gap {
                return Err(RestoreError::ChangesLost(skipped.lines));
            }
            (loaded.snapshot, loaded.source) = (copy, source);
            loaded.url = place.unwrap_or_else(|| disk.url().to_owned());
        }
        if loaded.snapshot.is_none() && !plan.unreadable.is_empty() {
            return Err(RestoreError::NoReadableCopy(plan.unreadable.clone()));
        }
        self.load_trial(&mut loaded).await?;
        Ok(loaded)
    }

    /// Checks that this node may use the archive. Only then it loads the newest snapshot, if that continues `copy`.
    async fn load_archive(
        &self,
        loaded: &mut LoadedArchive,
        plan: Option<&RestorePlan>,
        copy: Option<&FoundSnapshot>,
    ) -> Result<(), RestoreError> {
        let Some(archive) = &self.archive_for(loaded) else {
            return Ok(());
        };
        let url = archive.url().to_owned();
        loaded.url.clone_from(&url);
        let claims = archive.epoch_claims().await?;
        if let Some(epoch) = claims.latest {
            loaded.latest_claim = Some(archive.claim_of(epoch).await?);
        }
        loaded.newest_name = archive.newest_snapshot_name().await?;
        let claimed = loaded.latest_claim.as_ref().map(|claim| claim.cluster);
        if let Some(archived) = claimed.or(loaded.newest_name.map(|name| name.cluster))
            && let Some(on_disk) = plan.map(|it| it.latest.id).filter(|id| *id != archived)
        {
            return Err(RestoreError::OtherClusterArchived {
                on_disk,
                archived,
                url,
            });
        }
        let contender = copy.map(|copy| Contender {
            cluster: copy.header.cluster,
            lineage: Lineage::of(&copy.store.view()),
            view: Some(copy.store.view()),
            own: &self.config.contact,
        });
        let verdict = match &contender {
            Some(contender) => contender.judge(archive, &claims.valid).await,
            None => Ok(None),
        };
        let verdict = verdict.map_err(|error| match error {
            OwnershipError::Archive(error) => RestoreError::from(error),
            OwnershipError::ClaimRefused(refused) => refused.into(),
        })?;
        let kin = verdict.as_ref().map(|(kin, _)| *kin);
        if kin == Some(Kin::Overruled) {
            return Ok(());
        }
        // Without a majority, the copy may be that of a machine which the cluster has long replaced.
        let (seeds, address) = (&self.config.seeds, &self.config.contact.address);
        let may_follow = match &verdict {
            Some((Kin::Foreign, claim)) => {
                !loaded.has_majority && claim.check_may_bootstrap(seeds, address).is_ok()
            }
            _ => true,
        };
        if let Some(epoch) = claims
            .valid
            .last()
            .filter(|_| !self.config.init && !loaded.has_majority)
        {
            let claim = archive.claim_of(*epoch).await?;
            self.ensure_is_over(archive, &claim, plan).await?;
            if !is_by(&claim, &self.config.contact) && !archive.orders_claims().await? {
                return Err(RestoreError::Unordered(url));
            }
        }
        let newest = loaded.newest_name.map(
            |SnapshotName {
                 epoch, term, index, ..
             }| Position { epoch, term, index },
        );
        let mut snapshot = None;
        if may_follow && newest > position(copy) {
            match archive.newest_snapshot(claimed).await {
                Err(error @ ArchiveError::NoReadableSnapshot { .. }) if copy.is_some() => {
                    tracing::warn!(%error, "restoring from this node's own copy");
                }
                found => snapshot = found?,
            }
        }
        if let Some(contender) = &contender {
            let index = copy
                .filter(|_| loaded.has_majority)
                .map_or(0, |it| it.header.index);
            snapshot = snapshot
                .filter(|it| Lineage::of(&it.store.view()).continues(&contender.lineage, index));
        }
        if let Some((_, claim)) = verdict.filter(|(kin, _)| kin.is_rival())
            && snapshot.is_none()
            && (!may_follow || newest.is_some_and(|it| it.epoch >= claim.epoch))
        {
            let node_list = archive.newest_node_list(claim.cluster).await?;
            loaded.rivals = node_list.map_or_default(|list| list.nodes);
            let (node, epoch) = (claim.node, claim.epoch);
            return Err(RestoreError::Forked { url, node, epoch });
        }
        loaded.snapshot = snapshot;
        Ok(())
    }

    /// If the cluster has no state, takes that of `restore-from` under another cluster id.
    async fn load_trial(&self, loaded: &mut LoadedArchive) -> Result<(), RestoreError> {
        let Some(other) = self.restore_from.as_ref().filter(|_| loaded.is_empty()) else {
            return Ok(());
        };
        let url = other.url().to_owned();
        let Some(mut snapshot) = other.newest_snapshot(None).await? else {
            return Err(RestoreError::NothingToCopy(url));
        };
        let new_id = || self.entropy.clone().next_u64();
        snapshot.header.cluster = loaded.cluster().map_or_else(new_id, |own| own.id);
        (loaded.snapshot, loaded.url, loaded.is_trial) = (Some(snapshot), url, true);
        Ok(())
    }

    /// Checks that the claimed epoch no longer runs. Its seeds may have changed since the claim, so it is also enough that
    /// its voters are proven dead, or that today's seeds are all of its nodes.
    async fn ensure_is_over(
        &self,
        archive: &Archive,
        claim: &EpochClaim,
        plan: Option<&RestorePlan>,
    ) -> Result<(), RestoreError> {
        let (seeds, own) = (&self.config.seeds, &self.config.contact.address);
        let Err(refusal) = claim.check_may_bootstrap(seeds, own) else {
            return Ok(());
        };
        if plan.is_some_and(|plan| plan.latest.epoch >= claim.epoch) {
            return Ok(());
        }
        let node_list = archive.newest_node_list(claim.cluster).await?;
        let has_only_seeds = node_list.is_some_and(|list| {
            list.epoch >= claim.epoch
                && list
                    .nodes
                    .values()
                    .all(|node| seeds.contains(&node.address))
        });
        if has_only_seeds {
            Ok(())
        } else {
            Err(refusal.into())
        }
    }
}
