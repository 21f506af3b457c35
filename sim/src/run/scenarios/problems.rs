//! A site outlives a storm. Then it gets a database with backups, and an operator breaks and fixes one thing after
//! another. After each step, the checker `problems` compares the list of problems with the machines and the object store.

use std::time::Duration;

use kagero_client::client::Patch;
use kagero_records::backups::INTERVAL;
use kagero_records::claim_backups::{Backup, FOLDER};
use kagero_records::problems::{Overview, PATH};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::steps::{DEPLOYMENTS, deploy, deployment, wait_for_cluster};
use super::wait_until;
use crate::checkers::problems::{self, Truth};
use crate::run::settle::wait_for_all_members;
use crate::world::edges::START_UNIX_SECONDS;
use crate::world::faults::draw::{ScheduleShape, draw};
use crate::world::{Plan, StormPhase, World};

const IN_ORDER: &str = "problems: all in order";
const PODS_LACK: &str = "problems: pods lack";
const SITE_DOWN: &str = "problems: the site is down";
const BACKUPS_OLD: &str = "problems: backups are old";
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "fault: lose",
    "fault: cut-off",
    IN_ORDER,
    PODS_LACK,
    SITE_DOWN,
    BACKUPS_OLD,
];

const MACHINES: u8 = 5;
const POD_COUNT: usize = 3;
const STEP_COUNT: usize = 3;
const SERVICE: &str = "/api/v1/namespaces/default/services/web";
/// The time for the cluster to heal, or to notice: the interval of the backups, the pause after a failed one, and a margin.
const SETTLING_TIME: Duration = Duration::from_secs(150);
/// A machine that a storm has hit three times counts as flapping for so long.
const FLAPPING_TIME: Duration = Duration::from_secs(15 * 60);
/// The interval, the 10 s between two looks at the schedule, and the upload.
const BACKUP_AGE_SECONDS_MAX: i64 = 80;

pub(super) fn plan(seed: u64) -> Plan {
    Plan {
        lists_problems: true,
        schedule: draw(seed, &ScheduleShape::storm(MACHINES)),
        snapshot_interval: Some(Duration::from_secs(60)),
        step: Duration::from_millis(20),
        client_pause_factor: 50,
        time_limit: Duration::from_secs(2_400),
        ..Plan::new(seed, MACHINES.into())
    }
}

/// A step breaks one of these, or fixes it.
#[derive(Clone, Copy, Debug)]
enum Switch {
    WrongSelector,
    StrayPod,
    StoreDown,
}

const SWITCHES: [Switch; 3] = [Switch::WrongSelector, Switch::StrayPod, Switch::StoreDown];

/// What the operator has broken.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is switched by itself")]
struct Shop {
    has_database: bool,
    has_wrong_selector: bool,
    has_stray_pod: bool,
    is_store_down: bool,
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let api = world.client(&wait_for_cluster(&world).await);
    deploy(&world, &api, POD_COUNT).await?;
    create_site(&world).await?;
    world.start_faults();
    wait_until(&world, "the storm's end", async || {
        (world.storm_phase() == StormPhase::Over).then_some(())
    })
    .await;
    // A few requests to the store fail by chance, and two failed copies in a row are rightly a problem.
    for name in world.machines() {
        world.bucket().set_failures(name, 0);
    }
    wait_for_all_members(&world).await;
    if list(&world)
        .await?
        .problems
        .iter()
        .any(|problem| problem.reason == "NodeFlapping")
    {
        sleep(FLAPPING_TIME).await;
    }
    let mut shop = Shop::default();
    shop.judge(&world).await?;
    world.allow_container_stops_everywhere();
    create_database(&world).await?;
    shop.has_database = true;
    let dice = world.dice();
    for _ in world.steps(STEP_COUNT) {
        shop.judge(&world).await?;
        shop.toggle(&world, dice.action(&SWITCHES, dice.any(&SWITCHES))?)
            .await?;
    }
    shop.judge(&world).await?;
    for (choice, is_broken) in SWITCHES.into_iter().zip([
        shop.has_wrong_selector,
        shop.has_stray_pod,
        shop.is_store_down,
    ]) {
        if is_broken {
            shop.toggle(&world, choice).await?;
        }
    }
    shop.judge(&world).await?;
    // Its backups would keep the cluster from becoming quiet.
    world
        .client("n1")
        .delete("/api/v1/namespaces/default/pods/db")
        .await?;
    Ok(())
}

impl Shop {
    async fn toggle(&mut self, world: &World, choice: Switch) -> turmoil::Result {
        let api = world.client("n1");
        match choice {
            Switch::WrongSelector => {
                self.has_wrong_selector ^= true;
                let app = if self.has_wrong_selector {
                    "wbe"
                } else {
                    "web"
                };
                api.patch(
                    SERVICE,
                    Patch::Merge,
                    &json!({"spec": {"selector": {"app": app}}}),
                )
                .await?;
            }
            Switch::StrayPod if std::mem::take(&mut self.has_stray_pod) => {
                drop(api.delete(&format!("{DEPLOYMENTS}/stray")).await?);
            }
            Switch::StrayPod => {
                self.has_stray_pod = true;
                let mut stray: Value = serde_json::from_str(
                    &deployment(1).to_string().replace("\"web\"", "\"stray\""),
                )?;
                stray["spec"]["template"]["spec"]["nodeSelector"] = json!({"disk": "none"});
                api.post(DEPLOYMENTS, &stray).await?;
            }
            Switch::StoreDown => {
                self.is_store_down ^= true;
                for name in world.machines() {
                    world
                        .bucket()
                        .set_failures(name, if self.is_store_down { 100 } else { 0 });
                }
            }
        }
        Ok(())
    }

    async fn judge(&self, world: &World) -> turmoil::Result {
        sleep(SETTLING_TIME).await;
        let (overview, truth) = (list(world).await?, self.truth(world));
        problems::check(&overview, truth)?;
        let states = [
            (IN_ORDER, truth.is_in_order()),
            (PODS_LACK, !truth.pods),
            (SITE_DOWN, !truth.site),
            (BACKUPS_OLD, !truth.backups),
        ];
        for (counter, _) in states.into_iter().filter(|(_, holds)| *holds) {
            world.trace_line(counter);
            world.count(counter, 1);
        }
        Ok(())
    }

    fn truth(&self, world: &World) -> Truth {
        let machines = || world.machines().map(|name| world.machine(name));
        let running: usize = machines().map(|machine| machine.running_pods().len()).sum();
        let serves = |pod| machines().any(|machine| machine.has_running_pod_at(pod));
        let names = world.bucket().names(FOLDER);
        let newest = names
            .iter()
            .filter_map(|name| Some(Backup::parse(name)?.time.as_second()))
            .max();
        let now = START_UNIX_SECONDS + world.elapsed().as_secs() as i64;
        Truth {
            pods: running
                == POD_COUNT + usize::from(self.has_database) + usize::from(self.has_stray_pod),
            site: machines().all(|machine| machine.endpoints().into_iter().any(serves)),
            backups: !self.has_database
                || newest.is_some_and(|time| now - time <= BACKUP_AGE_SECONDS_MAX),
        }
    }
}

/// Asks a random node.
pub(super) async fn list(world: &World) -> turmoil::Result<Overview> {
    let node = format!("n{}", world.random_range(1..=MACHINES.into()));
    Ok(serde_json::from_value(
        world.client(&node).get(PATH).await?,
    )?)
}

/// Simulated nodes have no proxy, so the Ingress is for another controller, which uses the Service.
pub(super) async fn create_site(world: &World) -> turmoil::Result {
    let api = world.client("n1");
    let spec = json!({"selector": {"app": "web"}, "ports": [{"port": 80}]});
    api.post(
        "/api/v1/namespaces/default/services",
        &json!({"metadata": {"name": "web"}, "spec": spec}),
    )
    .await?;
    let class = json!({"metadata": {"name": "other"}, "spec": {"controller": "example.com/other"}});
    api.post("/apis/networking.k8s.io/v1/ingressclasses", &class)
        .await?;
    let spec = json!({"ingressClassName": "other", "defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}});
    let ingress = json!({"metadata": {"name": "web"}, "spec": spec});
    api.post(
        "/apis/networking.k8s.io/v1/namespaces/default/ingresses",
        &ingress,
    )
    .await?;
    let served = json!({"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}});
    let status = "/apis/networking.k8s.io/v1/namespaces/default/ingresses/web/status";
    api.patch(status, Patch::Merge, &served).await?;
    Ok(())
}

async fn create_database(world: &World) -> turmoil::Result {
    let api = world.client("n1");
    let claim = json!({
        "metadata": {"name": "db", "annotations": {INTERVAL: "1m"}},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    });
    api.post("/api/v1/namespaces/default/persistentvolumeclaims", &claim)
        .await?;
    let spec = json!({
        "containers": [{"name": "db", "image": "kagero.dev/web:1", "volumeMounts": [{"name": "db", "mountPath": "/data"}]}],
        "volumes": [{"name": "db", "persistentVolumeClaim": {"claimName": "db"}}],
    });
    api.post(
        "/api/v1/namespaces/default/pods",
        &json!({"metadata": {"name": "db"}, "spec": spec}),
    )
    .await?;
    Ok(())
}
