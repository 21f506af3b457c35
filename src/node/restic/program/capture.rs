//! [`Capture`]: the steps of a backup. Only the last one writes a snapshot.

use std::io;
use std::path::Path;

use rustic_core::repofile::SnapshotFile;
use rustic_core::{FileType, TreeId};

use crate::directories::Directories;
use crate::held::{Held, Spool};
use crate::live::{Noted, Scan, boot_id, identity, now};
use crate::pieces::Grain;
use crate::repository::{Opened, ROOT};
use crate::setup;
use crate::walk::{Entry, Handle, Walk, unreadable};
use crate::wire::{Outcome, Result};
use crate::writer::{Content, Writer};

/// The folder's entries, with the content of those that may differ from the last scan.
#[derive(Default)]
struct Listing {
    entries: Vec<(Entry, Option<Box<Held>>)>,
    directories: Directories,
}

#[derive(Default)]
pub(crate) struct Capture {
    opened: Option<Opened>,
    /// What the last scan has stored. Its files are of different moments, so the repository gets no such snapshot.
    scanned: Option<SnapshotFile>,
    noted: Noted,
    held: Option<Listing>,
}

impl Capture {
    pub(crate) fn upload_ahead(&mut self, password: &str, folder: &Path) -> Result<()> {
        self.held = None;
        let mut opened = self.open(password)?;
        let (scanned, _) = self.scan(&mut opened, folder)?;
        (self.opened, self.scanned) = (Some(opened), Some(scanned));
        Ok(())
    }

    pub(crate) fn hold(&mut self, folder: &Path) -> Result<()> {
        self.held = None;
        let (mut held, mut spool) = (Listing::default(), Spool::beside(folder));
        for found in Walk::new(folder)? {
            let (mut entry, handle) = found?;
            let content = hold_if_changed(&entry, &handle, &self.noted, &mut spool);
            let content = content.map_err(|error| unreadable(&entry.path, &error))?;
            if content.is_some() {
                entry.ctime = now(); // it is changing: see `live.rs`
            }
            held.directories.add(&entry);
            held.entries.push((entry, content));
        }
        self.held = Some(held);
        Ok(())
    }

    pub(crate) fn finish(&mut self, password: &str, folder: &Path) -> Result<Outcome> {
        let mut opened = self.open(password)?;
        let (snapshot, bytes) = match self.held.take() {
            Some(held) => self.store_held(&mut opened, folder, held)?,
            None => self.scan(&mut opened, folder)?,
        };
        let id = opened.key.write_file(FileType::Snapshot, &snapshot)?;
        let id = id.to_hex().to_string();
        Ok(Outcome { id, bytes })
    }

    fn open(&mut self, password: &str) -> Result<Opened> {
        let opened = if let Some(mut opened) = self.opened.take() {
            if !opened.refresh() {
                self.noted.directories = Directories::default();
            }
            opened
        } else {
            setup::create(password)?;
            Opened::new(password)?
        };
        opened.index.check_whole()?;
        Ok(opened)
    }

    /// The last scan, or else the newest snapshot. One of this folder and boot comes first.
    fn parent(&mut self, opened: &Opened, label: &str) -> Result<Option<SnapshotFile>> {
        if let Some(scanned) = self.scanned.take() {
            return Ok(Some(scanned));
        }
        let all = opened.rustic.get_all_snapshots()?.into_iter();
        Ok(all.max_by_key(|other| (other.label == label, other.time.timestamp())))
    }

    /// Stores the folder as it is read. Returns that, and the size of its files.
    fn scan(&mut self, opened: &mut Opened, folder: &Path) -> Result<(SnapshotFile, u64)> {
        let mut snapshot = new_snapshot(folder)?;
        let parent = self.parent(opened, &snapshot.label)?;
        self.noted = Noted::default();
        let mut writer = Writer::new(opened, parent.as_ref().map(|parent| parent.tree))?;
        let trusted = parent.filter(|parent| parent.label == snapshot.label);
        let mut scan = Scan::new(folder, &snapshot, trusted.as_ref(), &mut self.noted)?;
        for found in Walk::new(folder)? {
            let (entry, handle) = found?;
            scan.add(entry, &handle, &mut writer)?;
        }
        snapshot.tree = writer.finish();

        // Success needs a look at what the store has.
        opened.refresh();
        let mut bytes = 0;
        opened.visit(snapshot.tree, &mut |path, node, pieces| {
            bytes += node.meta.size;
            if let Some(tree) = node.subtree {
                self.noted.directories.set_tree(path, tree);
            } else if let Some(uploaded) = self.noted.uploaded.get_mut(path) {
                uploaded.set_chunks(&pieces);
            }
            Ok(true)
        })?;
        Ok((snapshot, bytes))
    }

    fn store_held(
        &mut self,
        opened: &mut Opened,
        folder: &Path,
        held: Listing,
    ) -> Result<(SnapshotFile, u64)> {
        let scanned = std::mem::take(&mut self.noted).directories;
        // The time of the scan tells which files were settled.
        let mut snapshot = self
            .scanned
            .clone()
            .map_or_else(|| new_snapshot(folder), Ok)?;
        let parent = self.parent(opened, &snapshot.label)?;
        let bytes = held.entries.iter().map(|(entry, _)| entry.size).sum();
        snapshot.tree = write_held(opened, parent.map(|parent| parent.tree), held, &scanned)?;

        let (is_all_there, checked) = (opened.refresh(), scanned.trees());
        opened.visit(snapshot.tree, &mut |_, node, _| {
            Ok(!(is_all_there && node.subtree.is_some_and(|tree| checked.contains(&tree))))
        })?;
        Ok((snapshot, bytes))
    }
}

/// Only the times in a snapshot with the same label are trusted: after a power cut, a file may have new content and old
/// times.
fn new_snapshot(folder: &Path) -> Result<SnapshotFile> {
    let mut snapshot = SnapshotFile {
        hostname: "kagero".to_owned(),
        label: format!("{} {}", boot_id()?, folder.display()),
        ..SnapshotFile::default()
    };
    snapshot.paths.add(format!("/{ROOT}"));
    snapshot.tags.add("complete".to_owned());
    Ok(snapshot)
}

fn hold_if_changed(
    entry: &Entry,
    handle: &Handle,
    noted: &Noted,
    spool: &mut Spool,
) -> io::Result<Option<Box<Held>>> {
    if entry.size == 0 || noted.settled.contains(&identity(entry)) {
        return Ok(None);
    }
    let (file, uploaded) = (handle.open()?, noted.uploaded.get(&entry.path));
    if let Some(uploaded) = uploaded
        && noted.recent.contains(&identity(entry))
        && uploaded.matches(&file, entry.size)?
    {
        return Ok(None);
    }
    Ok(Some(Box::new(spool.hold(file, entry.size, uploaded)?)))
}

fn write_held(
    to: &Opened,
    parent: Option<TreeId>,
    held: Listing,
    scanned: &Directories,
) -> Result<TreeId> {
    let (mut writer, mut grain) = (Writer::new(to, parent)?, Grain::default());
    let mut stored: Option<Box<Path>> = None;
    for (entry, content) in held.entries {
        let grain = grain.next(&entry);
        if stored.as_ref().is_some_and(|it| entry.path.starts_with(it)) {
            continue;
        }
        let earlier = writer.earlier(&entry);
        if let Some(tree) = scanned.unchanged(&entry.path, &held.directories) {
            writer.add(&entry, earlier, Content::Tree(tree))?;
            stored = Some(entry.path);
        } else if let Some(content) = content {
            let blocks = &mut content.blocks(to);
            writer.add(&entry, earlier, Content::Blocks(blocks, grain))?;
        } else {
            writer.add(&entry, earlier, Content::NothingNew)?;
        }
    }
    Ok(writer.finish())
}
