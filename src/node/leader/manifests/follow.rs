//! [`Follower`] keeps the cluster like a repository: the leader fetches it, and applies each new commit, as one set or
//! folder by folder.
//!
//! The repository is a setting of the node, so it outlives all state. Epochs do not matter: after a restore or a
//! recovery the newest commit is applied, as by any new leader.

mod folders;
mod renderer;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::Recipient;

use kagero_api::admission::Admission;
use kagero_apply::manifests::checkout::Checkout;
use kagero_apply::manifests::jobs::Jobs;
use kagero_apply::manifests::memory::forget_outputs;
use kagero_apply::manifests::record::{Mode, Record, path_hash, path_hashes, version_name};
use kagero_apply::manifests::rendering::Images;
pub use kagero_apply::manifests::source::{FetchError, Source};
use kagero_apply::manifests::tree::{Tree, held_objects};
use kagero_apply::manifests::{MARKER_NAMESPACE, NAMESPACE_DEFAULT};
use kagero_apply::{Action, InProcess};
use kagero_backoff::Backoff;
use kagero_control::Level;
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_protocol::messages::{Consistency, GetView};
use kagero_protocol::streams::OpenStream;
use kagero_resource::Status;
use kagero_resource::limits::without_middle;
use kagero_resource::request::{MANIFESTS_USER, time};
use kagero_store::View;
use tokio::time::{Instant, sleep, timeout};

use self::folders::Pass;
use self::renderer::{Pods, Renderer};
use super::Dependencies;
use crate::duty::Administrator;

/// How often an unchanged commit is applied again, to undo changes by hand.
const REPAIR_INTERVAL: Duration = Duration::from_secs(600);
/// The pause after a failure, which doubles up to the interval. GitLab allows five archives a minute.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(5);
/// How often a new cluster is checked for its first namespaces.
const NAMESPACES_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The record is for people to read, so its lists and texts are cut.
const LISTED_MAX: usize = 20;
const TEXT_BYTES_MAX: usize = 1_000;
/// A rebuilt cluster cannot be told from a new one, so only a setting can carry the mode over.
const MODE_IS_UNSET: &str = "only the cluster's state has the mode `whole`, so a cluster that is rebuilt without it gets `folders`. \
    Give the nodes with the secret `manifests-mode: whole`, or `folders`";

/// What the cluster follows.
#[derive(Clone)]
pub struct Repository {
    /// Its files.
    pub source: Rc<dyn Source>,
    /// The time between two fetches.
    pub interval: Duration,
}

/// The task that follows a repository.
#[derive(Clone)]
pub struct Follower {
    /// What it follows.
    pub repository: Repository,
    /// Reads the state.
    pub reader: Recipient<GetView>,
    /// Takes writes only while this node leads, so that a former leader cannot bring an old commit back.
    pub admission: Admission,
    /// Parses the files.
    pub workers: WorkerThreads,
}

/// The settings that [`Repository`], a released type, has no field for.
#[derive(Clone, Debug, Default)]
pub struct Choices {
    /// With `None`, a cluster keeps its mode, and a new one has [`Mode::Folders`].
    pub mode: Option<Mode>,
    /// Of Kustomize and Helm.
    pub images: Images,
}

/// What a [`Follower`] needs to apply folders on their own.
#[derive(Clone)]
pub struct Tools {
    /// The node's settings.
    pub choices: Choices,
    /// Runs commands in pods.
    pub pods: Recipient<OpenStream>,
}

/// Why the cluster does not have the newest commit.
enum Failure {
    NotApplied(String),
    AppliedInPart(String),
}

impl Failure {
    fn refusal(commit: &str, reason: &str) -> Self {
        Self::NotApplied(format!("{} is not applied: {reason}", version_name(commit)))
    }

    /// The record, and whether a part is applied.
    fn record(self, before: &Record) -> (Record, bool) {
        let is_partial = matches!(self, Self::AppliedInPart(_));
        let (Self::NotApplied(problem) | Self::AppliedInPart(problem)) = self;
        let record = Record {
            problem: without_middle(problem, TEXT_BYTES_MAX),
            do_only_folders_fail: false,
            ..before.clone()
        };
        (record, is_partial)
    }
}

impl Follower {
    /// Runs until it is cancelled. Without `tools`, each commit is applied as a whole.
    pub(super) async fn run(self, deps: Dependencies, tools: Option<Tools>) {
        let renderer = Renderer::default();
        let Some(Tools { choices, pods }) = &tools else {
            let whole = Choices {
                mode: Some(Mode::Whole),
                ..Choices::default()
            };
            return self.follow(deps, &whole, &renderer).await;
        };
        let (api, shell) = (
            self.api(),
            Pods(pods, self.workers.for_flow(MANIFESTS_USER)),
        );
        let jobs = Jobs {
            api: &api,
            shell: &shell,
            images: &choices.images,
        };
        futures::future::join(self.follow(deps, choices, &renderer), renderer.run(jobs)).await;
    }

    async fn follow(&self, mut deps: Dependencies, choices: &Choices, renderer: &Renderer) {
        let Repository { source, interval } = &self.repository;
        let mut applied: Option<(Arc<Checkout>, Instant)> = None;
        let mut retry_delay = RETRY_DELAY_MIN;
        let mut fetched = source.fetch_checkout().await;
        loop {
            let stored = self.read_record().await;
            let mode = choices.mode.or(stored.as_ref().map(|it| it.mode));
            let (mode, before) = (mode.unwrap_or(Mode::Folders), stored.unwrap_or_default());
            let is_retry = applied.as_ref().is_some_and(|(old, at)| {
                fetched.as_ref().is_ok_and(|new| old == new) && at.elapsed() < REPAIR_INTERVAL
            });
            let result = match &fetched {
                _ if before.paused => {
                    applied = None;
                    Ok((before.clone(), false))
                }
                // What is withheld may have become free.
                Ok(_) if is_retry && before.is_complete() && before.withheld.is_empty() => {
                    Ok((before.clone(), false))
                }
                Ok(checkout) => {
                    let result = match mode {
                        Mode::Whole => self
                            .apply(checkout.tree.clone(), &before, &deps)
                            .await
                            .map(|it| (it, false)),
                        Mode::Folders => {
                            let pass = Pass {
                                follower: self,
                                deps: &deps,
                                renderer,
                                images: &choices.images,
                                before: &before,
                                is_retry,
                            };
                            let result = Box::pin(pass.run(checkout.clone())).await;
                            result
                                .map_err(|reason| Failure::refusal(&checkout.tree.commit, &reason))
                        }
                    };
                    if result.is_err() {
                        applied = None;
                    } else if !is_retry {
                        applied = Some((checkout.clone(), Instant::now()));
                        retry_delay = RETRY_DELAY_MIN;
                    }
                    result
                }
                Err(error) => Err(Failure::NotApplied(format!("cannot fetch: {error}"))),
            };
            let (mut record, is_partial) = result.unwrap_or_else(|failure| failure.record(&before));
            let mut pause = *interval;
            if record.problem.is_empty() || record.paused {
                retry_delay = RETRY_DELAY_MIN;
            } else {
                pause = pause.min(retry_delay);
                retry_delay = Backoff::new(RETRY_DELAY_MIN, *interval).after(pause);
            }
            (record.source, record.mode) = (source.name(), mode);
            record.images = Some(choices.images.clone()).filter(|it| *it != Images::default());
            if mode == Mode::Whole {
                record.folders.clear();
            }
            record.warnings.retain(|it| it != MODE_IS_UNSET);
            if mode == Mode::Whole && choices.mode.is_none() {
                record.warnings.push(MODE_IS_UNSET.to_owned());
            }
            if record != before && !deps.save(&record, is_partial).await {
                applied = None;
            }
            match &fetched {
                Ok(_)
                    if timeout(pause, renderer.has_results.notified())
                        .await
                        .is_ok() =>
                {
                    continue;
                }
                Ok(_) => {}
                Err(error) => sleep(pause.max(error.retry_after)).await,
            }
            fetched = source.fetch_checkout().await;
        }
    }

    fn api(&self) -> InProcess<Administrator<'_>> {
        InProcess(Administrator {
            reader: &self.reader,
            admission: &self.admission,
            revision: Rc::default(),
        })
    }

    async fn view(&self, consistency: Consistency) -> Result<View, Status> {
        GetView(consistency).to(&self.reader).await
    }

    /// Waits until a new cluster has its first namespaces.
    async fn read_record(&self) -> Option<Record> {
        let keys = [MARKER_NAMESPACE, NAMESPACE_DEFAULT].map(|name| format!("namespaces//{name}"));
        loop {
            if let Ok(view) = self.view(Consistency::AtLeast(0)).await
                && keys.iter().all(|key| view.get(key).is_some())
            {
                return Record::find(&view);
            }
            sleep(NAMESPACES_POLL_INTERVAL).await;
        }
    }

    async fn apply(
        &self,
        tree: Arc<Tree>,
        before: &Record,
        deps: &Dependencies,
    ) -> Result<Record, Failure> {
        let (commit, secret) = (tree.commit.clone(), deps.network.secret());
        let version = version_name(&commit);
        let refused = |reason: String| Failure::refusal(&commit, &reason);
        let parsed = self
            .workers
            .for_flow(MANIFESTS_USER)
            .compute(move || tree.parse(secret.as_ref()))
            .await;
        let contents = parsed
            .map_err(|panic| refused(panic.to_string()))?
            .map_err(refused)?;
        // For example, `curl -o` has saved "404: Not Found", which is valid YAML. Or a folder has become a link.
        let former: BTreeSet<_> = before.path_hashes.split(' ').collect();
        if let Some(path) = contents
            .skipped
            .iter()
            .find(|path| former.contains(&*path_hash(path)))
        {
            return Err(refused(held_objects(path)));
        }
        let report = kagero_apply::apply(&self.api(), &contents.set)
            .await
            .map_err(|error| {
                let reasons = listed(error.problems()).join("; ");
                match error {
                    kagero_apply::Error::Refused(_) => refused(reasons),
                    kagero_apply::Error::Incomplete(_) => {
                        Failure::AppliedInPart(format!("{version} is applied in part: {reasons}"))
                    }
                }
            })?;
        if let Err(status) = forget_outputs(&self.api()).await {
            tracing::warn!(%status, "--manifests: stored output that is not needed stays until the next pass");
        }
        let mut is_new = commit != before.commit || before.time.is_empty();
        let mut kept = Vec::new();
        for change in &report.changes {
            match change.action {
                Action::Unchanged => {}
                Action::Kept => kept.push(&change.object),
                _ => {
                    is_new = true;
                    tracing::info!(%change, version, "applied a manifest");
                }
            }
        }
        let hooks = contents.set.skipped().iter();
        let hooks = hooks.filter_map(|hook| Some(format!("the hook {}", hook.object.as_ref()?)));
        let skipped: Vec<_> = hooks.chain(contents.skipped).collect();
        let mut record = Record {
            commit,
            objects: contents.set.objects().len(),
            skipped: listed(&skipped),
            kept: listed(&kept),
            withheld: listed(&report.held),
            problem: String::new(),
            do_only_folders_fail: false,
            path_hashes: path_hashes(&contents.manifests),
            ..before.clone()
        };
        if is_new {
            record.time = time::text(deps.clock.wall_time());
            let warnings = report.warnings.iter();
            let not_skipped = warnings.filter(|warning| !contents.set.skipped().contains(warning));
            record.warnings = listed(&not_skipped.collect::<Vec<_>>());
        }
        if is_new || record.skipped != before.skipped {
            for warning in listed(&report.warnings) {
                tracing::warn!("--manifests: {warning}");
            }
        }
        Ok(record)
    }
}

fn listed(items: &[impl ToString]) -> Vec<String> {
    let first = items
        .iter()
        .take(LISTED_MAX)
        .map(|item| without_middle(item.to_string(), TEXT_BYTES_MAX));
    let rest = (items.len() > LISTED_MAX).then(|| format!("and {} more", items.len() - LISTED_MAX));
    first.chain(rest).collect()
}

impl Dependencies {
    /// Tells the operator that this leader cannot go on with what an earlier one followed.
    pub(super) async fn report_unfollowed(mut self, mut record: Record) {
        const PROBLEM: &str = "not followed, because the leader has no URL in --manifests. Set it on each node that may vote; \
            or, to stop for good, `kubectl -n kube-system delete configmap kagero-manifests`";
        if record.problem != PROBLEM {
            PROBLEM.clone_into(&mut record.problem);
            record.do_only_folders_fail = false;
            self.save(&record, false).await;
        }
    }

    /// Stores a changed record, with an Event. Returns whether that has worked.
    async fn save(&mut self, record: &Record, is_partial: bool) -> bool {
        let manifest = record.to_manifest(is_partial);
        if let Err(status) = self.apply(&manifest).await {
            tracing::warn!(%status, "cannot record the state of the manifests");
            return false;
        }
        let (level, reason, message) = if record.folders.iter().any(|it| it.rendering)
            && (record.problem.is_empty() || record.do_only_folders_fail)
        {
            return true;
        } else if record.problem.is_empty() {
            tracing::info!(skipped = ?record.skipped, kept = ?record.kept, "--manifests: {}", record.summary());
            (Level::Normal, "ManifestsApplied", record.summary())
        } else {
            tracing::warn!("--manifests: {}", record.problem);
            (Level::Warning, "ManifestsFailed", record.problem.clone())
        };
        self.write_event(&manifest, level, reason, &message);
        true
    }
}
