//! Writes files so that they survive a power cut. All functions block on the disk.
//!
//! A file system stores a file's content and its name separately, and in any order: ext4 has the name within 5 s, and
//! the content after about 30 s. So a lasting file takes four steps: write a draft, sync it, rename it, sync its folder.
//! Clippy forbids `fs::rename` elsewhere, so that each file which need not last says why.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// How the names of drafts begin. A crash may leave one beside its file, so whoever lists a folder must skip them.
pub const DRAFT_PREFIX: &str = ".kagero-draft-";
/// The mode of new parent folders, before the umask.
const PARENTS_MODE: u32 = 0o777;

/// Creates or replaces a file, and creates its missing folders. Readers, and a machine that lost its power meanwhile,
/// find the whole old content or the whole new one. The file never has more permissions than `mode`, less the umask.
pub fn write(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    write_with(path, mode, |file| file.write_all(content))
}

/// Like [`write()`], for content that `fill` writes piece by piece. If it fails, the old file stays.
pub fn write_with(
    path: &Path,
    mode: u32,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let folder = folder_of(path);
    create_folders(folder, PARENTS_MODE)?;
    let (draft, mut file) = create_draft(folder, mode)?;
    let result = fill(&mut file)
        .and_then(|()| file.sync_all())
        .and_then(|()| rename_unsynced(&draft, path));
    if result.is_err() {
        // The error of the write says more than one of the removal would.
        let _ = fs::remove_file(draft);
    }
    result.and_then(|()| sync_folder(folder))
}

/// Like [`write_with`] without a draft, in a folder that exists. A power cut or a failure meanwhile may leave any part of the
/// content, so the reader must know what that means. In return, ext4 needs one transaction for all that `fill` does.
pub fn write_in_place(
    path: &Path,
    mode: u32,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let mut options = File::options();
    options.write(true).create(true).truncate(true).mode(mode);
    let mut file = options.open(path)?;
    fill(&mut file)?;
    file.sync_all()?;
    sync_folder(folder_of(path))
}

/// Renames a file or a folder for good. The caller must have synced its content.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    rename_unsynced(from, to)?;
    sync_folder(folder_of(to))?;
    if folder_of(from) != folder_of(to) {
        sync_folder(folder_of(from))?;
    }
    Ok(())
}

/// Makes the names in a folder last: those that were added, and the absence of those that were removed.
pub fn sync_folder(path: &Path) -> io::Result<()> {
    let result = File::open(path)?.sync_all();
    result.or_else(|error| match error.kind() {
        // Some file systems of servers have no such call, and store each name before they answer.
        ErrorKind::InvalidInput | ErrorKind::Unsupported => Ok(()),
        _ => Err(error),
    })
}

/// Creates a folder and its missing parents for good, with `mode` less the umask. Syncs nothing if the folder exists.
pub fn create_folders(path: &Path, mode: u32) -> io::Result<()> {
    let is_missing = |folder: &&Path| !folder.as_os_str().is_empty() && !folder.is_dir();
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    DirBuilder::new().recursive(true).mode(mode).create(path)?;
    missing.into_iter().map(folder_of).try_for_each(sync_folder)
}

#[expect(clippy::disallowed_methods, reason = "both callers sync the folder")]
fn rename_unsynced(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)
}

/// Creates a file under a name that no other writer has.
fn create_draft(folder: &Path, mode: u32) -> io::Result<(PathBuf, File)> {
    let mut options = File::options();
    options.write(true).create_new(true).mode(mode);
    let mut number = 0_u64;
    loop {
        let path = folder.join(format!("{DRAFT_PREFIX}{number}"));
        match options.open(&path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => number += 1,
            file => return Ok((path, file?)),
        }
    }
}

fn folder_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|path| !path.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn a_file_is_replaced_whole_or_not_at_all() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("new/folders/key");
        write(&path, b"the first", 0o644).unwrap();
        write(&path, b"second", 0o600).unwrap();
        let result = write_with(&path, 0o644, |file| {
            file.write_all(b"thi")?;
            Err(ErrorKind::StorageFull.into())
        });
        assert_eq!(result.unwrap_err().kind(), ErrorKind::StorageFull);
        assert_eq!(fs::read(&path).unwrap(), b"second");
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(folder_of(&path)).unwrap().count(), 1);
    }

    #[test]
    fn two_writers_do_not_share_a_draft() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("file");
        let slow_writer = |file: &mut File| {
            file.write_all(b"sl")?;
            write(&path, b"a quick one", 0o600)?;
            file.write_all(b"ow")
        };
        write_with(&path, 0o600, slow_writer).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"slow");
    }

    #[test]
    fn a_bare_name_is_in_the_current_folder() {
        assert_eq!(folder_of(Path::new("file")), Path::new("."));
    }
}
