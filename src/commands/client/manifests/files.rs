//! Reads a [`Tree`] or a [`Checkout`] from an archive or from a folder with its subfolders. Both block. Nothing is written to a disk.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use anyhow::{Context, ensure};
use flate2::read::GzDecoder;
use kagero_apply::manifests::checkout::Checkout;
use kagero_apply::manifests::tree::{Tree, has_manifest_name};

use super::TOTAL_BYTES_MAX;
use super::location::normal_path;

/// Limits on all that a repository holds, manifests or not. They bound the time and the memory of one reading.
const UNPACKED_BYTES_MAX: u64 = 128 << 20;
const ENTRIES_MAX: usize = 50_000;
const INPUT_BYTES_MAX: u64 = 32 << 20;
const PATH_BYTES_MAX: usize = 1_024;
pub(super) const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];
pub(super) const MAKE_SMALLER: &str =
    "mark what the cluster does not need export-ignore in .gitattributes";

#[derive(Default)]
struct Collector {
    tree: Tree,
    bytes: u64,
}

impl Collector {
    fn add<R: Read>(
        &mut self,
        path: &str,
        open: impl FnOnce() -> io::Result<R>,
    ) -> anyhow::Result<()> {
        if !has_manifest_name(path) {
            return Ok(());
        }
        if path.split('/').any(|part| part.starts_with('.')) {
            self.tree.unread.push(path.to_owned());
            return Ok(());
        }
        let mut content = Vec::new();
        let read = open().and_then(|file| {
            file.take(TOTAL_BYTES_MAX + 1 - self.bytes)
                .read_to_end(&mut content)
        });
        self.bytes += read.with_context(|| path.to_owned())? as u64;
        let mebibytes = TOTAL_BYTES_MAX >> 20;
        ensure!(
            self.bytes <= TOTAL_BYTES_MAX,
            "with {path} there are more than {mebibytes} MiB of YAML and JSON: end the URL with #FOLDER"
        );
        self.tree.files.insert(path.to_owned(), content);
        Ok(())
    }
}

/// Reads a folder with its subfolders. Follows links, of which a mounted ConfigMap consists.
pub fn read_folder(root: &Path) -> anyhow::Result<Tree> {
    let (mut collector, mut folders, mut count) = (Collector::default(), vec![root.to_owned()], 0);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).with_context(|| folder.display().to_string())? {
            count += 1;
            ensure!(
                count <= ENTRIES_MAX,
                "more than {ENTRIES_MAX} files: name a subfolder"
            );
            let entry = entry?;
            let (name, path) = (entry.file_name(), entry.path());
            let relative = path.strip_prefix(root)?.to_string_lossy().into_owned();
            if name == ".git" || name.as_encoded_bytes().starts_with(b"..") {
                continue;
            }
            if name.as_encoded_bytes().starts_with(b".") {
                collector.tree.unread.push(relative);
                continue;
            }
            // A link that leads nowhere may stand for a whole folder, whose objects would be pruned.
            let metadata = path.metadata().with_context(|| relative.clone())?;
            if metadata.is_dir() {
                folders.push(path);
            } else if metadata.is_file() {
                collector.add(&relative, || File::open(&path))?;
            }
        }
    }
    collector.tree.unread.sort();
    Ok(collector.tree)
}

/// Reads `folder` of a `.tar.gz`; "" is the whole repository.
pub(super) fn read_archive(archive: &[u8], folder: &str) -> anyhow::Result<Tree> {
    // A cut archive must not look like a commit with fewer files. Only the end of gzip's stream proves it whole.
    let size = io::copy(
        &mut GzDecoder::new(archive).take(UNPACKED_BYTES_MAX + 1),
        &mut io::sink(),
    );
    let size = size.context("the archive is cut or damaged")?;
    ensure!(
        size <= UNPACKED_BYTES_MAX,
        "the archive has more than {} MiB unpacked: {MAKE_SMALLER}",
        UNPACKED_BYTES_MAX >> 20
    );
    let prefix = find_folder(archive, folder)?;
    let mut collector = Collector::default();
    let commit = visit(
        archive,
        &mut |path, entry| match path.strip_prefix(&prefix) {
            Some(path) if entry.header().entry_type().is_file() => {
                collector.add(path, || Ok(entry))
            }
            Some(link) => {
                collector.tree.unread.push(link.to_owned());
                Ok(())
            }
            None => Ok(()),
        },
    )?;
    Ok(Tree {
        commit,
        ..collector.tree
    })
}

/// Like [`read_folder`], with what the tools need. That may lie above `root`, so the machine counts as the repository.
pub(super) fn check_out_folder(root: &Path) -> anyhow::Result<Checkout> {
    let (tree, mut bytes_left) = (read_folder(root)?, INPUT_BYTES_MAX);
    let folder = normal_path(&root.canonicalize()?.to_string_lossy());
    let on_disk = |path: &str| Path::new("/").join(path);
    Checkout::gather(tree, folder, |needs, checkout| {
        let (mut paths, mut folders) = (
            Vec::from_iter(needs.paths.clone()),
            Vec::from_iter(needs.folders.clone()),
        );
        while let Some(folder) = folders.pop() {
            if !on_disk(&folder).is_dir() {
                continue;
            }
            let entries =
                fs::read_dir(on_disk(&folder)).and_then(Iterator::collect::<io::Result<Vec<_>>>);
            let entries = match entries {
                Ok(entries) if paths.len() < ENTRIES_MAX => entries,
                other => {
                    let why = other.map_or_else(
                        |error| error.to_string(),
                        |_| format!("more than {ENTRIES_MAX} files"),
                    );
                    checkout.failures.insert(folder, why);
                    continue;
                }
            };
            for name in entries
                .iter()
                .map(|it| it.file_name().to_string_lossy().into_owned())
            {
                if name != ".git" && !name.starts_with("..") {
                    paths.push(format!("{folder}/{name}"));
                    folders.push(format!("{folder}/{name}"));
                }
            }
        }
        for path in paths.iter().filter(|path| on_disk(path).is_file()) {
            add_input(checkout, path, File::open(on_disk(path)), &mut bytes_left);
        }
        Ok(())
    })
}

/// Like [`read_archive`], with what the tools need from anywhere in the archive.
pub(super) fn check_out_archive(archive: &[u8], folder: &str) -> anyhow::Result<Checkout> {
    let (tree, mut bytes_left) = (read_archive(archive, folder)?, INPUT_BYTES_MAX);
    Checkout::gather(tree, folder.to_owned(), |needs, checkout| {
        let prefix = find_folder(archive, folder)?;
        let top = prefix
            .strip_suffix(&format!("{folder}/"))
            .filter(|_| !folder.is_empty());
        let top = top.unwrap_or(&prefix);
        let visitor: &mut Visitor<'_> = &mut |path, entry| match path.strip_prefix(top) {
            Some(path) if entry.header().entry_type().is_file() && needs.include(path) => {
                add_input(checkout, path, Ok(entry), &mut bytes_left);
                Ok(())
            }
            _ => Ok(()),
        };
        visit(archive, visitor).map(drop)
    })
}

/// A failure concerns only the folders that need the file.
fn add_input(
    checkout: &mut Checkout,
    path: &str,
    file: io::Result<impl Read>,
    bytes_left: &mut u64,
) {
    if checkout.inputs.contains_key(path) {
        return;
    }
    let mut content = Vec::new();
    let why = match file.and_then(|file| file.take(*bytes_left + 1).read_to_end(&mut content)) {
        Ok(length) if length as u64 <= *bytes_left => {
            *bytes_left -= length as u64;
            checkout.inputs.insert(path.to_owned(), content.into());
            return;
        }
        Ok(_) => format!(
            "with it, Kustomize and Helm need more than {} MiB; move it away",
            INPUT_BYTES_MAX >> 20
        ),
        Err(error) => error.to_string(),
    };
    checkout.failures.insert(path.to_owned(), why);
}

/// What the paths in `folder` begin with. Forges put all files into one top folder, but `git archive` alone does not.
fn find_folder(archive: &[u8], folder: &str) -> anyhow::Result<String> {
    let wanted = if folder.is_empty() {
        String::new()
    } else {
        format!("{folder}/")
    };
    let (mut tops, mut is_below_top, mut is_at_top) = (BTreeSet::new(), false, folder.is_empty());
    visit(archive, &mut |path, _| {
        let (top, rest) = path.split_at(path.find('/').map_or(0, |slash| slash + 1));
        tops.insert(top.to_owned());
        is_below_top |= rest.starts_with(&wanted);
        is_at_top |= path.starts_with(&wanted);
        Ok(())
    })?;
    if let Some(top) = tops.first().filter(|_| tops.len() == 1 && is_below_top) {
        return Ok(format!("{top}{wanted}"));
    }
    ensure!(
        is_at_top,
        "the archive has no folder {folder}: check what follows the URL's #"
    );
    Ok(wanted)
}

type Visitor<'a> =
    dyn FnMut(&str, &mut tar::Entry<'_, GzDecoder<&[u8]>>) -> anyhow::Result<()> + 'a;

/// Visits each file and link. Returns the commit, which `git archive` writes into the global pax header as `comment`.
fn visit(archive: &[u8], visitor: &mut Visitor<'_>) -> anyhow::Result<String> {
    let mut commit = String::new();
    for (count, entry) in tar::Archive::new(GzDecoder::new(archive))
        .entries()?
        .enumerate()
    {
        ensure!(
            count < ENTRIES_MAX,
            "the archive has more than {ENTRIES_MAX} files: {MAKE_SMALLER}"
        );
        // The library's error would quote the content.
        let mut entry = entry
            .ok()
            .context("the gzip file holds no whole tar archive")?;
        let kind = entry.header().entry_type();
        if kind.is_pax_global_extensions() {
            for field in entry.pax_extensions()?.into_iter().flatten() {
                let field = field?;
                if let (Ok("comment"), Ok(id)) = (field.key(), field.value())
                    && matches!(id.len(), 40 | 64)
                    && id.bytes().all(|byte| byte.is_ascii_hexdigit())
                {
                    id.clone_into(&mut commit);
                }
            }
        } else if !kind.is_dir() {
            ensure!(
                entry.path_bytes().len() <= PATH_BYTES_MAX,
                "a path has more than {PATH_BYTES_MAX} bytes: {MAKE_SMALLER}"
            );
            let path = normal_path(&String::from_utf8_lossy(&entry.path_bytes()));
            visitor(&path, &mut entry)?;
        }
    }
    Ok(commit)
}
