//! What has no data: a site, an autoscaled Deployment, Jobs and a CronJob.

use std::cell::Cell;
use std::rc::Rc;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::create;
use super::programs::{BUSY_IMAGE, TASK_IMAGE, running};
use crate::run::scenarios::operators::wait_for;
use crate::run::scenarios::problems::create_site;
use crate::run::scenarios::shop::{Shop, number_at};
use crate::run::scenarios::steps::{DEPLOYMENTS, deployment, has_condition};
use crate::world::Dice;

const SITE_IMAGE: &str = "kagero.dev/site:";
const REPLICAS_MAX: u64 = 4;
/// The autoscaler's target for each pod, in thousandths of a processor.
const TARGET_LOAD: u64 = 100;
const BATCH: &str = "/apis/batch/v1/namespaces/default";

/// What the operator has asked for.
#[derive(Default)]
pub(super) struct Workloads {
    /// The version and the number of pods.
    site: Option<(u64, u64)>,
    /// In thousandths of a processor; 0 without an autoscaler.
    pub(super) load: Rc<Cell<u64>>,
    /// The completions of each Job.
    jobs: Vec<u64>,
    pub(super) has_schedule: bool,
}

fn task() -> Value {
    json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "task", "image": TASK_IMAGE}]}})
}

impl Workloads {
    pub(super) async fn deploy_site(&mut self, shop: &Shop, dice: &Dice) -> turmoil::Result {
        let (version, replicas) = (
            self.site.map_or(1, |it| it.0 + 1),
            dice.number("replicas", 1..=REPLICAS_MAX),
        );
        let mut site = deployment(replicas as usize);
        site["spec"]["template"]["spec"]["containers"][0]["image"] =
            json!(format!("{SITE_IMAGE}{version}"));
        if self.site.replace((version, replicas)).is_some() {
            return Ok(shop
                .change(&format!("{DEPLOYMENTS}/web"), Some(site))
                .await?);
        }
        create(shop, DEPLOYMENTS, &site).await?;
        create_site(&shop.world).await
    }

    /// The load lies halfway between two sizes, far from the autoscaler's tolerance.
    pub(super) async fn set_load(&self, shop: &Shop, dice: &Dice) -> Result<(), String> {
        let load = dice.number("pods", 1..=REPLICAS_MAX) * TARGET_LOAD - TARGET_LOAD / 2;
        if self.load.replace(load) > 0 {
            return Ok(());
        }
        let (meta, labels) = (json!({"name": "busy"}), json!({"app": "busy"}));
        let container = json!({"name": "busy", "image": BUSY_IMAGE, "resources": {"requests": {"cpu": format!("{TARGET_LOAD}m")}}});
        let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}}});
        create(shop, DEPLOYMENTS, &json!({"metadata": meta, "spec": spec})).await?;
        let spec = json!({
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "busy"},
            "maxReplicas": REPLICAS_MAX,
            "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 100}}}],
            "behavior": {"scaleDown": {"stabilizationWindowSeconds": 0}},
        });
        let path = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";
        create(shop, path, &json!({"metadata": meta, "spec": spec})).await
    }

    pub(super) async fn run_job(&mut self, shop: &Shop, dice: &Dice) -> Result<(), String> {
        let completions = dice.number("completions", 1..=6);
        let spec = json!({"completions": completions, "parallelism": 2, "template": task()});
        let job = json!({"metadata": {"name": format!("job-{}", self.jobs.len())}, "spec": spec});
        self.jobs.push(completions);
        create(shop, &format!("{BATCH}/jobs"), &job).await
    }

    pub(super) async fn schedule_job(&mut self, shop: &Shop) -> Result<(), String> {
        self.has_schedule = true;
        let spec = json!({"schedule": "* * * * *", "concurrencyPolicy": "Forbid", "jobTemplate": {"spec": {"template": task()}}});
        create(
            shop,
            &format!("{BATCH}/cronjobs"),
            &json!({"metadata": {"name": "chore"}, "spec": spec}),
        )
        .await
    }

    pub(super) async fn settle(&self, shop: &Shop) -> Result<(), String> {
        wait_for(
            &shop.world,
            "the site, the autoscaler and the Jobs",
            async || self.compare(shop),
        )
        .await
    }

    fn compare(&self, shop: &Shop) -> Result<(), String> {
        let world = &shop.world;
        let count = |image: &str| running(world, image).len() as u64;
        if let Some((version, replicas)) = self.site {
            let (current, all) = (count(&format!("{SITE_IMAGE}{version}")), count(SITE_IMAGE));
            if (current, all) != (replicas, replicas) {
                return Err(format!(
                    "{all} pods of the site run, {current} of version {version}, but {replicas} are wanted"
                ));
            }
            let sites = running(world, SITE_IMAGE)
                .into_iter()
                .filter_map(|(name, id)| {
                    world.machine(&name).with(|it| {
                        it.sandboxes
                            .get(&it.containers[&id].sandbox_id)?
                            .ips
                            .first()
                            .copied()
                    })
                });
            let sites = sites.collect();
            if let Some(name) = world
                .machines()
                .find(|name| !world.machine(name).endpoints().is_superset(&sites))
            {
                return Err(format!(
                    "{name} does not send requests to each of {sites:?}"
                ));
            }
        }
        let (busy, wanted) = (count(BUSY_IMAGE), self.load.get().div_ceil(TARGET_LOAD));
        if busy != wanted {
            let status =
                &shop.stored("horizontalpodautoscalers.autoscaling/default/busy")["status"];
            return Err(format!(
                "{busy} autoscaled pods run, but the load needs {wanted}: {status}"
            ));
        }
        for (index, completions) in self.jobs.iter().enumerate() {
            let job = shop.stored(&format!("jobs.batch/default/job-{index}"));
            if !has_condition(&job, "Complete") || job["status"]["succeeded"] != *completions {
                return Err(format!(
                    "job-{index} wants {completions} completions, and has {}",
                    job["status"]
                ));
            }
        }
        Ok(())
    }

    /// After all faults, the CronJob must still run. Then it is suspended, so that the cluster can become quiet.
    pub(super) async fn await_scheduled_job(&self, shop: &Shop) -> Result<(), String> {
        if !self.has_schedule {
            return Ok(());
        }
        let now = shop.now();
        wait_for(&shop.world, "a run of the CronJob", async || {
            let status = shop.stored("cronjobs.batch/default/chore")["status"].take();
            let last = status["lastSuccessfulTime"]
                .as_str()
                .and_then(|it| it.parse::<Timestamp>().ok());
            let has_run = last.is_some_and(|time| number_at(time) >= now);
            has_run
                .then_some(())
                .ok_or_else(|| format!("the CronJob does not run: {status}"))
        })
        .await?;
        shop.change(
            &format!("{BATCH}/cronjobs/chore"),
            Some(json!({"spec": {"suspend": true}})),
        )
        .await
    }
}
