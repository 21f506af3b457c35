//! Finds what takes the room on a nearly full disk.

use std::cmp::Reverse;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use kagero_records::vitals::{DiskContent, DiskPart, DiskUse};

use super::{VolumeStore, folder, run_blocking, sized};
use crate::trees;

/// The folder of pushed images, in the node's data directory.
pub const REGISTRY_FOLDER: &str = "registry";
/// How many levels a search descends to find the file or folder that makes a folder large.
const DEPTH_MAX: usize = 6;

/// Where a runtime keeps its own files.
#[derive(Clone, Debug)]
pub struct RuntimeFolders {
    /// The images.
    pub images: PathBuf,
    /// What containers have written, with their logs.
    pub containers: PathBuf,
}

/// Which files a survey reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// The node's own folders.
    Node,
    /// The whole file system.
    Disk,
}

/// How a folder of the node is measured.
#[derive(Clone, Copy)]
enum Known {
    /// As one part.
    Whole(DiskContent),
    /// Each entry is a volume.
    Volumes,
    /// Not here: the runtime measures each pod.
    Pods,
}

impl VolumeStore {
    /// Tells surveys where the runtime keeps its files.
    #[must_use]
    pub fn with_runtime_folders(self, folders: RuntimeFolders) -> Self {
        Self {
            runtime_folders: Some(folders),
            ..self
        }
    }

    /// Measures what is on the disk, except the files of pods. It may take minutes. `None` without a disk.
    pub async fn survey(&self, reach: Reach) -> Option<DiskUse> {
        let store = self.other_disk.is_none().then(|| self.clone())?;
        run_blocking(move || {
            let survey = Survey::of(&store, reach)?;
            let is_on_disk = |dir: &&Path| dir.metadata().is_ok_and(|it| it.dev() == survey.device);
            let top = survey.data_dir.ancestors().take_while(is_on_disk).last()?;
            Some(survey.run(top))
        })
        .await
    }
}

struct Survey {
    data_dir: PathBuf,
    device: u64,
    known: Vec<(PathBuf, Known)>,
    reach: Reach,
}

impl Survey {
    fn of(store: &VolumeStore, reach: Reach) -> Option<Self> {
        let data_dir = store.data_dir.canonicalize().ok()?;
        let pushed = Known::Whole(DiskContent::PushedImages);
        let mut known = vec![
            (data_dir.join(folder::STORAGE_DIR), Known::Volumes),
            (data_dir.join(REGISTRY_FOLDER), pushed),
            (store.disk_dir(""), Known::Pods),
        ];
        if let Some(RuntimeFolders { images, containers }) = store.runtime_folders.clone() {
            known.push((images, Known::Whole(DiskContent::Images)));
            known.push((containers, Known::Pods));
        }
        let resolve = |(path, known): (PathBuf, Known)| Some((path.canonicalize().ok()?, known));
        Some(Self {
            device: data_dir.metadata().ok()?.dev(),
            known: known.into_iter().filter_map(resolve).collect(),
            data_dir,
            reach,
        })
    }

    fn is_on_disk(&self, path: &Path) -> bool {
        let file = path.symlink_metadata();
        file.is_ok_and(|file| file.dev() == self.device || !trees::is_mount(path))
    }

    fn run(&self, top: &Path) -> DiskUse {
        let mut parts = Vec::new();
        self.visit(top, &mut parts);
        let mut found = DiskUse {
            top: top.to_string_lossy().into_owned(),
            largest: Vec::new(),
        };
        found.add(parts);
        found
    }

    /// The entries of a folder that are on the disk. A folder that cannot be read has none.
    fn entries(&self, dir: &Path) -> Vec<PathBuf> {
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        let paths = entries.map(|entry| entry.path());
        paths.filter(|path| self.is_on_disk(path)).collect()
    }

    fn visit(&self, path: &Path, parts: &mut Vec<DiskPart>) {
        let part = |content, name: &Path, bytes| DiskPart {
            content,
            name: name.to_string_lossy().into_owned(),
            bytes,
        };
        let known = self.known.iter().find(|(folder, _)| folder == path);
        let leads_to_node = self.data_dir.starts_with(path)
            || self.known.iter().any(|(it, _)| it.starts_with(path));
        match known.map(|(_, known)| *known) {
            Some(Known::Whole(content)) => parts.push(part(content, path, trees::size(path))),
            Some(Known::Volumes) => parts.extend(self.entries(path).iter().map(|entry| {
                let name = entry.file_name().unwrap_or_default().to_string_lossy();
                let name = name.strip_suffix(sized::IMAGE_SUFFIX).unwrap_or(&name);
                part(DiskContent::Volume, Path::new(name), trees::size(entry))
            })),
            None if leads_to_node => {
                for entry in self.entries(path) {
                    self.visit(&entry, parts);
                }
            }
            None if self.reach == Reach::Disk || path.starts_with(&self.data_dir) => {
                let (_, (name, bytes)) = self.bulk(path, DEPTH_MAX);
                parts.push(part(DiskContent::Files, &name, bytes));
            }
            Some(Known::Pods) | None => {}
        }
    }

    /// The size of `path`; and the deepest file or folder that has most of it, with its size.
    fn bulk(&self, path: &Path, depth: usize) -> (u64, (PathBuf, u64)) {
        if depth == 0 || !path.symlink_metadata().is_ok_and(|file| file.is_dir()) {
            let bytes = trees::size(path);
            return (bytes, (path.to_owned(), bytes));
        }
        let entries = self.entries(path).into_iter();
        let mut total = 0;
        let largest = entries
            .map(|entry| self.bulk(&entry, depth - 1))
            .inspect(|(bytes, _)| total += bytes)
            .min_by_key(|(bytes, _)| Reverse(*bytes));
        let most = largest.filter(|(_, (_, bytes))| *bytes > total / 4 * 3);
        let whole = || (path.to_owned(), total);
        (total, most.map_or_else(whole, |(_, most)| most))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_survey_names_what_takes_the_room() {
        let top = tempfile::tempdir().unwrap();
        let top = top.path().canonicalize().unwrap();
        for (file, units) in [
            ("lib/node/storage/db/table", 9),
            ("lib/node/storage/files.ext4", 3),
            ("lib/node/registry/blobs/a", 2),
            ("lib/node/pods/uid/volumes/tmp/a", 20),
            ("lib/node/c/containers/a", 20),
            ("lib/images/layers/a", 4),
            ("home/ann/old-dump", 8),
            ("home/ann/note", 1),
            ("log/a", 3),
            ("log/b", 3),
        ] {
            fs::create_dir_all(top.join(file).parent().unwrap()).unwrap();
            let bytes = (0..units << 16).map(|index: u32| index.to_le_bytes()[0] | 1);
            fs::write(top.join(file), bytes.collect::<Vec<u8>>()).unwrap();
        }
        let folders = RuntimeFolders {
            images: top.join("lib/images"),
            containers: top.join("lib/node/c"),
        };
        let store = VolumeStore::new("", top.join("lib/node")).with_runtime_folders(folders);
        let survey = |reach| {
            let found = Survey::of(&store, reach).unwrap().run(&top);
            let describe = |part: &DiskPart| {
                let name = part.name.trim_start_matches(&found.top);
                format!("{:?} {name} {}", part.content, part.bytes >> 16)
            };
            found.largest.iter().map(describe).collect::<Vec<_>>()
        };
        let own = [
            "Volume db 9",
            "Images /lib/images 4",
            "Volume files 3",
            "PushedImages /lib/node/registry 2",
        ];
        assert_eq!(survey(Reach::Node), own);
        let (dump, log) = ("Files /home/ann/old-dump 8", "Files /log 6");
        assert_eq!(survey(Reach::Disk), [own[0], dump, log, own[1], own[2]]);
    }
}
