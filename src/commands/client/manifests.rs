//! Reads what `--manifests` names. `kagero_leader::manifests` applies it.

pub mod diff;
mod files;
mod location;
mod once;
mod sources;
#[cfg(test)]
mod tests;
mod token;

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;

use anyhow::Context;
use kagero_apply::manifests::source::Source;
use url::Url;

pub use self::files::read_folder;
pub use self::location::{Location, without_secrets};
pub use self::once::read;
use self::token::Token;
use crate::secret_source::SecretSource;

/// The maximum total size of all files. The limit is low because each object becomes an entry of the Raft log.
const TOTAL_BYTES_MAX: u64 = 16 << 20;

/// A folder to follow. It must exist, but its files are read later.
pub fn folder_source(path: PathBuf) -> anyhow::Result<Rc<dyn Source>> {
    std::fs::read_dir(&path).with_context(|| format!("--manifests file://{}", path.display()))?;
    Ok(Rc::new(sources::Folder {
        path,
        settled: RefCell::default(),
    }))
}

/// An archive to follow. Its server is not asked yet.
pub fn archive_source(url: Url, token: Option<&SecretSource>) -> anyhow::Result<Rc<dyn Source>> {
    let token = token
        .map(Token::open)
        .transpose()
        .map_err(anyhow::Error::msg)?;
    Ok(Rc::new(sources::Forge {
        url,
        token,
        cached: RefCell::default(),
    }))
}
