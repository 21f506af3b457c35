//! [`Capture`]: the steps of a backup.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustic_core::repofile::SnapshotFile;

use crate::directories::Directories;
use crate::held::{Held, Spool};
use crate::live::{Noted, Notes, Scan, identity, now};
use crate::repository::Opened;
use crate::source::{self, Content, Entries};
use crate::walk::{Entry, Handle, Walk, unreadable};
use crate::wire::{Outcome, Result, Trouble};
use crate::{backend, setup};

/// The folder's entries, with the content of those that may differ from the draft.
#[derive(Default)]
struct Listing {
    entries: Vec<(Entry, Option<Box<Held>>)>,
    directories: Directories,
}

#[derive(Default)]
pub(crate) struct Capture {
    opened: Option<Arc<Opened>>,
    draft: Option<SnapshotFile>,
    notes: Notes,
    held: Option<Listing>,
}

impl Capture {
    pub(crate) fn upload_ahead(&mut self, password: &str, folder: &Path) -> Result<Outcome> {
        self.held = None;
        self.save(password, folder, "draft")
    }

    pub(crate) fn hold(&mut self, folder: &Path) -> Result<()> {
        self.held = None;
        let (noted, mut spool) = (self.notes.lock(), Spool::beside(folder));
        let mut held = Listing::default();
        for found in Walk::new(folder)? {
            let (mut entry, handle) = found?;
            let content = hold_if_changed(&entry, &handle, &noted, &mut spool);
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
        self.save(password, folder, "complete")
    }

    fn save(&mut self, password: &str, folder: &Path, tag: &str) -> Result<Outcome> {
        let walk = Walk::new(folder)?;
        if self.draft.is_none() {
            setup::create(password)?;
        }
        let indexes = backend::list_indexes();
        let opened = match self
            .opened
            .take()
            .filter(|opened| opened.indexes == indexes)
        {
            Some(opened) => opened,
            None => Arc::new(Opened::with(password, indexes)?),
        };
        opened.check_whole()?;
        let drafted = std::mem::take(&mut *self.notes.lock()).directories;
        let (mut snapshot, draft) = (new_snapshot(folder, tag)?, self.draft.take());
        if let Some(held) = self.held.take() {
            if let Some(draft) = &draft {
                // The time tells which files were settled. Yet this snapshot must be the newer one.
                snapshot.time = &draft.time + Duration::from_nanos(1);
                snapshot.parent = Some(draft.id);
            }
            let bytes = held.entries.iter().map(|(entry, _)| entry.size).sum();
            let (checked, indexes) = (drafted.trees(), opened.indexes.clone());
            let entries = held_entries(held, drafted, Arc::clone(&opened));
            let id = source::save(&opened, snapshot, entries)?
                .id
                .to_hex()
                .to_string();
            drop(opened);
            let mut opened = Opened::new(password)?;
            opened.skip(checked, &indexes);
            opened.visit(&id, &mut |_, _, _| Ok(()))?;
            return Ok(Outcome { id, bytes });
        }
        let earlier = opened
            .rustic
            .get_matching_snapshots(|other| other.label == snapshot.label)?;
        let parent = draft.or_else(|| {
            earlier
                .into_iter()
                .max_by_key(|other| other.time.timestamp())
        });
        snapshot.parent = parent.as_ref().map(|parent| parent.id);
        let scan = Scan {
            opened: Arc::clone(&opened),
            parent,
            start: snapshot.time.timestamp().as_nanosecond(),
            notes: self.notes.clone(),
            doubtful: None,
        };
        snapshot = source::save(&opened, snapshot, scan.entries(folder, walk)?)?;
        drop(opened);

        // rustic refers to a directory of the parent even if it cannot read it. So success needs a look at the result.
        let (opened, id, mut bytes) = (Opened::new(password)?, snapshot.id.to_hex().to_string(), 0);
        opened.visit(&id, &mut |path, node, chunks| {
            bytes += node.meta.size;
            let mut noted = self.notes.lock();
            if let Some(tree) = node.subtree {
                noted.directories.set_tree(path, tree);
            } else if let Some(uploaded) = noted.uploaded.get_mut(path) {
                uploaded.set_chunks(&chunks);
            }
            Ok(())
        })?;
        (self.opened, self.draft) = (Some(Arc::new(opened)), Some(snapshot));
        Ok(Outcome { id, bytes })
    }
}

/// Only a snapshot with the same label is a parent: after a power cut, a file may have new content and old times.
fn new_snapshot(folder: &Path, tag: &str) -> Result<SnapshotFile> {
    const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
    let boot = std::fs::read_to_string(BOOT_ID);
    let boot = boot.map_err(|error| Trouble::Machine(format!("cannot read {BOOT_ID}: {error}")))?;
    let mut snapshot = SnapshotFile {
        hostname: "kagero".to_owned(),
        label: format!("{} {}", boot.trim(), folder.display()),
        ..SnapshotFile::default()
    };
    snapshot.tags.add(tag.to_owned());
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

fn held_entries(held: Listing, drafted: Directories, opened: Arc<Opened>) -> Entries {
    let mut entries = held.entries.into_iter().peekable();
    Box::new(std::iter::from_fn(move || {
        let (entry, content) = entries.next()?;
        if let Some(tree) = drafted.unchanged(&entry.path, &held.directories) {
            while entries
                .next_if(|(next, _)| next.path.starts_with(&entry.path))
                .is_some()
            {}
            return Some(Ok((entry, Content::Tree(tree))));
        }
        let blocks = match content {
            Some(content) => content.blocks(Arc::clone(&opened)),
            // rustic asks for an unchanged file only if the draft is gone.
            None => Box::new((entry.size > 0).then_some(Err(Trouble::Pruned)).into_iter()),
        };
        Some(Ok((entry, Content::Blocks(blocks))))
    }))
}
