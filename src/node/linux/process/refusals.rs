//! Refuses pods that depend on features which a plain process cannot provide.

use std::path::Path;

use kagero_agent::{ContainerSpec, MountSource};
use kagero_interfaces::runtime::StartError;

/// Refuses a container that has one of the following:
/// - An image volume, because this runtime has no images.
/// - A read-only `hostPath` mount, because this runtime cannot prevent writes.
/// - A working directory that does not exist, because starting the process would fail with an error that wrongly blames the command.
pub(super) fn refuse_unsupported(spec: &ContainerSpec) -> Result<(), StartError> {
    for mount in &spec.mounts {
        if let MountSource::Image(image) = &mount.source {
            return Err(StartError::Config(format!(
                "the process runtime has no images, so it cannot mount the files of {image}; use --runtime kagero"
            )));
        }
        if let MountSource::HostPath { path, .. } = &mount.source
            && mount.read_only
        {
            return Err(StartError::Config(format!(
                "the process runtime cannot mount the host's {path} read-only; leave readOnly away if the pod may write there"
            )));
        }
    }
    match &spec.working_dir {
        Some(path) if !Path::new(path).is_dir() => Err(StartError::Config(format!(
            "workingDir {path} is no directory of this host, and the process runtime creates none"
        ))),
        _ => Ok(()),
    }
}

/// Refuses supplementary groups. This runtime can give a process only its primary group, and a pod that relies on more
/// groups must not start without them.
pub(super) fn refuse_supplementary_groups(
    groups: &[i64],
    primary_group: Option<u32>,
) -> Result<(), StartError> {
    let supplementary_group = groups
        .iter()
        .find(|group| primary_group.map(i64::from) != Some(**group));
    let Some(group) = supplementary_group else {
        return Ok(());
    };
    Err(StartError::Config(format!(
        "the process runtime cannot add a user to group {group} (fsGroup, supplementalGroups); set it as runAsGroup"
    )))
}
