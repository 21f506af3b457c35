//! Applies each application's folder on its own, and makes the record of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kagero_apply::Action;
use kagero_apply::manifests::checkout::Checkout;
use kagero_apply::manifests::folders::{Context, Folders, Obstacle, capabilities};
use kagero_apply::manifests::memory::Memory;
use kagero_apply::manifests::record::{Folder, Record, path_hashes, version_name};
use kagero_apply::manifests::rendering::{Images, Results};
use kagero_apply::parts::Outcome;
use kagero_resource::limits::without_middle;
use kagero_resource::request::{MANIFESTS_USER, time};

use super::renderer::Renderer;
use super::{Dependencies, Follower, TEXT_BYTES_MAX, listed};

/// For the problems of all folders. The record is a ConfigMap, which holds 1 MiB.
const PROBLEMS_BYTES_MAX: usize = 200_000;

/// One pass over the folders.
pub(super) struct Pass<'a> {
    pub follower: &'a Follower,
    pub deps: &'a Dependencies,
    pub renderer: &'a Renderer,
    pub images: &'a Images,
    pub before: &'a Record,
    /// Whether `before` is about the same files, and so recent that only its failures are tried again.
    pub is_retry: bool,
}

impl Pass<'_> {
    /// Returns the record, and whether its failures only wait for something. The error concerns all folders.
    pub(super) async fn run(&self, checkout: Arc<Checkout>) -> Result<(Record, bool), String> {
        let (api, commit) = (self.follower.api(), checkout.tree.commit.clone());
        let memory = Memory::load(&api, self.images).await;
        let memory = Arc::new(memory.map_err(|status| status.message)?);
        let context = Context {
            secret: self.deps.network.secret(),
            is_preview: false,
            before: self.before.clone(),
            capabilities: capabilities(&api, &checkout)
                .await
                .map_err(|status| status.message)?,
            results: Results {
                ended: self.renderer.results(),
                memory: memory.clone(),
            },
        };
        let workers = self.follower.workers.for_flow(MANIFESTS_USER);
        let read = move || {
            let folders = Folders::read(&checkout, &context)?;
            let additions = (context.results.memory).additions(&folders, &context.results);
            Ok::<_, String>((folders, additions))
        };
        let read = workers.compute(read).await;
        let (mut folders, additions) = read.map_err(|panic| panic.to_string())??;
        let unstored = memory.store(&api, &mut folders, additions).await;
        self.renderer.want(unstored);
        for part in &mut folders.set.parts {
            let before = self.folder_before(&part.name);
            part.is_settled = self.is_retry
                && before.problem.is_empty()
                && !before.rendering
                && part.was_complete;
        }
        let outcomes = folders.set.apply(&api).await;
        let outcomes = outcomes.map_err(|error| listed(error.problems()).join("; "))?;
        if let Err(status) = memory.collect(&api, &folders, &outcomes).await {
            tracing::warn!(%status, "--manifests: stored output that is not needed stays until the next pass");
        }
        let noted = memory.note_outdated(&api, &mut folders, &outcomes).await;
        noted.map_err(|status| status.message)?;
        let is_refused = outcomes
            .values()
            .flat_map(|it| &it.problems)
            .any(|it| !it.is_temporary)
            || folders
                .obstacles
                .values()
                .any(|it| *it != Obstacle::Unrendered);
        Ok((self.record(commit, &folders, &outcomes), !is_refused))
    }

    fn folder_before(&self, path: &str) -> Folder {
        let found = self.before.folders.iter().find(|it| it.path == path);
        found.cloned().unwrap_or_else(|| Folder {
            path: path.to_owned(),
            ..Folder::default()
        })
    }

    fn record(
        &self,
        commit: String,
        folders: &Folders,
        outcomes: &BTreeMap<String, Outcome>,
    ) -> Record {
        let now = time::text(self.deps.clock.wall_time());
        let changes = || outcomes.values().flat_map(|it| &it.report.changes);
        let mut is_new = commit != self.before.commit || self.before.time.is_empty();
        for change in changes().filter(|it| is_write(it.action)) {
            is_new = true;
            tracing::info!(%change, version = version_name(&commit), "applied a manifest");
        }
        let kept: Vec<_> = changes()
            .filter(|it| it.action == Action::Kept)
            .map(|it| &it.object)
            .collect();
        let withheld: Vec<_> = outcomes.values().flat_map(|it| &it.report.held).collect();
        let mut record = Record {
            folders: self.statuses(&commit, &now, folders, outcomes),
            skipped: listed(&folders.skipped),
            kept: listed(&kept),
            withheld: listed(&withheld),
            path_hashes: path_hashes(&folders.manifests),
            ..self.before.clone()
        };
        if !folders.set.is_pruning_due {
            record.kept.clone_from(&self.before.kept);
            record.withheld.clone_from(&self.before.withheld);
        }
        // The API warns only when an object is written.
        let warnings = outcomes
            .values()
            .flat_map(|it| &it.report.warnings)
            .map(ToString::to_string);
        let mut warnings: Vec<_> = folders.warnings.iter().cloned().chain(warnings).collect();
        warnings.retain(|it| !self.is_retry || !self.before.warnings.contains(it));
        if is_new && !(self.is_retry && warnings.is_empty()) {
            for warning in listed(&warnings) {
                tracing::warn!("--manifests: {warning}");
            }
            warnings.extend(
                self.before
                    .warnings
                    .iter()
                    .filter(|_| self.is_retry)
                    .cloned(),
            );
            record.warnings = listed(&warnings);
        }
        record.problem = summary(&commit, &record.folders);
        record.do_only_folders_fail = !record.problem.is_empty();
        if record.problem.is_empty() && !record.folders.iter().any(|it| it.rendering) {
            record.objects = record.folders.iter().map(|it| it.objects).sum();
            record.commit = commit;
            if is_new {
                record.time = now;
            }
        }
        record
    }

    fn statuses(
        &self,
        commit: &str,
        now: &str,
        folders: &Folders,
        outcomes: &BTreeMap<String, Outcome>,
    ) -> Vec<Folder> {
        let parts = folders
            .set
            .parts
            .iter()
            .map(|part| (&part.name, part.content.as_ref().ok()));
        // A folder that has vanished stays listed while its objects cannot be pruned.
        let failing = outcomes.iter().filter(|(_, it)| !it.problems.is_empty());
        let all: BTreeMap<_, _> = failing.map(|(path, _)| (path, None)).chain(parts).collect();
        let bytes_max = TEXT_BYTES_MAX.min(PROBLEMS_BYTES_MAX / all.len().max(1));
        let status = |(path, objects): (&String, Option<&Vec<_>>)| {
            let (mut folder, outcome) = (self.folder_before(path), outcomes.get(path));
            let obstacle = folders.obstacles.get(path);
            folder.rendering = obstacle == Some(&Obstacle::Unrendered);
            folders.note_configs(&mut folder);
            let problem = match obstacle {
                Some(Obstacle::Unrendered) => return folder,
                Some(Obstacle::Broken(why)) => why.clone(),
                None => outcome.map_or_default(describe),
            };
            folder.problem = without_middle(problem, bytes_max);
            folders.note_failure(&mut folder);
            if folder.problem.is_empty() {
                let mut changes = outcome.iter().flat_map(|it| &it.report.changes);
                if folder.time.is_empty() || changes.any(|it| is_write(it.action)) {
                    now.clone_into(&mut folder.time);
                }
                commit.clone_into(&mut folder.commit);
                folder.objects = objects.map_or(0, Vec::len);
            }
            folder
        };
        all.into_iter().map(status).collect()
    }
}

fn is_write(action: Action) -> bool {
    !matches!(action, Action::Unchanged | Action::Kept)
}

/// Names each cause once.
fn describe(outcome: &Outcome) -> String {
    let mut seen = BTreeSet::new();
    let causes: Vec<_> = outcome
        .problems
        .iter()
        .filter(|it| seen.insert(&it.message))
        .collect();
    if causes.is_empty() || outcome.is_refused {
        return listed(&causes).join("; ");
    }
    format!("applied in part: {}", listed(&causes).join("; "))
}

fn summary(commit: &str, folders: &[Folder]) -> String {
    let failing = folders.iter().filter(|it| !it.problem.is_empty());
    let problems: Vec<_> = failing.map(|it| &*it.problem).collect();
    if problems.is_empty() {
        return String::new();
    }
    let (version, count, total) = (version_name(commit), problems.len(), folders.len());
    let text = format!(
        "{version} fails in {count} of {total} folders: {}",
        problems.join("; ")
    );
    without_middle(text, TEXT_BYTES_MAX)
}
