//! What `kagero backup` does through the API. A restore may fail while the store does, but one that reports success must
//! have the data at that moment.

use std::time::Duration;

use kagero_records::backup_tasks::{TASKS_PATH, Task, TaskCall, TaskNews};
use kagero_records::backups::{ANSWER, Answer, REQUEST, RestoreReport, RestoreRequest};
use kagero_records::claim_backups::Backup;
use rand::Rng;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{CLAIMS, NAME, NAMESPACE, Shop, TIME_SLACK_MS, number_of};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const OUTAGE: Duration = Duration::from_secs(20);
/// A member answers a call for news within this time.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

fn request() -> RestoreRequest {
    RestoreRequest {
        namespace: Some(NAMESPACE.to_owned()),
        ..RestoreRequest::default()
    }
}

impl Shop {
    /// Asks the object at `path`, which `read` returns, for a backup. Returns its name.
    async fn ask_for_backup(&self, path: &str, read: &dyn Fn() -> Value) -> Result<String, String> {
        let request = self.now().to_string();
        self.change(
            path,
            Some(json!({"metadata": {"annotations": {REQUEST: request}}})),
        )
        .await?;
        let answer = || -> Answer {
            let object = read();
            let text = object["metadata"]["annotations"][ANSWER].as_str();
            text.and_then(|text| serde_json::from_str(text).ok())
                .unwrap_or_default()
        };
        self.expect("a backup", &|| answer().request == request)
            .await?;
        let Answer { backup, error, .. } = answer();
        if error.is_empty() {
            Ok(backup)
        } else {
            Err(error)
        }
    }

    pub(super) async fn back_up(&mut self) -> Result<Backup, String> {
        let name = self
            .ask_for_backup(&format!("{CLAIMS}/{NAME}"), &|| self.claim())
            .await?;
        let backup = Backup::try_from(name)?;
        self.saved = number_of(&backup).saturating_sub(TIME_SLACK_MS).max(1);
        Ok(backup)
    }

    pub(super) async fn restore_namespace(&mut self) -> turmoil::Result {
        self.count("namespace deleted");
        let read = || self.stored("namespaces//kube-system");
        self.ask_for_backup("/api/v1/namespaces/kube-system", &read)
            .await?;
        self.world.allow_backups(NAME, self.saved..u64::MAX);
        self.change(&format!("/api/v1/namespaces/{NAMESPACE}"), None)
            .await?;
        let is_gone = || self.stored(&format!("namespaces//{NAMESPACE}")).is_null();
        self.expect("the end of the namespace", &is_gone).await?;
        self.restore(Task::Restore(request())).await
    }

    /// This leaves a newer backup, which no later action may bring back.
    pub(super) async fn restore_older_backup(&mut self) -> turmoil::Result {
        self.count("an older backup");
        let (older, saved) = (self.back_up().await?, self.saved);
        sleep(Duration::from_millis(2 * TIME_SLACK_MS)).await;
        self.back_up().await?;
        self.saved = saved;
        self.world
            .allow_backups(NAME, saved..number_of(&older) + TIME_SLACK_MS);
        self.restore(Task::Refill {
            request: request(),
            claim: NAME.to_owned(),
            backup: Some(older),
        })
        .await
    }

    /// Half of the restores meet an outage of the store, and may be repeated after it.
    async fn restore(&mut self, task: Task) -> turmoil::Result {
        if self.rng.random() {
            let delay = Duration::from_millis(self.rng.random_range(0..6_000));
            let outage = async {
                sleep(delay).await;
                self.set_store_failures(100);
                sleep(OUTAGE).await;
                self.set_store_failures(0);
            };
            let (Err(error), ()) = futures::join!(self.run_task(task.clone()), outage) else {
                return Ok(());
            };
            self.world.trace_line(&error.to_string());
            self.count("a restore fails without the store");
        }
        self.run_task(task).await
    }

    async fn run_task(&self, task: Task) -> turmoil::Result {
        self.world.set_waiting_for("the end of a restore");
        let api = self.api().with_timeout(CALL_TIMEOUT);
        let mut call = TaskCall {
            id: self.now().to_string(),
            start: Some(task),
        };
        let report: RestoreReport = loop {
            let news: TaskNews = serde_json::from_value(api.post(TASKS_PATH, &json!(call)).await?)?;
            if let Some(result) = news.result {
                break serde_json::from_value(result)?;
            }
            call.start = None;
            sleep(POLL_INTERVAL).await;
        };
        if !report.failed.is_empty() {
            return Err(format!("the restore has failed: {:?}", report.failed).into());
        }
        if self.number_in_new_folder() < Some(self.saved) {
            self.world.report_violation(format!(
                "a restore reports success without the data: {report:?}"
            ));
        }
        Ok(())
    }

    /// Looks at the disks themselves.
    fn number_in_new_folder(&self) -> Option<u64> {
        let volume = self.stored(&format!(
            "persistentvolumes//{}",
            self.claim()["spec"]["volumeName"].as_str()?
        ));
        let folder = volume["spec"]["local"]["path"].as_str()?.rsplit('/').next();
        let folder = folder.filter(|folder| *folder != self.folder)?;
        self.world
            .machines()
            .find_map(|name| self.world.machine(name).folders().content(folder).ok())
    }
}
