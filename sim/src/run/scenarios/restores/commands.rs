//! What `kagero backup` does through the API. A restore may fail while the store does, but one that reports success must
//! have the data at that moment.

use std::time::Duration;

use kagero_records::backup_tasks::Task;
use kagero_records::backups::RestoreReport;
use tokio::time::sleep;

use crate::run::scenarios::shop::{NAME, NAMESPACE, Shop, TIME_SLACK_MS, number_of, request};

const OUTAGE: Duration = Duration::from_secs(20);

impl Shop {
    /// A deleted claim ends with a backup, so this loses nothing.
    pub(in super::super) async fn restore_namespace(&mut self) -> turmoil::Result {
        self.count("namespace deleted");
        self.save_state().await?;
        self.change(&format!("/api/v1/namespaces/{NAMESPACE}"), None)
            .await?;
        let is_gone = || self.stored(&format!("namespaces//{NAMESPACE}")).is_null();
        self.expect("the end of the namespace", &is_gone).await?;
        self.restore(Task::Restore(request())).await
    }

    /// This leaves a newer backup, which no later action may bring back.
    pub(in super::super) async fn restore_older_backup(&mut self) -> turmoil::Result {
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
        if self.dice.coin("outage") {
            let delay = Duration::from_millis(self.dice.number("outage-after-ms", 0..=5_999));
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
        let report: RestoreReport = serde_json::from_value(self.call(task).await?)?;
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
