//! A digest of a folder, which is the same on each machine and file system.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::Context;
use kagero_images::{Hasher, read_xattrs};
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

const BLOCK_BYTES: u64 = 64 << 10;
/// The extended attributes that count. Others may depend on the machine, as SELinux's labels do, or on its file system.
const COMPARED: [&str; 4] = [
    "user.",
    "trusted.",
    "system.posix_acl_",
    "security.capability",
];

/// Covers names, contents, owners, modes, links, devices, extended attributes with the ACLs, and the times of files.
/// Sockets do not move, so they do not count.
pub(super) fn of(folder: &Path) -> anyhow::Result<String> {
    let mut walk = Walk {
        folder,
        hasher: Hasher::sha256(),
        hard_links: BTreeMap::new(),
    };
    let mut pending = vec![PathBuf::from(".")];
    while let Some(name) = pending.pop() {
        let children = walk.add(&name);
        pending.extend(children.with_context(|| format!("reading {}", name.display()))?);
    }
    Ok(walk.hasher.finish().hex().to_owned())
}

struct Walk<'a> {
    folder: &'a Path,
    hasher: Hasher,
    /// The first name of each inode that has several.
    hard_links: BTreeMap<(u64, u64), PathBuf>,
}

impl Walk<'_> {
    fn field(&mut self, bytes: impl AsRef<[u8]>) {
        let bytes = bytes.as_ref();
        self.hasher.update(&(bytes.len() as u64).to_be_bytes());
        self.hasher.update(bytes);
    }

    /// Returns a directory's entries.
    fn add(&mut self, name: &Path) -> io::Result<Vec<PathBuf>> {
        let path = self.folder.join(name);
        let file = path.symlink_metadata()?;
        let kind = file.file_type();
        if kind.is_socket() {
            return Ok(Vec::new());
        }
        self.field(name.as_os_str().as_bytes());
        self.field(format!("{:o} {} {}", file.mode(), file.uid(), file.gid()));
        if kind.is_block_device() || kind.is_char_device() {
            self.field(file.rdev().to_be_bytes());
        }
        if kind.is_symlink() {
            self.field(fs::read_link(&path)?.as_os_str().as_bytes());
            return Ok(Vec::new());
        }
        let mut attributes = read_xattrs(&path)?;
        attributes.retain(|(key, _)| COMPARED.iter().any(|it| key.starts_with(it)));
        attributes.sort();
        for (key, value) in attributes {
            self.field(key);
            self.field(value);
        }
        if kind.is_dir() {
            let entries = fs::read_dir(&path)?.map(|entry| Ok(name.join(entry?.file_name())));
            let mut entries = entries.collect::<io::Result<Vec<_>>>()?;
            entries.sort();
            return Ok(entries);
        }
        let inode = (file.dev(), file.ino());
        if let Some(first) = self.hard_links.get(&inode).cloned() {
            self.field(first.as_os_str().as_bytes());
        } else if kind.is_file() {
            let (seconds, nanos) = (file.mtime(), file.mtime_nsec());
            self.field(format!("{} {seconds} {nanos}", file.len()));
            self.add_content(&File::open(&path)?, file.len())?;
            if file.nlink() > 1 {
                self.hard_links.insert(inode, name.to_owned());
            }
        }
        Ok(Vec::new())
    }

    /// Holes are not read, and count as the zeros that they stand for.
    fn add_content(&mut self, file: &File, length: u64) -> io::Result<()> {
        let mut offset = 0;
        while offset < length {
            offset = match seek(file, SeekFrom::Data(offset)) {
                Err(Errno::NXIO) => break,
                data => data? / BLOCK_BYTES * BLOCK_BYTES,
            };
            let mut block = vec![0; length.saturating_sub(offset).min(BLOCK_BYTES) as usize];
            file.read_exact_at(&mut block, offset)?;
            if block.iter().any(|byte| *byte != 0) {
                self.field(offset.to_be_bytes());
                self.field(block);
            }
            offset += BLOCK_BYTES;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn each_difference_counts_but_that_between_a_hole_and_zeros() {
        let digest = |script: &str, time: u8| {
            let dir = tempfile::tempdir().unwrap();
            let script = format!("{script}; touch -d @{time} *");
            let mut shell = Command::new("sh");
            let status = shell.args(["-ec", &script]).current_dir(&dir).status();
            assert!(status.unwrap().success(), "{script}");
            of(dir.path()).unwrap()
        };
        let sparse = "truncate -s 200000 a; echo x >>a; cp a b";
        let dense = "head -c 200000 /dev/zero >a; echo x >>a; cat a >b";
        let original = digest(sparse, 1);
        assert_eq!(digest(dense, 1), original);
        assert_ne!(digest(sparse, 2), original);
        for change in [
            "printf y 1<>a",
            "chmod +x a",
            "ln -f a b",
            "ln -sf a b",
            "mv b c",
            "mkdir c",
        ] {
            let changed = digest(&format!("{sparse}; {change}"), 1);
            assert_ne!(changed, original, "{change}");
        }
    }
}
