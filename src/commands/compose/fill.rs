//! The init container that fills a service's volumes: from its image, as Docker does, or with the user's files.
//!
//! Each step can be interrupted and run again, and none overwrites what a service has written.

pub mod streamed;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::Path;

use anyhow::{Context, bail};
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2, syncfs};
use rustix::io::Errno;

use crate::init_words::{FROM_ARCHIVE, FROM_IMAGE, SENT};
use crate::translate::tree::{self, Content, Entry, Tree, digest};

/// In a volume: what is still being written.
const PARTIAL: &str = ".kagero-partial";
/// In a volume: a whole copy of the image's folder, whose entries are being moved up.
const WHOLE: &str = ".kagero-whole";
/// In a volume, beside the files: the [`Record`].
const RECORD: &str = "copied.json";
/// The fingerprint of every folder.
const FOLDER: u64 = 0;

/// The digest and the mode of each path, as it was copied last.
type Record = BTreeMap<String, (u64, u32)>;

/// Runs the steps `image ROOT PATH VOLUME` and `archive FOLDER FILE VOLUME`.
pub fn run(arguments: &[OsString]) -> anyhow::Result<()> {
    for step in arguments.chunks(4) {
        let [kind, from, path, volume] = step else {
            bail!("a step has four arguments, not {step:?}")
        };
        let [from, path, volume] = [from, path, volume].map(Path::new);
        let fill = || {
            // Services that share the volume may start together.
            let lock = File::open(volume)?;
            lock.lock()?;
            remove(&volume.join(PARTIAL))?;
            match kind.to_str() {
                Some(FROM_IMAGE) => from_image(from, path, volume),
                Some(FROM_ARCHIVE) => update(
                    &tree::unpack(&fs::read(from.join(path))?)?,
                    &volume.canonicalize()?,
                ),
                _ => Err(io::Error::other(
                    "this node's version lacks the step; upgrade it",
                )),
            }
        };
        fill().with_context(|| {
            format!(
                "filling a volume from {} of the {}",
                path.display(),
                kind.display()
            )
        })?;
    }
    Ok(())
}

/// Gives an empty volume the content, the owner and the mode of the image's folder, if there is one.
fn from_image(image: &Path, path: &Path, volume: &Path) -> io::Result<()> {
    let whole = volume.join(WHOLE);
    if !whole.try_exists()? {
        for entry in fs::read_dir(volume)? {
            if entry?.file_name() != "lost+found" {
                return Ok(());
            }
        }
        let root = File::open(image)?.into();
        match openat2(
            &root,
            path,
            OFlags::PATH | OFlags::DIRECTORY,
            Mode::empty(),
            ResolveFlags::IN_ROOT,
        ) {
            Err(Errno::NOENT) => return Ok(()),
            // `AGAIN` means that a rename elsewhere disturbed the lookup, which the copy repeats.
            Ok(_) | Err(Errno::AGAIN) => {
                kagero_containers::copy_from_image(&root, path, &volume.join(PARTIAL))?;
            }
            Err(error) => return Err(error.into()),
        }
        syncfs(File::open(volume)?)?;
        kagero_durable::rename(&volume.join(PARTIAL), &whole)?;
    }
    let folder = whole.metadata()?;
    lchown(volume, Some(folder.uid()), Some(folder.gid()))?;
    fs::set_permissions(volume, folder.permissions())?;
    for entry in fs::read_dir(&whole)? {
        let entry = entry?;
        #[expect(clippy::disallowed_methods, reason = "the next run moves the rest")]
        fs::rename(entry.path(), volume.join(entry.file_name()))?;
    }
    fs::remove_dir(whole)
}

/// Repeats in the volume what the user has changed since the last copy, except where a service has changed it too.
/// Deletes nothing: another checkout may lack files of which the volume has the only copy.
fn update(tree: &Tree, volume: &Path) -> io::Result<()> {
    let mut record: Record = match fs::read(volume.join(RECORD)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Record::new(),
        read => serde_json::from_slice(&read?)?,
    };
    let before = record.clone();
    // What is left of a folder that has moved in may be a part of its old data.
    let has_moved_in = volume.join(SENT).try_exists()? && volume.join(tree::ROOT).try_exists()?;
    for name in before.keys().filter(|name| !tree.contains_key(*name)) {
        if volume.join(name).symlink_metadata().is_ok() {
            println!(
                "{name} stays, though your folder lacks it; delete it in the pod if it should go"
            );
        }
    }
    for (name, entry) in tree {
        let (path, new, old) = (
            volume.join(name),
            (fingerprint(&entry.content), entry.mode),
            before.get(name),
        );
        if old == Some(&new) {
            continue;
        }
        let replaceable = old.filter(|old| old.0 != FOLDER && new.0 != FOLDER);
        let is_ours = |found| found == new.0 || replaceable.is_some_and(|old| old.0 == found);
        if has_moved_in {
            if found(&path)? != Some(new.0) {
                println!(
                    "{name} is not sent, because its folder has moved in; `kagero compose cp` sends it"
                );
            }
        } else if has_real_parent(&path) && found(&path)?.is_none_or(is_ours) {
            write(entry, &path, &volume.join(PARTIAL), old.is_some())?;
            record.insert(name.clone(), new);
        } else {
            println!(
                "{name} is not updated, because a service has changed it or its type differs; `kagero compose cp` replaces it"
            );
        }
    }
    if record != before {
        fs::write(volume.join(PARTIAL), serde_json::to_vec(&record)?)?;
        // What the record lists is never copied again, so it must be on the disk first.
        syncfs(File::open(volume)?)?;
        kagero_durable::rename(&volume.join(PARTIAL), &volume.join(RECORD))?;
    }
    Ok(())
}

/// What exists keeps its owner, since many services take their folder over.
#[expect(
    clippy::disallowed_methods,
    reason = "`update` syncs all names at once"
)]
fn write(entry: &Entry, path: &Path, partial: &Path, was_copied: bool) -> io::Result<()> {
    let existing = path.symlink_metadata().ok();
    let is_folder = existing.as_ref().is_some_and(fs::Metadata::is_dir);
    let mode = Permissions::from_mode(entry.mode);
    match &entry.content {
        Content::Folder if is_folder && was_copied => return fs::set_permissions(path, mode),
        Content::Folder if is_folder => return Ok(()),
        Content::Folder => fs::create_dir(partial)?,
        Content::File(bytes) => {
            fs::write(partial, bytes)?;
            // A file that a power cut has truncated would pass for a service's change.
            File::open(partial)?.sync_all()?;
        }
        Content::Link(target) => symlink(target, partial)?,
    }
    let (uid, gid) = existing.map_or((entry.uid, entry.gid), |file| (file.uid(), file.gid()));
    lchown(partial, Some(uid), Some(gid))?;
    if !partial.is_symlink() {
        fs::set_permissions(partial, mode)?;
    }
    fs::rename(partial, path)
}

/// False if a service has removed a folder above `path`, or has put a link in its place.
fn has_real_parent(path: &Path) -> bool {
    path.parent().is_some_and(|parent| {
        parent.is_dir() && parent.canonicalize().is_ok_and(|real| real == parent)
    })
}

fn fingerprint(content: &Content) -> u64 {
    match content {
        Content::Folder => FOLDER,
        Content::File(bytes) => digest(bytes),
        Content::Link(target) => !digest(target.as_os_str().as_bytes()),
    }
}

/// The fingerprint of what is at `path`.
fn found(path: &Path) -> io::Result<Option<u64>> {
    let content = match path.symlink_metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
        Ok(file) if file.is_dir() => Content::Folder,
        Ok(file) if file.is_symlink() => Content::Link(fs::read_link(path)?),
        Ok(file) if file.is_file() && file.len() <= tree::TREE_BYTES_MAX => {
            Content::File(fs::read(path)?)
        }
        // No copy can have made this.
        Ok(_) => return Ok(Some(u64::MAX)),
    };
    Ok(Some(fingerprint(&content)))
}

fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Ok(file) if file.is_dir() => fs::remove_dir_all(path),
        _ => fs::remove_file(path),
    }
}
