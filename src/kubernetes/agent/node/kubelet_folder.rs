//! Says where a kubelet would have the pods' volumes, and which containers look for them there, as backup agents do.
//!
//! `node/interfaces/volumes/kubelet_folder.rs` makes the links.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{Container, Volume, VolumeMount};
use kagero_csi::volumes::{PODS_FOLDER, is_built_in, mounted_volumes};
use kagero_resource::cache::storage::claim_reference;

use super::{Agent, Assignment, Uid};
use crate::render::{Context, init_containers, main_containers};

/// Where the files of a volume are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumePlace {
    /// In the pod's directory in memory, under this name.
    Memory(String),
    /// In the pod's directory on disk, under this name.
    Disk(String),
    /// At this path of the machine.
    Machine(String),
}

/// A pod's volumes, by a kubelet's path for them below `UID/volumes`.
pub type VolumeLinks = BTreeMap<PathBuf, VolumePlace>;

impl Agent {
    /// Whether any container of an active pod reads the kubelet's folder.
    #[doc(hidden)]
    pub fn has_folder_reader(&self) -> bool {
        let active = self.pods.values().filter(|pod| pod.is_active());
        active
            .filter_map(|pod| pod.desired.as_ref())
            .any(|it| reading_mounts(it).next().is_some())
    }

    /// The path at which this container has the kubelet's folder, if it reads it.
    #[doc(hidden)]
    pub fn folder_mount_path(&self, uid: &str, container: &str) -> Option<&str> {
        let mut mounts = reading_mounts(self.pods.get(uid)?.desired.as_ref()?);
        let (_, mount) = mounts.find(|(it, _)| it.name == container)?;
        Some(&mount.mount_path)
    }

    /// The links of each pod that has not ended, or `only` of one.
    #[doc(hidden)]
    pub fn volume_links(&self, only: Option<&str>) -> BTreeMap<Uid, VolumeLinks> {
        let pods = self.pods.iter().filter(|(uid, pod)| {
            only.is_none_or(|only| only == *uid) && (pod.is_active() || pod.is_stopping())
        });
        pods.filter_map(|(uid, pod)| {
            let context = pod.context(pod.desired.as_ref()?, &self.node);
            let volumes = mounted_volumes(&context.assignment.pod);
            let links = volumes.filter_map(|volume| link(&context, volume));
            Some((uid.clone(), links.collect()))
        })
        .collect()
    }
}

/// The mounts of [`PODS_FOLDER`] or its parent. One that is `Bidirectional` is a storage driver's, which needs only the
/// volumes that it mounts there itself.
fn reading_mounts(assignment: &Assignment) -> impl Iterator<Item = (&Container, &VolumeMount)> {
    let specs = assignment.pod.spec.iter();
    let volumes = specs.flat_map(|spec| spec.volumes.iter().flatten());
    let host_paths = volumes
        .filter_map(|it| Some((&it.name, Path::new(&it.host_path.as_ref()?.path))))
        .filter(|(_, path)| Path::new(PODS_FOLDER).starts_with(path));
    let host_paths: BTreeMap<_, _> = host_paths.collect();
    let is_needed = !host_paths.is_empty();
    init_containers(assignment)
        .chain(main_containers(assignment))
        .chain(&assignment.ephemeral)
        .take_while(move |_| is_needed)
        .flat_map(|it| it.volume_mounts.iter().flatten().map(move |m| (it, m)))
        .filter(move |(_, mount)| {
            let sub_path = mount.sub_path.as_deref().unwrap_or_default();
            let source = host_paths.get(&mount.name).map(|it| it.join(sub_path));
            let mut folders = Path::new(PODS_FOLDER).ancestors().take(2);
            folders.any(|folder| Some(folder) == source.as_deref())
                && mount.mount_propagation.as_deref() != Some("Bidirectional")
        })
}

/// `None` for a `hostPath` or an image, which a kubelet has elsewhere, and for a volume that a driver mounts.
fn link(context: &Context<'_>, volume: &Volume) -> Option<(PathBuf, VolumePlace)> {
    if context.driver_folder(&volume.name).is_some() {
        return None;
    }
    let in_memory = VolumePlace::Memory(volume.name.clone());
    let path = |plugin: &str, name: &str| PathBuf::from(format!("kubernetes.io~{plugin}/{name}"));
    let pod_name = context.assignment.pod.metadata.name.as_deref()?;
    if let Some(reference) = claim_reference(pod_name, volume) {
        let bound = context.assignment.claims.get(&reference.claim)?;
        let (name, spec) = (bound.volume_name()?, bound.volume_spec()?);
        return match (spec.local, spec.nfs, spec.csi) {
            (Some(it), ..) => Some((path("local-volume", name), VolumePlace::Machine(it.path))),
            (_, Some(_), _) => Some((path("nfs", name), in_memory)),
            // The folder `kubernetes.io~csi` is left to the drivers.
            (.., Some(it)) if is_built_in(&it.driver) => {
                Some((format!("kagero.dev~csi/{name}/mount").into(), in_memory))
            }
            _ => None,
        };
    }
    let plugins = [
        ("empty-dir", volume.empty_dir.is_some()),
        ("configmap", volume.config_map.is_some()),
        ("secret", volume.secret.is_some()),
        ("downward-api", volume.downward_api.is_some()),
        ("projected", volume.projected.is_some()),
        ("nfs", volume.nfs.is_some()),
    ];
    let (plugin, _) = plugins.into_iter().find(|(_, is_used)| *is_used)?;
    let place = match &volume.empty_dir {
        Some(it) if it.medium.as_deref() != Some("Memory") => {
            VolumePlace::Disk(volume.name.clone())
        }
        _ => in_memory,
    };
    Some((path(plugin, &volume.name), place))
}
