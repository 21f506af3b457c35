//! Correction layers, which repair directories that a layer uses without describing them.
//!
//! A layer's archive may contain `tmp/x` without `tmp`, or `lib/x` where a lower layer has `lib` as a link to `usr/lib`.
//! Each layer is unpacked separately, because images share layers. So the new directory would hide the lower one: `/tmp`
//! would lose its mode, and `/lib` its libraries. A correction is an extra layer, mounted directly above that layer,
//! which fixes this. Most images need none.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown, symlink};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{XattrFlags, getxattr, setxattr};
use rustix::io::Errno;

use crate::layer::{DEPTH_MAX, OPAQUE};

/// The maximum number of symbolic links followed in one path, as in the kernel.
const LINKS_MAX: usize = 40;

/// The fixes that one layer needs on top of a given stack of lower layers.
pub(crate) struct Correction<'a> {
    /// The lower layers, the lowest first.
    below: &'a [PathBuf],
    layer: PathBuf,
    undescribed: &'a BTreeSet<PathBuf>,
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
        below: &'a [PathBuf],
        layer: PathBuf,
        undescribed: &'a BTreeSet<PathBuf>,
    ) -> io::Result<Option<Self>> {
        let mut mismatches: Vec<(PathBuf, FileInfo)> = Vec::new();
        for path in undescribed {
            let is_symlink_parent = |(parent_path, found): &(PathBuf, FileInfo)| {
                found.metadata.is_symlink() && path.starts_with(parent_path)
            };
            if mismatches.iter().any(is_symlink_parent) {
                continue;
            }
            let Some(found) = look_up(below, path)? else {
                continue;
            };
            // A later entry may have replaced this path or a parent with a link, which could lead to the node's files.
            let in_layer =
                look_up(std::slice::from_ref(&layer), path)?.map(|in_layer| in_layer.metadata);
            let Some(in_layer) = in_layer.filter(Metadata::is_dir) else {
                continue;
            };
            let owner_and_mode =
                |metadata: &Metadata| (metadata.mode(), metadata.uid(), metadata.gid());
            if found.metadata.is_symlink()
                || (found.metadata.is_dir()
                    && owner_and_mode(&found.metadata) != owner_and_mode(&in_layer))
            {
                mismatches.push((path.clone(), found));
            }
        }
        let correction = Self {
            below,
            layer,
            undescribed,
            mismatches,
        };
        Ok(Some(correction).filter(|correction| !correction.mismatches.is_empty()))
    }

    /// Writes the correcting layer into an empty directory.
    pub fn write(&self, to: &Path) -> io::Result<()> {
        self.copy_metadata(Path::new(""), to)?;
        for (path, found) in &self.mismatches {
            if found.metadata.is_dir() {
                self.create_directory(path, to)?;
                continue;
            }
            self.create_directory(path.parent().unwrap_or(Path::new("")), to)?;
            symlink(fs::read_link(&found.disk_path)?, to.join(path))?;
            lchown(
                to.join(path),
                Some(found.metadata.uid()),
                Some(found.metadata.gid()),
            )?;
            self.copy_content(path, &resolve(self.below, path)?, to)?;
        }
        Ok(())
    }

    /// Creates a directory and its parents, each with the correct metadata.
    fn create_directory(&self, path: &Path, to: &Path) -> io::Result<()> {
        if path.components().count() > DEPTH_MAX {
            return Err(Errno::NAMETOOLONG.into());
        }
        // Check the parents first, because the kernel follows a link in the middle of a path.
        if let Some(parent_path) = path.parent() {
            self.create_directory(parent_path, to)?;
        }
        match fs::symlink_metadata(to.join(path)) {
            Ok(metadata) if metadata.is_dir() => return Ok(()),
            // Continuing would follow a link of the image, which may lead anywhere.
            Ok(_) => {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "links and directories contradict each other",
                ));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        fs::create_dir(to.join(path))?;
        self.copy_metadata(path, to)
    }

    /// Sets a directory's metadata as in the topmost layer that describes it.
    fn copy_metadata(&self, path: &Path, to: &Path) -> io::Result<()> {
        let in_layer = look_up(std::slice::from_ref(&self.layer), path)?;
        let is_described = in_layer.is_some() && !self.undescribed.contains(path);
        let template = if is_described {
            in_layer
        } else {
            look_up(self.below, path)?.or(in_layer)
        };
        let (mode, uid, gid) = match template {
            Some(FileInfo { metadata, .. }) if metadata.is_dir() => {
                (metadata.mode(), metadata.uid(), metadata.gid())
            }
            _ => (0o755, 0, 0),
        };
        chown(to.join(path), Some(uid), Some(gid))?;
        fs::set_permissions(to.join(path), Permissions::from_mode(mode & 0o7777))
    }

    /// Copies the content of one of the layer's directories into another directory. Files are hard-linked.
    fn copy_content(&self, from: &Path, target: &Path, to: &Path) -> io::Result<()> {
        self.create_directory(target, to)?;
        for entry in fs::read_dir(self.layer.join(from))? {
            let entry = entry?;
            let (source_path, target_path) =
                (from.join(entry.file_name()), target.join(entry.file_name()));
            if !entry.file_type()?.is_dir() {
                match fs::hard_link(entry.path(), to.join(target_path)) {
                    Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {} // two links lead here
                    other => other?,
                }
                continue;
            }
            self.copy_content(&source_path, &target_path, to)?;
            if !self.undescribed.contains(&source_path) {
                let metadata = entry.metadata()?;
                chown(
                    to.join(&target_path),
                    Some(metadata.uid()),
                    Some(metadata.gid()),
                )?;
                fs::set_permissions(to.join(&target_path), metadata.permissions())?;
            }
            if is_opaque(&entry.path())? {
                setxattr(to.join(&target_path), OPAQUE, b"y", XattrFlags::empty())?;
            }
        }
        Ok(())
    }
}

/// Looks up a path in a stack of layers, the lowest first. Returns `None` if a parent in the path is a link.
fn look_up(stack: &[PathBuf], path: &Path) -> io::Result<Option<FileInfo>> {
    let mut merged: Vec<PathBuf> = stack.iter().rev().cloned().collect();
    let depth = path.components().count();
    for (level, name) in path.components().enumerate() {
        let mut next = Vec::new();
        for directory in &merged {
            let disk_path = directory.join(name);
            let metadata = match fs::symlink_metadata(&disk_path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            if !metadata.is_dir() {
                if metadata.is_symlink() && next.is_empty() && level + 1 == depth {
                    return Ok(Some(FileInfo {
                        disk_path,
                        metadata,
                    }));
                }
                break; // it hides what is below, as a whiteout does
            }
            let hides_lower = is_opaque(&disk_path)?;
            next.push(disk_path);
            if hides_lower {
                break;
            }
        }
        merged = next;
    }
    let top = merged.into_iter().next();
    top.map(|disk_path| {
        fs::symlink_metadata(&disk_path).map(|metadata| FileInfo {
            disk_path,
            metadata,
        })
    })
    .transpose()
}

fn is_opaque(directory: &Path) -> io::Result<bool> {
    let mut value = [0; 1];
    match getxattr(directory, OPAQUE, &mut value) {
        Ok(_) => Ok(value == *b"y"),
        Err(Errno::NODATA | Errno::NOTSUP | Errno::RANGE) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Resolves the links of a path in a stack of layers. Missing components count as directories.
fn resolve(stack: &[PathBuf], path: &Path) -> io::Result<PathBuf> {
    let parts = |path: &Path| -> Vec<OsString> {
        path.components()
            .rev()
            .map(|part| part.as_os_str().to_owned())
            .collect()
    };
    let (mut pending, mut resolved, mut links) = (parts(path), PathBuf::new(), 0);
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
            links += 1;
            if links > LINKS_MAX {
                return Err(Errno::LOOP.into());
            }
            resolved.pop();
            pending.extend(parts(&fs::read_link(found.disk_path)?));
        }
    }
    Ok(resolved)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The folders `node` (with `folder/secret`), `below`, `layer` and `to`.
    fn folders(root: &Path) -> [PathBuf; 4] {
        let all = ["node", "below", "layer", "to"].map(|name| root.join(name));
        for folder in &all {
            fs::create_dir(folder).unwrap();
        }
        fs::create_dir(all[0].join("folder")).unwrap();
        fs::write(all[0].join("folder/secret"), "").unwrap();
        all
    }

    #[test]
    fn a_link_in_place_of_a_directory_brings_no_file_of_the_node_into_the_image() {
        let root = tempfile::tempdir().unwrap();
        let [node, below, layer, _] = folders(root.path());
        symlink("/loot", below.join("a")).unwrap();
        symlink(node.join("folder"), layer.join("a")).unwrap();
        fs::create_dir(below.join("b")).unwrap();
        symlink("/loot", below.join("b/folder")).unwrap();
        symlink(&node, layer.join("b")).unwrap();
        let undescribed = BTreeSet::from(["a", "b/folder"].map(PathBuf::from));
        let below = [below];
        let found = Correction::find(&below, layer, &undescribed).unwrap();
        assert!(found.is_none());
    }

    #[test]
    fn no_file_of_an_image_is_put_behind_one_of_its_links() {
        let root = tempfile::tempdir().unwrap();
        let [node, below, layer, to] = folders(root.path());
        for (name, target) in [("a", "/t"), ("b", "/t/out/folder")] {
            symlink(target, below.join(name)).unwrap();
            fs::create_dir(layer.join(name)).unwrap();
        }
        symlink(&node, layer.join("a/out")).unwrap();
        fs::write(layer.join("b/planted"), "").unwrap();
        let undescribed = BTreeSet::from(["a", "b"].map(PathBuf::from));
        let below = [below];
        let found = Correction::find(&below, layer, &undescribed).unwrap();
        found.unwrap().write(&to).unwrap_err();
        assert!(!node.join("folder/planted").exists());
    }
}
