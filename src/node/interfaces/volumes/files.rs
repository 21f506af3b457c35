//! Writes the files of ConfigMaps, Secrets, tokens and the downward API, so that all files of a volume change at once.
//!
//! The layout is the kubelet's, because programs that reload their configuration watch for it:
//!
//! ```text
//! ..2027_01_31_12_00_00.4711/app.conf    a generation: all files
//! ..data -> ..2027_01_31_12_00_00.4711   replaced by a rename at each change
//! app.conf -> ..data/app.conf            a link for each name at the top
//! ```
//!
//! A name at the top that is no link is *plain*: a copy whose files are replaced one by one. A name becomes plain at the
//! first change after a container has mounted something on it or from it, because removing its generation would end or
//! empty that mount. A volume that an older release has made stays as it is: all names are plain, and it has no `..data`.
#![expect(clippy::disallowed_methods, reason = "these files are in memory")]

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown, lchown, symlink};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kagero_agent::File;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::{VOLUME_MODE, make_dir, make_dir_with_group, mount_points, set_group};
use crate::trees;

/// The link to the current generation.
const DATA: &str = "..data";
/// A generation that is being written.
const NEW_GENERATION: &str = "..new";
/// A link or a plain file that is about to replace another. The name is the kubelet's, which watchers may expect.
const TEMPORARY: &str = "..data_tmp";
/// Mode bits that are added to directories if the volume has a group (the pod's `fsGroup`).
const GROUP_READ_DIR_BITS: u32 = 0o2550;
/// Mode bits that are added to files if the volume has a group.
const GROUP_READ_FILE_BITS: u32 = 0o440;
/// Mode bits that are added to a file that this process may not give to its owner.
const ALL_READ_BITS: u32 = 0o444;

/// Files by their path in the volume.
type Files<'a> = BTreeMap<&'a Path, &'a File>;

/// Makes `files` the content of the volume at `root`. Of two files with the same path, the later one counts.
pub(super) fn replace(root: &Path, files: &[File], group: Option<u32>) -> io::Result<()> {
    let files: Files<'_> = files.iter().map(|f| (Path::new(&f.path), f)).collect();
    if !root.exists() {
        make_dir(&mounted_names_dir(root), VOLUME_MODE)?;
    }
    make_dir_with_group(root, VOLUME_MODE, GROUP_READ_DIR_BITS, group)?;
    // An earlier process may have ended in the middle of a change.
    remove(&root.join(TEMPORARY))?;
    if !has_generations(root) {
        return replace_plain(root, files_below(root)?, &files, group);
    }
    remove(&root.join(NEW_GENERATION))?;
    if !has_files(&root.join(DATA), &files) {
        let generation = write_generation(root, &files, group)?;
        make_mounted_names_plain(root)?;
        make_link(Path::new(&generation), &root.join(TEMPORARY), group)?;
        fs::rename(root.join(TEMPORARY), root.join(DATA))?;
    }
    publish(root, &files, group)
}

/// The directory whose files the next change of the volume at `root` frees.
pub(super) fn current_dir(root: &Path) -> PathBuf {
    let generation = fs::read_link(root.join(DATA));
    generation.map_or_else(|_| root.to_owned(), |name| root.join(name))
}

/// Whether the volume at `root` was made by [`replace`]. No container can write to such a volume.
pub(super) fn has_generations(root: &Path) -> bool {
    mounted_names_dir(root).is_dir()
}

/// Records that a container mounts something on `path`, or mounts the directory `path`, in the volume at `root`.
pub(super) fn note_mount(root: &Path, path: &Path) -> io::Result<()> {
    match top_name(path).filter(|_| has_generations(root)) {
        Some(name) => fs::write(mounted_names_dir(root).join(name), ""),
        None => Ok(()),
    }
}

/// Has an empty file for each name that [`note_mount`] was called for. Containers cannot reach it.
fn mounted_names_dir(root: &Path) -> PathBuf {
    let name = root.file_name().unwrap_or_default().to_string_lossy();
    root.with_file_name(format!("../{name}.mounted"))
}

fn top_name(path: &Path) -> Option<&OsStr> {
    path.iter().find(|name| *name != ".")
}

/// Whether a generation has exactly these files. Their modes and owners cannot change while a pod exists.
fn has_files(generation: &Path, files: &Files<'_>) -> bool {
    let has_content = |(path, file): (&&Path, &&File)| {
        fs::read(generation.join(path)).is_ok_and(|content| content == file.content)
    };
    files_below(generation).is_ok_and(|found| found.len() == files.len())
        && files.iter().all(has_content)
}

/// Everything below `dir` that is no directory.
fn files_below(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            found.extend(files_below(&entry.path())?);
        } else {
            found.push(entry.path());
        }
    }
    Ok(found)
}

/// Writes a new generation, and returns its name.
fn write_generation(root: &Path, files: &Files<'_>, group: Option<u32>) -> io::Result<String> {
    let dir = root.join(NEW_GENERATION);
    make_dir_with_group(&dir, VOLUME_MODE, GROUP_READ_DIR_BITS, group)?;
    let written = files.iter().try_for_each(|(path, file)| {
        make_parents(&dir, path, group)?;
        write_file(&dir.join(path), file, group)
    });
    if let Err(error) = written {
        // If the file system is full, these files would take space from other pods.
        remove(&dir)?;
        return Err(error);
    }
    let metadata = fs::metadata(&dir)?;
    let time = Timestamp::from_second(metadata.mtime()).unwrap_or_default();
    // The inode's number tells two generations of the same second apart.
    let name = format!(
        "..{}.{}",
        time.strftime("%Y_%m_%d_%H_%M_%S"),
        metadata.ino()
    );
    fs::rename(dir, root.join(&name))?;
    Ok(name)
}

fn is_generation(name: &OsStr) -> bool {
    matches!(name.as_encoded_bytes(), [b'.', b'.', b'0'..=b'9', ..])
}

/// Moves each name that has mounts out of the current generation, in place of its link. The mounts move with it.
fn make_mounted_names_plain(root: &Path) -> io::Result<()> {
    for entry in fs::read_dir(mounted_names_dir(root))? {
        let name = entry?.file_name();
        let (link, target) = (root.join(&name), root.join(DATA).join(&name));
        if link.is_symlink() && target.exists() {
            renameat_with(CWD, &target, CWD, &link, RenameFlags::EXCHANGE)?;
        }
    }
    Ok(())
}

/// Shows the current generation at the top of the volume, and removes what is outdated.
fn publish(root: &Path, files: &Files<'_>, group: Option<u32>) -> io::Result<()> {
    let names: BTreeSet<&OsStr> = files.keys().filter_map(|path| top_name(path)).collect();
    let current = fs::read_link(root.join(DATA))?;
    let (mut present, mut plain) = (BTreeSet::new(), BTreeSet::new());
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == DATA || name == current.as_os_str() {
            continue;
        }
        let (is_link, is_wanted) = (entry.file_type()?.is_symlink(), names.contains(&*name));
        if !is_wanted && (is_link || is_generation(&name)) {
            remove(&entry.path())?;
        } else if is_link {
            present.insert(name);
        } else {
            plain.insert(name);
        }
    }
    for name in names {
        if !present.contains(name) && !plain.contains(name) {
            make_link(&Path::new(DATA).join(name), &root.join(name), group)?;
        }
    }
    if plain.is_empty() {
        return Ok(());
    }
    let mut old_paths = Vec::new();
    for path in plain.iter().map(|name| root.join(name)) {
        old_paths.extend(if path.is_dir() {
            files_below(&path)?
        } else {
            vec![path]
        });
    }
    let mut files = files.clone();
    files.retain(|path, _| top_name(path).is_some_and(|name| plain.contains(name)));
    replace_plain(root, old_paths, &files, group)
}

/// Replaces the plain files `old_paths` with `files`. A mount point is overwritten or emptied instead, because the
/// kernel detaches a container's mount when the host removes or replaces its mount point.
fn replace_plain(
    root: &Path,
    old_paths: Vec<PathBuf>,
    files: &Files<'_>,
    group: Option<u32>,
) -> io::Result<()> {
    let mount_points = mount_points::listed_files(root)?;
    for path in old_paths {
        let is_wanted = |relative: &Path| files.contains_key(relative);
        if path.strip_prefix(root).is_ok_and(is_wanted) {
            continue;
        }
        if mount_points.contains(&path) {
            overwrite(&path, b"")?;
        } else {
            fs::remove_file(path)?;
        }
    }
    for (relative, file) in files {
        let (path, temporary) = (root.join(relative), root.join(TEMPORARY));
        // A directory here was made for a mount, which covers the file. The file is still in `..data`.
        if path.is_dir() || fs::read(&path).is_ok_and(|content| content == file.content) {
            continue;
        }
        if mount_points.contains(&path) && path.exists() {
            overwrite(&path, &file.content)?;
        } else {
            make_parents(root, relative, group)?;
            write_file(&temporary, file, group)?;
            if let Ok(old) = fs::metadata(&path) {
                // A running program keeps its access, even if an older release chose the mode.
                fs::set_permissions(&temporary, old.permissions())?;
            }
            fs::rename(temporary, path)?;
        }
    }
    Ok(())
}

/// Changes a file's content, and keeps its inode.
fn overwrite(path: &Path, content: &[u8]) -> io::Result<()> {
    let permissions = fs::metadata(path)?.permissions();
    // A node without root cannot otherwise change a file with mode 0400.
    fs::set_permissions(path, fs::Permissions::from_mode(permissions.mode() | 0o200))?;
    fs::write(path, content)?;
    fs::set_permissions(path, permissions)
}

fn make_parents(root: &Path, path: &Path, group: Option<u32>) -> io::Result<()> {
    let mut dir = root.to_path_buf();
    for name in path.parent().into_iter().flatten() {
        dir.push(name);
        make_dir_with_group(&dir, VOLUME_MODE, GROUP_READ_DIR_BITS, group)?;
    }
    Ok(())
}

fn write_file(path: &Path, file: &File, group: Option<u32>) -> io::Result<()> {
    let mut options = fs::OpenOptions::new();
    let options = options.write(true).create_new(true).mode(0o600);
    let mut out = options.open(path)?;
    out.write_all(&file.content)?;
    let mut mode = file.mode;
    if let Some(group) = group {
        set_group(path, group)?;
        mode |= GROUP_READ_FILE_BITS;
    }
    if file.owner.is_some() {
        match fchown(&out, file.owner, None) {
            // A node without root. The directories above the volume still keep other users out.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => mode |= ALL_READ_BITS,
            changed => changed?,
        }
    }
    out.set_permissions(fs::Permissions::from_mode(mode))
}

fn make_link(target: &Path, link: &Path, group: Option<u32>) -> io::Result<()> {
    symlink(target, link)?;
    group.map_or(Ok(()), |group| lchown(link, None, Some(group)))
}

/// Removes a file, a link or a directory, if it exists.
fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_dir() => trees::remove(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}
