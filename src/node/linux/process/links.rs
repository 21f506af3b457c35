//! Creates symbolic links to a pod's volumes in the directory of each container. The links replace mounts, because
//! these containers are plain processes without their own mount namespace.

use std::io;
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};

use kagero_agent::ContainerSpec;
use kagero_interfaces::volumes::{make_dirs, run_blocking};

use super::ProcessRuntime;
use super::state::ContainerDirectory;
use crate::self_image;

impl ProcessRuntime {
    /// Links volumes into a container's directory. Runs on another thread, because there may be hundreds of volumes
    /// with deep paths.
    pub(super) async fn link_volumes(
        &self,
        directory: &ContainerDirectory,
        spec: &ContainerSpec,
    ) -> io::Result<()> {
        let (volumes, mode, root) = (self.volumes.clone(), self.dirs_mode, directory.root());
        let (uid, mounts) = (spec.pod.uid.clone(), spec.mounts.clone());
        let program = self_image::is_meant(&spec.image).then(|| self.executable.clone());
        let create_links = move || {
            make_dirs(&root, mode)?;
            if let Some(program) = program {
                symlink(program, root.join(self_image::PROGRAM))?;
            }
            for mount in &mounts {
                let source = volumes.resolve(&uid, mount)?;
                let target = path_inside(&root, &mount.target)?;
                if let Some(parent) = target.parent() {
                    make_dirs(parent, mode)?;
                }
                symlink(source, target)?;
            }
            Ok(())
        };
        run_blocking(create_links).await
    }
}

/// Joins a mount path to the container's directory `root`. Refuses a path that escapes from `root`, such as `/../etc`,
/// because the link would be created among the host's own files.
pub(super) fn path_inside(root: &Path, mount_path: &str) -> io::Result<PathBuf> {
    let relative = Path::new(mount_path.trim_start_matches('/'));
    let stays_inside = |part| matches!(part, Component::Normal(_) | Component::CurDir);
    if relative.components().all(stays_inside) {
        return Ok(root.join(relative));
    }
    let message = format!("mount path {mount_path:?} leads out of its container");
    Err(io::Error::other(message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_path_outside_the_container_is_refused() {
        let root = Path::new("/r");
        let path = path_inside(root, "/etc/./app").unwrap();
        assert_eq!(path, Path::new("/r/etc/app"));
        assert!(path_inside(root, "/../etc").is_err());
        assert!(path_inside(root, "/a/../../etc").is_err());
    }
}
