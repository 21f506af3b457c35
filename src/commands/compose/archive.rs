//! Packs a file or a folder of any size into a stream.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{BufWriter, ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use indicatif::{ProgressBar, ProgressStyle};
use kagero_client::output::print_stderr;
use tar::{Builder, Header};

const BUFFER_BYTES: usize = 240 << 10;
const BLOCK_BYTES: u64 = 512;

/// Gets a file's path, its name in the archive, and its metadata.
pub type Visit<'a> = dyn FnMut(&Path, &Path, &Metadata) -> anyhow::Result<()> + 'a;

/// Visits `path` and all that is in it, each folder before its entries. It follows no link.
pub fn walk(path: &Path, name: &Path, visit: &mut Visit<'_>) -> anyhow::Result<()> {
    let unreadable = |error: std::io::Error| match error.kind() {
        ErrorKind::PermissionDenied => anyhow!(
            "you may not read {}; run the command as its owner, or with `sudo -E`",
            path.display()
        ),
        _ => anyhow!("cannot read {}: {error}", path.display()),
    };
    let file = path.symlink_metadata().map_err(unreadable)?;
    visit(path, name, &file)?;
    if file.is_dir() {
        for entry in fs::read_dir(path).map_err(unreadable)? {
            let entry = entry.map_err(unreadable)?;
            walk(&entry.path(), &name.join(entry.file_name()), visit)?;
        }
    }
    Ok(())
}

/// Whether an archive holds such a file. Sockets, pipes and devices have no content.
pub fn is_packed(file: &Metadata) -> bool {
    file.is_file() || file.is_dir() || file.is_symlink()
}

/// The archive's size, roughly, and a number that changes with any file.
fn survey(path: &Path) -> anyhow::Result<(u64, u64)> {
    let (mut bytes, mut sum) = (0, 0_u64);
    walk(path, Path::new(""), &mut |_, name, file| {
        let mut hasher = DefaultHasher::new();
        (name, file.len(), file.ctime(), file.ctime_nsec()).hash(&mut hasher);
        sum = sum.wrapping_add(hasher.finish());
        bytes += BLOCK_BYTES + u64::from(file.is_file()) * file.len().next_multiple_of(BLOCK_BYTES);
        Ok(())
    })?;
    Ok((bytes, sum))
}

/// Which entries an archive has.
#[derive(Clone, Copy)]
pub enum Entries<'a> {
    All,
    /// All, and then a file with this name and content, unless anything has changed meanwhile.
    Marked(&'a str, &'a str),
    /// Those with these names.
    Only(&'a BTreeSet<PathBuf>),
}

/// Writes `path` as `name`, and shows the progress.
pub fn pack(
    path: &Path,
    name: &Path,
    entries: Entries<'_>,
    to: &mut dyn Write,
) -> anyhow::Result<()> {
    let before = survey(path)?;
    let style = ProgressStyle::with_template(
        "{bar:30} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left",
    )?;
    let bar = ProgressBar::new(before.0).with_style(style);
    let mut archive = Builder::new(BufWriter::with_capacity(BUFFER_BYTES, bar.wrap_write(to)));
    archive.follow_symlinks(false);
    // Not every container's `tar` reads sparse files.
    archive.sparse(false);
    walk(path, name, &mut |path, name, file| {
        if matches!(entries, Entries::Only(names) if !names.contains(name)) {
            return Ok(());
        }
        if !is_packed(file) {
            let shown = path.display();
            bar.suspend(|| {
                print_stderr(format_args!(
                    "warning: {shown} is a socket, a pipe or a device, and is left out"
                ));
            });
            return Ok(());
        }
        let added = archive.append_path_with_name(path, name);
        added.with_context(|| format!("sending {}", path.display()))
    })?;
    ensure!(
        survey(path)? == before,
        "{} has changed while it was sent; stop what writes there, such as the project's Docker containers, and try again",
        path.display()
    );
    if let Entries::Marked(name, content) = entries {
        let mut header = Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        archive.append_data(&mut header, name, content.as_bytes())?;
    }
    archive.into_inner()?.flush()?;
    bar.finish_and_clear();
    Ok(())
}
