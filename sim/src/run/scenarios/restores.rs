//! A database with a backup each minute and `failover-after`, on three members and a worker. It loses its machine in
//! several ways (`losses.rs`), and an operator restores it (`commands.rs`). Each time it must write again.
//!
//! The pod writes the time, in milliseconds. Before each action the scenario tells the checker `volume_data` how far back
//! the data may go. `volume_writers` runs all the time.

mod commands;
mod losses;

use std::time::Duration;

use kagero_client::client::{Client, Patch};
use kagero_records::backups::INTERVAL;
use kagero_records::claim_backups::{Backup, ClaimBackups};
use kagero_records::volume_leases::FAILOVER_AFTER;
use kagero_resource::ObjectKey;
use kagero_resource::cache::storage::FOLLOW_PODS;
use kagero_store::View;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::operators::{readiness, wait_for};
use super::steps::{has_condition, leader, wait_for_cluster};
use crate::world::edges::START_UNIX_SECONDS;
use crate::world::{Plan, World};

/// Coverage counters that must not be zero after a batch of runs.
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "restores: Machine",
    "restores: Process",
    "restores: Hang",
    "restores: Peers",
    "restores: Network",
    "restores: LateReturn",
    "restores: StoreDown",
    "restores: NodeDeleted",
    "restores: Shortened",
    "restores: NoRoom",
    "restores: failed over",
    "restores: a worker is lost",
    "restores: namespace deleted",
    "restores: an older backup",
    "volumes: a writer killed by the fence",
];

const ACTION_COUNT: u64 = 3;
const WORKER: &str = "n4";
const NAMESPACE: &str = "shop";
/// The name of the workload, of its volume and of its claim.
const NAME: &str = "db";
const CLAIMS: &str = "/api/v1/namespaces/shop/persistentvolumeclaims";
/// The most that a lost machine may cost while all works: the interval, the 10 s between two looks at the schedule, and
/// the upload.
const LOSS_MS_MAX: u64 = 80_000;
/// How far a backup's data may be from the time in its name, which has whole seconds.
const TIME_SLACK_MS: u64 = 2_000;

pub(super) fn plan(seed: u64) -> Plan {
    Plan {
        has_disks: true,
        tls_worker_count: Some(1),
        snapshot_interval: Some(Duration::from_secs(60)),
        clients_begin_late: true,
        step: Duration::from_millis(40),
        time_limit: Duration::from_secs(1_800),
        ..Plan::new(seed, 4)
    }
}

/// What the operator knows.
struct Shop {
    world: World,
    /// The world's generator also serves the clients, so its numbers depend on all timing.
    rng: StdRng,
    /// Where the pod was last seen writing.
    machine: String,
    folder: String,
    /// Since when all has worked, in milliseconds.
    well_since: u64,
    /// A backup has at least this number.
    saved: u64,
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let seed = world.plan().seed;
    world.allow_container_stops_everywhere();
    let mut shop = Shop {
        world: world.clone(),
        rng: StdRng::seed_from_u64(seed),
        machine: String::new(),
        folder: String::new(),
        well_since: 0,
        saved: 1,
    };
    shop.set_store_failures(0);
    wait_for_cluster(&world).await;
    shop.install().await?;
    shop.wait_until_all_is_well().await?;
    for index in 0..ACTION_COUNT {
        // After a short pause, a restored volume has no backup of its own.
        let pause_ms_max = if shop.rng.random_ratio(1, 3) {
            150_000
        } else {
            5_000
        };
        sleep(Duration::from_millis(
            shop.rng.random_range(0..pause_ms_max),
        ))
        .await;
        shop.note_backups()?;
        // The first action goes through all ways to lose a machine, seed by seed.
        match (index, shop.rng.random_range(0..4)) {
            (0, _) => shop.lose_node(seed).await?,
            (_, 0) => shop.restore_namespace().await?,
            (_, 1) => shop.restore_older_backup().await?,
            _ => {
                let way = shop.rng.random();
                shop.lose_node(way).await?;
            }
        }
        shop.wait_until_all_is_well().await?;
        world.allow_backups(NAME, 0..0);
    }
    world.record_able_to_serve();
    Ok(())
}

/// The number that the pod wrote at a backup's time.
fn number_of(backup: &Backup) -> u64 {
    (backup.time.as_second() - START_UNIX_SECONDS).unsigned_abs() * 1_000
}

impl Shop {
    fn now(&self) -> u64 {
        self.world.elapsed().as_millis() as u64
    }

    fn count(&self, what: &str) {
        let counter = format!("restores: {what}");
        self.world.trace_line(&counter);
        self.world.count(&counter, 1);
    }

    fn set_store_failures(&self, percent: u64) {
        for name in self.world.machines() {
            self.world.bucket().set_failures(name, percent);
        }
    }

    /// A member other than the pod's machine, which may be away.
    fn api(&self) -> Client {
        self.world
            .client(if self.machine == "n1" { "n2" } else { "n1" })
    }

    /// The newest state of any replica.
    fn view(&self) -> View {
        let views = self
            .world
            .cluster_views()
            .into_values()
            .map(|replica| replica.view);
        views.max_by_key(View::revision).unwrap_or_default()
    }

    /// A stored object, or null.
    fn stored(&self, key: &str) -> Value {
        let view = self.view();
        view.get(key)
            .and_then(|record| serde_json::from_slice(&record.value).ok())
            .unwrap_or_default()
    }

    fn claim(&self) -> Value {
        self.stored(&format!("persistentvolumeclaims/{NAMESPACE}/{NAME}"))
    }

    /// Waits until `is_true` says so.
    async fn expect(&self, what: &str, is_true: &dyn Fn() -> bool) -> Result<(), String> {
        wait_for(&self.world, what, async || {
            is_true()
                .then_some(())
                .ok_or_else(|| format!("not {what}; the claim: {}", self.claim()["status"]))
        })
        .await
    }

    /// Patches an object, or deletes it with `None`.
    async fn change(&self, path: &str, patch: Option<Value>) -> Result<(), String> {
        wait_for(&self.world, &format!("a change of {path}"), async || {
            let answer = match &patch {
                Some(patch) => self.api().patch(path, Patch::Merge, patch).await,
                None => self.api().delete(path).await,
            };
            answer.map(drop).map_err(|error| error.to_string())
        })
        .await
    }

    async fn annotate_claim(&self, name: &str, value: &str) -> Result<(), String> {
        let patch = json!({"metadata": {"annotations": {name: value}}});
        self.change(&format!("{CLAIMS}/{NAME}"), Some(patch)).await
    }

    async fn install(&mut self) -> turmoil::Result {
        let (api, labels) = (self.api(), json!({"app": NAME}));
        api.post(
            "/api/v1/namespaces",
            &json!({"metadata": {"name": NAMESPACE}}),
        )
        .await?;
        let follows = self.rng.random_ratio(1, 4).to_string();
        let claim = json!({
            "metadata": {"name": NAME, "annotations": {INTERVAL: "1m", FAILOVER_AFTER: "1m", FOLLOW_PODS: follows}},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        });
        api.post(CLAIMS, &claim).await?;
        let favourite = if self.rng.random() {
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
        self.back_up().await?;
        Ok(())
    }

    /// The machine and the folder of the pod that writes.
    fn writer(&self) -> Option<(String, String)> {
        let (machine, writer) = self.world.volume_writers().pop()?;
        Some((machine.to_owned(), writer.folder))
    }

    /// Waits until all nodes are ready, the pod writes, and its claim could fail over.
    async fn wait_until_all_is_well(&mut self) -> Result<(), String> {
        let world = &self.world;
        for name in world.machines() {
            wait_for(world, "ready nodes", async || readiness(world, name).await).await?;
        }
        world.record_cluster_complete();
        let is_well =
            || self.writer().is_some() && has_condition(&self.claim(), "kagero.dev/Failover");
        self.expect("a writer that could fail over", &is_well)
            .await?;
        // The checker sees the first write.
        sleep(2 * world.plan().step).await;
        (self.machine, self.folder) = self.writer().ok_or("the writer has stopped")?;
        self.well_since = self.now();
        Ok(())
    }

    /// Works out what the next action must not lose, and checks that the backups have kept their schedule.
    fn note_backups(&mut self) -> Result<(), String> {
        let newest = ClaimBackups::of(&self.view(), &ObjectKey::new(NAMESPACE, NAME)).newest;
        let number = newest.as_ref().map_or(0, number_of);
        if self.now() > number.max(self.well_since) + LOSS_MS_MAX {
            return Err(format!("the newest backup is too old: {newest:?}"));
        }
        if number > self.well_since {
            self.saved = number - TIME_SLACK_MS;
        }
        Ok(())
    }
}
