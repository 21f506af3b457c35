//! [`Identity`]: a node's name and its last cluster, which outlast a new host name and a lost data directory.
//!
//! Each node has a [`Record`] in its data directory. The machine's own node also has it in fixed folders. Nodes that
//! share a machine, as those of `kagero dev` do, neither read nor write these.

pub(super) mod record;
#[cfg(test)]
mod tests;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kagero_interfaces::volumes::run_blocking;
use record::{FILE, MachineIds, Record, cluster_text, entries, kept_cluster, remembered};
use tokio::time::sleep;

use super::machine;
use super::real_env::{DATA_DIR, RUN_DIR};
use super::run::Run;
use super::run::local_snapshots::{self, FOLDER};
use super::uninstall::settings::CONFIG_FILE;

/// The second fixed folder, for the installed service. The first may be a disk that is not mounted.
const CONFIG_DIR: &str = "/etc/kagero";
/// The folders that may have the record of the machine's own node.
pub(super) const FIXED_FOLDERS: [&str; 2] = [DATA_DIR, CONFIG_DIR];
/// How often a node that has entered a cluster looks whether its first copy is written.
const COPY_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The machine that a node starts on.
struct Host {
    name: String,
    ids: MachineIds,
    /// The parents of the default data and run directories.
    data_root: PathBuf,
    run_root: PathBuf,
    /// Empty unless the node is the machine's own.
    fixed_folders: Vec<PathBuf>,
}

/// Who a starting node is, and who it was.
pub(super) struct Identity {
    /// Without a cluster.
    pub own: Record,
    /// The record of the cluster that this node, or another in its place, has had.
    earlier: Option<Record>,
    /// The records that cannot be read, each with the reason.
    damaged: Vec<String>,
    /// Where `own` belongs. Empty with `--local-snapshots false`.
    folders: Vec<PathBuf>,
}

fn is_installed(options: &Run) -> bool {
    options.config.as_deref() == Some(Path::new(CONFIG_FILE))
}

fn fixed_folders(options: &Run) -> &'static [&'static str] {
    let follows_host = options.name.is_none() && options.data_dir.is_none();
    if options.machine_id.is_some() {
        &[]
    } else if is_installed(options) {
        &FIXED_FOLDERS
    } else if options.run_dir.is_none() || follows_host {
        &[DATA_DIR]
    } else {
        &[]
    }
}

impl Host {
    /// The record in a data directory. Without an intact one, the state tells as much as it can.
    fn record_in(&self, data_dir: &Path, options: &Run) -> Option<Record> {
        let data_dir = data_dir.to_owned();
        if let Ok(Some(record)) = Record::read(&data_dir) {
            return Some(Record { data_dir, ..record });
        }
        let remembered = remembered(&data_dir)?;
        let address = options.advertise.as_ref().unwrap_or(&options.listen);
        let members = remembered.members.as_ref();
        let member = members.and_then(|members| members.all().find(|it| it.address == *address));
        let is_default = data_dir.parent() == Some(self.data_root.as_path());
        let name = match member {
            Some(member) if !is_default || options.data_dir.is_some() => member.name.clone(),
            _ if is_default => data_dir.file_name()?.to_str()?.to_owned(),
            _ => options.name.as_ref().unwrap_or(&self.name).clone(),
        };
        let run_dir = self.run_root.join(&name);
        // A clone has another address, and no run directory. A node without a replica has not noted its address.
        let was_this_node = member.is_some_and(|member| member.name == name)
            || (members.is_none() && run_dir.exists());
        Some(Record {
            name,
            is_named: !was_this_node,
            machine: MachineIds::default(),
            data_dir,
            run_dir,
            cluster: remembered.cluster.map(cluster_text),
            had_init: remembered.had_init,
        })
    }

    /// The name of a node without `--name`. `found` are the records of the data directories that it might use.
    fn default_name(&self, fixed: &[Record], found: &[Record]) -> anyhow::Result<String> {
        let is_own = |record: &&Record| !record.is_named && record.machine.may_be(&self.ids);
        let has_hosts_name = found.iter().any(|record| record.name == self.name);
        let own: Vec<&Record> = found.iter().filter(is_own).collect();
        let only = own
            .first()
            .copied()
            .filter(|_| own.len() == 1 && !has_hosts_name);
        match fixed.iter().find(is_own).or(only) {
            Some(record) => Ok(record.name.clone()),
            None => machine::node_name(&self.name),
        }
    }
}

impl Identity {
    /// Reads the records. Writes nothing, so the node may be running.
    pub fn of(options: &Run) -> anyhow::Result<Self> {
        let host = Host {
            name: machine::host_name(),
            ids: MachineIds::read(),
            data_root: DATA_DIR.into(),
            run_root: RUN_DIR.into(),
            fixed_folders: fixed_folders(options).iter().map(PathBuf::from).collect(),
        };
        Self::on(&host, options)
    }

    fn on(host: &Host, options: &Run) -> anyhow::Result<Self> {
        let absolute = |path: Option<&PathBuf>| path.map(std::path::absolute).transpose();
        let data_dir = absolute(options.data_dir.as_ref())?;
        let run_dir = absolute(options.run_dir.as_ref())?;
        let record_in = |folder: &PathBuf| host.record_in(folder, options);
        let fixed = host.fixed_folders.iter();
        let fixed: Vec<Record> = fixed.filter_map(|it| Record::read(it).ok()?).collect();
        let mut in_root = Vec::new();
        if !host.fixed_folders.is_empty() || (options.name.is_none() && data_dir.is_none()) {
            in_root.extend(entries(&host.data_root).iter().filter_map(record_in));
        }
        let name = match (&options.name, &data_dir) {
            (Some(name), _) => name.clone(),
            (None, Some(folder)) => host.default_name(&fixed, record_in(folder).as_slice())?,
            (None, None) => host.default_name(&fixed, &in_root)?,
        };
        let own = Record {
            is_named: options.name.is_some(),
            machine: host.ids.clone(),
            data_dir: data_dir.unwrap_or_else(|| host.data_root.join(&name)),
            run_dir: run_dir.unwrap_or_else(|| host.run_root.join(&name)),
            cluster: None,
            had_init: options.init,
            name,
        };
        let mut identity = Self {
            own,
            earlier: None,
            damaged: Vec::new(),
            folders: Vec::new(),
        };
        if !options.local_snapshots {
            let folder = &identity.own.data_dir;
            identity.earlier =
                kept_cluster(folder)
                    .zip(record_in(folder))
                    .map(|(cluster, record)| Record {
                        cluster: Some(cluster),
                        ..record
                    });
            return Ok(identity);
        }
        let own = &identity.own;
        // A further node with a name of its own leaves the machine's record to the first.
        let is_further_node =
            own.is_named && !is_installed(options) && fixed.iter().any(|it| it.name != own.name);
        identity.folders.push(own.data_dir.clone());
        if !is_further_node {
            identity.folders.extend_from_slice(&host.fixed_folders);
        }
        for folder in &identity.folders {
            if let Err(error) = Record::read(folder) {
                let line = format!("{} is damaged ({error})", folder.join(FILE).display());
                identity.damaged.push(line);
            }
        }
        let others = if fixed.is_empty() { in_root } else { fixed };
        let mut records = record_in(&own.data_dir).into_iter().chain(others);
        identity.earlier = records.find_map(|mut record| {
            // The process may have ended between its first copy and its record.
            record.cluster = record.cluster.or_else(|| kept_cluster(&record.data_dir));
            let runs_beside = || {
                record.name != own.name
                    && matches!(
                        local_snapshots::lock(&record.data_dir.join(FOLDER)),
                        Ok(None)
                    )
            };
            (record.cluster.is_some() && !runs_beside()).then_some(record)
        });
        Ok(identity)
    }

    /// What the node says instead of founding an empty cluster; `None` if it may found one.
    pub fn objection(&self) -> Option<String> {
        const NO_COPY: &str = "has no copy of it";
        let Some(earlier) = &self.earlier else {
            return self.damaged.first().map(|damage| {
                format!(
                    "{damage}, so node {} cannot tell whether it has had a cluster. Bring back its data directory; to \
                     begin with an empty cluster, delete that file and restart the node",
                    self.own.name
                )
            });
        };
        if self.own.had_init && !earlier.had_init {
            return None;
        }
        let (name, cluster) = (&earlier.name, earlier.cluster.as_ref()?);
        let (folder, state) = (earlier.data_dir.display(), self.own.data_dir.join(FOLDER));
        let (fault, remedy) = if self.folders.is_empty() {
            (
                "is ignored because of `local-snapshots: false`",
                "Remove that setting".to_owned(),
            )
        } else if earlier.data_dir == self.own.data_dir {
            (NO_COPY, "Mount or bring back that folder".to_owned())
        } else {
            (
                NO_COPY,
                format!("Set `name: {name}` and `data-dir: {folder}`"),
            )
        };
        Some(format!(
            "node {name} was in cluster {cluster}, but {} {fault}. {remedy} and restart the node, or start \
             another member. To begin with an empty cluster, stop the node and run `kagero reset --data-dir {folder}`",
            state.display()
        ))
    }

    /// Whether the data directory has a cluster.
    pub fn has_state(&self) -> bool {
        kept_cluster(&self.own.data_dir).is_some()
    }

    /// Whether the node was last in its cluster on a machine with another UUID in its firmware.
    pub fn has_other_firmware(&self) -> bool {
        let earlier = self.earlier.as_ref();
        earlier.is_some_and(|earlier| !earlier.machine.may_have_firmware_of(&self.own.machine))
    }

    /// The objection, if the data directory indeed lacks the cluster.
    pub fn loss(&self) -> Option<String> {
        self.objection()
            .filter(|_| kept_cluster(&self.own.data_dir).is_none())
    }

    /// Records the name at the first start. An earlier record stays until the node is in a cluster again.
    pub async fn record_start(&self) {
        for damage in &self.damaged {
            tracing::warn!("{damage}; it is written again once this node is in a cluster");
        }
        let (name, host) = (&self.own.name, machine::host_name());
        if !self.own.is_named && *name != host {
            tracing::info!("the host is called {host}; the node keeps its name {name}");
        }
        match &self.earlier {
            Some(Record { name: former, .. }) if former != name => tracing::warn!(
                "this machine was node {former}. As {name} it is another Node, which cannot use the volumes of {former}"
            ),
            None if self.damaged.is_empty() => self.write(None).await,
            _ => {}
        }
    }

    /// Records the cluster that the node has entered. It waits for the first copy, so that a crash during the very first
    /// start needs no operator.
    pub async fn record_cluster(
        self,
        cluster: impl Future<Output = Option<u64>>,
        keeps_copies: bool,
    ) {
        if self.folders.is_empty() {
            return;
        }
        let Some(cluster) = cluster.await.map(cluster_text) else {
            return;
        };
        while keeps_copies && kept_cluster(&self.own.data_dir).as_ref() != Some(&cluster) {
            sleep(COPY_POLL_INTERVAL).await;
        }
        self.write(Some(cluster)).await;
    }

    /// A failure does not stop the node: a full disk must not keep a cluster down.
    async fn write(&self, cluster: Option<String>) {
        for folder in &self.folders {
            let (mut record, target) = (self.own.clone(), folder.clone());
            record.cluster.clone_from(&cluster);
            let Err(error) = run_blocking(move || record.write(&target)).await else {
                continue;
            };
            // A confined service may not write beside its configuration.
            let is_expected = folder == Path::new(CONFIG_DIR)
                && matches!(
                    error.kind(),
                    ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied
                );
            if !is_expected {
                tracing::warn!(
                    "cannot record this node's name and cluster in {}: {error}. Fix that, and restart the node",
                    folder.display()
                );
            }
        }
    }
}
