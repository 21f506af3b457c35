//! [`History`]: reads and writes the ledger and the versions' objects. These hold the services' variables, so they are
//! in Secrets.

use std::io::Write;

use anyhow::Context;
use base64::prelude::{BASE64_STANDARD, Engine};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use kagero_client::client::ClientError;
use kagero_client::output::print_stderr;
use kagero_transport::clock::{Clock, SystemClock};
use serde_json::{Value, json};

use super::{KEY, Keys, Ledger, NAME, Services, Version, data, objects};
use crate::json::{containers, is_terminating, key, kind, name, service, text};
use crate::namespace::Namespace;
use crate::power;
use crate::readiness::{Snapshot, State};

/// Annotation of the ledger: the current version's number, for those who may not read more.
const CURRENT: &str = "compose.kagero.dev/version";
/// Label of the Secrets that hold a version.
const PART_LABEL: &str = "compose.kagero.dev/version-part";
const PART_KEY: &str = "objects.json.gz";
/// Well below the limit of a Secret.
const PART_BYTES_MAX: usize = 512 << 10;
const WRITE_ATTEMPTS_MAX: usize = 5;

pub struct History<'a> {
    pub namespace: &'a Namespace,
    pub ledger: Ledger,
}

/// A project before a command.
#[derive(Default)]
pub struct Present {
    /// The objects of the current version.
    pub recorded: Vec<Value>,
    /// The project's objects in the cluster.
    pub live: Vec<Value>,
    /// The services that are Jobs, or have run to their end.
    pub one_offs: Services,
    /// The services that run something else than the current version.
    pub astray: Services,
    ready: Services,
}

impl Present {
    /// `contents` are the namespace's objects.
    pub async fn read(namespace: &Namespace, contents: &[Value]) -> anyhow::Result<Self> {
        let is_live = |it: &&Value| namespace.owns(it) && !is_terminating(it);
        let snapshot = Snapshot {
            objects: contents.iter().filter(is_live).cloned().collect(),
            pods: namespace.pods().await?,
            ..Snapshot::default()
        };
        let mut present = Self::default();
        for workload in objects::workloads(&snapshot.objects) {
            let state = match kind(workload) {
                "CronJob" => Some(State::Ready),
                _ => snapshot.state_of(workload),
            };
            if kind(workload) == "Job" || state == Some(State::Complete) {
                present.one_offs.insert(service(workload).to_owned());
            } else if state == Some(State::Ready) && !power::is_stopped(workload) {
                present.ready.insert(service(workload).to_owned());
            }
        }
        present.live = snapshot.objects;
        Ok(present)
    }

    fn find_astray(&mut self, recorded_one_offs: &Services) {
        let differs = |live: &&Value| {
            objects::find(&self.recorded, live).map(objects::revision)
                != Some(objects::revision(live))
        };
        let is_stopped_one_off =
            |live: &Value| power::is_stopped(live) && recorded_one_offs.contains(service(live));
        let astray = objects::workloads(&self.live).filter(differs);
        let astray = astray.filter(|it| !is_stopped_one_off(it));
        self.astray = &astray.map(|it| service(it).to_owned()).collect() - &self.one_offs;
    }
}

impl<'a> History<'a> {
    /// What runs well and is no version becomes one: a project of release c41cf81e, or the result of an interrupted `up`.
    pub async fn open(
        namespace: &'a Namespace,
        contents: &[Value],
    ) -> anyhow::Result<(Self, Present)> {
        let ledger = Ledger::read(contents)?;
        let is_unrecorded = ledger.is_none();
        let ledger = ledger.unwrap_or_default();
        let mut history = Self { namespace, ledger };
        let mut present = Present::read(namespace, contents).await?;
        let current = history.ledger.current().cloned().unwrap_or_default();
        match read_parts(&current, contents) {
            Ok(recorded) => present.recorded = recorded,
            Err(error) => print_stderr(format_args!("warning: {error:#}")),
        }
        present.find_astray(&current.one_offs);
        let is_well = present.astray.is_subset(&present.ready);
        let taken = if is_unrecorded
            || is_well && present.recorded.is_empty() && !present.astray.is_empty()
        {
            objects::services(&present.live)
        } else if is_well {
            present.astray.clone()
        } else {
            Services::new()
        };
        if !taken.is_empty() {
            let applied = |it: &Value| objects::as_applied(it, &api_version(namespace, it));
            let live = present.live.iter().map(applied).collect::<Vec<_>>();
            let running = objects::combined(&present.recorded, &live, |it| taken.contains(it));
            let number = history
                .record((&present.recorded, &running), taken, &present.one_offs)
                .await?;
            print_stderr(format_args!(
                "what runs now is recorded as version {number}"
            ));
            (present.recorded, present.astray) = (running, Services::new());
        }
        Ok((history, present))
    }

    /// Fails unless the cluster has the version's objects and files.
    pub fn objects_of(version: &Version, contents: &[Value]) -> anyhow::Result<Vec<Value>> {
        for (kind, name) in &version.files {
            let mut all = contents.iter();
            all.find(|it| key(it) == (kind, name)).with_context(|| {
                format!(
                    "version {} needs the {kind} {name}, which has been deleted",
                    version.number
                )
            })?;
        }
        read_parts(version, contents)
    }

    /// Changes the newest ledger, since another command may have written it meanwhile.
    pub async fn change<T>(&mut self, change: impl Fn(&mut Ledger) -> T) -> anyhow::Result<T> {
        let (client, path) = (
            &self.namespace.client,
            self.namespace.path("api/v1", "configmaps"),
        );
        let mut attempts = 0;
        loop {
            let mut object = match client.get(&format!("{path}/{NAME}")).await {
                Err(error) if error.code() == Some(404) => json!({"metadata": {"name": NAME}}),
                read => read.context("reading the project's versions")?,
            };
            (object["apiVersion"], object["kind"]) = ("v1".into(), "ConfigMap".into());
            let exists = object["metadata"]["uid"].is_string();
            let before = Ledger::read(exists.then(|| object.clone()).as_slice())?;
            self.ledger = before.clone().unwrap_or_default();
            let result = change(&mut self.ledger);
            if before.as_ref() == Some(&self.ledger) {
                return Ok(result);
            }
            object["data"] = json!({KEY: serde_json::to_string(&self.ledger)?});
            if let Some(current) = self.ledger.current {
                object["metadata"]["annotations"][CURRENT] = current.to_string().into();
            }
            let written = if exists {
                client.put(&format!("{path}/{NAME}"), &object).await
            } else {
                client.post(&path, &object).await
            };
            attempts += 1;
            match written {
                Err(error) if error.code() == Some(409) && attempts < WRITE_ATTEMPTS_MAX => {}
                written => {
                    return written
                        .map(|_| result)
                        .context("recording the project's versions");
                }
            }
        }
    }

    /// Notes the services of the current version that have run to their end by now.
    pub async fn note_one_offs(&mut self, present: &Present) -> anyhow::Result<()> {
        let is_recorded = |live: &&Value| {
            objects::find(&present.recorded, live).map(objects::revision)
                == Some(objects::revision(live))
        };
        let own = objects::workloads(&present.live)
            .filter(is_recorded)
            .map(service);
        let ended = own
            .filter(|it| present.one_offs.contains(*it))
            .collect::<Vec<_>>();
        self.change(|ledger| {
            if let Some(version) = ledger.current_mut() {
                version
                    .one_offs
                    .extend(ended.iter().map(|it| (*it).to_owned()));
            }
        })
        .await
    }

    /// Adds the current version, and deletes what only a displaced one has needed. Returns its number.
    pub async fn record(
        &mut self,
        (earlier, objects): (&[Value], &[Value]),
        changed: Services,
        one_offs: &Services,
    ) -> anyhow::Result<u32> {
        let images = objects::workloads(objects).flat_map(containers);
        let images = images.map(|it| (text(&it["name"]).into(), text(&it["image"]).into()));
        let version = Version {
            time: SystemClock::new().wall_time(),
            changed,
            differences: objects::differences(earlier, objects),
            images: images.collect(),
            files: objects::files(objects),
            parts: self
                .write_parts(objects)
                .await
                .context("recording the version")?,
            one_offs: one_offs.clone(),
            ..Version::default()
        };
        let dropped = self.change(|ledger| ledger.add(version.clone())).await?;
        for version in dropped {
            for part in &version.parts {
                delete(self.namespace, "secrets", part).await?;
            }
            self.delete_unneeded(&version.files).await?;
            let why = format!("its version {} is too old", version.number);
            data::release(self, &version.backups, &why).await?;
        }
        Ok(self.ledger.current.unwrap_or_default())
    }

    async fn write_parts(&self, objects: &[Value]) -> anyhow::Result<Vec<String>> {
        let (path, mut names) = (self.namespace.path("api/v1", "secrets"), Vec::new());
        for data in pack(objects)? {
            let metadata =
                json!({"generateName": "kagero-compose-version-", "labels": {PART_LABEL: "true"}});
            let secret =
                json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data});
            names.push(name(&self.namespace.client.post(&path, &secret).await?).to_owned());
        }
        Ok(names)
    }

    /// Deletes those of the project's files that neither a kept version nor a workload names.
    pub async fn delete_unneeded(&self, files: &Keys) -> anyhow::Result<()> {
        let unnamed = files - &self.ledger.files();
        if unnamed.is_empty() {
            return Ok(());
        }
        let contents = self.namespace.contents().await?;
        let unnamed = &unnamed - &objects::files(&contents);
        for object in contents.iter().filter(|it| self.namespace.owns(it)) {
            if unnamed.contains(&(kind(object).into(), name(object).into())) {
                ignore_missing(
                    self.namespace
                        .client
                        .delete(&self.namespace.path_of(object))
                        .await,
                )?;
            }
        }
        Ok(())
    }
}

/// Deletes all versions. The project's inventory has their files.
pub async fn end(namespace: &Namespace, contents: &[Value]) -> anyhow::Result<()> {
    let is_part = |it: &&Value| it["metadata"]["labels"][PART_LABEL].is_string();
    let ledger = contents.iter().filter(|it| key(it) == ("ConfigMap", NAME));
    for object in ledger.chain(contents.iter().filter(is_part)) {
        let deleted = namespace.client.delete(&namespace.path_of(object)).await;
        ignore_missing(deleted).context("deleting the project's versions")?;
    }
    Ok(())
}

async fn delete(namespace: &Namespace, resource: &str, name: &str) -> Result<(), ClientError> {
    let path = namespace.path("api/v1", &format!("{resource}/{name}"));
    ignore_missing(namespace.client.delete(&path).await)
}

fn ignore_missing(deleted: Result<Value, ClientError>) -> Result<(), ClientError> {
    match deleted {
        Err(error) if error.code() != Some(404) => Err(error),
        _ => Ok(()),
    }
}

/// The items of a list lack it.
fn api_version(namespace: &Namespace, object: &Value) -> String {
    let path = namespace.path_of(object);
    let parts = path.split('/').skip(2).take_while(|it| *it != "namespaces");
    parts.collect::<Vec<_>>().join("/")
}

/// The `data` of each part.
fn pack(objects: &[Value]) -> anyhow::Result<Vec<Value>> {
    let mut packed = GzEncoder::new(Vec::new(), Compression::default());
    packed.write_all(&serde_json::to_vec(objects)?)?;
    let data = |part| json!({PART_KEY: BASE64_STANDARD.encode(part)});
    Ok(packed.finish()?.chunks(PART_BYTES_MAX).map(data).collect())
}

fn read_parts(version: &Version, contents: &[Value]) -> anyhow::Result<Vec<Value>> {
    let read = || {
        let mut packed = Vec::new();
        for part in &version.parts {
            let secret = contents.iter().find(|it| key(it) == ("Secret", part));
            let secret = secret.with_context(|| format!("the Secret {part} has been deleted"))?;
            packed.extend(BASE64_STANDARD.decode(text(&secret["data"][PART_KEY]))?);
        }
        if packed.is_empty() {
            return Ok(Vec::new());
        }
        anyhow::Ok(serde_json::from_reader(std::io::BufReader::new(
            GzDecoder::new(&packed[..]),
        ))?)
    };
    read().with_context(|| format!("version {} cannot be read", version.number))
}

#[cfg(test)]
mod tests {
    use kagero_transport::entropy::Entropy;

    use super::*;

    #[test]
    fn a_version_that_outgrows_a_secret_has_several_and_needs_all() {
        let entropy = Entropy::from_system();
        let noise = (0..600).map(|_| BASE64_STANDARD.encode(entropy.bytes::<1023>()));
        let objects = [json!({"noise": noise.collect::<Value>()})];
        let part = |(index, data): (usize, Value)| json!({"kind": "Secret", "metadata": {"name": index.to_string()}, "data": data});
        let secrets = pack(&objects)
            .unwrap()
            .into_iter()
            .enumerate()
            .map(part)
            .collect::<Vec<_>>();
        let version = Version {
            parts: secrets.iter().map(|it| name(it).to_owned()).collect(),
            ..Version::default()
        };
        assert_eq!(secrets.len(), 2);
        assert_eq!(read_parts(&version, &secrets).unwrap(), objects);
        assert!(read_parts(&version, &secrets[..1]).is_err());
    }
}
