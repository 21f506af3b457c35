//! Runs the tasks of `kagero backup`, and keeps their news for the command. A task goes on if its client leaves.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kagero_control::volumes::refill::backup_for;
use kagero_records::backup_tasks::{Task, TaskCall, TaskNews};
use kagero_records::claim_backups::{Backup, ClaimBackups, Verified, interval_of};
use kagero_resource::Status;
use kagero_resource::cache::storage::phase;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::depot::MemberDepot;
use super::refill::{Refill, claims_in, discard};
use super::service::{failed, is_alive};
use super::source::volume_of;
use super::{Backups, NO_STORE};
use crate::folders::state::key_of;

/// A call is answered after this time even without news. Proxies close a connection that is silent for a minute.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// How long the result of a task waits for its client.
const RESULT_LIFETIME: Duration = Duration::from_secs(60);
/// More lines than this wait only if the client has left.
const WAITING_LINES_MAX: usize = 1_000;

/// The tasks, by their ids.
pub(super) type Tasks = Rc<RefCell<BTreeMap<String, Rc<Progress>>>>;

/// What a task has to tell.
#[derive(Default)]
pub(super) struct Progress {
    lines: RefCell<Vec<String>>,
    result: RefCell<Option<Result<Value, Status>>>,
    changed: Notify,
}

impl Progress {
    pub(super) fn tell(&self, line: String) {
        let mut lines = self.lines.borrow_mut();
        if lines.len() < WAITING_LINES_MAX {
            lines.push(line);
        }
        self.changed.notify_one();
    }
}

impl Backups {
    /// Starts the call's task, if it has one, and waits for news.
    #[doc(hidden)]
    pub async fn news(&self, call: TaskCall) -> Result<TaskNews, Status> {
        let known = self.tasks.borrow().get(&call.id).cloned();
        let progress = known.or_else(|| Some(self.start(call.id, call.start?)));
        let progress = progress.ok_or_else(|| {
            Status::expired(
                "the member that had the task has stopped or cannot be reached; repeat the command",
            )
        })?;
        // No news is an answer too.
        timeout(SILENCE_MAX, progress.changed.notified()).await.ok();
        let result = progress.result.borrow().clone().transpose()?;
        Ok(TaskNews {
            progress: progress.lines.take(),
            result,
        })
    }

    fn start(&self, id: String, task: Task) -> Rc<Progress> {
        let (this, progress) = (self.clone(), Rc::new(Progress::default()));
        self.tasks.borrow_mut().insert(id.clone(), progress.clone());
        let started = progress.clone();
        kagero_interfaces::task::spawn(async move {
            let result = Box::pin(this.run(task, &progress)).await;
            progress.result.replace(Some(result));
            progress.changed.notify_one();
            sleep(RESULT_LIFETIME).await;
            this.tasks.borrow_mut().remove(&id);
        });
        started
    }

    async fn run(&self, task: Task, progress: &Progress) -> Result<Value, Status> {
        let (depot, reporter) = (self.depot.as_ref(), &self.reporter);
        let depot = depot.ok_or_else(|| Status::new(412, "NoObjectStore", NO_STORE))?;
        Ok(match &task {
            Task::Restore(request) => json!(self.restore_all(depot, request, progress).await?),
            Task::Refill {
                request,
                claim,
                backup,
            } => {
                let refill = Refill {
                    depot,
                    reporter,
                    request,
                    progress,
                };
                json!(Box::pin(refill.one(claim, backup.clone())).await?)
            }
            Task::Discard { namespace, claim } => {
                json!(discard(depot, reporter, namespace, claim.as_deref()).await?)
            }
            Task::Verify {
                backup: Some(name), ..
            } => json!(match Backup::parse(name) {
                Some(backup) => vec![depot.verify(&backup, u64::MAX).await],
                None => self.verify_snapshot(Some(name)).await,
            }),
            Task::Verify { namespace, .. } => {
                json!(self.verify(depot, namespace.as_deref(), progress).await?)
            }
            Task::Key(backup) => json!(depot.access(backup).await.map_err(failed)?),
        })
    }

    /// Reads back all that a restore would use now.
    async fn verify(
        &self,
        depot: &MemberDepot,
        namespace: Option<&str>,
        progress: &Progress,
    ) -> Result<Vec<Verified>, Status> {
        depot.follow_store().await.map_err(failed)?;
        let mut results = self.verify_snapshot(None).await;
        let view = depot.view().await.map_err(failed)?;
        let mut records = ClaimBackups::all(&view);
        records.retain(|record| namespace.is_none_or(|name| name == record.namespace));
        if let Some(name) = namespace.filter(|name| records.is_empty() && !is_alive(&view, name)) {
            return Err(Status::bad_request(format!(
                "there is no namespace {name}, and no backup of its claims"
            )));
        }
        // A volume that was filled and has no backup yet depends on its origin.
        let mut chosen = Vec::new();
        for claim in claims_in(&view, namespace).await {
            let key = key_of(&claim.metadata);
            let record = ClaimBackups::of(&view, &key);
            let is_due = interval_of(&claim.metadata).is_some() && phase(&claim) == "Bound";
            let backup = backup_for(&claim.metadata, volume_of(&view, &claim).as_ref(), &record);
            if let Some(backup) = backup {
                chosen.extend((is_due && Some(&backup) != record.offered()).then_some(backup));
            } else if is_due {
                let problem = Some("it has no backup; run `kagero backup save`".to_owned());
                results.push(Verified {
                    backup: format!("claim {key}"),
                    bytes: 0,
                    problem,
                });
            }
        }
        drop(view);
        for record in &records {
            let Some(newest) = record.offered() else {
                continue;
            };
            // The record passes over a damaged one. It stays a problem until it is repaired, or has a successor.
            let later = record.damaged.keys().filter(|damaged| *damaged > newest);
            chosen.extend(later.chain([newest]).cloned());
        }
        for backup in &chosen {
            progress.tell(format!("reading {}", backup.object()));
            results.push(depot.verify(backup, u64::MAX).await);
        }
        if let Some(images) = &self.images {
            results.extend(images.verify(namespace, u64::MAX).await);
        }
        Ok(results)
    }
}
