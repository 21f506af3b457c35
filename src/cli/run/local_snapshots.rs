//! Opens the folder in which a node keeps copies of the cluster's state, and its members.

use std::fs::{DirBuilder, File, TryLockError};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::rc::Rc;

use anyhow::{Context, anyhow, bail};
use kagero_env::Env;
use kagero_env::objects::Objects;
use kagero_env::sealed::SealedObjects;
use kagero_host::bucket::Bucket;
use url::Url;

/// The folder's name in the data directory.
pub(in crate::cli) const FOLDER: &str = "state";

/// The open folder. No other process can open or reset it meanwhile.
pub(super) struct StateFolder {
    objects: Rc<dyn Objects>,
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
    /// Opens the folder in `data_dir`. If it cannot be made, the node runs without, as with `--local-snapshots false`.
    pub(super) fn open(data_dir: &Path) -> anyhow::Result<Option<Self>> {
        let folder = data_dir.join(FOLDER);
        let path = folder.display();
        let made = std::fs::create_dir_all(data_dir).and_then(|()| {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&folder)
        });
        if let Err(error) = made {
            tracing::error!(
                "cannot make {path}: {error}. This node keeps no copy of the cluster's state until it starts with a \
                 --data-dir that it can write to"
            );
            return Ok(None);
        }
        let Some(lock) = lock(&folder)? else {
            bail!(
                "another kagero process uses {path}; each node needs its own --name or --data-dir"
            );
        };
        Ok(Some(Self {
            objects: Rc::new(open_bucket(&folder)?),
            _lock: lock,
        }))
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
