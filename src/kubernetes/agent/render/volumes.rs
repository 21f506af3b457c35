//! Renders a pod's volumes with their files, and the mounts of its containers.
//!
//! A PersistentVolumeClaim ("claim") is rendered as the PersistentVolume that it is bound to. A volume of the type
//! `image` becomes only a mount, because each container mounts the image directly. Any volume type that this file does
//! not handle causes an error.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use k8s_openapi::api::core::v1::{
    Container, DownwardAPIVolumeFile, HostPathVolumeSource, KeyToPath, PersistentVolumeSpec,
    ResourceRequirements, Volume as PodVolume, VolumeProjection,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use kagero_csi::volumes::{is_built_in, is_kubelet_folder};
use kagero_resource::account_token::token_key;
use kagero_resource::cache::pods::{AmountKind, pod_level_resources, totals};
use kagero_resource::cache::storage::{self, ClaimReference};
use kagero_resource::limits::truncated;
use kagero_resource::node_reads::bundle_key;
use kagero_resource::pod_certificate::{Part, Source, carrier};
use kagero_resource::schema::quantity::Quantity;

use super::super::bounds::{FILE_BYTES_MIN, FILES_BYTES_MAX, PATH_BYTES_MAX, PATH_PARTS_MAX};
use super::super::maps::Data;
use super::super::types::{
    File, HostPathType, Mount, MountSource, Propagation, Volume, VolumeContent,
};
use super::env::Budget;
use super::expand::{expand, first_without_value};
use super::{ConfigError, Context, field, file_servers};

/// Permission bits of a file if the pod does not set them (Kubernetes' `defaultMode`).
const MODE_DEFAULT: i32 = 0o644;
/// Mode of a token, key or trust bundle if the pod names the user or the group that reads it.
const MODE_PRIVATE: i32 = 0o600;
/// Annotation: the size of the pod's `/dev/shm`. An `emptyDir` there does the same, but `kubectl drain` refuses its pod.
const SHM_SIZE: &str = "kagero.dev/shm-size";
/// The volume for [`SHM_SIZE`]. The names of a pod's own volumes have no dots.
const SHM_VOLUME: &str = "kagero.shm";
const SHM_PATH: &str = "/dev/shm";

/// Renders the volumes that the runtime must create for a pod, or says why that is impossible now. As in Kubernetes, a
/// volume that no container mounts is left out. Also returns how many bytes were rendered, so that the agent can limit
/// its work per step.
pub fn volumes(context: &Context<'_>) -> (Result<Vec<Volume>, ConfigError>, usize) {
    let mut pod_files = PodFilesState::default();
    let rendered = render_all(context, &mut pod_files);
    let all = context.spec().volumes.iter().flatten();
    let decoded_bytes: usize = all.map(|volume| bound_volume_bytes(context, volume)).sum();
    (rendered, pod_files.bytes + decoded_bytes)
}

/// The encoded size of the PersistentVolume behind `volume`; 0 if `volume` uses no claim. The size counts as rendering
/// work, because the PersistentVolume is decoded each time the volume or its mount is rendered.
fn bound_volume_bytes(context: &Context<'_>, volume: &PodVolume) -> usize {
    let data = claim_reference(context, volume)
        .and_then(|reference| context.assignment.claims.get(&reference.claim));
    data.map_or(0, |data| data.bytes())
}

fn render_all(
    context: &Context<'_>,
    pod_files: &mut PodFilesState,
) -> Result<Vec<Volume>, ConfigError> {
    let security = context.spec().security_context.as_ref();
    let group = security.and_then(|security| security.fs_group);
    let group =
        group.map(|group| u32::try_from(group).map_err(|_| ConfigError::InvalidGroup(group)));
    let group = group.transpose()?;
    pod_files.user = common_user(context);
    pod_files.has_group = group.is_some();
    let containers = regular_containers(context).chain(&context.assignment.ephemeral);
    let mounts = containers.flat_map(|container| container.volume_mounts.iter().flatten());
    let mounted: BTreeSet<&String> = mounts.map(|mount| &mount.name).collect();
    let volumes = context.spec().volumes.iter().flatten();
    let volumes = volumes.filter(|volume| volume.image.is_none() && mounted.contains(&volume.name));
    let volumes = volumes.filter(|volume| context.driver_folder(&volume.name).is_none());
    let rendered = volumes.map(|volume| {
        let is_read_only = claim_reference(context, volume).is_some_and(|claim| claim.read_only);
        Ok(Volume {
            name: volume.name.clone(),
            // The files of a claim that the pod may only read keep their group.
            group: group.filter(|_| !is_read_only),
            content: content(context, volume, group, pod_files)?,
        })
    });
    let mut rendered = rendered.collect::<Result<Vec<_>, ConfigError>>()?;
    if let Some(size) = shm_size(context) {
        let bytes = memory_bytes(Some(&size), pod_files.memory_max(context))?;
        rendered.push(Volume {
            name: SHM_VOLUME.to_owned(),
            group,
            content: VolumeContent::Memory { bytes },
        });
    }
    Ok(rendered)
}

/// The value of [`SHM_SIZE`], unless the pod uses the host's `/dev/shm`.
fn shm_size(context: &Context<'_>) -> Option<ApiQuantity> {
    let annotations = context.assignment.pod.metadata.annotations.as_ref()?;
    let size = annotations.get(SHM_SIZE)?;
    (context.spec().host_ipc != Some(true)).then(|| ApiQuantity(size.clone()))
}

/// The pod's containers, without ephemeral ones.
fn regular_containers<'a>(context: &Context<'a>) -> impl Iterator<Item = &'a Container> + use<'a> {
    let spec = context.spec();
    spec.init_containers
        .iter()
        .flatten()
        .chain(&spec.containers)
}

/// The `runAsUser` of the pod's containers, if all have the same.
fn common_user(context: &Context<'_>) -> Option<u32> {
    let of_pod = context.spec().security_context.as_ref();
    let mut users = regular_containers(context).map(|container| {
        let own = container.security_context.as_ref();
        own.and_then(|own| own.run_as_user)
            .or_else(|| of_pod?.run_as_user)
    });
    let first = users.next()??;
    let is_common = users.all(|user| user == Some(first));
    u32::try_from(first).ok().filter(|_| is_common)
}

/// Renders the content of a volume. `group` is the pod's `fsGroup`.
fn content(
    context: &Context<'_>,
    volume: &PodVolume,
    group: Option<u32>,
    pod_files: &mut PodFilesState,
) -> Result<VolumeContent, ConfigError> {
    if let Some(source) = &volume.host_path {
        return Ok(VolumeContent::HostPath {
            path: source.path.clone(),
            kind: host_path_type(source)?,
        });
    }
    if let Some(claim_reference) = claim_reference(context, volume) {
        let spec = context.bound_volume(&claim_reference.claim)?;
        let options = spec.mount_options.unwrap_or_default();
        return match (spec.local, spec.host_path, spec.nfs) {
            (Some(source), ..) => Ok(VolumeContent::Folder { path: source.path }),
            (_, Some(source), _) => Ok(VolumeContent::HostPath {
                kind: host_path_type(&source)?,
                path: source.path,
            }),
            (.., Some(source)) => Ok(file_servers::nfs(&source, options)),
            _ => {
                let source = spec
                    .csi
                    .ok_or_else(|| ConfigError::Volume(volume.name.clone()))?;
                file_servers::csi(&source, options, group)?
                    .ok_or_else(|| missing_driver(&source.driver))
            }
        };
    }
    if let Some(source) = &volume.csi {
        return Err(missing_driver(&source.driver));
    }
    if let Some(empty) = &volume.empty_dir {
        return Ok(match empty.medium.as_deref() {
            Some("Memory") => VolumeContent::Memory {
                bytes: memory_bytes(empty.size_limit.as_ref(), pod_files.memory_max(context))?,
            },
            _ => VolumeContent::Empty { memory: false },
        });
    }
    if let Some(source) = &volume.nfs {
        return Ok(file_servers::nfs(source, Vec::new()));
    }
    let mut files = FileCollector {
        volume: &volume.name,
        pod_files,
        entries: Vec::new(),
    };
    if let Some(source) = &volume.config_map {
        let items = source.items.as_deref();
        let selection = KeySelection::new(items, source.optional, source.default_mode);
        files.add_config_map(context, &source.name, &selection)?;
    } else if let Some(source) = &volume.secret {
        let name = source.secret_name.as_deref().unwrap_or_default();
        let items = source.items.as_deref();
        let selection = KeySelection::new(items, source.optional, source.default_mode);
        files.add_secret(context, name, &selection)?;
    } else if let Some(source) = &volume.downward_api {
        let items = source.items.as_deref().unwrap_or_default();
        let mode = source.default_mode.unwrap_or(MODE_DEFAULT);
        files.add_downward_api(context, items, mode)?;
    } else if let Some(source) = &volume.projected {
        let mode = source.default_mode.unwrap_or(MODE_DEFAULT);
        for projection in source.sources.iter().flatten() {
            files.add_projection(context, projection, mode)?;
        }
    } else {
        return Err(ConfigError::Volume(volume.name.clone()));
    }
    Ok(VolumeContent::Files(files.entries))
}

fn missing_driver(name: &str) -> ConfigError {
    ConfigError::Missing {
        kind: "on this node, the storage driver",
        name: truncated(name),
    }
}

/// The size of an `emptyDir` in memory. As in Kubernetes, this is the volume's `sizeLimit`, but at most `memory_max`.
fn memory_bytes(limit: Option<&ApiQuantity>, memory_max: u64) -> Result<u64, ConfigError> {
    let limit = limit.map(|limit| Quantity::parse(&limit.0)).transpose()?;
    let limit = limit.map(Quantity::value).filter(|bytes| *bytes > 0);
    Ok(limit.map_or(memory_max, |limit| limit.min(memory_max)))
}

/// The memory limit of the whole pod, but at most the node's memory.
fn pod_memory_max(context: &Context<'_>) -> u64 {
    let memory_limit = |resources: Option<&ResourceRequirements>| {
        let limits = resources?.limits.as_ref()?;
        Some(Quantity::parse(&limits.get("memory")?.0).ok()?.value())
    };
    let containers_total = || {
        let mut containers = regular_containers(context);
        if !containers.all(|container| memory_limit(container.resources.as_ref()).is_some()) {
            return None;
        }
        let limits = totals(context.spec(), AmountKind::Limits).ok()?;
        limits.get("memory").copied()
    };
    let pod_limit = memory_limit(pod_level_resources(context.spec())).or_else(containers_total);
    let pod_limit = pod_limit.filter(|bytes| *bytes > 0);
    pod_limit.unwrap_or(u64::MAX).min(context.node.memory_bytes)
}

/// The PersistentVolumeClaim that a volume uses; `None` if the volume uses no claim.
fn claim_reference(context: &Context<'_>, volume: &PodVolume) -> Option<ClaimReference> {
    let pod = context.assignment.pod.metadata.name.as_deref();
    storage::claim_reference(pod.unwrap_or_default(), volume)
}

/// Which keys of a ConfigMap or a Secret become files.
struct KeySelection<'a> {
    /// The selected keys and their paths. If the list is empty, all keys are selected.
    items: &'a [KeyToPath],
    optional: bool,
    mode: i32,
}

impl<'a> KeySelection<'a> {
    fn new(items: Option<&'a [KeyToPath]>, optional: Option<bool>, mode: Option<i32>) -> Self {
        Self {
            items: items.unwrap_or_default(),
            optional: optional == Some(true),
            mode: mode.unwrap_or(MODE_DEFAULT),
        }
    }
}

/// The state that is kept while the files of all volumes of one pod are rendered.
#[derive(Default)]
struct PodFilesState {
    /// The size of all files so far; at most [`FILES_BYTES_MAX`].
    bytes: usize,
    /// Caches the value of each `fieldRef`, by its path. A thousand files may contain the same long list of
    /// annotations, and formatting the list is much slower than copying it.
    field_values: BTreeMap<String, Bytes>,
    /// Caches the result of [`pod_memory_max`], which reads the limits of all containers.
    memory_max: Option<u64>,
    /// The result of [`common_user`].
    user: Option<u32>,
    /// Whether the pod has an `fsGroup`.
    has_group: bool,
}

impl PodFilesState {
    fn memory_max(&mut self, context: &Context<'_>) -> u64 {
        *self
            .memory_max
            .get_or_insert_with(|| pod_memory_max(context))
    }

    fn field_value(&mut self, context: &Context<'_>, path: &str) -> Result<Bytes, ConfigError> {
        if let Some(value) = self.field_values.get(path) {
            return Ok(value.clone());
        }
        let value = Bytes::from(field::field(context, path)?);
        self.field_values.insert(path.to_owned(), value.clone());
        Ok(value)
    }
}

/// Collects the files of one volume. Each file is counted before it is copied, so that the size limit also bounds
/// memory use.
struct FileCollector<'a> {
    volume: &'a str,
    pod_files: &'a mut PodFilesState,
    entries: Vec<File>,
}

impl FileCollector<'_> {
    fn add(&mut self, path: &str, mode: i32, content: &[u8]) -> Result<(), ConfigError> {
        check_depth(path)?;
        let parts = path.split('/').filter(|part| !matches!(*part, "" | "."));
        let parts: Vec<&str> = parts.collect();
        if path.starts_with('/') || parts.is_empty() || parts.contains(&"..") {
            return Err(ConfigError::Path(path.to_owned()));
        }
        let bytes = content.len().max(1).next_multiple_of(FILE_BYTES_MIN);
        if self.pod_files.bytes + bytes > FILES_BYTES_MAX {
            return Err(ConfigError::FilesTooLarge(self.volume.to_owned()));
        }
        self.pod_files.bytes += bytes;
        self.entries.push(File {
            path: parts.join("/"),
            owner: None,
            mode: u32::try_from(mode).unwrap_or_default() & 0o777,
            content: Bytes::copy_from_slice(content),
        });
        Ok(())
    }

    /// Adds a token, a key or a trust bundle. If the pod says who runs its containers, only they may read the file.
    fn add_private(&mut self, path: &str, mode: i32, content: &[u8]) -> Result<(), ConfigError> {
        let owner = self.pod_files.user;
        let is_reader_known = owner.is_some() || self.pod_files.has_group;
        self.add(
            path,
            if is_reader_known { MODE_PRIVATE } else { mode },
            content,
        )?;
        if let Some(file) = self.entries.last_mut() {
            file.owner = owner;
        }
        Ok(())
    }

    fn add_config_map(
        &mut self,
        context: &Context<'_>,
        name: &str,
        selection: &KeySelection<'_>,
    ) -> Result<(), ConfigError> {
        let map = match context.config_map(name) {
            Err(_) if selection.optional => return Ok(()),
            found => found?,
        };
        let missing_key_error = |key: &str| context.missing_key("ConfigMap", name, key);
        self.add_keys(map, selection, missing_key_error)
    }

    fn add_secret(
        &mut self,
        context: &Context<'_>,
        name: &str,
        selection: &KeySelection<'_>,
    ) -> Result<(), ConfigError> {
        let secret = match context.secret(name) {
            Err(_) if selection.optional => return Ok(()),
            found => found?,
        };
        let missing_key_error = |key: &str| context.missing_key("Secret", name, key);
        self.add_keys(secret, selection, missing_key_error)
    }

    /// Adds all keys as files with the key's name, or the selected keys at their given paths.
    fn add_keys(
        &mut self,
        data: &Data,
        selection: &KeySelection<'_>,
        missing_key_error: impl Fn(&str) -> ConfigError,
    ) -> Result<(), ConfigError> {
        if selection.items.is_empty() {
            let mut pairs = data.pairs();
            return pairs.try_for_each(|pair| self.add(pair.key, selection.mode, pair.value));
        }
        for item in selection.items {
            match data.get(&item.key) {
                Some(pair) => {
                    self.add(&item.path, item.mode.unwrap_or(selection.mode), pair.value)?;
                }
                None if selection.optional => {}
                None => return Err(missing_key_error(&item.key)),
            }
        }
        Ok(())
    }

    fn add_downward_api(
        &mut self,
        context: &Context<'_>,
        items: &[DownwardAPIVolumeFile],
        mode: i32,
    ) -> Result<(), ConfigError> {
        for item in items {
            let value = if let Some(reference) = &item.field_ref {
                self.pod_files.field_value(context, &reference.field_path)?
            } else if let Some(reference) = &item.resource_field_ref {
                field::resource(context, None, reference)?.into()
            } else {
                Bytes::new()
            };
            self.add(&item.path, item.mode.unwrap_or(mode), &value)?;
        }
        Ok(())
    }

    /// Adds the files of a `podCertificate` source, from the keys and certificates that this node holds.
    fn add_certificate(
        &mut self,
        certificates: &Data,
        source: &Source,
        mode: i32,
    ) -> Result<(), ConfigError> {
        let part = |part| certificates.get(&source.key(part)).map(|pair| pair.value);
        let Some((key, chain)) = part(Part::Key).zip(part(Part::Chain)) else {
            let why = part(Part::Refusal)
                .unwrap_or(b"it has not answered the pod's PodCertificateRequest yet");
            return Err(ConfigError::Certificate {
                signer: source.signer_name.clone(),
                why: String::from_utf8_lossy(why).into_owned(),
            });
        };
        let files = [
            (&source.credential_bundle_path, &[key, chain].concat()[..]),
            (&source.key_path, key),
            (&source.certificate_chain_path, chain),
        ];
        let mut requested_files = files.into_iter().filter(|(path, _)| !path.is_empty());
        requested_files.try_for_each(|(path, content)| self.add_private(path, mode, content))
    }

    /// Adds the files of one source of a `projected` volume.
    fn add_projection(
        &mut self,
        context: &Context<'_>,
        projection: &VolumeProjection,
        mode: i32,
    ) -> Result<(), ConfigError> {
        if let Some(source) = &projection.config_map {
            let selection = KeySelection::new(source.items.as_deref(), source.optional, Some(mode));
            self.add_config_map(context, &source.name, &selection)
        } else if let Some(source) = &projection.secret {
            let selection = KeySelection::new(source.items.as_deref(), source.optional, Some(mode));
            self.add_secret(context, &source.name, &selection)
        } else if let Some(source) = &projection.downward_api {
            self.add_downward_api(context, source.items.as_deref().unwrap_or_default(), mode)
        } else if let Some(source) = &projection.service_account_token {
            let audience = source.audience.as_deref().filter(|text| !text.is_empty());
            let key = token_key(audience, source.expiration_seconds);
            // Tokens are signed with a key that is derived from the cluster's secret, so a cluster without a secret
            // issues no tokens. In that case the file is left out.
            match context.node_generated_data()?.get(&key) {
                Some(token) => self.add_private(&source.path, mode, token.value),
                None => Ok(()),
            }
        } else if let Some(source) = carrier::source(projection) {
            // This is a `podCertificate` source. `k8s-openapi` has no field for it, so `carrier` decodes it.
            self.add_certificate(context.node_generated_data()?, &source, mode)
        } else if let Some(source) = &projection.cluster_trust_bundle {
            match context.node_generated_data()?.get(&bundle_key(source)) {
                Some(bundle) => self.add_private(&source.path, mode, bundle.value),
                None if source.optional == Some(true) => self.add_private(&source.path, mode, b""),
                None => Err(ConfigError::Missing {
                    kind: "clustertrustbundle",
                    name: source
                        .name
                        .clone()
                        .or_else(|| source.signer_name.clone())
                        .unwrap_or_default(),
                }),
            }
        } else {
            Ok(())
        }
    }
}

pub(super) fn check_depth(path: &str) -> Result<(), ConfigError> {
    let parts = path.split('/').filter(|part| !part.is_empty());
    if parts.count() > PATH_PARTS_MAX {
        return Err(ConfigError::PathTooDeep(truncated(path)));
    }
    Ok(())
}

/// Renders a container's mounts.
pub(super) fn mounts(
    context: &Context<'_>,
    container: &Container,
    variables: &BTreeMap<String, String>,
    budget: &mut Budget,
) -> Result<Vec<Mount>, ConfigError> {
    let security = container.security_context.as_ref();
    let is_privileged = security.is_some_and(|security| security.privileged == Some(true));
    let mut mounts = Vec::new();
    for mount in container.volume_mounts.iter().flatten() {
        let volume = context
            .spec()
            .volumes
            .iter()
            .flatten()
            .find(|volume| volume.name == mount.name)
            .ok_or_else(|| ConfigError::Volume(mount.name.clone()))?;
        budget.count_other_bytes(bound_volume_bytes(context, volume));
        let claim_reference = claim_reference(context, volume);
        let driver_folder = context.driver_folder(&mount.name);
        let source = match (&volume.host_path, &claim_reference, &volume.image) {
            _ if driver_folder.is_some() => MountSource::HostPath {
                path: driver_folder.unwrap_or_default(),
                create: false,
            },
            (Some(path), ..) => host_path_source(path)?,
            (_, Some(reference), _) => {
                bound_volume_source(context.bound_volume(&reference.claim)?, &mount.name)?
            }
            (.., Some(image)) => MountSource::Image(image.reference.clone().unwrap_or_default()),
            _ => MountSource::Volume(mount.name.clone()),
        };
        let sub_path = match &mount.sub_path_expr {
            Some(expression) => {
                // Without the value, the container would get a folder that it shares with others, or the whole volume.
                if let Some(name) = first_without_value(expression, variables) {
                    return Err(ConfigError::Missing {
                        kind: "subPathExpr: a value for the variable",
                        name: truncated(name),
                    });
                }
                expand(expression, variables, PATH_BYTES_MAX)
                    .ok_or_else(|| ConfigError::Path(expression.clone()))?
            }
            None => mount.sub_path.clone().unwrap_or_default(),
        };
        if sub_path.starts_with('/') || sub_path.split('/').any(|part| part == "..") {
            return Err(ConfigError::Path(sub_path));
        }
        check_depth(&sub_path)?;
        check_depth(&mount.mount_path)?;
        // Kubernetes mounts rendered files and images read-only, whatever the mount says.
        let is_always_read_only = volume.empty_dir.is_none()
            && volume.host_path.is_none()
            && volume.nfs.is_none()
            && volume
                .csi
                .as_ref()
                .is_none_or(|source| source.read_only == Some(true))
            && claim_reference.is_none();
        let is_claim_read_only = claim_reference.is_some_and(|reference| reference.read_only);
        let mount = Mount {
            target: mount.mount_path.clone(),
            source,
            sub_path,
            read_only: is_always_read_only || is_claim_read_only || mount.read_only == Some(true),
            propagation: match mount.mount_propagation.as_deref() {
                Some("HostToContainer") => Propagation::HostToContainer,
                // Older releases stored it for any container, and ignored it.
                Some("Bidirectional") if is_privileged => Propagation::Bidirectional,
                _ => Propagation::None,
            },
        };
        budget.count_other_bytes(mount.bytes());
        mounts.push(mount);
    }
    if shm_size(context).is_some() && mounts.iter().all(|mount| mount.target != SHM_PATH) {
        mounts.push(Mount {
            target: SHM_PATH.to_owned(),
            source: MountSource::Volume(SHM_VOLUME.to_owned()),
            sub_path: String::new(),
            read_only: false,
            propagation: Propagation::None,
        });
    }
    Ok(mounts)
}

/// The mount source for the PersistentVolume of a claim.
fn bound_volume_source(
    spec: PersistentVolumeSpec,
    volume: &str,
) -> Result<MountSource, ConfigError> {
    match (spec.local, &spec.host_path) {
        (Some(source), _) => Ok(MountSource::HostPath {
            path: source.path,
            create: false,
        }),
        (_, Some(source)) => host_path_source(source),
        _ if spec.nfs.is_some() || spec.csi.is_some_and(|it| is_built_in(&it.driver)) => {
            Ok(MountSource::Volume(volume.to_owned()))
        }
        _ => Err(ConfigError::Volume(volume.to_owned())),
    }
}

fn host_path_source(source: &HostPathVolumeSource) -> Result<MountSource, ConfigError> {
    let kind = host_path_type(source)?;
    Ok(MountSource::HostPath {
        path: source.path.clone(),
        create: matches!(kind, HostPathType::Any | HostPathType::DirectoryOrCreate),
    })
}

fn host_path_type(source: &HostPathVolumeSource) -> Result<HostPathType, ConfigError> {
    Ok(match source.type_.as_deref().unwrap_or_default() {
        "" => HostPathType::Any,
        "DirectoryOrCreate" => HostPathType::DirectoryOrCreate,
        "Directory" if is_kubelet_folder(&source.path) => HostPathType::DirectoryOrCreate,
        "Directory" => HostPathType::Directory,
        "FileOrCreate" => HostPathType::FileOrCreate,
        "File" => HostPathType::File,
        "Socket" => HostPathType::Socket,
        "CharDevice" => HostPathType::CharDevice,
        "BlockDevice" => HostPathType::BlockDevice,
        unknown => return Err(ConfigError::HostPathType(unknown.to_owned())),
    })
}

#[cfg(test)]
mod tests;
