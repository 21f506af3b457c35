//! [`Shop`]: a database with one claim, and what its operator sees and does. `restores`, `copies` and `mixed` play with it.

use std::time::Duration;

use jiff::Timestamp;
use kagero_client::client::{Client, Patch};
use kagero_records::backup_tasks::{TASKS_PATH, Task, TaskCall, TaskNews};
use kagero_records::backups::{ANSWER, Answer, REQUEST, RestoreRequest};
use kagero_records::claim_backups::Backup;
use kagero_store::View;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::operators::wait_for;
use super::steps::leader;
pub(super) use crate::checkers::losses::TIME_SLACK_MS;
use crate::world::edges::{START_UNIX_SECONDS, VolumeWriter};
use crate::world::{Dice, World};

pub(super) const KUBE_SYSTEM: &str = "/api/v1/namespaces/kube-system";
pub(super) const WORKER: &str = "n4";
pub(super) const NAMESPACE: &str = "shop";
/// The name of the workload, of its volume and of its claim.
pub(super) const NAME: &str = "db";
pub(super) const CLAIMS: &str = "/api/v1/namespaces/shop/persistentvolumeclaims";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A member answers a call for news within this time.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// What the operator knows.
pub(super) struct Shop {
    pub(super) world: World,
    pub(super) dice: Dice,
    /// Where the pod was last seen writing.
    pub(super) machine: String,
    pub(super) folder: String,
    /// Since when all has worked, in milliseconds.
    pub(super) well_since: u64,
    /// A backup has at least this number.
    pub(super) saved: u64,
}

/// The number that the pod wrote at a backup's time.
pub(super) fn number_of(backup: &Backup) -> u64 {
    number_at(backup.time)
}

/// The number that the pod wrote in the second of this time.
pub(super) fn number_at(time: Timestamp) -> u64 {
    (time.as_second() - START_UNIX_SECONDS).unsigned_abs() * 1_000
}

/// A request for the shop's namespace.
pub(super) fn request() -> RestoreRequest {
    RestoreRequest {
        namespace: Some(NAMESPACE.to_owned()),
        ..RestoreRequest::default()
    }
}

impl Shop {
    /// The store works from now on.
    pub(super) fn new(world: &World) -> Self {
        world.allow_container_stops_everywhere();
        let shop = Self {
            world: world.clone(),
            dice: Dice::new(world, world.plan().seed),
            machine: String::new(),
            folder: String::new(),
            well_since: 0,
            saved: 1,
        };
        shop.set_store_failures(0);
        shop
    }

    pub(super) fn now(&self) -> u64 {
        self.world.elapsed().as_millis() as u64
    }

    pub(super) fn set_store_failures(&self, percent: u64) {
        for name in self.world.machines() {
            self.world.bucket().set_failures(name, percent);
        }
    }

    /// A member other than the pod's machine, which may be away, if there is one.
    pub(super) fn api(&self) -> Client {
        let avoids_first = self.machine == "n1" && self.world.plan().machine_count > 1;
        self.world.client(if avoids_first { "n2" } else { "n1" })
    }

    /// The newest state of any replica.
    pub(super) fn view(&self) -> View {
        let views = self
            .world
            .cluster_views()
            .into_values()
            .map(|replica| replica.view);
        views.max_by_key(View::revision).unwrap_or_default()
    }

    /// A stored object, or null.
    pub(super) fn stored(&self, key: &str) -> Value {
        let view = self.view();
        view.get(key)
            .and_then(|record| serde_json::from_slice(&record.value).ok())
            .unwrap_or_default()
    }

    pub(super) fn claim(&self) -> Value {
        self.stored(&format!("persistentvolumeclaims/{NAMESPACE}/{NAME}"))
    }

    /// Waits until `is_true` says so.
    pub(super) async fn expect(
        &self,
        what: &str,
        is_true: &dyn Fn() -> bool,
    ) -> Result<(), String> {
        wait_for(&self.world, what, async || {
            is_true()
                .then_some(())
                .ok_or_else(|| format!("not {what}; the claim: {}", self.claim()["status"]))
        })
        .await
    }

    /// Patches an object, or deletes it with `None`.
    pub(super) async fn change(&self, path: &str, patch: Option<Value>) -> Result<(), String> {
        wait_for(&self.world, &format!("a change of {path}"), async || {
            let answer = match &patch {
                Some(patch) => self.api().patch(path, Patch::Merge, patch).await,
                None => self.api().delete(path).await,
            };
            answer.map(drop).map_err(|error| error.to_string())
        })
        .await
    }

    pub(super) async fn annotate_claim(&self, name: &str, value: &str) -> Result<(), String> {
        let patch = json!({"metadata": {"annotations": {name: value}}});
        self.change(&format!("{CLAIMS}/{NAME}"), Some(patch)).await
    }

    /// Creates the claim with these annotations, and waits for its pod.
    pub(super) async fn install(&mut self, annotations: Value) -> turmoil::Result {
        let (api, labels) = (self.api(), json!({"app": NAME}));
        api.post(
            "/api/v1/namespaces",
            &json!({"metadata": {"name": NAMESPACE}}),
        )
        .await?;
        let claim = json!({
            "metadata": {"name": NAME, "annotations": annotations},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        });
        api.post(CLAIMS, &claim).await?;
        let favourite =
            if self.dice.coin("on-worker") && self.world.plan().tls_worker_count.is_some() {
                WORKER.to_owned()
            } else {
                leader(&self.world).ok_or("there is no leader")?
            };
        let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [favourite]}]});
        let pod = json!({
            "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": term}]}},
            "containers": [{"name": NAME, "image": "kagero.dev/web:1", "volumeMounts": [{"name": NAME, "mountPath": "/data"}]}],
            "volumes": [{"name": NAME, "persistentVolumeClaim": {"claimName": NAME}}],
        });
        let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
        let kind = if self.world.plan().seed.is_multiple_of(2) {
            "statefulsets"
        } else {
            "deployments"
        };
        let path = format!("/apis/apps/v1/namespaces/{NAMESPACE}/{kind}");
        api.post(&path, &json!({"metadata": {"name": NAME}, "spec": spec}))
            .await?;
        self.expect("a writer", &|| self.writer().is_some()).await?;
        Ok(())
    }

    /// The container that writes to the claim, and its machine.
    pub(super) fn container(&self) -> Option<(&str, VolumeWriter)> {
        let mut writers = self.world.volume_writers().into_iter();
        writers.rfind(|(_, writer)| writer.claim == NAME)
    }

    /// The machine and the folder of the pod that writes.
    pub(super) fn writer(&self) -> Option<(String, String)> {
        let (machine, writer) = self.container()?;
        Some((machine.to_owned(), writer.folder))
    }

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

    /// Whether an object below this prefix has a text that ends with `end`.
    pub(super) fn mentions(&self, prefix: &str, end: &str) -> bool {
        let (view, end) = (self.view(), format!("{end}\""));
        view.range(prefix)
            .any(|(_, record)| String::from_utf8_lossy(&record.value).contains(&end))
    }

    pub(super) async fn save_state(&self) -> Result<(), String> {
        let read = || self.stored("namespaces//kube-system");
        self.ask_for_backup(KUBE_SYSTEM, &read).await.map(drop)
    }

    /// Does what `kagero backup` does with a task. Returns its result.
    pub(super) async fn call(&self, task: Task) -> turmoil::Result<Value> {
        self.world.set_waiting_for("the end of a task");
        let api = self.api().with_timeout(CALL_TIMEOUT);
        let mut call = TaskCall {
            id: self.now().to_string(),
            start: Some(task),
        };
        loop {
            let news: TaskNews = serde_json::from_value(api.post(TASKS_PATH, &json!(call)).await?)?;
            if let Some(result) = news.result {
                return Ok(result);
            }
            call.start = None;
            sleep(POLL_INTERVAL).await;
        }
    }
}
