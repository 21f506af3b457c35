//! Which volumes belong to a driver, and what Kubernetes calls them.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use k8s_openapi::api::core::v1::{CSIPersistentVolumeSource, PersistentVolume, Pod, Volume};
use k8s_openapi::api::storage::v1::{CSIDriver, CSIDriverSpec, CSINode};
use kagero_resource::cache::storage::{NFS_DRIVER, SMB_DRIVER, bound_volume, claim_reference};
use kagero_resource::{Cache, ObjectKey};

/// The folder in which drivers announce their sockets. Its parent is what manifests call the kubelet's directory.
const REGISTRY: &str = "plugins_registry";

/// Where a kubelet has a folder for each pod, with its volumes.
pub const PODS_FOLDER: &str = "/var/lib/kubelet/pods";

/// Whether a kubelet makes this folder, so that drivers' manifests count on it.
pub fn is_kubelet_folder(path: &str) -> bool {
    let rest = path.trim_end_matches('/').strip_prefix("/var/lib/kubelet");
    matches!(rest, Some("" | "/plugins" | "/plugins_registry" | "/pods"))
}

/// A volume's name in the whole cluster, as in a Node's `volumesInUse`.
pub fn unique_name(driver: &str, handle: &str) -> String {
    format!("kubernetes.io/csi/{driver}^{handle}")
}

/// The SHA-256 of these texts in a row. Drivers and their tools compute names and paths in the same way.
pub(crate) fn digest(parts: &[&str]) -> String {
    let hash = ring::digest::digest(&ring::digest::SHA256, parts.concat().as_bytes());
    hash.as_ref().iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a String takes any text");
        text
    })
}

/// Whether a node mounts this driver's volumes itself, unless the driver runs there.
pub fn is_built_in(driver: &str) -> bool {
    [NFS_DRIVER, SMB_DRIVER].contains(&driver)
}

/// Whether any machine has this driver.
pub fn is_registered(cache: &Cache, driver: &str) -> bool {
    cache
        .list::<CSINode>()
        .any(|(_, node)| node.spec.drivers.iter().any(|it| it.name == driver))
}

/// The folders in which this pod may announce a driver.
pub fn registries_of(pod: &Pod) -> impl Iterator<Item = &str> {
    let volumes = pod
        .spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten());
    let paths =
        volumes.filter_map(|volume| Some(volume.host_path.as_ref()?.path.trim_end_matches('/')));
    paths.filter(|path| path.rsplit('/').next() == Some(REGISTRY))
}

/// The volumes that a container mounts. As with the kubelet, the others are neither attached nor mounted.
pub fn mounted_volumes(pod: &Pod) -> impl Iterator<Item = &Volume> {
    let mut names = BTreeSet::new();
    if let Some(spec) = &pod.spec {
        let regular = spec
            .containers
            .iter()
            .chain(spec.init_containers.iter().flatten());
        let ephemeral = spec.ephemeral_containers.iter().flatten();
        let mounts = regular
            .map(|it| &it.volume_mounts)
            .chain(ephemeral.map(|it| &it.volume_mounts));
        names.extend(mounts.flatten().flatten().map(|mount| &mount.name));
    }
    let volumes = pod
        .spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter(move |volume| names.contains(&volume.name))
}

/// Whether any volume of the pod can be a driver's.
pub fn may_use_drivers(pod: &Pod) -> bool {
    let mut volumes = pod
        .spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten());
    volumes.any(|it| {
        it.csi.is_some() || it.persistent_volume_claim.is_some() || it.ephemeral.is_some()
    })
}

pub(crate) fn driver_spec<'a>(cache: &'a Cache, driver: &str) -> Option<&'a CSIDriverSpec> {
    Some(&cache.get::<CSIDriver>(&ObjectKey::new("", driver))?.spec)
}

/// A PersistentVolume of a driver.
#[derive(Clone, Copy)]
pub struct DriverVolume<'a> {
    /// The object.
    pub volume: &'a PersistentVolume,
    /// Its driver, handle and attributes.
    pub source: &'a CSIPersistentVolumeSource,
}

impl<'a> DriverVolume<'a> {
    /// `None` for any other kind of volume.
    pub fn of(volume: &'a PersistentVolume) -> Option<Self> {
        let source = volume.spec.as_ref()?.csi.as_ref()?;
        Some(Self { volume, source })
    }

    /// The volume of a bound claim.
    pub fn of_claim(cache: &'a Cache, claim: &ObjectKey) -> Option<Self> {
        Self::of(bound_volume(cache, claim)?)
    }

    /// Those that a pod mounts, each with its claim.
    pub fn of_pod(cache: &'a Cache, pod: &'a Pod) -> impl Iterator<Item = (ObjectKey, Self)> {
        mounted_volumes(pod).filter_map(move |volume| {
            let reference = claim_reference(pod.metadata.name.as_deref()?, volume)?;
            let claim = ObjectKey::new(pod.metadata.namespace.as_deref()?, reference.claim);
            Self::of_claim(cache, &claim).map(|volume| (claim, volume))
        })
    }

    /// The PersistentVolume's name.
    pub fn name(self) -> &'a str {
        self.volume.metadata.name.as_deref().unwrap_or_default()
    }

    /// The claim that it is reserved for.
    pub fn claim(self) -> Option<ObjectKey> {
        let claim = self.volume.spec.as_ref()?.claim_ref.as_ref()?;
        Some(ObjectKey::new(
            claim.namespace.clone()?,
            claim.name.clone()?,
        ))
    }

    /// See [`unique_name`].
    pub fn unique_name(self) -> String {
        unique_name(&self.source.driver, &self.source.volume_handle)
    }

    pub(crate) fn access_modes(self) -> &'a [String] {
        let spec = self.volume.spec.as_ref();
        spec.and_then(|spec| spec.access_modes.as_deref())
            .unwrap_or_default()
    }

    /// Whether only one machine may have it at a time.
    pub fn is_exclusive(self) -> bool {
        let mut modes = self.access_modes().iter();
        !modes.any(|mode| mode == "ReadWriteMany" || mode == "ReadOnlyMany")
    }

    /// Whether a machine must get it from the driver's attacher before it can mount it.
    pub fn needs_attaching(self, cache: &Cache) -> bool {
        match driver_spec(cache, &self.source.driver) {
            Some(spec) => spec.attach_required != Some(false),
            None => !is_built_in(&self.source.driver),
        }
    }
}
