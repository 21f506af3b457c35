//! The operator's applications. Each is one pod with one claim: of a StatefulSet, or of a Deployment with the strategy
//! `Recreate`. The pod, its volume and its claim are named after the application.

use kagero_client::client::{Client, ClientError, Patch};
use kagero_records::found_folders::GIVEN_UP;
use kagero_resource::cache::storage::{FOUND_FOR, START_EMPTY, USE_FOLDER};
use serde_json::{Value, json};

use super::{Operator, wait_for};
use crate::run::scenarios::steps::{DEPLOYMENTS, PODS, is_running, leader, list_items};

/// Coverage counter: the operator deleted a claim whose machine or disk is gone.
pub(super) const DATA_GIVEN_UP: &str = "operator: data given up";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const VOLUMES: &str = "/api/v1/persistentvolumes";
const STATEFUL_SETS: &str = "/apis/apps/v1/namespaces/default/statefulsets";

/// An application.
#[derive(Clone, Debug)]
pub(super) struct App {
    name: String,
    is_stateful_set: bool,
    /// Whether the volume follows the pod to another machine.
    follows: bool,
    /// The UID of the claim, when the application was last seen running.
    claim_uid: String,
    /// The machine on which the application was last seen running.
    pub(super) machine: String,
}

impl Operator {
    /// Adds an application to those that the operator wants.
    pub(super) fn add_app(&mut self) {
        let has_object_store = self.world.plan().snapshot_interval.is_some();
        self.apps.push(App {
            name: format!("app{}", self.apps.len() + 1),
            is_stateful_set: self.apps.len().is_multiple_of(2),
            follows: has_object_store && !self.dice.one_in("pinned", 4),
            claim_uid: String::new(),
            machine: String::new(),
        });
    }

    /// Sends the newest application's manifests once. If that fails, [`Self::tend_apps`] sends them later.
    pub(super) async fn apply_newest_app(&self) {
        if let (Some(app), Some(leader)) = (self.apps.last(), leader(&self.world))
            && let Err(error) = app.apply(&self.world.client(&leader)).await
        {
            self.world
                .trace_line(&format!("cannot apply {}: {error}", app.name));
        }
    }

    /// Gives up the data that had to stay on a machine which has left after a notice or a clean stop.
    pub(super) fn give_up_pinned_data(&mut self, machine: &str) {
        self.give_up(|app| app.machine == machine && !app.follows);
    }

    /// Gives up the data of a machine that has died with its disk.
    pub(super) fn give_up_all_data(&mut self, machine: &str) {
        self.give_up(|app| app.machine == machine);
    }

    fn give_up(&mut self, is_affected: impl Fn(&App) -> bool) {
        for app in self.apps.iter().filter(|app| is_affected(app)) {
            let text = format!("the operator gives up the data of {}", app.name);
            self.world.trace_line(&text);
            self.world.count(DATA_GIVEN_UP, 1);
            self.world.give_up_data(&app.name);
            self.abandoned_claims.insert(app.claim_uid.clone());
        }
    }

    /// `kubectl rollout restart` for a random application.
    pub(super) async fn redeploy(&self) -> Result<(), String> {
        let (names, world): (Vec<_>, _) =
            (self.apps.iter().map(|app| &app.name).collect(), &self.world);
        let name = self.dice.pick("app", &names);
        let app = self
            .apps
            .iter()
            .find(|app| app.name == *name)
            .ok_or("no such application")?;
        let annotations = json!({ "restarted-at": world.elapsed().as_millis().to_string() });
        let change =
            json!({ "spec": { "template": { "metadata": { "annotations": annotations } } } });
        let path = format!("{}/{}", app.workload_path(), app.name);
        wait_for(world, "a changed pod template", async || {
            let api = world.client(&leader(world).ok_or("there is no leader")?);
            let patched = api.patch(&path, Patch::Merge, &change).await;
            patched.map(drop).map_err(|error| error.to_string())
        })
        .await?;
        world.sleep_random(0..=3_000).await;
        Ok(())
    }

    /// Creates the objects that are missing, and deletes the claims whose data is given up. Fails unless each
    /// application runs and writes to its volume.
    pub(super) async fn tend_apps(&mut self, api: &Client) -> Result<(), String> {
        let mut verdict = Ok(());
        for index in 0..self.apps.len() {
            match self.tend(&self.apps[index], api).await {
                Ok(app) => self.apps[index] = app,
                Err(reason) => verdict = Err(format!("{}: {reason}", self.apps[index].name)),
            }
        }
        verdict
    }

    /// Returns the application with its current claim and machine, if it runs.
    async fn tend(&self, app: &App, api: &Client) -> turmoil::Result<App> {
        let claim = app.apply(api).await?;
        let claim_uid = text(&claim["metadata"]["uid"]);
        let pods = list_items(api, &format!("{PODS}?labelSelector=app%3D{}", app.name)).await?;
        if self.abandoned_claims.contains(&claim_uid) {
            api.delete(&format!("{CLAIMS}/{}", app.name)).await?;
            // A claim stays as long as a pod on some node uses it.
            for pod in pods
                .iter()
                .filter(|pod| pod["spec"]["nodeName"].is_string())
            {
                let name = text(&pod["metadata"]["name"]);
                api.delete(&format!("{PODS}/{name}")).await?;
            }
            return Err("its old claim is not gone yet".into());
        }
        let writers = self.world.volume_writers().into_iter();
        for (machine, writer) in writers {
            let is_writer = |pod: &Value| pod["metadata"]["uid"] == writer.pod.uid.as_str();
            if pods.iter().any(|pod| is_writer(pod) && is_running(pod)) {
                return Ok(App {
                    claim_uid,
                    machine: machine.to_owned(),
                    ..app.clone()
                });
            }
        }
        if claim["spec"]["volumeName"].is_null() {
            self.decide_on_found_folder(app, &claim, api).await?;
        }
        let describe = |pod: &Value| {
            let (node, phase) = (&pod["spec"]["nodeName"], &pod["status"]["phase"]);
            format!("{} on {}", text(phase), text(node))
        };
        let pods: Vec<String> = pods.iter().map(describe).collect();
        let (phase, annotations) = (&claim["status"]["phase"], &claim["metadata"]["annotations"]);
        Err(format!("no pod writes; pods: {pods:?}; claim: {phase} {annotations}").into())
    }

    /// A new claim waits if a node has the folder of an earlier claim with its name. The operator chooses that folder,
    /// unless its data is given up.
    async fn decide_on_found_folder(
        &self,
        app: &App,
        claim: &Value,
        api: &Client,
    ) -> Result<(), ClientError> {
        if !claim["metadata"]["annotations"][USE_FOLDER].is_null() {
            return Ok(());
        }
        let mut choice = None;
        for volume in list_items(api, VOLUMES).await? {
            let found_for = &volume["metadata"]["annotations"][FOUND_FOR];
            let is_from_earlier_claim = found_for.is_string()
                && volume["metadata"]["annotations"][GIVEN_UP].is_null()
                && *found_for != claim["metadata"]["uid"]
                && volume["spec"]["claimRef"]["name"] == app.name;
            if is_from_earlier_claim && self.abandoned_claims.contains(&text(found_for)) {
                choice.get_or_insert(START_EMPTY.to_owned());
            } else if is_from_earlier_claim {
                let path = text(&volume["spec"]["local"]["path"]);
                choice = path.rsplit('/').next().map(str::to_owned);
            }
        }
        let Some(choice) = choice else {
            return Ok(());
        };
        self.world
            .trace_line(&format!("the operator chooses {choice} for {}", app.name));
        self.world.count("operator: decides on a found folder", 1);
        let change = json!({ "metadata": { "annotations": { USE_FOLDER: choice } } });
        let path = format!("{CLAIMS}/{}", app.name);
        api.patch(&path, Patch::Merge, &change).await.map(drop)
    }
}

impl App {
    fn workload_path(&self) -> &'static str {
        if self.is_stateful_set {
            STATEFUL_SETS
        } else {
            DEPLOYMENTS
        }
    }

    /// Creates the claim and the workload, unless they exist. Returns the claim.
    async fn apply(&self, api: &Client) -> Result<Value, ClientError> {
        let ensure =
            async |path: &str, object: Value| match api.get(&format!("{path}/{}", self.name)).await
            {
                Err(error) if error.code() == Some(404) => api.post(path, &object).await,
                result => result,
            };
        let claim = ensure(CLAIMS, self.claim()).await?;
        ensure(self.workload_path(), self.workload()).await?;
        Ok(claim)
    }

    fn claim(&self) -> Value {
        json!({
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": { "name": self.name, "annotations": { "kagero.dev/follow": self.follows.to_string() } },
            "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } },
        })
    }

    fn workload(&self) -> Value {
        let (name, labels) = (&self.name, json!({ "app": self.name }));
        let mounts = json!([{ "name": name, "mountPath": "/data" }]);
        let mut workload = json!({
            "apiVersion": "apps/v1",
            "kind": "StatefulSet",
            "metadata": { "name": name },
            "spec": {
                "replicas": 1,
                "selector": { "matchLabels": labels },
                "template": {
                    "metadata": { "labels": labels },
                    "spec": {
                        "containers": [{ "name": "db", "image": "kagero.dev/web:1", "volumeMounts": mounts }],
                        "volumes": [{ "name": name, "persistentVolumeClaim": { "claimName": name } }],
                    },
                },
            },
        });
        if !self.is_stateful_set {
            workload["kind"] = json!("Deployment");
            workload["spec"]["strategy"] = json!({ "type": "Recreate" });
        }
        workload
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
