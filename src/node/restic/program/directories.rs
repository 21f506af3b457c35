//! [`Directories`]: finds the directories in which nothing has changed since the last scan, so that the snapshot
//! takes each as one entry.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::sync::LazyLock;

use rustic_core::TreeId;
use rustix::fs::FileType;

use crate::walk::Entry;

/// No pod knows its key, so none can make two sums equal.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

#[derive(Default)]
struct Directory {
    /// Of the hashes of all entries below it.
    sum: u64,
    tree: Option<TreeId>,
}

/// The directories of one walk, by the bytes of their paths.
#[derive(Default)]
pub(crate) struct Directories(BTreeMap<Box<OsStr>, Directory>);

impl Directories {
    /// A directory comes before its content.
    pub(crate) fn add(&mut self, entry: &Entry) {
        let hash = HASHER.hash_one(entry);
        for above in entry.path.ancestors().skip(1) {
            if let Some(directory) = self.0.get_mut(above.as_os_str()) {
                directory.sum = directory.sum.wrapping_add(hash);
            }
        }
        if entry.kind() == FileType::Directory {
            self.0
                .insert(entry.path.as_os_str().into(), Directory::default());
        }
    }

    /// Notes what a directory was stored as.
    pub(crate) fn set_tree(&mut self, path: &Path, tree: TreeId) {
        if let Some(directory) = self.0.get_mut(path.as_os_str()) {
            directory.tree = Some(tree);
        }
    }

    pub(crate) fn trees(&self) -> BTreeSet<TreeId> {
        self.0
            .values()
            .filter_map(|directory| directory.tree)
            .collect()
    }

    /// What the directory was stored as, if a `later` walk has found the same below it.
    pub(crate) fn unchanged(&self, path: &Path, later: &Self) -> Option<TreeId> {
        let (stored, later) = (
            self.0.get(path.as_os_str())?,
            later.0.get(path.as_os_str())?,
        );
        stored.tree.filter(|_| stored.sum == later.sum)
    }
}
