//! Builds correction layers. An image layer needs one if its tar archive has files in a directory, but no entry for the
//! directory itself. Such a directory is called implicit.
//!
//! For example, an archive may contain `tmp/x` without `tmp`. Or it may contain `lib/x`, while a lower layer has `lib`
//! as a link to `usr/lib`. Each layer is unpacked separately, because images share layers. Unpacking therefore creates
//! new directories `tmp` and `lib`, which hide those of the lower layers: `/tmp` would lose its mode, and `/lib` would
//! lose its libraries. A correction is an extra layer that restores the mode and the link. It is mounted directly above
//! the faulty layer. Most images need no correction.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown, symlink};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{XattrFlags, getxattr, setxattr};
use rustix::io::Errno;

use crate::layer::{DEPTH_MAX, OPAQUE_ATTRIBUTE};

/// The maximum number of symbolic links followed in one path, as in the kernel.
const LINKS_MAX: usize = 40;

/// The fixes that one layer needs on top of a given stack of lower layers.
pub(crate) struct Correction<'a> {
    /// The lower layers, the lowest first.
    lower_layers: &'a [PathBuf],
    layer: PathBuf,
    implicit_dirs: &'a BTreeSet<PathBuf>,
    /// The implicit directories that need a fix, each with the lower file that it hides. That file is either a link,
    /// or a directory with another owner or mode.
    mismatches: Vec<(PathBuf, FileInfo)>,
}

/// The file or directory that a stack of layers has at a path.
struct FileInfo {
    /// Its path on the disk.
    disk_path: PathBuf,
    metadata: Metadata,
}

impl<'a> Correction<'a> {
    /// Returns `None` if the layer needs no correction.
    pub fn find(
        lower_layers: &'a [PathBuf],
        layer: PathBuf,
        implicit_dirs: &'a BTreeSet<PathBuf>,
    ) -> io::Result<Option<Self>> {
        let mut mismatches: Vec<(PathBuf, FileInfo)> = Vec::new();
        for path in implicit_dirs {
            let is_ancestor_link = |(parent_path, lower_file): &(PathBuf, FileInfo)| {
                lower_file.metadata.is_symlink() && path.starts_with(parent_path)
            };
            if mismatches.iter().any(is_ancestor_link) {
                continue;
            }
            let Some(lower_file) = look_up(lower_layers, path)? else {
                continue;
            };
            // A later entry of the archive may have replaced this path or a parent with a link. Skip such a path, because
            // the link could lead to the node's files.
            let in_layer = look_up(std::slice::from_ref(&layer), path)?.map(|file| file.metadata);
            let Some(in_layer) = in_layer.filter(Metadata::is_dir) else {
                continue;
            };
            let owner_and_mode =
                |metadata: &Metadata| (metadata.mode(), metadata.uid(), metadata.gid());
            if lower_file.metadata.is_symlink()
                || (lower_file.metadata.is_dir()
                    && owner_and_mode(&lower_file.metadata) != owner_and_mode(&in_layer))
            {
                mismatches.push((path.clone(), lower_file));
            }
        }
        let correction = Self {
            lower_layers,
            layer,
            implicit_dirs,
            mismatches,
        };
        Ok(Some(correction).filter(|correction| !correction.mismatches.is_empty()))
    }

    /// Writes the correcting layer into an empty directory.
    pub fn write(&self, output_root: &Path) -> io::Result<()> {
        self.copy_metadata(Path::new(""), output_root)?;
        for (path, lower_file) in &self.mismatches {
            if lower_file.metadata.is_dir() {
                self.create_directory(path, output_root)?;
                continue;
            }
            self.create_directory(path.parent().unwrap_or(Path::new("")), output_root)?;
            symlink(
                fs::read_link(&lower_file.disk_path)?,
                output_root.join(path),
            )?;
            lchown(
                output_root.join(path),
                Some(lower_file.metadata.uid()),
                Some(lower_file.metadata.gid()),
            )?;
            self.copy_content(path, &resolve(self.lower_layers, path)?, output_root)?;
        }
        Ok(())
    }

    /// Creates a directory and its parents, each with the correct metadata.
    fn create_directory(&self, path: &Path, output_root: &Path) -> io::Result<()> {
        if path.components().count() > DEPTH_MAX {
            return Err(Errno::NAMETOOLONG.into());
        }
        // Check the parents first, because the kernel follows a link in the middle of a path.
        if let Some(parent_path) = path.parent() {
            self.create_directory(parent_path, output_root)?;
        }
        match fs::symlink_metadata(output_root.join(path)) {
            Ok(metadata) if metadata.is_dir() => return Ok(()),
            // Do not write through a link from the image, because the link may lead anywhere.
            Ok(_) => {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "a path of the image is needed as a directory, but is a link or a file",
                ));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        fs::create_dir(output_root.join(path))?;
        self.copy_metadata(path, output_root)
    }

    /// Copies a directory's owner and mode from the topmost layer that describes the directory.
    fn copy_metadata(&self, path: &Path, output_root: &Path) -> io::Result<()> {
        let in_layer = look_up(std::slice::from_ref(&self.layer), path)?;
        let is_described = in_layer.is_some() && !self.implicit_dirs.contains(path);
        let metadata_source = if is_described {
            in_layer
        } else {
            look_up(self.lower_layers, path)?.or(in_layer)
        };
        let (mode, uid, gid) = match metadata_source {
            Some(FileInfo { metadata, .. }) if metadata.is_dir() => {
                (metadata.mode(), metadata.uid(), metadata.gid())
            }
            _ => (0o755, 0, 0),
        };
        chown(output_root.join(path), Some(uid), Some(gid))?;
        fs::set_permissions(
            output_root.join(path),
            Permissions::from_mode(mode & 0o7777),
        )
    }

    /// Copies the content of the layer's directory `from` into the correction's directory `target`. Files are
    /// hard-linked.
    fn copy_content(&self, from: &Path, target: &Path, output_root: &Path) -> io::Result<()> {
        self.create_directory(target, output_root)?;
        for entry in fs::read_dir(self.layer.join(from))? {
            let entry = entry?;
            let (source_path, target_path) =
                (from.join(entry.file_name()), target.join(entry.file_name()));
            if !entry.file_type()?.is_dir() {
                match fs::hard_link(entry.path(), output_root.join(target_path)) {
                    Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {} // already copied through another link
                    other => other?,
                }
                continue;
            }
            self.copy_content(&source_path, &target_path, output_root)?;
            if !self.implicit_dirs.contains(&source_path) {
                let metadata = entry.metadata()?;
                chown(
                    output_root.join(&target_path),
                    Some(metadata.uid()),
                    Some(metadata.gid()),
                )?;
                fs::set_permissions(output_root.join(&target_path), metadata.permissions())?;
            }
            if is_opaque(&entry.path())? {
                setxattr(
                    output_root.join(&target_path),
                    OPAQUE_ATTRIBUTE,
                    b"y",
                    XattrFlags::empty(),
                )?;
            }
        }
        Ok(())
    }
}

/// Looks up a directory or a link in a stack of layers. `stack` has the lowest layer first. Returns `None` if the path
/// is neither a directory nor a link, or if one of its parents is a link.
fn look_up(stack: &[PathBuf], path: &Path) -> io::Result<Option<FileInfo>> {
    let mut directories: Vec<PathBuf> = stack.iter().rev().cloned().collect();
    let depth = path.components().count();
    for (level, name) in path.components().enumerate() {
        let mut subdirectories = Vec::new();
        for directory in &directories {
            let disk_path = directory.join(name);
            let metadata = match fs::symlink_metadata(&disk_path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            if !metadata.is_dir() {
                if metadata.is_symlink() && subdirectories.is_empty() && level + 1 == depth {
                    return Ok(Some(FileInfo {
                        disk_path,
                        metadata,
                    }));
                }
                break; // a file, a link or a whiteout hides this path in the lower layers
            }
            let hides_lower = is_opaque(&disk_path)?;
            subdirectories.push(disk_path);
            if hides_lower {
                break;
            }
        }
        directories = subdirectories;
    }
    let topmost = directories.into_iter().next();
    topmost
        .map(|disk_path| {
            fs::symlink_metadata(&disk_path).map(|metadata| FileInfo {
                disk_path,
                metadata,
            })
        })
        .transpose()
}

/// Whether a directory is opaque in overlayfs, which means that it hides the same directory in all lower layers.
fn is_opaque(directory: &Path) -> io::Result<bool> {
    let mut value = [0; 1];
    match getxattr(directory, OPAQUE_ATTRIBUTE, &mut value) {
        Ok(_) => Ok(value == *b"y"),
        Err(Errno::NODATA | Errno::NOTSUP | Errno::RANGE) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Resolves the links of a path in a stack of layers. Missing components count as directories.
fn resolve(stack: &[PathBuf], path: &Path) -> io::Result<PathBuf> {
    let reversed_parts = |path: &Path| -> Vec<OsString> {
        path.components()
            .rev()
            .map(|part| part.as_os_str().to_owned())
            .collect()
    };
    let (mut pending, mut resolved, mut link_count) = (reversed_parts(path), PathBuf::new(), 0);
    while let Some(part) = pending.pop() {
        match Path::new(&part).components().next() {
            Some(Component::ParentDir) => {
                resolved.pop();
            }
            Some(Component::RootDir) => resolved.clear(),
            Some(Component::Normal(name)) => resolved.push(name),
            _ => {}
        }
        if let Some(found) = look_up(stack, &resolved)?.filter(|found| found.metadata.is_symlink())
        {
            link_count += 1;
            if link_count > LINKS_MAX {
                return Err(Errno::LOOP.into());
            }
            resolved.pop();
            pending.extend(reversed_parts(&fs::read_link(found.disk_path)?));
        }
    }
    Ok(resolved)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates the folders `node` (the node's own files), `below` (a lower layer), `layer` and `output`, and the file
    /// `node/folder/secret`.
    fn make_folders(root: &Path) -> [PathBuf; 4] {
        let paths = ["node", "below", "layer", "output"].map(|name| root.join(name));
        for folder in &paths {
            fs::create_dir(folder).unwrap();
        }
        fs::create_dir(paths[0].join("folder")).unwrap();
        fs::write(paths[0].join("folder/secret"), "").unwrap();
        paths
    }

    #[test]
    fn a_link_that_replaces_a_directory_does_not_expose_the_nodes_files() {
        let root = tempfile::tempdir().unwrap();
        let [node, lower_layer, layer, _] = make_folders(root.path());
        symlink("/loot", lower_layer.join("a")).unwrap();
        symlink(node.join("folder"), layer.join("a")).unwrap();
        fs::create_dir(lower_layer.join("b")).unwrap();
        symlink("/loot", lower_layer.join("b/folder")).unwrap();
        symlink(&node, layer.join("b")).unwrap();
        let implicit_dirs = BTreeSet::from(["a", "b/folder"].map(PathBuf::from));
        let lower_layers = [lower_layer];
        let correction = Correction::find(&lower_layers, layer, &implicit_dirs).unwrap();
        assert!(correction.is_none());
    }

    #[test]
    fn a_correction_does_not_write_through_a_link_of_the_image() {
        let root = tempfile::tempdir().unwrap();
        let [node, lower_layer, layer, output] = make_folders(root.path());
        for (name, target) in [("a", "/t"), ("b", "/t/out/folder")] {
            symlink(target, lower_layer.join(name)).unwrap();
            fs::create_dir(layer.join(name)).unwrap();
        }
        symlink(&node, layer.join("a/out")).unwrap();
        fs::write(layer.join("b/planted"), "").unwrap();
        let implicit_dirs = BTreeSet::from(["a", "b"].map(PathBuf::from));
        let lower_layers = [lower_layer];
        let correction = Correction::find(&lower_layers, layer, &implicit_dirs).unwrap();
        correction.unwrap().write(&output).unwrap_err();
        assert!(!node.join("folder/planted").exists());
    }
}
