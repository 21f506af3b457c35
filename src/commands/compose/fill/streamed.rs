//! The pod's half of a transfer: `kagero compose-files STEP PATH`.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use rustix::fs::syncfs;
use serde_json::json;
use tar::Archive;

use super::{PARTIAL, RECORD, remove};
use crate::init_words::{COMPARE, FILLED_AT, IDENTIFY, OVERWRITE, RECEIVE, SENT};
use crate::translate::tree::ROOT;

const BUFFER_BYTES: usize = 256 << 10;

pub fn run(arguments: &[OsString]) -> anyhow::Result<()> {
    let [step, path] = arguments else {
        bail!("a step has one path, not {arguments:?}")
    };
    let path = Path::new(path);
    match step.to_str() {
        Some(IDENTIFY) => {
            let file = path.metadata()?;
            println!("{} {}", file.dev(), file.ino());
        }
        Some(FILLED_AT) => {
            if let Some(second) = filled_at(path)? {
                println!("{second}");
            }
        }
        Some(RECEIVE) => receive(path, io::stdin())?,
        Some(OVERWRITE) => {
            unpack(io::stdin(), path)?;
            syncfs(File::open(path)?)?;
        }
        Some(COMPARE) => {
            for line in io::stdin().lock().lines() {
                let (name, size, second): (String, u64, i64) = serde_json::from_str(&line?)?;
                let file = path.join(&name).symlink_metadata();
                if !file.is_ok_and(|file| (file.len(), file.mtime()) == (size, second)) {
                    println!("{}", json!(name));
                }
            }
        }
        _ => bail!("this node's version lacks the step {}", step.display()),
    }
    Ok(())
}

/// `None` if the volume has no files, and 0 if only a service has written some.
pub(super) fn filled_at(volume: &Path) -> anyhow::Result<Option<i64>> {
    let files = volume.join(ROOT);
    let is_empty = match files.symlink_metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => true,
        Ok(file) if file.is_dir() => fs::read_dir(&files)?.next().is_none(),
        file => file?.len() == 0,
    };
    let second = if volume.join(SENT).try_exists()? {
        fs::read_to_string(volume.join(SENT))?.parse()?
    } else if is_empty {
        return Ok(None);
    } else {
        let record = volume.join(RECORD).metadata();
        record.map_or(0, |record| record.mtime())
    };
    // Files that a service has deleted are not sent again.
    Ok(files.symlink_metadata().is_ok().then_some(second))
}

fn unpack(archive: impl Read, folder: &Path) -> anyhow::Result<()> {
    let mut archive = Archive::new(BufReader::with_capacity(BUFFER_BYTES, archive));
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(true);
    archive.unpack(folder).context("unpacking")
}

pub(super) fn receive(volume: &Path, archive: impl Read) -> anyhow::Result<()> {
    let lock = File::open(volume)?;
    lock.lock()?;
    let (partial, files) = (volume.join(PARTIAL), volume.join(ROOT));
    remove(&partial)?;
    let received = unpack(archive, &partial).and_then(|()| {
        let mark = fs::read_to_string(partial.join(SENT));
        ensure!(
            mark.is_ok_and(|it| !it.is_empty()),
            "the transfer has ended early"
        );
        syncfs(&lock)?;
        ensure!(
            filled_at(volume)?.is_none(),
            "a service has begun to write to the volume"
        );
        match files.symlink_metadata() {
            Ok(file) if file.is_dir() => fs::remove_dir(&files)?,
            _ => remove(&files)?,
        }
        // Without the files, the mark counts for nothing.
        kagero_durable::rename(&partial.join(SENT), &volume.join(SENT))?;
        Ok(kagero_durable::rename(&partial.join(ROOT), &files)?)
    });
    remove(&partial)?;
    received
}
