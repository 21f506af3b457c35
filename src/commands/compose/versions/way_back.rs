//! [`WayBack`]: the changes that give some services the objects of an earlier version.
//!
//! It runs no one-off, starts no stopped service, and touches no other service.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kagero_apply::{Object, Set};
use kagero_client::output::print_stderr;
use serde_json::Value;

use super::{Present, Services, objects};
use crate::init_words::WAIT_SUBCOMMAND;
use crate::json::{
    claims, containers, has_node_path, is_workload, items, key, kind, name, pod_spec, service,
    template, text,
};
use crate::namespace::{CLAIM, Namespace};
use crate::rollout::{self, Rollout};
use crate::translate::UpdateRules;
use crate::{dormant, logs, power, stages, translate};

const PASSWORD_SECRET: &str = "nginx.ingress.kubernetes.io/auth-secret";
const REDIRECT: &str = "nginx.ingress.kubernetes.io/permanent-redirect";

/// Where to go.
pub struct Goal<'a> {
    /// The objects of the version.
    pub objects: &'a [Value],
    /// Its services that have run to their end.
    pub one_offs: &'a Services,
    /// The services that go back.
    pub services: Services,
    /// Those that are stopped afterwards.
    pub stopped: Services,
}

#[derive(Debug, Default)]
pub struct WayBack {
    pub applied: Vec<Value>,
    /// The live objects that the version lacks.
    leaving: Vec<Value>,
    /// The one-offs that are not run again.
    skipped: Services,
    /// What runs in the place of those.
    to_stop: Vec<Value>,
    /// `applied`, as it must be until the present pods are replaced.
    meanwhile: Vec<Value>,
}

impl WayBack {
    pub fn new(goal: &Goal<'_>, now: &Present) -> Self {
        let known = objects::services(goal.objects);
        let is_one_off = |name: &&String| {
            goal.one_offs.contains(*name) || !known.contains(*name) && now.one_offs.contains(*name)
        };
        let skipped: Services = goal.services.iter().filter(is_one_off).cloned().collect();
        let services = &goal.services - &skipped;
        let is_applied = |it: &&Value| match (kind(it), service(it)) {
            (CLAIM, _) => {
                objects::find(&now.live, it).is_none()
                    && objects::claims_of(goal.objects, &services).contains(name(it))
            }
            (_, name) => name.is_empty() || services.contains(name),
        };
        let running = objects::services(&now.live);
        let never_resolves = |it: &&Value| {
            kind(it) == "Service"
                && goal.one_offs.contains(service(it))
                && !(running.contains(service(it)) && objects::find(&now.live, it).is_some())
        };
        let unresolved = goal
            .objects
            .iter()
            .filter(never_resolves)
            .map(name)
            .collect::<Vec<_>>();
        let mut applied = goal
            .objects
            .iter()
            .filter(is_applied)
            .cloned()
            .collect::<Vec<_>>();
        for workload in applied.iter_mut().filter(|it| is_workload(it)) {
            stop_waiting_for(&unresolved, workload);
            if goal.stopped.contains(service(workload)) {
                let stop = power::switch(workload, None);
                json_patch::merge(workload, &stop);
            }
        }
        let of_others = dormant::objects_of(&(&running - &services), &now.live);
        let leaves = |it: &&Value| {
            services.contains(service(it))
                && kind(it) != CLAIM
                && objects::find(goal.objects, it).is_none()
                && !of_others.contains(&(kind(it).into(), name(it).into()))
        };
        let runs_on = |it: &&Value| {
            skipped.contains(service(it))
                && !now.one_offs.contains(service(it))
                && !power::is_stopped(it)
        };
        Self {
            meanwhile: translate::bridged(&applied, &now.live),
            applied,
            leaving: now.live.iter().filter(leaves).cloned().collect(),
            to_stop: objects::workloads(&now.live)
                .filter(runs_on)
                .cloned()
                .collect(),
            skipped,
        }
    }

    pub fn warn(&self, now: &Present) {
        for warning in [
            openings(&self.applied, now),
            stale_folders(&self.applied, now),
            warnings(&self.applied, &now.live),
        ]
        .concat()
        {
            print_stderr(format_args!("warning: {warning}"));
        }
    }

    /// Whether it may let in visitors whom a site keeps out now.
    pub fn opens_site(&self, now: &Present) -> bool {
        !openings(&self.applied, now).is_empty()
    }

    /// Whether a service returns to a folder whose data has moved to a claim.
    pub fn leaves_data(&self, now: &Present) -> bool {
        !stale_folders(&self.applied, now).is_empty()
    }

    /// Makes the changes, and waits until the services are ready. The logs of the replaced pods stay readable.
    pub async fn take(&self, namespace: &Namespace, limit: Duration) -> anyhow::Result<()> {
        let replaced = &objects::services(&self.applied) | &objects::services(&self.leaving);
        let work = async {
            self.apply(namespace).await?;
            self.finish(namespace, &self.applied, limit).await
        };
        logs::previous::keeping(namespace, &replaced, Box::pin(work)).await
    }

    pub async fn apply(&self, namespace: &Namespace) -> anyhow::Result<()> {
        logs::previous::keep(namespace, &self.skipped).await;
        for name in &self.skipped {
            print_stderr(format_args!("{name}: runs once, and is not run again"));
        }
        if !self.to_stop.is_empty() {
            power::stop_workloads(namespace, &self.to_stop).await?;
        }
        for workload in self.leaving.iter().filter(|it| is_in_the_way(it)) {
            stages::delete(namespace, workload).await?;
        }
        apply(namespace, self.meanwhile.iter()).await
    }

    /// What the version lacks serves until the workloads among `awaited` are ready, but may have a port of the others.
    pub async fn finish(
        &self,
        namespace: &Namespace,
        awaited: &[Value],
        limit: Duration,
    ) -> anyhow::Result<()> {
        let stopped = objects::workloads(awaited).filter(|it| power::is_stopped(it));
        let stopped = stopped.map(service).collect::<Vec<_>>();
        let awaited = awaited.iter().filter(|it| !stopped.contains(&service(it)));
        let (workloads, others): (Vec<_>, Vec<_>) = awaited.partition(|it| is_workload(it));
        let monitors = workloads
            .iter()
            .map(|it| UpdateRules::of(it).monitor_seconds);
        let monitor = rollout::seconds(monitors.max().unwrap_or_default());
        let deadline = namespace.deadline.or_after(limit + monitor);
        let mut rollout = Rollout::new(namespace, deadline);
        rollout.await_all(&workloads).await?;
        let held_back = self
            .applied
            .iter()
            .filter(|it| !self.meanwhile.contains(it));
        apply(namespace, held_back).await?;
        for object in self.leaving.iter().filter(|it| !is_in_the_way(it)) {
            stages::delete(namespace, object).await?;
        }
        rollout.await_all(&others).await.map(drop)
    }
}

async fn apply(namespace: &Namespace, objects: impl Iterator<Item = &Value>) -> anyhow::Result<()> {
    let objects = objects.map(|it| Ok(Object::new(&namespace.project, it.clone())?));
    let objects = objects.collect::<anyhow::Result<Vec<_>>>()?;
    if !objects.is_empty() {
        let set = Set::new(namespace.set_id(), &namespace.name, objects)?.sparing(|_| true);
        stages::print_changes(&kagero_apply::apply(&namespace.client, &set).await?);
    }
    Ok(())
}

/// Whether it may write to the files of the version's services, or have their ports.
fn is_in_the_way(object: &Value) -> bool {
    let mut ports = containers(object).flat_map(|it| items(&it["ports"]));
    is_workload(object)
        && (claims(object).next().is_some()
            || has_node_path(object)
            || pod_spec(object)["hostNetwork"] == true
            || ports.any(|port| port["hostPort"].is_number()))
}

/// Removes the Services with these names from what `depends_on` waits for.
fn stop_waiting_for(names: &[&str], workload: &mut Value) {
    let Some(Value::Array(first)) = workload.pointer_mut("/spec/template/spec/initContainers")
    else {
        return;
    };
    first.retain_mut(|container| match &mut container["command"] {
        Value::Array(words) if words.get(1).is_some_and(|it| it == WAIT_SUBCOMMAND) => {
            let is_named = |word: &Value| {
                text(word)
                    .split_once('.')
                    .is_some_and(|it| names.contains(&it.0))
            };
            words.retain(|word| !is_named(word));
            words.len() > 2
        }
        _ => true,
    });
}

/// The sites that lose their password, or get earlier ones. After `down`, the current version tells what they have.
fn openings(applied: &[Value], now: &Present) -> Vec<String> {
    fn hosts(ingress: &Value) -> impl Iterator<Item = &str> {
        items(&ingress["spec"]["rules"]).map(|rule| text(&rule["host"]))
    }
    let has = |it: &Value, annotation: &str| it["metadata"]["annotations"][annotation].is_string();
    let is_open = |it: &Value| !has(it, PASSWORD_SECRET) && !has(it, REDIRECT);
    let known = || now.live.iter().chain(&now.recorded);
    let mut openings = Vec::new();
    for object in applied {
        let (own, site) = (known().find(|it| key(it) == key(object)), service(object));
        let is_protected = |host: &&str| {
            let mut protected = known().filter(|it| has(it, PASSWORD_SECRET));
            protected.any(|it| service(it) == site || hosts(it).any(|it| it == *host))
        };
        match kind(object) {
            "Ingress" if is_open(object) && !own.is_some_and(is_open) => {
                openings.extend(hosts(object).filter(is_protected).map(|host| {
                    format!(
                        "{host} has no password in that version, so it will be open to everybody"
                    )
                }));
            }
            "Secret" if own.is_some_and(|it| it["data"] != object["data"]) => {
                openings.push(format!("the site of {site} gets its earlier passwords"));
            }
            _ => {}
        }
    }
    openings
}

/// The folders of a node that a version mounts, although `up --in-claims` has moved their data to claims since.
fn stale_folders(applied: &[Value], now: &Present) -> Vec<String> {
    let (mut found, mounted) = (
        Vec::new(),
        applied.iter().flat_map(claims).collect::<Vec<_>>(),
    );
    for claim in now.live.iter().filter(|it| !mounted.contains(&name(it))) {
        let Some(source) = translate::bound_path(claim) else {
            continue;
        };
        // A source begins with `.`, `..` or `~`, and only the project's state has said where those are.
        let inner: PathBuf = Path::new(source).iter().skip(1).collect();
        for workload in objects::workloads(applied) {
            let mut later = objects::workloads(&now.live).chain(objects::workloads(&now.recorded));
            let has_it = |it: &Value| {
                service(it) == service(workload) && claims(it).any(|it| it == name(claim))
            };
            let is_whole = inner.as_os_str().is_empty();
            let is_meant = !is_whole || later.any(has_it);
            let volumes = items(&pod_spec(workload)["volumes"]);
            let mut folders = volumes.filter_map(|it| it["hostPath"]["path"].as_str());
            let is_in_it =
                |folder: &&str| Path::new(folder).ancestors().any(|it| it.ends_with(&inner));
            if let Some(folder) = folders.find(is_in_it).filter(|_| is_meant) {
                found.push(format!(
                    "in that version, {} uses the folder {folder}, which lacks all that was written since {source} moved \
                     to the claim {}. The next `up` returns to the claim, without what is written meanwhile",
                    service(workload),
                    name(claim)
                ));
            }
        }
    }
    found
}

/// What the user may expect back, and does not get.
fn warnings(applied: &[Value], live: &[Value]) -> Vec<String> {
    let mut warnings = Vec::new();
    for object in applied {
        let now = objects::find(live, object);
        if let (CLAIM, name) = key(object) {
            warnings.push(format!("the volume {name} was deleted, and starts empty"));
        }
        for claim in now.into_iter().flat_map(claims) {
            if !claims(object).any(|it| it == claim) {
                warnings.push(format!(
                    "in that version, {} lacks the volume {claim} and its data",
                    service(object)
                ));
            }
        }
        for container in containers(object).filter(|_| is_workload(object)) {
            let id = |workload: &Value| {
                let key = format!("image.compose.kagero.dev/{}", text(&container["name"]));
                template(workload)["metadata"]["annotations"][key].clone()
            };
            let has_name = |it: &Value| containers(it).any(|it| it["image"] == container["image"]);
            if id(object).is_string() && now.is_some_and(|it| has_name(it) && id(it) != id(object))
            {
                warnings.push(format!(
                    "the image {} was imported anew under the same name, so the earlier one does not come back",
                    text(&container["image"])
                ));
            }
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::objects::tests::{deployment, object};
    use super::*;
    use crate::translate::SOURCE_ANNOTATION;

    fn names(names: &[&str]) -> Services {
        names.iter().map(|it| (*it).to_owned()).collect()
    }

    #[test]
    fn only_changed_services_go_back_and_neither_one_offs_nor_stopped_ones_run() {
        let mut web = deployment("web", "w1");
        let wait = json!([{"command": ["./kagero", WAIT_SUBCOMMAND, "seed-ready.shop.svc."]}]);
        web["spec"]["template"]["spec"]["initContainers"] = wait;
        let old = [
            web,
            deployment("db", "d1"),
            deployment("idle", "i1"),
            deployment("seed", "s1"),
            object("Service", "seed-ready", "seed"),
        ];
        let live = ["web", "db", "idle", "seed", "added", "migrate"].map(|it| deployment(it, "2"));
        let mut now = Present::default();
        (now.live, now.one_offs) = (live.into(), names(&["seed", "migrate"]));
        let goal = Goal {
            objects: &old,
            one_offs: &names(&["seed"]),
            services: names(&["web", "idle", "seed", "added", "migrate"]),
            stopped: names(&["idle"]),
        };
        let way = WayBack::new(&goal, &now);
        let replicas = way
            .applied
            .iter()
            .map(|it| json!([name(it), it["spec"]["replicas"]]));
        assert_eq!(
            replicas.collect::<Value>(),
            json!([["web", 2], ["idle", 0]])
        );
        assert_eq!(pod_spec(&way.applied[0])["initContainers"], json!([]));
        assert!(way.leaving.iter().map(name).eq(["added"]));
        assert_eq!(way.skipped, names(&["migrate", "seed"]));
        assert!(way.to_stop.is_empty());
    }

    #[test]
    fn a_folder_whose_data_has_moved_to_a_claim_is_named() {
        for (source, folder, is_stale) in [
            ("./data", "/srv/shop/data", true),
            ("./data", "/srv/shop/data/db", true),
            (".", "/srv/shop", true),
            ("./data", "/var/log", false),
            ("data", "/srv/shop/data", false),
        ] {
            let (mut claim, mut earlier) = (object(CLAIM, "web", ""), deployment("web", "1"));
            claim["metadata"]["annotations"][SOURCE_ANNOTATION] = source.into();
            earlier["spec"]["template"]["spec"]["volumes"] =
                json!([{"hostPath": {"path": folder}}]);
            let mut now = Present::default();
            now.live = vec![claim, deployment("web", "2")];
            let way = WayBack {
                applied: vec![earlier],
                ..WayBack::default()
            };
            assert_eq!(way.leaves_data(&now), is_stale, "{source} {folder}");
        }
    }

    #[test]
    fn a_site_that_loses_its_password_is_named() {
        let site = |service: &str, host: &str, annotation: &str| {
            let mut site = object("Ingress", &format!("{service}.{host}"), service);
            site["spec"] = json!({"rules": [{"host": host}]});
            site["metadata"]["annotations"] = json!({annotation: "x"});
            site
        };
        let sites = [
            site("web", "shop.test", PASSWORD_SECRET),
            site("api", "shop.test", "other"),
        ];
        let (mut running, mut down) = (Present::default(), Present::default());
        (running.live, down.recorded) = (sites.to_vec(), sites.to_vec());
        for (earlier, opens) in [
            (site("web", "shop.test", "other"), true),
            (site("web", "old.test", "other"), true),
            (site("renamed", "shop.test", "other"), true),
            (site("web", "shop.test", PASSWORD_SECRET), false),
            (site("web", "www.shop.test", REDIRECT), false),
            (site("api", "shop.test", "other"), false),
        ] {
            let way = WayBack {
                applied: vec![earlier],
                ..WayBack::default()
            };
            let found = [&running, &down].map(|now| way.opens_site(now));
            assert_eq!(found, [opens; 2], "{}", way.applied[0]);
        }
    }
}
