//! The Container Device Interface (CDI): files on the machine that say what a named device adds to a container.
//!
//! The format is github.com/cncf-tags/container-device-interface, `SPEC.md`. A field that is not supported fails the
//! containers that would get it, and no others.

use std::collections::BTreeSet;
use std::path::Path;

use kagero_resource::schema::document::from_yaml;
use serde::Deserialize;
use serde_json::Value;

use super::edits::{DeviceFile, Edits, Hook, Owner};
use crate::types::Propagation;

/// The folders of the files. A device in a later one replaces a device of the same name.
pub const FOLDERS: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];
/// The stages at which a hook can run.
const STAGES: [&str; 6] = [
    "prestart",
    "createRuntime",
    "createContainer",
    "startContainer",
    "poststart",
    "poststop",
];

/// One file, in JSON or YAML.
#[derive(Clone, Debug)]
pub struct SpecFile {
    /// For messages.
    pub path: String,
    /// The index of its folder.
    pub priority: usize,
    /// Its bytes, or why they cannot be read.
    pub content: Result<Vec<u8>, String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    kind: String,
    devices: Vec<Device>,
    /// For a container with any of the devices.
    #[serde(default)]
    container_edits: Value,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Device {
    /// A number without quotes is a name too.
    name: Value,
    #[serde(default)]
    container_edits: Value,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct ContainerEdits {
    env: Vec<String>,
    device_nodes: Vec<DeviceNode>,
    mounts: Vec<Mount>,
    hooks: Vec<Hook>,
    additional_gids: Vec<u32>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct DeviceNode {
    path: String,
    host_path: String,
    #[serde(rename = "type")]
    kind: String,
    major: u32,
    minor: u32,
    file_mode: Option<u32>,
    permissions: String,
    uid: Option<u32>,
    gid: Option<u32>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Mount {
    host_path: String,
    container_path: String,
    options: Vec<String>,
    #[serde(rename = "type")]
    kind: String,
}

/// The edits of the devices with these `names`, such as `nvidia.com/gpu=0`.
pub fn resolve(names: &[&str], files: &[SpecFile]) -> Result<Edits, String> {
    let (mut specs, mut unreadable) = (Vec::new(), Vec::new());
    for file in files {
        match parse(file) {
            Ok(spec) => specs.push((file, spec)),
            Err(error) => unreadable.push((file, format!("{} cannot be read: {error}", file.path))),
        }
    }
    let (mut edits, mut used_names, mut used_files) =
        (Edits::default(), BTreeSet::new(), BTreeSet::new());
    for name in names.iter().filter(|name| used_names.insert(**name)) {
        let (kind, own_name) = name
            .split_once('=')
            .ok_or_else(|| format!("the CDI device {name:?} lacks the form VENDOR/CLASS=NAME"))?;
        let mut found = Vec::new();
        for (file, spec) in specs.iter().filter(|(_, spec)| spec.kind == kind) {
            let devices = spec
                .devices
                .iter()
                .filter(|device| device.is_named(own_name));
            found.extend(devices.map(|device| (*file, spec, device)));
        }
        found.sort_by_key(|(file, ..)| file.priority);
        let (file, spec, device) = match found[..] {
            [] => {
                let errors: Vec<String> = unreadable
                    .iter()
                    .map(|(_, error)| format!("; {error}"))
                    .collect();
                return Err(format!(
                    "no file in {} describes the CDI device {name}: write one with the vendor's tool{}",
                    FOLDERS.join(" or "),
                    errors.concat()
                ));
            }
            [.., (one, ..), (other, ..)] if one.priority == other.priority => {
                return Err(format!(
                    "{} and {} both describe the CDI device {name}: remove one",
                    one.path, other.path
                ));
            }
            [.., last] => last,
        };
        let replaces_it = |other: &SpecFile| {
            other.priority > file.priority
                && Path::new(&other.path).file_stem() == Path::new(&file.path).file_stem()
        };
        if let Some((_, error)) = unreadable.iter().find(|(other, _)| replaces_it(other)) {
            return Err(format!("the CDI device {name}: {error}"));
        }
        let common = used_files
            .insert(&file.path)
            .then_some(&spec.container_edits);
        for part in common.into_iter().chain([&device.container_edits]) {
            edits.append(
                convert(part)
                    .map_err(|error| format!("the CDI device {name} in {}: {error}", file.path))?,
            );
        }
    }
    Ok(edits)
}

impl Device {
    fn is_named(&self, name: &str) -> bool {
        self.name == name
            || self
                .name
                .as_u64()
                .is_some_and(|number| name.parse() == Ok(number))
    }
}

fn parse(file: &SpecFile) -> Result<Spec, String> {
    let bytes = file.content.as_ref().map_err(String::clone)?;
    let document = from_yaml(bytes).map_err(|error| error.to_string())?;
    serde_json::from_value(document.value).map_err(|error| error.to_string())
}

fn convert(part: &Value) -> Result<Edits, String> {
    let given = Option::<ContainerEdits>::deserialize(part).map_err(|error| error.to_string())?;
    let (given, mut edits) = (given.unwrap_or_default(), Edits::default());
    for variable in &given.env {
        let (name, value) = variable
            .split_once('=')
            .ok_or_else(|| format!("the variable {variable:?} has no `=`"))?;
        edits.add_variable(name, value)?;
    }
    for node in &given.device_nodes {
        edits.attachments.add_device(device_file(node)?);
    }
    for mount in &given.mounts {
        add_mount(&mut edits, mount)?;
    }
    for hook in given.hooks {
        if !STAGES.contains(&hook.hook_name.as_str()) || !hook.path.starts_with('/') {
            return Err(format!(
                "the hook {:?} needs an absolute path, and a hookName of {}",
                hook.path,
                STAGES.join(", ")
            ));
        }
        edits.attachments.hooks.push(hook);
    }
    // The specification says to skip root's group.
    edits.groups = given
        .additional_gids
        .into_iter()
        .filter(|id| *id != 0)
        .map(i64::from)
        .collect();
    Ok(edits)
}

fn device_file(node: &DeviceNode) -> Result<DeviceFile, String> {
    let kind = match node.kind.as_str() {
        "" => None,
        "b" => Some('b'),
        "c" | "u" => Some('c'),
        other => {
            return Err(format!(
                "{} has the type {other:?}; b and c are supported",
                node.path
            ));
        }
    };
    let access = match node.permissions.as_str() {
        "" => "rwm",
        "none" => "",
        given => given,
    };
    let host_path = if node.host_path.is_empty() {
        &node.path
    } else {
        &node.host_path
    };
    Ok(DeviceFile {
        number: kind
            .filter(|_| node.major != 0)
            .map(|kind| (kind, node.major, node.minor)),
        mode: node.file_mode.map(|mode| mode & 0o777),
        owner: Owner::Given(node.uid, node.gid),
        ..DeviceFile::new(&node.path, host_path, access)?
    })
}

fn add_mount(edits: &mut Edits, mount: &Mount) -> Result<(), String> {
    let unsupported = |what: &str| {
        Err(format!(
            "the mount at {} has {what:?}; only bind mounts are supported",
            mount.container_path
        ))
    };
    if !["", "bind", "none"].contains(&mount.kind.as_str()) {
        return unsupported(&mount.kind);
    }
    let (mut read_only, mut propagation) = (false, Propagation::None);
    for option in &mount.options {
        match option.as_str() {
            "ro" | "rw" => read_only = option == "ro",
            "slave" | "rslave" => propagation = Propagation::HostToContainer,
            "shared" | "rshared" => propagation = Propagation::Bidirectional,
            // Of the last four, the mount has what the host's file system has, like a `hostPath` volume.
            "bind" | "rbind" | "private" | "rprivate" | "nosuid" | "nodev" | "noexec"
            | "relatime" => {}
            other => return unsupported(other),
        }
    }
    edits.add_mount(
        &mount.container_path,
        &mount.host_path,
        read_only,
        propagation,
    )
}
