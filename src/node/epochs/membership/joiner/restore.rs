//! Does the slow work of a restore for the joiner: `founding.rs` decides when, and `restorer.rs` has the steps.

use std::rc::Rc;

use actix::prelude::*;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::cloud::Cloud;
use kagero_replica::raft::start_epoch::StartEpoch;

use super::Joiner;
use super::founding::Failure;
use super::phases::{Identities, Outcome, Stores};
use super::restore_plan::RestorePlan;
use super::restorer::{LoadedArchive, Restorer};
use crate::archive::Archive;

/// What a joiner needs to restore a cluster from the archive.
pub struct RestoreState {
    archive: Option<Archive>,
    restore_from: Option<Archive>,
    /// Knows whether the machines of silent voters are gone.
    cloud: Option<Rc<dyn Cloud>>,
    peer: Recipient<StartEpoch>,
    clock: Rc<dyn Clock>,
}

impl RestoreState {
    /// Creates the state for restoring from this archive. `peer` is the Raft actor, which starts the new epoch.
    pub fn new(archive: Archive, peer: Recipient<StartEpoch>, clock: Rc<dyn Clock>) -> Self {
        Self {
            archive: Some(archive),
            ..Self::without_archive(peer, clock)
        }
    }

    /// Creates the state for restoring from the members' disks alone.
    pub fn without_archive(peer: Recipient<StartEpoch>, clock: Rc<dyn Clock>) -> Self {
        Self {
            archive: None,
            restore_from: None,
            cloud: None,
            peer,
            clock,
        }
    }

    /// Lets a restore from the archive go on without voters whose machines the cloud reports as gone.
    #[must_use]
    pub fn with_cloud(self, cloud: Rc<dyn Cloud>) -> Self {
        let cloud = Some(cloud);
        Self { cloud, ..self }
    }

    /// Lets a cluster without a state begin with the newest snapshot of another one.
    #[doc(hidden)]
    #[must_use]
    pub fn restoring_from(self, restore_from: Option<Archive>) -> Self {
        Self {
            restore_from,
            ..self
        }
    }
}

impl Joiner {
    /// Lets the joiner restore a cluster.
    #[must_use]
    pub fn with_archive(mut self, restore_state: RestoreState) -> Self {
        self.core.setup.stores = Some(Stores {
            has_archive: restore_state.archive.is_some(),
            has_other: restore_state.restore_from.is_some(),
        });
        self.restore_state = Some(restore_state);
        self
    }

    /// Looks up the archive's newest snapshot, so that the nodes can choose a founder that sees the newest of all.
    pub(super) fn look_into_archive(&self) {
        let archive = self
            .restore_state
            .as_ref()
            .and_then(|state| state.archive.clone());
        let (Some(archive), Some(disk)) = (archive, self.disk.clone()) else {
            return;
        };
        kagero_interfaces::task::spawn(async move {
            match archive.newest_snapshot_name().await {
                Ok(Some(name)) => disk.note_archived(name),
                Ok(None) => {}
                // The founder reads the archive itself, and reports that it cannot.
                Err(error) => tracing::debug!(%error, "cannot list the archive"),
            }
        });
    }

    pub(super) fn load(&self, plan: Option<RestorePlan>, ctx: &mut Context<Self>) {
        let restorer = self.restorer();
        let is_retry = self.core.retries.failure().is_some();
        if let Some(archive) = restorer.archive.as_ref().filter(|_| !is_retry) {
            tracing::info!(archive = archive.url(), "reading the archive");
        }
        self.spawn(ctx, async move {
            Outcome::Loaded(restorer.load(plan.as_ref()).await.map_err(Failure::from))
        });
    }

    pub(super) fn survey(&self, loaded: LoadedArchive, ctx: &mut Context<Self>) {
        let (restorer, round) = (self.restorer(), self.round());
        self.spawn(ctx, async move {
            let seeds = match restorer.survey(&loaded).await {
                Ok(()) => Ok(round.ask().await.identities),
                Err(error) => Err(error.into()),
            };
            Outcome::Surveyed(loaded, seeds)
        });
    }

    pub(super) fn claim(
        &self,
        loaded: LoadedArchive,
        seeds: Identities,
        plan: Option<RestorePlan>,
        ctx: &mut Context<Self>,
    ) {
        let restorer = self.restorer();
        self.spawn(ctx, async move {
            let new_epoch = restorer.claim(loaded, &seeds, plan.as_ref()).await;
            Outcome::Claimed(new_epoch.map_err(Failure::from))
        });
    }

    /// Begins the next epoch of the restored cluster, with this node as the only member.
    pub(super) fn start_epoch(&self, start_epoch: StartEpoch) {
        self.cluster.send_replace(Some(start_epoch.cluster));
        self.restore_state().peer.do_send(start_epoch);
    }

    fn restore_state(&self) -> &RestoreState {
        let restore_state = self.restore_state.as_ref();
        restore_state.expect("the core restores only after `with_archive` has named its stores")
    }

    fn restorer(&self) -> Restorer {
        let restore_state = self.restore_state();
        Restorer {
            archive: restore_state.archive.clone(),
            // Another cluster's state is no more a substitute for a missing copy than an empty one.
            restore_from: restore_state
                .restore_from
                .clone()
                .filter(|_| self.core.objection().is_none()),
            disk: self.disk.clone(),
            has_other_firmware: self.core.setup.precautions.has_other_firmware,
            cloud: restore_state.cloud.clone(),
            clock: restore_state.clock.clone(),
            entropy: self.entropy.clone(),
            config: self.core.config.clone(),
            rpc_client: self.rpc_client.clone(),
        }
    }
}
