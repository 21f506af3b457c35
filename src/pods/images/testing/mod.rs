//! Helpers for the tests of several modules: tar archives, mounts and image registries.

pub(crate) mod registry;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use kagero_image_format::digest::Digest;
use tempfile::TempDir;

/// Builds the bytes of a tar archive. It also allows invalid and hostile entries.
#[derive(Default)]
pub(crate) struct Tar(pub Vec<u8>);

impl Tar {
    /// Appends an entry without validating it. `kind` is tar's type flag, such as `b'0'` for a file or `b'5'` for a
    /// directory. Mode, owner and time get unusual values, so that tests notice if they are lost.
    pub fn entry(mut self, path: &str, kind: u8, link: &str, content: &[u8]) -> Self {
        let mut header = tar::Header::new_gnu();
        let raw_header = header.as_old_mut();
        raw_header.name[..path.len()].copy_from_slice(path.as_bytes());
        raw_header.linkname[..link.len()].copy_from_slice(link.as_bytes());
        raw_header.linkflag = [kind];
        header.set_mode(if kind == b'5' { 0o1777 } else { 0o4755 });
        header.set_uid(7);
        header.set_gid(8);
        header.set_mtime(1_000_000_000);
        header.set_size(content.len() as u64);
        header.set_cksum();
        self.0.extend(header.as_bytes());
        self.0.extend(content);
        self.0.resize(self.0.len().next_multiple_of(512), 0); // tar's block size
        self
    }

    pub fn file(self, path: &str, content: &str) -> Self {
        self.entry(path, b'0', "", content.as_bytes())
    }

    pub fn directory(self, path: &str) -> Self {
        self.entry(path, b'5', "", b"")
    }

    pub fn symlink(self, path: &str, target: &str) -> Self {
        self.entry(path, b'2', target, b"")
    }

    pub fn hard_link(self, path: &str, target: &str) -> Self {
        self.entry(path, b'1', target, b"")
    }
}

/// Runs a command that must succeed, and returns its standard output.
pub(crate) fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

/// A temporary directory with a file system mounted on it. Dropping this value unmounts the file system.
pub(crate) struct TempMount(pub TempDir);

impl TempMount {
    pub fn new(file_system: &str, options: &str) -> Self {
        let mount_point = TempDir::new().unwrap();
        run(Command::new("mount")
            .args(["-t", file_system, "-o", options, "none"])
            .arg(mount_point.path()));
        Self(mount_point)
    }

    /// Mounts `layers` as a read-only overlayfs. The lowest layer comes first.
    pub fn overlay(layers: &[&Path]) -> Self {
        let top_first: Vec<String> = layers
            .iter()
            .rev()
            .map(|layer| layer.display().to_string())
            .collect();
        Self::new("overlay", &format!("ro,lowerdir={}", top_first.join(":")))
    }
}

impl Drop for TempMount {
    fn drop(&mut self) {
        run(Command::new("umount").arg(self.0.path()));
    }
}

/// Describes each path below `root` in one line of text, so that tests can compare two trees. The line has the content
/// and the metadata that `tar` preserves.
pub(crate) fn describe_tree(root: &Path) -> BTreeMap<PathBuf, String> {
    let mut entries = BTreeMap::new();
    let mut pending_paths = vec![root.to_owned()];
    while let Some(path) = pending_paths.pop() {
        let metadata = fs::symlink_metadata(&path).unwrap();
        let content = match metadata.file_type() {
            kind if kind.is_file() => Digest::of(&fs::read(&path).unwrap()).to_string(),
            kind if kind.is_symlink() => fs::read_link(&path).unwrap().display().to_string(),
            kind if kind.is_dir() => {
                pending_paths.extend(
                    fs::read_dir(&path)
                        .unwrap()
                        .map(|entry| entry.unwrap().path()),
                );
                String::new()
            }
            _ => String::new(),
        };
        let attributes = run(Command::new("getfattr")
            .args(["-h", "-d", "-m", "-", "--absolute-names", "-e", "hex"])
            .arg(&path));
        let attributes: Vec<_> = attributes.lines().skip(1).collect(); // the first line is the path
        let link_count = if metadata.is_dir() {
            0
        } else {
            metadata.nlink()
        };
        let description = format!(
            "{:o} {}:{} {:x} {} {}.{} {link_count} {content} {attributes:?}",
            metadata.mode(),
            metadata.uid(),
            metadata.gid(),
            metadata.rdev(),
            if metadata.is_dir() {
                0
            } else {
                metadata.size()
            },
            metadata.mtime(),
            metadata.mtime_nsec(),
        );
        entries.insert(path.strip_prefix(root).unwrap().to_owned(), description);
    }
    entries
}
