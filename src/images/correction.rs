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
    wrong: Vec<(PathBuf, Found)>,
}

/// The file or directory that a stack of layers has at a path.
struct Found {
    /// Its path on the disk.
    at: PathBuf,
    facts: Metadata,
}

impl<'a> Correction<'a> {
    /// Returns `None` if the layer needs no correction.
    pub fn find(
        below: &'a [PathBuf],
        layer: PathBuf,
        undescribed: &'a BTreeSet<PathBuf>,
    ) -> io::Result<Option<Self>> {
        let mut wrong: Vec<(PathBuf, Found)> = Vec::new();
        for path in undescribed {
            let moves = |(above, found): &(PathBuf, Found)| {
                found.facts.is_symlink() && path.starts_with(above)
            };
            if wrong.iter().any(moves) {
                continue;
            }
            let Some(found) = look_up(below, path)? else {
                continue;
            };
            // A later entry may have replaced this path or a parent with a link, which could lead to the node's files.
            let here = look_up(std::slice::from_ref(&layer), path)?.map(|here| here.facts);
            let Some(here) = here.filter(Metadata::is_dir) else {
                continue;
            };
            let owner_and_mode = |facts: &Metadata| (facts.mode(), facts.uid(), facts.gid());
            if found.facts.is_symlink()
                || (found.facts.is_dir() && owner_and_mode(&found.facts) != owner_and_mode(&here))
            {
                wrong.push((path.clone(), found));
            }
        }
        let correction = Self {
            below,
            layer,
            undescribed,
            wrong,
        };
        Ok(Some(correction).filter(|correction| !correction.wrong.is_empty()))
    }

    /// Writes the correcting layer into an empty directory.
    pub fn write(&self, to: &Path) -> io::Result<()> {
        self.describe(Path::new(""), to)?;
        for (path, found) in &self.wrong {
            if found.facts.is_dir() {
                self.directory(path, to)?;
                continue;
            }
            self.directory(path.parent().unwrap_or(Path::new("")), to)?;
            symlink(fs::read_link(&found.at)?, to.join(path))?;
            lchown(
                to.join(path),
                Some(found.facts.uid()),
                Some(found.facts.gid()),
            )?;
            self.copy_content(path, &resolve(self.below, path)?, to)?;
        }
        Ok(())
    }

    /// Creates a directory and its parents, each with the correct metadata.
    fn directory(&self, path: &Path, to: &Path) -> io::Result<()> {
        if path.components().count() > DEPTH_MAX {
            return Err(Errno::NAMETOOLONG.into());
        }
        // Check the parents first, because the kernel follows a link in the middle of a path.
        if let Some(above) = path.parent() {
            self.directory(above, to)?;
        }
        match fs::symlink_metadata(to.join(path)) {
            Ok(facts) if facts.is_dir() => return Ok(()),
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
        self.describe(path, to)
    }

    /// Sets a directory's metadata as in the topmost layer that describes it.
    fn describe(&self, path: &Path, to: &Path) -> io::Result<()> {
        let here = look_up(std::slice::from_ref(&self.layer), path)?;
        let is_described = here.is_some() && !self.undescribed.contains(path);
        let like = if is_described {
            here
        } else {
            look_up(self.below, path)?.or(here)
        };
        let (mode, uid, gid) = match like {
            Some(Found { facts, .. }) if facts.is_dir() => (facts.mode(), facts.uid(), facts.gid()),
            _ => (0o755, 0, 0),
        };
        chown(to.join(path), Some(uid), Some(gid))?;
        fs::set_permissions(to.join(path), Permissions::from_mode(mode & 0o7777))
    }

    /// Copies the content of one of the layer's directories into another directory. Files are hard-linked.
    fn copy_content(&self, from: &Path, target: &Path, to: &Path) -> io::Result<()> {
        self.directory(target, to)?;
        for entry in fs::read_dir(self.layer.join(from))? {
            let entry = entry?;
            let (inner, copy) = (from.join(entry.file_name()), target.join(entry.file_name()));
            if !entry.file_type()?.is_dir() {
                match fs::hard_link(entry.path(), to.join(copy)) {
                    Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {} // two links lead here
                    other => other?,
                }
                continue;
            }
            self.copy_content(&inner, &copy, to)?;
            if !self.undescribed.contains(&inner) {
                let facts = entry.metadata()?;
                chown(to.join(&copy), Some(facts.uid()), Some(facts.gid()))?;
                fs::set_permissions(to.join(&copy), facts.permissions())?;
            }
            if is_opaque(&entry.path())? {
                setxattr(to.join(&copy), OPAQUE, b"y", XattrFlags::empty())?;
            }
        }
        Ok(())
    }
}

/// Looks up a path in a stack of layers, the lowest first. Returns `None` if a parent in the path is a link.
fn look_up(stack: &[PathBuf], path: &Path) -> io::Result<Option<Found>> {
    let mut merged: Vec<PathBuf> = stack.iter().rev().cloned().collect();
    let depth = path.components().count();
    for (level, name) in path.components().enumerate() {
        let mut next = Vec::new();
        for directory in &merged {
            let at = directory.join(name);
            let facts = match fs::symlink_metadata(&at) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                facts => facts?,
            };
            if !facts.is_dir() {
                if facts.is_symlink() && next.is_empty() && level + 1 == depth {
                    return Ok(Some(Found { at, facts }));
                }
                break; // it hides what is below, as a whiteout does
            }
            let hides = is_opaque(&at)?;
            next.push(at);
            if hides {
                break;
            }
        }
        merged = next;
    }
    let top = merged.into_iter().next();
    top.map(|at| fs::symlink_metadata(&at).map(|facts| Found { at, facts }))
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
    let (mut left, mut done, mut links) = (parts(path), PathBuf::new(), 0);
    while let Some(part) = left.pop() {
        match Path::new(&part).components().next() {
            Some(Component::ParentDir) => {
                done.pop();
            }
            Some(Component::RootDir) => done.clear(),
            Some(Component::Normal(name)) => done.push(name),
            _ => {}
        }
        if let Some(found) = look_up(stack, &done)?.filter(|found| found.facts.is_symlink()) {
            links += 1;
            if links > LINKS_MAX {
                return Err(Errno::LOOP.into());
            }
            done.pop();
            left.extend(parts(&fs::read_link(found.at)?));
        }
    }
    Ok(done)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The folders `node` (with `folder/secret`), `below`, `layer` and `to`.
    fn folders(root: &Path) -> [PathBuf; 4] {
        let all = ["node", "below", "layer", "to"].map(|name| root.join(name));
        for one in &all {
            fs::create_dir(one).unwrap();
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
