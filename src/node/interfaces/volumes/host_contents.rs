//! [`HostContents`] notices that a host path has lost its data. It only reads the path.
//!
//! The data gets a number, its *mark*, and a few entries of the folder are noted. The mark holds while one of them is there.
//! If they go while a pod has the folder, that may be its program's work, as in a queue. The mark then stays, and says so.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::{VolumeStore, run_blocking};

/// The most paths that a node watches.
pub const HOST_PATHS_MAX: usize = 256;
const FILE: &str = "host-paths.json";
const ENTRIES_MAX: usize = 8;
/// How many lost contents of a path are recognized if they come back.
const FORMER_MAX: usize = 4;

/// When a file was made, if its file system tells. Unlike the numbers of its device and inode, no reboot changes that.
type Birth = Option<Duration>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    name: OsString,
    birth: Birth,
    is_folder: bool,
}

/// Data, as it was seen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Content {
    /// That of the path itself, if it is a folder.
    birth: Birth,
    /// Empty unless it is a folder that this process may list.
    entries: Vec<Entry>,
}

/// What a path has held, by mark.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct History {
    present: Option<u64>,
    contents: BTreeMap<u64, Content>,
    /// A program has removed all noted entries of the present data.
    is_transient: bool,
    /// The last mark whose data has been transient.
    emptied: Option<u64>,
}

/// What a node knows of the data in a host path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostMark {
    /// Changes when the data is lost.
    pub number: u64,
    /// All noted entries have once gone while a pod had the folder.
    pub was_emptied: bool,
}

fn birth(file: &fs::Metadata) -> Birth {
    file.created().ok()?.duration_since(UNIX_EPOCH).ok()
}

fn if_there<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}

impl Entry {
    /// `None` for what is no data.
    fn read(folder: &Path, name: OsString) -> io::Result<Option<Self>> {
        let file = if_there(fs::symlink_metadata(folder.join(&name)))?;
        let file = file.filter(|it| it.is_dir() || it.is_file() || it.is_symlink());
        Ok(file.filter(|_| name != "lost+found").map(|file| Self {
            name,
            birth: birth(&file),
            is_folder: file.is_dir(),
        }))
    }

    /// Programs save a file by replacing it, so its name is enough.
    fn lives_on_in(&self, other: &Self) -> bool {
        self == other || self.name == other.name && !self.is_folder && !other.is_folder
    }
}

impl Content {
    /// `None` if the path is missing or empty. The entries of `known` are preferred.
    fn read(path: &Path, known: Option<&Self>) -> io::Result<Option<Self>> {
        let Some(file) = if_there(fs::metadata(path))? else {
            return Ok(None);
        };
        let (birth, mut entries) = (birth(&file).filter(|_| file.is_dir()), Vec::<Entry>::new());
        if !file.is_dir() {
            return Ok((!file.is_file() || file.len() > 0).then_some(Self { birth, entries }));
        }
        let listing = match fs::read_dir(path) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                return Ok(Some(Self { birth, entries }));
            }
            listing => listing?.map(|entry| entry.map(|entry| entry.file_name())),
        };
        let known = known.into_iter().flat_map(|known| &known.entries);
        for name in known.map(|entry| Ok(entry.name.clone())).chain(listing) {
            let name = name?;
            if entries.iter().all(|entry| entry.name != name) {
                entries.extend(Entry::read(path, name)?);
            }
            if entries.len() == ENTRIES_MAX {
                break;
            }
        }
        Ok((!entries.is_empty()).then_some(Self { birth, entries }))
    }

    /// Whether a program that works on this data may have turned it into `now`.
    fn lives_on_in(&self, now: &Self) -> bool {
        let stays = |entry: &Entry| now.entries.iter().any(|it| entry.lives_on_in(it));
        let youngest = self.entries.iter().filter_map(|entry| entry.birth).max();
        let was_there = |entry: &Entry| entry.birth.is_some() && entry.birth <= youngest;
        self.birth == now.birth
            && (self.entries.is_empty()
                || now.entries.is_empty()
                || self.entries.iter().any(stays)
                || now.entries.iter().any(was_there))
    }

    /// Whether `now` has one of these very files. A namesake may be the work of a pod that started without them.
    fn is_back_in(&self, now: &Self) -> bool {
        let is_back = |entry: &Entry| entry.birth.is_some() && now.entries.contains(entry);
        self.entries.iter().any(is_back)
    }

    /// A file that was only replaced is not worth a write.
    fn is_like(&self, now: &Self) -> bool {
        let mut pairs = self.entries.iter().zip(&now.entries);
        self.birth == now.birth
            && self.entries.len() == now.entries.len()
            && pairs.all(|(own, other)| own.lives_on_in(other))
    }
}

impl History {
    fn updated(mut self, path: &Path, is_in_use: bool) -> io::Result<Self> {
        let present = self.present.take();
        let known = present.and_then(|mark| self.contents.get(&mark));
        let now = Content::read(path, known)?;
        let folder = if_there(fs::metadata(path))?.filter(fs::Metadata::is_dir);
        let is_work =
            |known: &Content| is_in_use && !now.as_ref().is_some_and(|now| known.lives_on_in(now));
        self.is_transient = known.zip(folder).is_some_and(|(known, folder)| {
            known.birth == birth(&folder) && (self.is_transient || is_work(known))
        });
        if self.is_transient {
            self.emptied = present;
            if let Some(left) = present.zip(now).filter(|_| !is_in_use) {
                self.contents.extend([left]);
                self.is_transient = false;
            }
            return Ok(Self { present, ..self });
        }
        let Some(now) = now else {
            return Ok(self);
        };
        if let Some(known) = known.filter(|known| known.lives_on_in(&now)) {
            if !known.is_like(&now) {
                self.contents.extend(present.map(|mark| (mark, now)));
            }
            return Ok(Self { present, ..self });
        }
        let mut mark = self.contents.keys().last().map_or(1, |last| last + 1);
        for (former_mark, former) in &self.contents {
            if Content::read(path, Some(former))?.is_some_and(|now| former.is_back_in(&now)) {
                mark = *former_mark;
            }
        }
        self.contents.insert(mark, now);
        if self.contents.len() > FORMER_MAX + 1 {
            self.contents.pop_first();
        }
        self.present = Some(mark);
        Ok(self)
    }
}

#[derive(Debug)]
struct Record {
    paths: BTreeMap<String, History>,
    is_unsaved: bool,
}

/// Watches the host paths `wanted`, and returns a mark for the data in these and in those watched earlier. It is
/// `None` while a path is missing or empty. A path that cannot be read is left out.
pub async fn host_path_marks(
    store: &VolumeStore,
    wanted: BTreeSet<String>,
) -> io::Result<BTreeMap<String, Option<HostMark>>> {
    if store.other_disk.is_some() {
        return Ok(BTreeMap::new());
    }
    let contents = store.host_contents.clone();
    run_blocking(move || contents.marks(&wanted)).await
}

/// The watched paths of a node. Its methods block.
#[derive(Debug)]
pub(super) struct HostContents {
    file: PathBuf,
    /// Read at the first use. Not locked while a path is read, which may hang.
    record: Mutex<Option<Record>>,
    /// The paths of each pod, by its uid.
    uses: Mutex<BTreeMap<String, BTreeSet<String>>>,
}

impl HostContents {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self {
            file: data_dir.join(FILE),
            record: Mutex::default(),
            uses: Mutex::default(),
        }
    }

    fn uses(&self) -> MutexGuard<'_, BTreeMap<String, BTreeSet<String>>> {
        self.uses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn with<T>(&self, action: impl FnOnce(&mut Record) -> T) -> io::Result<T> {
        let mut slot = self.record.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(record) = &mut *slot {
            return Ok(action(record));
        }
        let paths = if_there(fs::read(&self.file))?.map(|it| serde_json::from_slice(&it));
        let paths = paths.transpose().map_err(|error| {
            let file = self.file.display();
            io::Error::other(format!("{file} is damaged ({error}); delete it"))
        })?;
        Ok(action(slot.insert(Record {
            paths: paths.unwrap_or_default(),
            is_unsaved: false,
        })))
    }

    fn save(&self) -> io::Result<()> {
        self.with(|record| {
            if record.is_unsaved {
                kagero_durable::write(&self.file, &serde_json::to_vec(&record.paths)?, 0o600)?;
                record.is_unsaved = false;
            }
            Ok(())
        })?
    }

    /// The mark of a watched path's data.
    fn look(&self, path: &str) -> io::Result<Option<HostMark>> {
        while let Some(old) = self.with(|record| record.paths.get(path).cloned())? {
            let is_in_use = self.uses().values().any(|paths| paths.contains(path));
            let new = old.clone().updated(Path::new(path), is_in_use)?;
            let mark = new.present.map(|number| HostMark {
                number,
                was_emptied: new.emptied == Some(number),
            });
            let replace = |record: &mut Record| {
                let history = record.paths.get_mut(path).filter(|it| **it == old)?;
                record.is_unsaved |= new != old;
                *history = new;
                Some(())
            };
            if self.with(replace)?.is_some() {
                return Ok(mark);
            }
        }
        Ok(None)
    }

    /// Looks at a path before the pod `uid` can fill it anew.
    pub(super) fn begin_use(&self, uid: &str, path: &str) {
        self.look_aside(path);
        let mut uses = self.uses();
        let paths = uses.entry(uid.to_owned()).or_default();
        paths.insert(path.to_owned());
    }

    /// Notes what the pod `uid` has left in its paths.
    pub(super) fn end_use(&self, uid: &str) {
        let paths = self.uses().get(uid).cloned();
        for path in paths.into_iter().flatten() {
            self.look_aside(&path);
        }
        let paths = self.uses().remove(uid);
        for path in paths.into_iter().flatten() {
            self.look_aside(&path);
        }
    }

    /// A failure keeps no pod from starting or ending.
    fn look_aside(&self, path: &str) {
        if let Err(error) = self.look(path).and_then(|_| self.save()) {
            tracing::warn!(path, %error, "cannot check that a host path still has its data");
        }
    }

    /// See [`host_path_marks`].
    pub(super) fn marks(
        &self,
        wanted: &BTreeSet<String>,
    ) -> io::Result<BTreeMap<String, Option<HostMark>>> {
        let watched: Vec<String> = self.with(|Record { paths, .. }| {
            for path in wanted.iter().take(HOST_PATHS_MAX) {
                paths.entry(path.clone()).or_default();
            }
            let mut excess = paths.len().saturating_sub(HOST_PATHS_MAX);
            paths.retain(|path, _| {
                let goes = excess > 0 && !wanted.contains(path);
                excess -= usize::from(goes);
                !goes
            });
            paths.keys().take(HOST_PATHS_MAX).cloned().collect()
        })?;
        let mut marks = BTreeMap::new();
        for path in watched {
            match self.look(&path) {
                Ok(mark) => drop(marks.insert(path, mark)),
                Err(error) => tracing::debug!(path, %error, "cannot read a host path"),
            }
        }
        self.save()?;
        Ok(marks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node's data directory, with a host path in it.
    struct Node(tempfile::TempDir);

    impl Node {
        fn path(&self) -> String {
            self.0.path().join("data").to_str().unwrap().to_owned()
        }

        fn run(&self, script: &str) {
            // The clock of file systems is coarse.
            let script = format!("sleep 0.02; {script}");
            let mut shell = std::process::Command::new("sh");
            let status = shell.args(["-ec", &script]).current_dir(&self.0).status();
            assert!(status.unwrap().success(), "{script}");
        }

        /// The mark that a new process finds after `script`.
        fn mark_after(&self, script: &str) -> Option<u64> {
            self.run(script);
            self.mark().map(|mark| mark.number)
        }

        fn mark(&self) -> Option<HostMark> {
            let marks = HostContents::new(self.0.path()).marks(&[self.path()].into());
            marks.unwrap()[&self.path()]
        }
    }

    #[test]
    fn a_mark_outlasts_ordinary_work_but_no_wipe() {
        let node = Node(tempfile::tempdir().unwrap());
        for (script, mark) in [
            ("true", None),
            ("mkdir -p data/lost+found", None),
            ("echo 1 >data/a", Some(1)),
            ("echo 2 >data/new; mv data/new data/a", Some(1)),
            ("mkdir data/b; cd data; touch $(seq 20)", Some(1)),
            ("cd data; rm a $(seq 20)", Some(1)),
            ("mv data away; mkdir data", None),
            ("mkdir data/b", Some(2)),
            ("rm -r data; mv away data", Some(1)),
            ("rm -r data/*; mkdir data/b", Some(3)),
            ("rm -r data/*; touch data/a", Some(4)),
            ("rm -r data; mkdir data; touch data/a", Some(5)),
            ("rm -r data", None),
            ("echo 1 >data", Some(6)),
            ("echo 2 >new; mv new data", Some(6)),
            (": >data", None),
        ] {
            assert_eq!(node.mark_after(script), mark, "{script}");
        }
    }

    #[test]
    fn a_pod_that_fills_an_emptied_path_hides_no_loss() {
        let node = Node(tempfile::tempdir().unwrap());
        assert_eq!(node.mark_after("mkdir data; touch data/a"), Some(1));
        node.run("rm data/a");
        HostContents::new(node.0.path()).begin_use("pod", &node.path());
        assert_eq!(node.mark_after("touch data/a"), Some(2));
    }

    #[test]
    fn a_folder_that_is_emptied_under_a_pod_keeps_its_mark_and_says_so() {
        for work in ["rm data/a", "rm data/a; touch data/b"] {
            let node = Node(tempfile::tempdir().unwrap());
            assert_eq!(node.mark_after("mkdir data; touch data/a"), Some(1));
            let contents = HostContents::new(node.0.path());
            contents.begin_use("pod", &node.path());
            assert!(!node.mark().unwrap().was_emptied);
            node.run(work);
            contents.end_use("pod");
            assert_eq!(node.mark_after("true"), Some(1), "{work}");
            assert_eq!(node.mark_after("touch data/c"), Some(1), "{work}");
            assert!(node.mark().unwrap().was_emptied, "{work}");
            assert_eq!(node.mark_after("rm data/*"), None, "{work}");
            assert_eq!(node.mark_after("touch data/d"), Some(2), "{work}");
            assert!(!node.mark().unwrap().was_emptied, "{work}");
        }
    }
}
