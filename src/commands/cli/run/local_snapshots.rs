//! Opens the folders in which a node keeps the cluster's state and its members: on the disk, and the journal's.

use std::fs::{DirBuilder, File, TryLockError};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use kagero_durable::create_folders;
use kagero_interfaces::Env;
use kagero_interfaces::objects::Objects;
use kagero_interfaces::runtime::RuntimeOptions;
use kagero_interfaces::sealed::SealedObjects;
use kagero_interfaces::state_files::{JournalFolder, ReservedFiles};
use kagero_linux::bucket::Bucket;
use kagero_linux::state_files::{DiskFiles, RunJournal, is_in_memory};
use url::Url;

use crate::cli::reset::JOURNAL_FOLDER;

/// The folder's name in the data directory.
pub(in crate::cli) const FOLDER: &str = "state";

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
    let remembered = kagero_epochs::disk::read_remembered(objects).await?;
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

    /// The journal's folder.
    pub(super) fn journal(&self) -> Arc<dyn JournalFolder> {
        Arc::new(RunJournal(self.journal.clone()))
    }

    /// The files to which changes are appended; `None` if the node writes no disk.
    pub(super) fn reserved(&self) -> Option<Rc<dyn ReservedFiles>> {
        Some(Rc::new(DiskFiles(self.on_disk.clone()?)))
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
