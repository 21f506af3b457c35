//! Tells that a folder has not changed, by the rule of `live.rs`: times count only for a file that has settled.

use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

use crate::live::{await_writes, boot_id, has_settled, has_true_times, now, write_back};
use crate::walk::{Walk, unreadable};
use crate::wire::Result;

const UNKNOWN: u64 = 0;
/// With more files, it costs less to write back their whole file system.
const SINGLE_FILES_MAX: usize = 100;

/// A hash of the names and the metadata of everything in a folder, or 0 if a later change might leave those as they are.
pub fn stamp(folder: &Path) -> Result<u64> {
    let (start, mut hasher, mut files) = (now(), DefaultHasher::new(), Vec::new());
    if !has_true_times(folder)? {
        return Ok(UNKNOWN);
    }
    boot_id()?.hash(&mut hasher);
    for found in Walk::new(folder)? {
        let (entry, handle) = found?;
        if !has_settled(&entry, start) {
            return Ok(UNKNOWN);
        }
        entry.hash(&mut hasher);
        if entry.size > 0 {
            let file = handle.open().and_then(await_writes);
            let file = file.map_err(|error| unreadable(&entry.path, &error))?;
            if files.len() <= SINGLE_FILES_MAX {
                files.push(file);
            }
        }
    }
    if files.len() > SINGLE_FILES_MAX {
        rustix::fs::syncfs(File::open(folder)?).map_err(std::io::Error::from)?;
    } else {
        for file in files {
            write_back(file)?;
        }
    }
    Ok(hasher.finish().max(UNKNOWN + 1))
}
