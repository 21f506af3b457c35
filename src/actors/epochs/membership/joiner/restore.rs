//! Bootstraps a cluster from the archive (the backups in an object store) or from the copy on this node's disk. The joiner loads the newest snapshot, and
//! checks that no other node still has the cluster. Then it claims the next *epoch* (generation of the cluster), and
//! starts that epoch with the snapshot. `restore_plan.rs` implements these steps.
//!
//! A *claim* is an object in the archive that gives an epoch to one process. Only one process can create the claim. So
//! if two nodes bootstrap at once, only one wins, even if the nodes cannot see each other (because they have different
//! seeds, or the network is partitioned).
//!
//! A process starts the epoch as soon as it learns that it has the claim, unless a leader has connected in the
//! meantime. In that case the claim is *void* (its epoch never starts), and the process joins the leader's cluster.
//! Other nodes can verify that the claim is void by asking this process (`archive/claim.rs`).
//!
//! If the object store responds slowly, other nodes may see the claim tens of seconds before this process does. Until
//! then this node reports that it is bootstrapping, and any node that wants to claim the next epoch waits.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use kagero_cluster::raft::start_epoch::StartEpoch;
use kagero_env::clock::Clock;
use kagero_env::cloud::Cloud;
use kagero_protocol::wire::Identity;
use kagero_raft::ClusterId;
use tokio::time::Instant;

use super::restore_plan::{LoadedArchive, NewEpoch, RestorePlanError, RestorePlanner};
use super::reunion::Reunion;
use super::{Action, Joiner};
use crate::archive::Archive;
use crate::membership::cloud::STEADY_PAUSE_MS;

/// The delay before retrying the archive after a failure. The delay must exceed a second, because two claims of the
/// same process differ only in their timestamps, which are whole seconds.
const RETRY_DELAY_MS: u64 = 2_000;
/// How long a loaded snapshot is kept if it cannot be used yet, for example because a seed stopped answering or another
/// cluster is alive. After this time, the snapshot is dropped and loaded again when needed.
const LOADED_TTL_MS: u64 = 60_000;

/// What a joiner needs to restore a cluster from the archive.
pub struct RestoreState {
    archive: Option<Archive>,
    restore_from: Option<Archive>,
    /// Knows whether the machines of silent voters are gone.
    cloud: Option<Rc<dyn Cloud>>,
    peer: Recipient<StartEpoch>,
    clock: Rc<dyn Clock>,
    /// The loaded snapshot, and when it was loaded. `None` while the other nodes are being asked, and once this node
    /// belongs to a cluster.
    loaded: Option<(LoadedArchive, Instant)>,
    /// Whether a claim is in progress. Other nodes are told this, so that they do not treat the claim as void.
    is_claiming: bool,
    /// Whether the current attempt asks the cloud about silent voters. If so, a failure of any kind needs a longer pause.
    asks_cloud: bool,
    /// The archive is not asked again before this time.
    retry_at: Option<Instant>,
    /// Whether this process must not bootstrap a cluster any more.
    must_not_bootstrap: bool,
    /// The last logged error, so that it is not logged every time.
    last_error: String,
}

/// The archive was read.
#[derive(Message)]
#[rtype(result = "()")]
struct LoadEnded(Result<LoadedArchive, RestorePlanError>);

/// The survey has finished: the seeds and the nodes in the archive were asked whether a cluster still exists.
#[derive(Message)]
#[rtype(result = "()")]
struct SurveyEnded {
    loaded: LoadedArchive,
    loaded_at: Instant,
    seeds: Result<BTreeMap<String, Identity>, RestorePlanError>,
}

/// Claiming an epoch succeeded or failed.
#[derive(Message)]
#[rtype(result = "()")]
struct ClaimEnded {
    new_epoch: Result<NewEpoch, RestorePlanError>,
    seeds: BTreeMap<String, Identity>,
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
            loaded: None,
            is_claiming: false,
            asks_cloud: false,
            retry_at: None,
            must_not_bootstrap: false,
            last_error: String::new(),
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

    pub(super) fn has_archive(&self) -> bool {
        self.archive.is_some()
    }

    /// Why the last attempt failed, if there was one.
    pub(super) fn failure(&self) -> Option<&str> {
        let failure = self.last_error.trim_start_matches("no cluster is formed: ");
        Some(failure).filter(|failure| !failure.is_empty())
    }

    /// Whether this node may begin a claimed epoch at any moment.
    pub(super) fn is_claiming(&self) -> bool {
        self.is_claiming
    }

    fn may_read_archive(&self) -> bool {
        !self.must_not_bootstrap
            && self
                .retry_at
                .is_none_or(|retry_at| Instant::now() >= retry_at)
    }

    fn on_failure(&mut self, error: &RestorePlanError, has_init_flag: bool) {
        // If another node has won the claim, a node with `--init` must stop trying. Its retry would not check whether
        // the winner's cluster is alive.
        self.must_not_bootstrap =
            has_init_flag && matches!(error, RestorePlanError::ClaimLost { .. });
        let delay_ms = if std::mem::take(&mut self.asks_cloud) {
            STEADY_PAUSE_MS
        } else {
            RETRY_DELAY_MS
        };
        self.retry_at = Some(Instant::now() + Duration::from_millis(delay_ms));
        let message = error.to_string();
        if self.last_error != message {
            tracing::error!("{message}");
            self.last_error = message;
        }
    }
}

impl Joiner {
    /// Lets the joiner restore a cluster.
    #[must_use]
    pub fn with_archive(mut self, restore_state: RestoreState) -> Self {
        self.restore_state = Some(restore_state);
        self
    }

    /// Takes the next step towards starting a cluster from the archive: loads the snapshot, or asks the other nodes if
    /// the snapshot is already loaded. Returns false if there is nothing to restore from.
    pub(super) fn advance_restore(
        &mut self,
        reunion: Option<Reunion>,
        ctx: &mut Context<Self>,
    ) -> bool {
        let has_source = |state: &&mut RestoreState| {
            state.has_archive() || state.restore_from.is_some() || reunion.is_some()
        };
        let Some(restore_state) = self.restore_state.as_mut().filter(has_source) else {
            return false;
        };
        let ttl = Duration::from_millis(LOADED_TTL_MS);
        if !restore_state.may_read_archive() {
            self.is_busy = false;
            return true;
        }
        let loaded = restore_state.loaded.take();
        match loaded.filter(|(loaded, at)| at.elapsed() < ttl && loaded.is_for(reunion.as_ref())) {
            Some((loaded, loaded_at)) => self.start_survey(loaded, loaded_at, ctx),
            None => self.start_load(reunion, ctx),
        }
        true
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
        kagero_env::task::spawn(async move {
            match archive.newest_snapshot_name().await {
                Ok(Some(name)) => disk.note_archived(name),
                Ok(None) => {}
                // The founder reads the archive itself, and reports that it cannot.
                Err(error) => tracing::debug!(%error, "cannot list the archive"),
            }
        });
    }

    /// Frees the loaded snapshot, because this node belongs to a cluster now.
    pub(super) fn drop_loaded_snapshot(&mut self) {
        if let Some(restore_state) = &mut self.restore_state {
            restore_state.loaded = None;
        }
    }

    fn start_load(&mut self, reunion: Option<Reunion>, ctx: &mut Context<Self>) {
        let Some(planner) = self.planner() else {
            return;
        };
        let is_retry = self
            .restore_state
            .as_ref()
            .and_then(RestoreState::failure)
            .is_some();
        if let Some(archive) = planner.archive.as_ref().filter(|_| !is_retry) {
            tracing::info!(archive = archive.url(), "reading the archive");
        }
        let me = ctx.address();
        let load_task = async move { me.do_send(LoadEnded(planner.load(reunion.as_ref()).await)) };
        ctx.spawn(load_task.into_actor(self));
    }

    fn start_survey(&mut self, loaded: LoadedArchive, loaded_at: Instant, ctx: &mut Context<Self>) {
        let Some(planner) = self.planner() else {
            return;
        };
        let (round, me) = (self.round(), ctx.address());
        let survey_task = async move {
            let seeds = match planner.survey(&loaded).await {
                Ok(()) => Ok(round.ask().await.identities),
                Err(error) => Err(error),
            };
            me.do_send(SurveyEnded {
                loaded,
                loaded_at,
                seeds,
            });
        };
        ctx.spawn(survey_task.into_actor(self));
    }

    fn start_claim(
        &mut self,
        loaded: LoadedArchive,
        seeds: BTreeMap<String, Identity>,
        reunion: Option<Reunion>,
        ctx: &mut Context<Self>,
    ) {
        let Some(planner) = self.planner() else {
            return;
        };
        if let Some(restore_state) = &mut self.restore_state {
            restore_state.is_claiming = true;
            restore_state.asks_cloud = reunion
                .as_ref()
                .is_some_and(|reunion| !reunion.unproven.is_empty());
        }
        let me = ctx.address();
        let claim_task = async move {
            let new_epoch = planner.claim(loaded, &seeds, reunion.as_ref()).await;
            me.do_send(ClaimEnded { new_epoch, seeds });
        };
        ctx.spawn(claim_task.into_actor(self));
    }

    fn planner(&self) -> Option<RestorePlanner> {
        let restore_state = self.restore_state.as_ref()?;
        Some(RestorePlanner {
            archive: restore_state.archive.clone(),
            // Another cluster's state is no more a substitute for a missing copy than an empty one.
            restore_from: restore_state
                .restore_from
                .clone()
                .filter(|_| self.objection().is_none()),
            disk: self.disk.clone(),
            cloud: restore_state.cloud.clone(),
            clock: restore_state.clock.clone(),
            entropy: self.entropy.clone(),
            config: self.config.clone(),
            rpc_client: self.rpc_client.clone(),
        })
    }

    /// Begins the next epoch of the archived cluster, with this node as the only member.
    fn start_epoch(&mut self, start_epoch: StartEpoch) {
        let Some(restore_state) = &self.restore_state else {
            return;
        };
        self.cluster.send_replace(Some(start_epoch.cluster));
        restore_state.peer.do_send(start_epoch);
    }

    /// Begins the first epoch of a cluster, with these seeds or, after `--init`, alone.
    fn bootstrap_first_epoch(
        &mut self,
        cluster: ClusterId,
        seeds: &BTreeMap<String, Identity>,
        ctx: &mut Context<Self>,
    ) {
        if self.config.init {
            return self.bootstrap_alone(Some(cluster));
        }
        self.is_busy = true;
        self.form_cluster(seeds, Some(cluster), ctx);
    }

    /// Returns true, and ends the attempt, if `--require-init` or a machine's past forbids an empty cluster.
    pub(super) fn refuse_empty_cluster(&mut self) -> bool {
        let error = match self.objection() {
            Some(objection) => RestorePlanError::HadCluster(objection.clone()),
            None if self.requires_init && !self.config.init => RestorePlanError::InitRequired,
            None => return false,
        };
        self.is_busy = false;
        self.on_plan_error(&error);
        true
    }

    fn on_plan_error(&mut self, error: &RestorePlanError) {
        let init = self.config.init;
        if let Some(restore_state) = &mut self.restore_state {
            restore_state.on_failure(error, init);
        }
    }
}

impl Handler<LoadEnded> for Joiner {
    type Result = ();

    fn handle(&mut self, LoadEnded(loaded): LoadEnded, _: &mut Self::Context) {
        self.is_busy = false;
        match (loaded, &mut self.restore_state) {
            (Ok(loaded), Some(restore_state)) if self.cluster.borrow().is_none() => {
                restore_state.loaded = Some((loaded, Instant::now()));
            }
            (Ok(_), _) => {}
            (Err(error), _) => self.on_plan_error(&error),
        }
    }
}

impl Handler<SurveyEnded> for Joiner {
    type Result = ();

    fn handle(&mut self, survey: SurveyEnded, ctx: &mut Self::Context) {
        let SurveyEnded {
            loaded,
            loaded_at,
            seeds,
        } = survey;
        self.is_busy = false;
        if self.cluster().is_some() {
            return;
        }
        match seeds {
            Ok(seeds) => {
                let (is_founder, reunion) = match self.next_action(&seeds) {
                    Action::Bootstrap | Action::BootstrapAlone => (true, None),
                    Action::Restore(reunion) => {
                        (reunion.founder.0 == self.config.id, Some(reunion))
                    }
                    _ => (false, None),
                };
                if is_founder && loaded.is_for(reunion.as_ref()) {
                    if loaded.is_empty() && self.refuse_empty_cluster() {
                        return;
                    }
                    self.is_busy = true;
                    return self.start_claim(loaded, seeds, reunion, ctx);
                }
            }
            Err(error) => {
                self.on_plan_error(&error);
                if matches!(error, RestorePlanError::ArchiveChanged) {
                    return;
                }
            }
        }
        if let Some(restore_state) = &mut self.restore_state {
            restore_state.loaded = Some((loaded, loaded_at));
        }
    }
}

impl Handler<ClaimEnded> for Joiner {
    type Result = ();

    fn handle(&mut self, ClaimEnded { new_epoch, seeds }: ClaimEnded, ctx: &mut Self::Context) {
        self.is_busy = false;
        // If this handler does not start the epoch, nothing will start it later, even if the claim was stored.
        if let Some(restore_state) = &mut self.restore_state {
            restore_state.is_claiming = false;
        }
        let new_epoch = match new_epoch {
            Ok(new_epoch) => new_epoch,
            Err(error) => return self.on_plan_error(&error),
        };
        if self.cluster().is_some() || self.contacting_leader().is_some() {
            tracing::warn!("gave up a claimed epoch: there is a living cluster");
            return;
        }
        match new_epoch {
            NewEpoch::Later(start_epoch) => self.start_epoch(*start_epoch),
            NewEpoch::First(cluster) => self.bootstrap_first_epoch(cluster, &seeds, ctx),
        }
    }
}
