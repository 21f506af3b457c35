//! Collects the mounts of a container: the pod's volumes and files, and the volumes that its image declares.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use kagero_agent::render::absolute_path;
use kagero_agent::{self as agent, ContainerSpec};
use kagero_containers::{Mount, MountSource, Propagation};
use kagero_images::Image;

use super::labels::container_id;
use super::{Inner, pod_files};

/// The file systems of the kernel. An image's `VOLUME` in them only asks the user to mount the host's.
const KERNEL_PATHS: [&str; 3] = ["/dev", "/proc", "/sys"];

impl Inner {
    /// All mounts of a container: the pod's files in `/etc`, the volumes of pod and image, and the file for the
    /// container's termination message.
    pub(super) fn mounts(&self, spec: &ContainerSpec, image: &Image) -> io::Result<Vec<Mount>> {
        let uid = &spec.pod.uid;
        self.volumes.make_mount_points(uid, &spec.mounts)?;
        let mut mounts = Vec::new();
        for mount in &spec.mounts {
            mounts.push(match &mount.source {
                agent::MountSource::Image(name) => self.mount_image(spec, mount, name)?,
                _ => self.mount_volume(uid, mount)?,
            });
        }
        if let Some(path) = &spec.message_path
            && !mounts.iter().any(|mount| mount.passes_to_host(path))
        {
            let file = self
                .volumes
                .create_message_file(uid, &spec.name, spec.attempt)?;
            mounts.push(Mount::new(path, MountSource::Host(file), false));
        }
        // A read-only volume at `/etc` may have no mount points for the pod's files, so it replaces them.
        let has_mount_at = |path: &str| {
            mounts.iter().any(|mount| {
                mount.destination == path
                    || mount.passes_to_host(path)
                    || (mount.read_only && Path::new(path).starts_with(&mount.destination))
            })
        };
        let pod_dir = pod_files::directory(&self.volumes, uid);
        let etc_mounts = pod_files::mounts(&pod_dir, has_mount_at, spec.read_only_root);
        let image_volumes = declared_volumes(&image.config.volumes, &mounts);
        Ok([image_volumes, etc_mounts, mounts].concat())
    }

    /// Mounts the files of an image, and keeps the image as long as the container exists.
    fn mount_image(
        &self,
        spec: &ContainerSpec,
        mount: &agent::Mount,
        name: &str,
    ) -> io::Result<Mount> {
        let holder = self.image_holder(&container_id(spec));
        let image = self
            .images
            .acquire(name, &holder)
            .map_err(io::Error::other)?;
        let missing = || io::Error::other(format!("no such image: {name}"));
        Ok(Mount {
            destination: mount.target.clone(),
            source: MountSource::Image {
                layers: image.ok_or_else(missing)?.layers,
                path: mount.sub_path.clone().into(),
            },
            read_only: true,
            propagation: Propagation::Private,
        })
    }

    fn mount_volume(&self, uid: &str, mount: &agent::Mount) -> io::Result<Mount> {
        // `resolve` creates missing directories, and refuses links that lead out of the volume.
        let resolved = self.volumes.resolve(uid, mount)?;
        let source = match &mount.source {
            agent::MountSource::Volume(name) if !mount.sub_path.is_empty() => {
                MountSource::SubPath {
                    // The sub-path is resolved again while the container starts, so another container cannot redirect it.
                    directory: self.volumes.path(uid, name),
                    path: mount.sub_path.clone().into(),
                }
            }
            agent::MountSource::HostPath { path, .. } if !mount.sub_path.is_empty() => {
                MountSource::SubPath {
                    directory: path.into(),
                    path: mount.sub_path.clone().into(),
                }
            }
            _ => MountSource::Host(resolved),
        };
        Ok(Mount {
            destination: mount.target.clone(),
            source,
            read_only: mount.read_only,
            propagation: match mount.propagation {
                agent::Propagation::None => Propagation::Private,
                agent::Propagation::HostToContainer => Propagation::FromHost,
                agent::Propagation::Bidirectional => Propagation::Shared,
            },
        })
    }
}

/// A mount for each `VOLUME` of an image, except those in one of `pod_mounts`. containerd would mount an empty folder
/// over that part of the pod's volume, so that a database's files would be lost with the container.
fn declared_volumes(paths: &BTreeSet<String>, pod_mounts: &[Mount]) -> Vec<Mount> {
    let is_covered = |path: &str| {
        let destinations = pod_mounts.iter().map(|mount| mount.destination.as_str());
        let mut covering = destinations.chain(KERNEL_PATHS);
        path == "/" || covering.any(|outer| Path::new(path).starts_with(outer))
    };
    let paths = paths.iter().map(|path| absolute_path(path));
    let read_only = false;
    paths
        .filter(|path| !is_covered(path))
        .map(|path| Mount::new(path, MountSource::CopyOfImage, read_only))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_of_the_image_hides_nothing_of_the_pod_or_the_kernel() {
        let paths = ["/", "/db", "/db/data/", "/sys/fs/cgroup", "/srv", "logs/"];
        let of_pod =
            ["/db", "/srv/app"].map(|path| Mount::new(path, MountSource::Host("/v".into()), false));
        let mounts = declared_volumes(&paths.map(str::to_owned).into(), &of_pod);
        let destinations: Vec<_> = mounts.iter().map(|mount| &mount.destination).collect();
        assert_eq!(destinations, ["/srv", "/logs"]);
    }
}
