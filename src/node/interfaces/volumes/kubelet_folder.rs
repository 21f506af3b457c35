//! Shows pods' volumes where a kubelet has them: `/var/lib/kubelet/pods/UID/volumes/PLUGIN/NAME`.
//!
//! Each is a symbolic link, not a mount. So whoever removes the folder deletes no data, and no volume is kept busy.

use std::collections::BTreeMap;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

use kagero_agent::{Mount, MountSource, Uid, VolumeLinks, VolumePlace};

use super::{VolumeStore, folder, make_dirs, run_blocking};
use crate::trees;

/// As with the kubelet.
const FOLDER_MODE: u32 = 0o750;
/// What is in this folder of a pod belongs to storage drivers.
const DRIVERS_FOLDER: &str = "kubernetes.io~csi";
/// The deepest link is `PLUGIN/NAME/mount`.
const DEPTH_MAX: usize = 3;

impl VolumeStore {
    /// Gives each of these pods a folder with exactly these links. One that fails does not keep the others from theirs.
    #[doc(hidden)]
    pub async fn link_volumes(&self, pods: BTreeMap<Uid, VolumeLinks>) -> io::Result<()> {
        if self.other_disk.is_some() {
            return Ok(());
        }
        let store = self.clone();
        run_blocking(move || {
            let results = pods.iter().map(|(uid, links)| store.link_pod(uid, links));
            results.collect::<Vec<_>>().into_iter().collect()
        })
        .await
    }

    /// The mounts that let a container follow the links: the node's folders of volumes, at their own paths, and with the
    /// rights of `reader`, its mount of the kubelet's folder. A folder in one of its `own` mounts is left to that.
    #[doc(hidden)]
    pub async fn mounts_for_links(&self, reader: &Mount, own: &[Mount]) -> io::Result<Vec<Mount>> {
        if self.other_disk.is_some() {
            return Ok(Vec::new());
        }
        let store = self.clone();
        let folders = run_blocking(move || {
            let storage = store.data_dir.join(folder::STORAGE_DIR);
            let folders = [storage, store.disk_dir(""), store.memory_dir("")];
            let made = folders.iter().map(|it| store.real_folder(it));
            made.collect::<io::Result<Vec<_>>>()
        });
        let is_covered = |folder: &PathBuf| {
            // In most images, `/var/run` is a link to `/run`.
            let alias = folder
                .strip_prefix("/run")
                .map(|rest| Path::new("/var/run").join(rest));
            let mut paths = std::iter::once(folder).chain(&alias);
            paths.any(|path| own.iter().any(|it| path.starts_with(&it.target)))
        };
        let folders = folders.await?.into_iter().filter(|it| !is_covered(it));
        let mounts = folders.map(|folder| {
            let path = folder.to_string_lossy().into_owned();
            Mount {
                target: path.clone(),
                source: MountSource::HostPath {
                    path,
                    create: false,
                },
                sub_path: String::new(),
                ..reader.clone()
            }
        });
        Ok(mounts.collect())
    }

    /// Removes a pod's links, and its folder unless something else is in it.
    pub(super) fn unlink_volumes(&self, uid: &str) -> io::Result<()> {
        let pod_dir = self.kubelet_dir.join(uid);
        let volumes = pod_dir.join("volumes");
        if !volumes.is_dir() {
            return Ok(());
        }
        prune(&volumes, &BTreeMap::new(), DEPTH_MAX)?;
        remove_if_empty(&volumes)?;
        remove_if_empty(&pod_dir)
    }

    /// Makes a folder of the node, and returns its path without links, which a container could not follow.
    fn real_folder(&self, path: &Path) -> io::Result<PathBuf> {
        folder::make_lasting_dirs(path, self.parents_mode)?;
        path.canonicalize()
    }

    /// Never looks at a volume itself, because a file server may hang.
    fn link_pod(&self, uid: &str, links: &VolumeLinks) -> io::Result<()> {
        let volumes = self.kubelet_dir.join(uid).join("volumes");
        let own = |pods: PathBuf, name: &str| -> io::Result<PathBuf> {
            Ok(self
                .real_folder(&pods)?
                .join(uid)
                .join("volumes")
                .join(name))
        };
        let link_all = || {
            let mut wanted = BTreeMap::new();
            for (path, place) in links {
                let target = match place {
                    VolumePlace::Memory(name) => own(self.memory_dir(""), name)?,
                    VolumePlace::Disk(name) => own(self.disk_dir(""), name)?,
                    VolumePlace::Machine(path) => path.into(),
                };
                wanted.insert(volumes.join(path), target);
            }
            make_dirs(&volumes, FOLDER_MODE)?;
            prune(&volumes, &wanted, DEPTH_MAX)?;
            for (link, target) in wanted.iter().filter(|(link, _)| !link.is_symlink()) {
                make_dirs(link.parent().unwrap_or(link), FOLDER_MODE)?;
                symlink(target, link)?;
            }
            Ok(())
        };
        link_all().map_err(|error: io::Error| {
            io::Error::new(error.kind(), format!("{}: {error}", volumes.display()))
        })
    }
}

/// Removes the links that are not `wanted`, and empty folders. Follows no link, enters no mount, and removes no file.
fn prune(dir: &Path, wanted: &BTreeMap<PathBuf, PathBuf>, depth: usize) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let (path, kind) = (entry.path(), entry.file_type()?);
        if kind.is_symlink() && wanted.get(&path) != Some(&fs::read_link(&path)?) {
            fs::remove_file(&path)?;
        } else if kind.is_dir() && entry.file_name() != DRIVERS_FOLDER && !trees::is_mount(&path) {
            if depth > 1 {
                prune(&path, wanted, depth - 1)?;
            }
            remove_if_empty(&path)?;
        }
    }
    Ok(())
}

fn remove_if_empty(dir: &Path) -> io::Result<()> {
    fs::remove_dir(dir).or_else(|error| match error.kind() {
        io::ErrorKind::DirectoryNotEmpty | io::ErrorKind::NotFound => Ok(()),
        _ => Err(error),
    })
}

#[cfg(test)]
mod tests {
    use kagero_agent::{Propagation, Volume, VolumeContent};

    use super::*;

    fn store_in(top: &Path) -> VolumeStore {
        VolumeStore {
            kubelet_dir: top.join("kubelet"),
            ..VolumeStore::new(top.join("run"), top.join("data"))
        }
    }

    #[tokio::test]
    async fn links_follow_the_pod_and_their_removal_deletes_no_data() {
        let top = tempfile::tempdir().unwrap();
        let (store, volumes) = (store_in(top.path()), top.path().join("kubelet/u/volumes"));
        let scratch = Volume {
            name: "scratch".to_owned(),
            group: None,
            content: VolumeContent::Empty { memory: false },
        };
        store.write("u", &[scratch]).await.unwrap();
        let claim = store.make_folder("pv", None).await.unwrap();
        let link = |claim_path: &str| {
            let links = [
                ("a/scratch".into(), VolumePlace::Disk("scratch".into())),
                (claim_path.into(), VolumePlace::Machine(claim.clone())),
            ];
            store.link_volumes([("u".to_owned(), links.into())].into())
        };
        // A `hostPath` leaves an empty folder where it finds nothing.
        fs::create_dir_all(volumes.join("b/pv")).unwrap();
        link("b/pv").await.unwrap();
        for name in ["a/scratch/row", "b/pv/row"] {
            fs::write(volumes.join(name), "").unwrap();
        }
        fs::remove_dir_all(top.path().join("kubelet")).unwrap();
        link("b/pv").await.unwrap();
        link("c/pv/mount").await.unwrap();
        assert!(volumes.join("c/pv/mount/row").exists() && !volumes.join("b").exists());
        assert!(store.path("u", "scratch").join("row").exists());

        let of_driver = volumes.join(DRIVERS_FOLDER).join("disk");
        fs::create_dir_all(&of_driver).unwrap();
        store.remove("u").await.unwrap();
        assert!(of_driver.exists() && !volumes.join("c").exists());
        fs::remove_dir_all(volumes.join(DRIVERS_FOLDER)).unwrap();
        store.remove("u").await.unwrap();
        assert!(!top.path().join("kubelet/u").exists());
        assert!(Path::new(&claim).join("row").exists());
    }

    #[tokio::test]
    async fn a_pod_whose_folder_cannot_be_made_is_named_and_stops_no_other() {
        let top = tempfile::tempdir().unwrap();
        fs::create_dir(top.path().join("kubelet")).unwrap();
        fs::write(top.path().join("kubelet/a"), "").unwrap();
        let pods = ["a", "b"].map(|uid| (uid.to_owned(), VolumeLinks::new()));
        let error = store_in(top.path()).link_volumes(pods.into()).await;
        assert!(error.unwrap_err().to_string().contains("kubelet/a/volumes"));
        assert!(top.path().join("kubelet/b").is_dir());
    }

    #[tokio::test]
    async fn a_reader_gets_the_folders_with_its_own_rights_and_outside_of_its_mounts() {
        let top = tempfile::tempdir().unwrap();
        let top = top.path().canonicalize().unwrap();
        let mount = |target: PathBuf| Mount {
            target: target.to_string_lossy().into_owned(),
            source: MountSource::Volume("v".to_owned()),
            sub_path: "pods".to_owned(),
            read_only: true,
            propagation: Propagation::HostToContainer,
        };
        let own = [mount("/host_pods".into()), mount(top.join("run"))];
        let added = store_in(&top).mounts_for_links(&own[0], &own).await;
        let expected = ["data/storage", "data/pods"].map(|name| Mount {
            source: MountSource::HostPath {
                path: top.join(name).to_string_lossy().into_owned(),
                create: false,
            },
            sub_path: String::new(),
            ..mount(top.join(name))
        });
        assert_eq!(added.unwrap(), expected);
    }
}
