//! [`Bundle`]: the files that each runner gets, as a tar archive in zstd.

mod collect;
pub mod elf;
mod words;

use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, ensure};
use bytes::Bytes;
use ring::digest;

pub use self::collect::inside;
use self::collect::{Contents, is_executable};
pub use self::words::Words;
use crate::plan::{Plan, short_hex};
use crate::protocol::Writable;

/// The bundle's folder with what a case sees in its working directory.
pub const FILES: &str = "files";
/// The bundle's folder with installed programs.
pub const BIN: &str = "bin";
/// The bundle's folder with libraries and loaders.
pub const LIB: &str = "lib";
/// The packed bundle stays in the command's memory, and is uploaded once for each runner.
const UNPACKED_BYTES_MAX: u64 = 512 << 20;
/// With a build, the date of all but compiled files. Those are of 1970, so that `make` compiles them anew.
const SOURCE_MTIME: u64 = 1_000_000_000;
/// With `--local` nothing is uploaded, so zstd does little more than copy.
const LOCAL_COMPRESSION_LEVEL: i32 = -100;

pub struct Bundle {
    pub packed: Bytes,
    /// Depends only on the files' places, contents and execute bits, and on whether there is a build.
    pub digest: String,
    pub command: Vec<String>,
    pub writable: Writable,
    /// `None` if it holds no machine code.
    pub architecture: Option<&'static str>,
}

impl Bundle {
    pub fn pack(plan: &Plan) -> anyhow::Result<Self> {
        let contents = Contents::of(plan)?;
        let level = if plan.local {
            LOCAL_COMPRESSION_LEVEL
        } else {
            zstd::DEFAULT_COMPRESSION_LEVEL
        };
        let mut archive = tar::Builder::new(Digesting {
            digest: digest::Context::new(&digest::SHA256),
            writer: zstd::Encoder::new(Vec::new(), level)?,
        });
        let mut total_bytes = 0;
        for (place, local) in &contents.files {
            let (shown, limit) = (local.display(), UNPACKED_BYTES_MAX >> 20);
            let file = File::open(local).with_context(|| format!("reading {shown}"))?;
            let size = file.metadata()?.len();
            total_bytes += size;
            ensure!(
                total_bytes <= UNPACKED_BYTES_MAX,
                "with {shown}, the files to send exceed {limit} MiB: send less, or put them into an --image"
            );
            let mut header = tar::Header::new_gnu();
            header.set_size(size);
            header.set_mode(if is_executable(local) { 0o755 } else { 0o644 });
            if plan.build.is_some() && !elf::is_from_compiler(&elf::read_head(local)?) {
                header.set_mtime(SOURCE_MTIME);
            }
            archive.append_data(&mut header, place, file.take(size))?;
        }
        let Digesting { digest, writer } = archive.into_inner()?;
        Ok(Self {
            packed: writer.finish()?.into(),
            digest: short_hex(digest.finish().as_ref()),
            command: contents.command,
            writable: contents.writable,
            architecture: contents.architecture,
        })
    }
}

/// Unpacks into a folder, which must be absolute if a loader was sent. The files become read-only, because cases share them. A C library works only with
/// its own loader, so programs get the one that came with them.
pub fn unpack(packed: impl Read, folder: &Path) -> io::Result<()> {
    for name in [FILES, BIN, LIB] {
        fs::create_dir_all(folder.join(name))?;
    }
    let mut files = Vec::new();
    for entry in tar::Archive::new(zstd::Decoder::new(packed)?).entries()? {
        let mut entry = entry?;
        if !entry.unpack_in(folder)? {
            return Err(io::Error::other("a path leads out of the bundle"));
        }
        files.push((folder.join(entry.path()?), entry.header().mode()?));
    }
    let libraries = folder.join(LIB);
    for (path, mode) in files {
        if !path.starts_with(&libraries)
            && let Some(loader) = elf::loader(&path)?
            && let sent_loader = libraries.join(loader.file_name().unwrap_or_default())
            && sent_loader.is_file()
        {
            elf::set_loader(&path, &sent_loader)?;
        }
        fs::set_permissions(&path, Permissions::from_mode(mode & 0o555))?;
    }
    Ok(())
}

/// Lets a build change the files in a folder, or protects them from the cases again.
pub fn set_writable(folder: &Path, is_writable: bool) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if metadata.is_dir() {
            set_writable(&entry.path(), is_writable)?;
        } else if metadata.is_file() {
            let mode = metadata.permissions().mode() & 0o555;
            let mode = if is_writable { mode | 0o200 } else { mode };
            fs::set_permissions(entry.path(), Permissions::from_mode(mode))?;
        }
    }
    Ok(())
}

struct Digesting<W> {
    digest: digest::Context,
    writer: W,
}

impl<W: Write> Write for Digesting<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.writer.write(bytes)?;
        self.digest.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }
}
