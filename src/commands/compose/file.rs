//! [`File`]: the project as Compose has resolved it, and the services that a command is about.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use clap::Args;
use serde_json::Value;

use crate::json::{entries, is_workload, items, runs_any, text};
use crate::namespace::PROJECT_LABEL;
use crate::program::Compose;
use crate::settings;
use crate::state::State;
use crate::translate::{self, LEFT_OUT, Project};

#[derive(Args, Clone, Debug, Default)]
pub struct LeaveOut {
    /// Run without this service, or without the mounts and devices of this path; may be repeated
    #[arg(long = "leave-out", value_name = "SERVICE|PATH")]
    items: Vec<String>,
}

#[derive(Clone)]
pub struct File {
    pub config: Value,
    pub folder: PathBuf,
    pub variables: BTreeMap<String, String>,
}

/// What the cluster adds to a file.
#[derive(Default)]
pub struct Given {
    pub state: State,
    /// The images that were pushed, by service.
    pub pushed: BTreeMap<String, String>,
    pub claims: BTreeMap<String, String>,
    /// The hosts that the project serves now without a redirect to HTTPS.
    pub plain_hosts: BTreeSet<String>,
    pub entrances: Vec<translate::Entrance>,
    /// The names of the project's Jobs that have not failed.
    pub jobs: BTreeSet<String>,
    /// The registries for which the project has a login.
    pub logins: BTreeSet<String>,
    pub may_use_home: bool,
    /// Whether this command moves the data of the home's folders into claims.
    pub leaves_folders: bool,
}

impl File {
    /// To name a service enables its profile.
    pub fn read(
        compose: &mut Compose,
        named: &[String],
        leave_out: &LeaveOut,
    ) -> anyhow::Result<Self> {
        let mut config = compose.config()?;
        if named.iter().any(|key| config["services"][key].is_null()) {
            compose.enable(named)?;
            config = compose.config()?;
        }
        for item in &leave_out.items {
            ensure!(
                !named.contains(item),
                "{item} is both named and left out; choose one"
            );
            if item.starts_with('/') {
                leave_out_path(&mut config, item)?;
            } else {
                leave_out_service(&mut config, item)?;
            }
        }
        let mut variables = compose.variables(&config)?;
        variables.extend(std::env::var("HOME").map(|home| ("HOME".to_owned(), home)));
        Ok(Self {
            config,
            folder: compose.folder()?,
            variables,
        })
    }

    pub fn translate(&self, given: &Given) -> anyhow::Result<Project> {
        let mut project = translate::translate(&translate::Input {
            config: &self.config,
            folder: &self.folder,
            images: &given.pushed,
            facts: &given.state.images,
            home: &given.state.home,
            claims: &given.claims,
            plain_hosts: &given.plain_hosts,
            entrances: &given.entrances,
            jobs: &given.jobs,
            logins: &given.logins,
            may_use_home: given.may_use_home,
            leaves_folders: given.leaves_folders,
            helper_image: crate::helper::IMAGE,
            variables: &self.variables,
            machine: &translate::ThisMachine,
        })?;
        for object in &mut project.objects {
            object["metadata"]["labels"][PROJECT_LABEL] = self.config["name"].clone();
            if is_workload(object) {
                let hash = settings::hash(self, object);
                object["metadata"]["annotations"][settings::ANNOTATION] = hash.into();
            }
        }
        Ok(project)
    }

    pub fn keys(&self) -> impl Iterator<Item = &String> {
        entries(&self.config["services"]).map(|(key, _)| key)
    }

    /// The services that this workload runs.
    pub fn keys_in(&self, workload: &Value) -> Vec<String> {
        let is_in = |key: &&String| runs_any(workload, std::slice::from_ref(*key));
        self.keys().filter(is_in).cloned().collect()
    }

    /// The full names of the volumes that these services use, or that all do. External ones are not the file's.
    pub fn volumes_of(&self, named: &[String]) -> BTreeSet<&str> {
        let keys = self
            .keys()
            .filter(|key| named.is_empty() || named.contains(key));
        let mounts = keys.flat_map(|key| items(&self.config["services"][key]["volumes"]));
        let full_name = |key| {
            let definition = &self.config["volumes"][key];
            (definition["external"] != true).then(|| definition["name"].as_str().unwrap_or(key))
        };
        let mounts = mounts.filter(|it| it["type"] == "volume");
        mounts
            .filter_map(|it| full_name(it["source"].as_str()?))
            .collect()
    }

    /// The file in which the `named` services wait only for each other, and for those that `run`.
    pub fn waiting_only_for(&self, named: &[String], runs: impl Fn(&String) -> bool) -> Self {
        let mut file = self.clone();
        for key in named {
            if let Some(Value::Object(needed)) = file.config["services"][key].get_mut("depends_on")
            {
                needed.retain(|key, _| named.contains(key) || runs(key));
            }
        }
        file
    }

    /// These services, and all that they depend on.
    pub fn with_dependencies(&self, named: &[String]) -> Vec<String> {
        let (mut all, mut pending) = (BTreeSet::new(), named.to_vec());
        while let Some(key) = pending.pop() {
            let needed = entries(&self.config["services"][&key]["depends_on"]);
            if all.insert(key) {
                pending.extend(needed.map(|(key, _)| key.clone()));
            }
        }
        Vec::from_iter(all)
    }
}

fn services_mut(config: &mut Value) -> impl Iterator<Item = &mut Value> {
    let services = config["services"].as_object_mut().into_iter();
    services.flat_map(|services| services.values_mut())
}

fn leave_out_service(config: &mut Value, key: &str) -> anyhow::Result<()> {
    let services = config["services"].as_object_mut();
    let Some(service) = services.and_then(|services| services.remove(key)) else {
        bail!("--leave-out {key}: no enabled service has this name, and a path begins with /");
    };
    config[LEFT_OUT][key] = service;
    for other in services_mut(config) {
        if let Some(Value::Object(needed)) = other.get_mut("depends_on") {
            needed.remove(key);
        }
        if let Some(Value::Array(links)) = other.get_mut("links") {
            links.retain(|link| text(link).split(':').next() != Some(key));
        }
    }
    Ok(())
}

fn leave_out_path(config: &mut Value, path: &str) -> anyhow::Result<()> {
    let is_meant = |mount: &Value| {
        let ends = [&mount["source"], &mount["target"]].map(text).into_iter();
        let mut ends = ends.chain(text(mount).split(':'));
        ends.any(|end| Path::new(end) == Path::new(path))
    };
    let mut is_found =
        entries(&config[LEFT_OUT]).any(|(_, it)| items(&it["volumes"]).any(is_meant));
    for service in services_mut(config) {
        for key in ["volumes", "devices"] {
            if let Some(Value::Array(mounts)) = service.get_mut(key) {
                is_found |= mounts.iter().any(is_meant);
                mounts.retain(|mount| !is_meant(mount));
            }
        }
    }
    ensure!(is_found, "--leave-out {path}: no service mounts this path");
    Ok(())
}
