//! Reads the user's files, which is all the I/O that a translation needs.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use super::tree::{Content, Entry, ROOT, TREE_BYTES_MAX, Tree};

/// What an entry adds to an archive, beside its content.
const HEADER_BYTES: u64 = 512;

/// The machine that has the project's files.
pub trait Machine {
    /// Reads a file, or a folder with all that is in it. The error's kind is `FileTooLarge` or `Unsupported` if a
    /// [`Tree`] cannot hold it.
    fn read(&self, path: &Path) -> io::Result<Tree>;
}

/// The machine of this process. It leaves out `.git`, which changes with each fetch.
pub struct ThisMachine;

impl Machine for ThisMachine {
    fn read(&self, path: &Path) -> io::Result<Tree> {
        let (mut tree, mut bytes) = (Tree::new(), 0);
        if !path.try_exists()? {
            return Ok(tree);
        }
        let mut pending = vec![(ROOT.to_owned(), path.canonicalize()?)];
        while let Some((name, path)) = pending.pop() {
            let error =
                |kind, what: &str| io::Error::new(kind, format!("{} {what}", path.display()));
            let fault = |what: &str| error(ErrorKind::Unsupported, what);
            let unreadable =
                |cause: io::Error| error(cause.kind(), &format!("is not readable ({cause})"));
            let file = path.symlink_metadata().map_err(unreadable)?;
            bytes += HEADER_BYTES + file.len();
            if bytes > TREE_BYTES_MAX {
                let text = format!("it has more than {} MiB", TREE_BYTES_MAX >> 20);
                return Err(io::Error::new(ErrorKind::FileTooLarge, text));
            }
            let content = if file.is_dir() {
                for entry in fs::read_dir(&path).map_err(unreadable)? {
                    let inner = entry?.file_name();
                    match inner.to_str() {
                        Some(".git") => {}
                        Some(inner) => pending.push((format!("{name}/{inner}"), path.join(inner))),
                        None => return Err(fault("holds a name that is not UTF-8")),
                    }
                }
                Content::Folder
            } else if file.is_symlink() {
                Content::Link(fs::read_link(&path)?)
            } else if file.is_file() {
                Content::File(fs::read(&path).map_err(unreadable)?)
            } else {
                return Err(fault("is a socket, a pipe or a device"));
            };
            tree.insert(
                name,
                Entry {
                    content,
                    mode: file.mode() & 0o7777,
                    uid: file.uid(),
                    gid: file.gid(),
                },
            );
        }
        Ok(tree)
    }
}
