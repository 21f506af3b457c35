//! Opens the folders in which a node keeps the cluster's state and its members: on the disk, and the journal's.

use std::fs::{DirBuilder, File, TryLockError};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use kagero_cluster::disk_link::SyncWrites;
use kagero_durable::create_folders;
use kagero_env::Env;
use kagero_env::objects::Objects;
use kagero_env::runtime::RuntimeOptions;
use kagero_env::sealed::SealedObjects;
use kagero_host::bucket::Bucket;
use kagero_host::state_files::{DiskFiles, RunJournal, is_in_memory};
use kagero_node::Keeping;
use url::Url;

use crate::cli::reset::JOURNAL_FOLDER;

/// The folder's name in the data directory.
pub(in crate::cli) const FOLDER: &str = "state";

/// Values of `--sync-writes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum SyncChoice {
    /// With fewer than three voters
    Auto,
    /// For machines that may lose their power together
    Always,
    /// A power cut may undo the last minute
    Never,
}

/// The flags about the state that `RunArgs`, a released type, has no field for.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct StateArgs {
    /// When the voters have a change on their disks before the client gets its answer. Leases, Events and status never wait
    /// for a disk. All nodes need the same value
    #[arg(
        long,
        env = "KAGERO_SYNC_WRITES",
        value_name = "WHEN",
        value_enum,
        default_value = "auto"
    )]
    pub(super) sync_writes: SyncChoice,
    /// Another cluster's --snapshots, which is only read: to try its backups. A cluster without a state begins as a new one
    /// with the newest snapshot there, and `kagero backup restore` finds the volumes. Needs that cluster's secret
    #[arg(long, env = "KAGERO_RESTORE_FROM", value_name = "URL", value_parser = super::parse_store_url)]
    pub(super) restore_from: Option<String>,
    /// Back up every claim of local-path to --snapshots this often: 1m to 365d. A claim's annotation kagero.dev/backup
    /// overrides it, also with `never`. All nodes with the secret need the same value
    #[arg(long, env = "KAGERO_BACKUP_VOLUMES", value_name = "TIME", value_parser = check_interval)]
    pub(super) backup_volumes: Option<String>,
    /// Refuse `kagero image push` at this node if all its pushed images would then take more, such as 20Gi
    #[arg(long, env = "KAGERO_IMAGE_QUOTA", value_name = "QUANTITY", value_parser = crate::cli::machine::parse_memory_bytes)]
    pub(super) image_quota: Option<u64>,
    /// The version of Kubernetes that the cluster reports, from 1.33 to 1.37. The API is the same for all. Without it, a new
    /// cluster reports the newest, and an existing one keeps its own. All nodes with the secret need the same value
    #[arg(long, env = "KAGERO_KUBERNETES_VERSION", value_name = "VERSION")]
    pub(super) kubernetes_version: Option<kagero_resource::ReportedVersion>,
}

fn check_interval(text: &str) -> Result<String, String> {
    kagero_records::claim_backups::parse_interval(text).map(|_| text.to_owned())
}

/// The open folder. No other process can open or reset it meanwhile.
pub(super) struct StateFolder {
    objects: Rc<dyn Objects>,
    /// `None` if the node writes no disk. `objects` is then the journal's folder.
    on_disk: Option<PathBuf>,
    journal: PathBuf,
    _lock: File,
}

/// Locks `folder` until the returned file is dropped. `None` if another process has locked it.
pub(in crate::cli) fn lock(folder: &Path) -> anyhow::Result<Option<File>> {
    let context = || folder.display().to_string();
    let file = File::open(folder).with_context(context)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => {
            tracing::warn!(%error, "cannot lock {}; make sure that no other kagero process uses it", context());
            Ok(Some(file))
        }
    }
}

fn open_bucket(folder: &Path) -> anyhow::Result<Bucket> {
    let path = folder.display();
    let url =
        Url::from_file_path(folder).map_err(|()| anyhow!("{path} is not an absolute path"))?;
    Bucket::open(url.as_str()).with_context(|| path.to_string())
}

async fn read_addresses(objects: &dyn Objects) -> anyhow::Result<Vec<String>> {
    let remembered = kagero_keeping::disk::read_remembered(objects).await?;
    Ok(remembered
        .into_iter()
        .flat_map(|remembered| remembered.addresses)
        .collect())
}

/// Like [`StateFolder::remembered_addresses`], but creates and locks nothing, so the node may be running.
pub(in crate::cli) async fn peek_addresses(data_dir: &Path) -> anyhow::Result<Vec<String>> {
    let folder = data_dir.join(FOLDER);
    if !folder.try_exists()? {
        return Ok(Vec::new());
    }
    read_addresses(&open_bucket(&folder)?).await
}

impl StateFolder {
    /// Opens the folders. If that on the disk cannot be made, the node runs without it, as with `--local-snapshots false`.
    /// `None` if the journal alone would write to a disk.
    pub(super) fn open(
        options: &RuntimeOptions,
        keeps_copies: bool,
    ) -> anyhow::Result<Option<Self>> {
        let mut on_disk = keeps_copies.then(|| options.data_dir.join(FOLDER));
        if let Some(folder) = &on_disk
            && let Err(error) = create_folders(&options.data_dir, 0o777)
                .and_then(|()| create_folders(folder, 0o700))
        {
            tracing::error!(
                "cannot make {}: {error}. This node keeps no copy of the cluster's state until it starts with a \
                 --data-dir that it can write to",
                folder.display()
            );
            on_disk = None;
        }
        if !is_in_memory(&options.run_dir) {
            let effect = if on_disk.is_some() {
                "the journal writes to a disk"
            } else {
                "this node keeps no journal"
            };
            tracing::info!(
                "--run-dir {} is on no tmpfs, so {effect}",
                options.run_dir.display()
            );
            if on_disk.is_none() {
                return Ok(None);
            }
        }
        let journal = options.run_dir.join(JOURNAL_FOLDER);
        let made = DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&journal);
        made.with_context(|| format!("--run-dir: cannot make {}", journal.display()))?;
        let folder = on_disk.clone().unwrap_or_else(|| journal.clone());
        let path = folder.display();
        let Some(lock) = lock(&folder)? else {
            bail!(
                "another kagero process uses {path}; each node needs its own --name or --data-dir"
            );
        };
        Ok(Some(Self {
            objects: Rc::new(open_bucket(&folder)?),
            on_disk,
            journal,
            _lock: lock,
        }))
    }

    /// The journal and the reserved files.
    pub(super) fn keeping(&self, args: &StateArgs) -> Keeping {
        Keeping {
            journal: Some(Arc::new(RunJournal(self.journal.clone()))),
            reserved: self
                .on_disk
                .clone()
                .map(|folder| Rc::new(DiskFiles(folder)) as _),
            sync_writes: match args.sync_writes {
                SyncChoice::Auto => SyncWrites::Auto,
                SyncChoice::Always => SyncWrites::Always,
                SyncChoice::Never => SyncWrites::Never,
            },
            ..Keeping::default()
        }
    }

    /// The peer addresses of the members that the node last knew.
    pub(super) async fn remembered_addresses(&self) -> anyhow::Result<Vec<String>> {
        read_addresses(&*self.objects).await
    }

    /// The files, with the copies encrypted by the secret of `env`'s network. A copy from before the node had a secret
    /// can be read, because whoever can write here can also read the secret.
    pub(super) fn sealed(&self, env: &Env) -> Rc<dyn Objects> {
        let (network, entropy) = (env.network.clone(), env.entropy.clone());
        Rc::new(SealedObjects::new(
            self.objects.clone(),
            network,
            entropy,
            true,
        ))
    }
}
