//! What devices add to a container.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::render::absolute_path;
use crate::types::{ContainerSpec, Mount, MountSource, Propagation};

/// The annotations by which a plug-in names CDI devices, with commas between them.
const CDI_ANNOTATION_PREFIX: &str = "cdi.k8s.io/";

/// A plug-in's answer to `Allocate`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// What it adds itself.
    pub edits: Edits,
    /// Devices such as `nvidia.com/gpu=0`, whose edits are in the machine's CDI files.
    pub cdi_devices: Vec<String>,
}

/// Additions to a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edits {
    /// Environment variables.
    pub env: Vec<(String, String)>,
    /// Paths of the host.
    pub mounts: Vec<Mount>,
    /// Supplementary groups.
    pub groups: Vec<i64>,
    /// The rest.
    pub attachments: Attachments,
}

/// The additions for which a [`ContainerSpec`] has no field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachments {
    /// No two have the same `path`.
    pub devices: Vec<DeviceFile>,
    /// In the order in which they run.
    pub hooks: Vec<Hook>,
    /// For the OCI runtime.
    pub annotations: BTreeMap<String, String>,
}

/// A device that the container may open.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceFile {
    /// In the container.
    pub path: String,
    /// A device, or a folder of devices.
    pub host_path: String,
    /// Any of `r` (read), `w` (write) and `m` (mknod).
    pub access: String,
    /// `b` or `c`, and the major and minor number. If absent, those of `host_path`.
    pub number: Option<(char, u32, u32)>,
    /// Its permission bits. If absent, those of `host_path`.
    pub mode: Option<u32>,
    /// Whose it is.
    pub owner: Owner,
}

/// The owner of a [`DeviceFile`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Owner {
    /// The same ids as on the host.
    AsOnHost,
    /// This user and group. An absent one is the container's own.
    Given(Option<u32>, Option<u32>),
}

/// A program of the host that runs at one stage of a container's life (OCI's runtime specification, `config.md`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Hook {
    /// The stage, such as `createContainer`.
    pub hook_name: String,
    /// The program.
    pub path: String,
    /// Its arguments, beginning with its name.
    #[serde(default)]
    pub args: Vec<String>,
    /// Its whole environment, as `NAME=value`.
    #[serde(default)]
    pub env: Vec<String>,
    /// In seconds.
    pub timeout: Option<u32>,
}

impl DeviceFile {
    /// A device as a plug-in names it.
    pub fn new(path: &str, host_path: &str, access: &str) -> Result<Self, String> {
        if !access.chars().all(|letter| "rwm".contains(letter)) {
            return Err(format!(
                "the permissions {access:?} of {path:?} have other letters than r, w and m"
            ));
        }
        Ok(Self {
            path: checked_path(path)?,
            host_path: checked_host_path(host_path)?,
            access: access.to_owned(),
            number: None,
            mode: None,
            owner: Owner::AsOnHost,
        })
    }
}

fn checked_path(path: &str) -> Result<String, String> {
    let plain = absolute_path(path);
    if plain == "/" || path.contains('\0') {
        return Err(format!("{path:?} is no place in a container"));
    }
    Ok(plain)
}

fn checked_host_path(path: &str) -> Result<String, String> {
    if !path.starts_with('/') || path.contains('\0') {
        return Err(format!("the host's path {path:?} is not absolute"));
    }
    Ok(path.to_owned())
}

impl Edits {
    /// Adds a variable, unless no program could get it.
    pub fn add_variable(&mut self, name: &str, value: &str) -> Result<(), String> {
        if name.is_empty() || name.contains(['=', '\0']) || value.contains('\0') {
            return Err(format!("{name:?} cannot be set as an environment variable"));
        }
        self.env.push((name.to_owned(), value.to_owned()));
        Ok(())
    }

    /// Mounts a path of the host, instead of an earlier mount at `path`.
    pub fn add_mount(
        &mut self,
        path: &str,
        host_path: &str,
        read_only: bool,
        propagation: Propagation,
    ) -> Result<(), String> {
        let mount = Mount {
            target: checked_path(path)?,
            source: MountSource::HostPath {
                path: checked_host_path(host_path)?,
                create: false,
            },
            sub_path: String::new(),
            read_only,
            propagation,
        };
        replace_mounts(&mut self.mounts, vec![mount]);
        Ok(())
    }

    /// Adds `later`, which wins wherever both set the same thing.
    pub fn append(&mut self, later: Self) {
        self.env.extend(later.env);
        replace_mounts(&mut self.mounts, later.mounts);
        self.groups.extend(later.groups);
        for device in later.attachments.devices {
            self.attachments.add_device(device);
        }
        self.attachments.hooks.extend(later.attachments.hooks);
        self.attachments
            .annotations
            .extend(later.attachments.annotations);
    }

    /// Changes `spec`, and returns what does not fit into it. As under a kubelet, the pod's own settings win over those
    /// `of_plugins`, and those `of_cdi` win over both.
    pub fn apply(spec: &mut ContainerSpec, of_plugins: Self, of_cdi: Self) -> Attachments {
        let mut all = of_plugins;
        all.append(Self {
            env: std::mem::take(&mut spec.env),
            mounts: std::mem::take(&mut spec.mounts),
            groups: std::mem::take(&mut spec.groups),
            attachments: Attachments::default(),
        });
        all.append(of_cdi);
        (spec.env, spec.mounts, spec.groups) = (all.env, all.mounts, all.groups);
        all.attachments
    }
}

fn replace_mounts(mounts: &mut Vec<Mount>, later: Vec<Mount>) {
    mounts.retain(|mount| later.iter().all(|it| it.target != mount.target));
    mounts.extend(later);
}

impl Attachments {
    /// Adds a device, instead of an earlier one at its path.
    pub fn add_device(&mut self, device: DeviceFile) {
        self.devices.retain(|it| it.path != device.path);
        self.devices.push(device);
    }

    /// Fails if one of the container's `mounts` hides a device, and does not show the same file of the host.
    pub fn check_visible(&self, mounts: &[Mount]) -> Result<(), String> {
        for device in &self.devices {
            let above = mounts.iter().filter_map(|mount| {
                Some((
                    mount,
                    Path::new(&device.path).strip_prefix(&mount.target).ok()?,
                ))
            });
            let Some((mount, rest)) = above.min_by_key(|(_, rest)| rest.components().count())
            else {
                continue;
            };
            let is_same_file = matches!(&mount.source, MountSource::HostPath { path, .. }
                if Path::new(path).join(&mount.sub_path).join(rest) == Path::new(&device.host_path));
            if !is_same_file {
                return Err(format!(
                    "the volume at {} would hide the device {}: mount the volume elsewhere",
                    mount.target, device.path
                ));
            }
        }
        Ok(())
    }
}

impl Grant {
    /// The CDI devices, with those in annotations.
    pub fn all_cdi_devices(&self) -> impl Iterator<Item = &str> {
        let annotations = self.edits.attachments.annotations.iter();
        let annotated = annotations
            .filter(|(key, _)| key.starts_with(CDI_ANNOTATION_PREFIX))
            .flat_map(|(_, names)| names.split(','));
        self.cdi_devices.iter().map(String::as_str).chain(annotated)
    }
}
