//! Starts a container in such a way that other containers of its pod cannot redirect its mounts.
//!
//! A mount with a `subPath` is given to the Docker engine as a path without symbolic links. The engine resolves that
//! path again, as root, when the container starts. Between these two moments, another container that writes to the
//! volume could replace a directory with a link to the machine's own files. To prevent that, the start pauses every
//! container that can write to the pod's volumes. Also, no other container of the pod may start at the same time.
//!
//! Several pods may share a PersistentVolumeClaim, which is mounted as a host path. For a `subPath` in a host path, all
//! containers of the node that write to that host path are paused. `shared_folders.rs` is about other machines.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{ContainerSummary, ContainerSummaryStateEnum};
use bollard::query_parameters::InspectImageOptions;
use jiff::Timestamp;
use kagero_agent::devices::Attachments;
use kagero_agent::{ContainerSpec, MountSource};
use kagero_interfaces::runtime::{StartError, StartedContainer};
use kagero_interfaces::volumes::{VolumeStore, run_blocking};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::warn;

use super::attachments::attach;
use super::labels::{self, Identity};
use super::{DockerRuntime, create, errors, force_remove, shared_folders};
use crate::image_user;

/// The number of permits in each semaphore, which is more than the number of containers in any pod. A normal start
/// takes one permit. A start with a `subPath` mount is exclusive: it takes all permits.
const PERMIT_COUNT: u32 = 1_024;

/// The key of the semaphore that all containers with a host path share. A start acquires its pod's semaphore first,
/// and this semaphore second.
pub(super) const HOST_PATHS_KEY: &str = "host paths";

/// The first version of the engine's API that can mount the files of an image.
const IMAGE_MOUNTS_API_VERSION_MIN: (usize, usize) = (1, 48);

/// Decides which containers may start at the same time. Invariant: a container is only paused while the start or
/// freeze that paused it holds all permits.
#[derive(Default)]
pub(super) struct StartLocks {
    /// One semaphore for each pod UID, and one for [`HOST_PATHS_KEY`].
    semaphores: RefCell<BTreeMap<String, Arc<Semaphore>>>,
}

impl StartLocks {
    fn semaphore(&self, key: &str) -> Arc<Semaphore> {
        let mut semaphores = self.semaphores.borrow_mut();
        let new_semaphore = || Arc::new(Semaphore::new(PERMIT_COUNT as usize));
        Arc::clone(
            semaphores
                .entry(key.to_owned())
                .or_insert_with(new_semaphore),
        )
    }

    pub(super) async fn acquire(&self, key: &str, is_exclusive: bool) -> OwnedSemaphorePermit {
        let permit_count = if is_exclusive { PERMIT_COUNT } else { 1 };
        let permit = self.semaphore(key).acquire_many_owned(permit_count).await;
        permit.expect("the semaphore is never closed")
    }

    /// Resumes a paused container, unless a start in progress has paused it. An earlier process of this node may have
    /// ended during a start, and left the container paused.
    pub(super) async fn resume(&self, docker: &Docker, uid: &str, id: &str) {
        let try_acquire = |key| self.semaphore(key).try_acquire_owned().ok();
        if let Some(permits) = try_acquire(uid).zip(try_acquire(HOST_PATHS_KEY)) {
            // If this fails, it is tried again when the containers are next listed.
            let _ = docker.unpause_container(id).await;
            drop(permits);
        }
    }

    /// Drops the semaphore of a pod that was removed.
    pub(super) fn forget(&self, uid: &str) {
        self.semaphores.borrow_mut().remove(uid);
    }
}

/// A container that was created and is about to start.
struct PendingStart {
    docker: Docker,
    volumes: VolumeStore,
    spec: ContainerSpec,
    /// The label filter (`key=value`) that matches all containers of this node.
    scope_filter: String,
    id: String,
    /// The path on the host of each mount, as resolved when the container was created.
    mount_sources: Vec<PathBuf>,
}

impl DockerRuntime {
    /// The user that a container runs as; `None` if the image's own user applies.
    async fn user(&self, spec: &ContainerSpec) -> Result<Option<String>, StartError> {
        let mut configured_user = None;
        if image_user::needs_image_user(spec) {
            let image = self
                .docker
                .inspect_image(&spec.image, None::<InspectImageOptions>)
                .await;
            let image = image.map_err(|error| errors::to_start_error(&error, &spec.sandbox_id))?;
            configured_user = image.config.and_then(|config| config.user);
        }
        image_user::user(spec, &configured_user.unwrap_or_default())
    }

    pub(super) async fn start(
        &self,
        spec: &ContainerSpec,
        attachments: Attachments,
    ) -> Result<StartedContainer, StartError> {
        let config_error = |error: io::Error| StartError::Config(error.to_string());
        let start_error = |error: Error| errors::to_start_error(&error, &spec.sandbox_id);
        self.check_image_mounts_supported(spec)?;
        let pod_permit = self
            .start_locks
            .acquire(&spec.pod.uid, has_sub_path_mount(spec))
            .await;
        let mut permits = vec![pod_permit];
        if host_paths(spec).next().is_some() {
            let is_exclusive = host_paths(spec).any(|(_, has_sub_path)| has_sub_path);
            permits.push(self.start_locks.acquire(HOST_PATHS_KEY, is_exclusive).await);
        }
        let mount_sources = resolve_mounts(&self.volumes, spec)
            .await
            .map_err(config_error)?;
        let message_file = spec.message_path.as_ref().map(|_| {
            let uid = &spec.pod.uid;
            self.volumes
                .create_message_file(uid, &spec.name, spec.attempt)
        });
        let message_file = message_file.transpose().map_err(config_error)?;
        let scope = &self.options.scope;
        let mut body = create::container_body(spec, scope, &mount_sources, message_file.as_deref());
        self.mount_pod_files(&mut body, spec);
        attach(body.host_config.get_or_insert_default(), attachments)
            .map_err(StartError::Config)?;
        body.user = self.user(spec).await?;
        let name = Identity::of_container(spec).name(scope);
        let id = self.create(&name, body).await.map_err(start_error)?;
        let pending_start = PendingStart {
            docker: self.docker.clone(),
            volumes: self.volumes.clone(),
            spec: spec.clone(),
            scope_filter: format!("{}={scope}", labels::SCOPE),
            id: id.clone(),
            mount_sources,
        };
        // The start runs in its own task, because it must finish even if the caller is cancelled. Otherwise containers
        // would stay paused.
        let started = kagero_interfaces::task::spawn(async move {
            let started = pending_start.pause_writers_and_start().await;
            drop(permits);
            started
        });
        let started = started
            .await
            .unwrap_or_else(|_| Err(errors::runtime_closed()));
        let inspected = match started {
            Ok(()) => self.docker.inspect_container(&id, None).await,
            Err(error) => Err(error),
        };
        match inspected {
            Ok(inspected) => {
                let state = inspected.state.unwrap_or_default();
                let text = state.started_at.unwrap_or_default();
                let started_at = text.parse().unwrap_or(Timestamp::UNIX_EPOCH);
                Ok(StartedContainer { id, started_at })
            }
            Err(error) => {
                // If the removal fails too, the agent finds this container when it next lists the containers.
                let _ = force_remove(&self.docker, &id).await;
                Err(start_error(error))
            }
        }
    }
}

impl DockerRuntime {
    /// Refuses image volumes if the engine is too old to support them. The engine's own error message would not tell
    /// the user what to do.
    fn check_image_mounts_supported(&self, spec: &ContainerSpec) -> Result<(), StartError> {
        let version = self.docker.client_version();
        let is_too_old =
            (version.major_version, version.minor_version) < IMAGE_MOUNTS_API_VERSION_MIN;
        let is_image_mount =
            |mount: &kagero_agent::Mount| matches!(mount.source, MountSource::Image(_));
        if is_too_old && spec.mounts.iter().any(is_image_mount) {
            let text = "volumes of images need Docker 28 or newer; or use --runtime kagero";
            return Err(StartError::Config(text.to_owned()));
        }
        Ok(())
    }
}

impl PendingStart {
    async fn pause_writers_and_start(&self) -> Result<(), Error> {
        if !has_sub_path_mount(&self.spec) {
            return self.docker.start_container(&self.id, None).await.map(drop);
        }
        let mut paused_ids = Vec::new();
        let pause_result = self.pause_writers(&mut paused_ids).await;
        let current_sources = resolve_mounts(&self.volumes, &self.spec).await;
        let started = match pause_result {
            Ok(()) if current_sources.ok().as_ref() == Some(&self.mount_sources) => {
                self.docker.start_container(&self.id, None).await.map(drop)
            }
            Ok(()) => {
                let message = "the pod's volumes were changed while the container was created";
                let err = io::Error::other(message);
                Err(Error::IOError { err })
            }
            Err(error) => Err(error),
        };
        resume_all(&self.docker, paused_ids).await;
        started
    }

    /// Pauses the containers that could redirect a `subPath`. Adds their ids to `paused_ids`, so that the caller can resume
    /// them even if this function fails.
    async fn pause_writers(&self, paused_ids: &mut Vec<String>) -> Result<(), Error> {
        let uid = &self.spec.pod.uid;
        let shared_paths = host_paths(&self.spec).filter(|(_, has_sub_path)| *has_sub_path);
        let shared_paths: Vec<_> = shared_paths.map(|(path, _)| path).collect();
        let label = if shared_paths.is_empty() {
            format!("{}={uid}", labels::POD_UID)
        } else {
            self.scope_filter.clone()
        };
        for container in super::list_by(&self.docker, "label", label).await? {
            let Some(id) = container
                .id
                .clone()
                .filter(|_| can_write_to_volumes(&container, uid, &shared_paths))
            else {
                continue;
            };
            paused_ids.push(id.clone());
            let pause_result = self.docker.pause_container(&id).await;
            pause_result.or_else(ignore_if_ended)?;
        }
        Ok(())
    }
}

/// Ignores the error if the container has ended or was removed.
pub(super) fn ignore_if_ended(error: Error) -> Result<(), Error> {
    if errors::is_missing(&error) || errors::is_conflict(&error) {
        return Ok(());
    }
    Err(error)
}

pub(super) async fn resume_all(docker: &Docker, ids: Vec<String>) {
    for id in ids {
        if let Err(error) = docker.unpause_container(&id).await.or_else(ignore_if_ended) {
            warn!(container = id, error = %errors::text(&error), "cannot resume a container; the next listing tries again");
        }
    }
}

/// Whether the container has a `subPath` mount in a volume that containers can change.
fn has_sub_path_mount(spec: &ContainerSpec) -> bool {
    let has_sub_path = |mount: &kagero_agent::Mount| {
        !mount.sub_path.is_empty() && !matches!(mount.source, MountSource::Image(_))
    };
    spec.mounts.iter().any(has_sub_path)
}

/// The host paths that the container mounts, as pairs of `(path, has_sub_path)`.
fn host_paths(spec: &ContainerSpec) -> impl Iterator<Item = (&Path, bool)> {
    spec.mounts.iter().filter_map(|mount| match &mount.source {
        MountSource::HostPath { path, .. } => Some((Path::new(path), !mount.sub_path.is_empty())),
        _ => None,
    })
}

/// Resolves each mount to a path on the host. Runs on another thread, because there may be hundreds of mounts with deep
/// paths.
async fn resolve_mounts(volumes: &VolumeStore, spec: &ContainerSpec) -> io::Result<Vec<PathBuf>> {
    let (volumes, uid, mounts) = (volumes.clone(), spec.pod.uid.clone(), spec.mounts.clone());
    let resolve_all = move || -> io::Result<Vec<PathBuf>> {
        for mount in &mounts {
            let volume = match &mount.source {
                MountSource::Volume(name) => volumes.path(&uid, name),
                MountSource::HostPath { path, .. } => PathBuf::from(path),
                MountSource::Image(_) => continue,
            };
            shared_folders::check(&volume, &mount.sub_path)?;
        }
        volumes.make_mount_points(&uid, &mounts)?;
        let resolved = mounts.iter().map(|mount| match &mount.source {
            // An image mount needs no path, because the engine finds the image by name.
            MountSource::Image(_) => Ok(PathBuf::new()),
            _ => volumes.resolve(&uid, mount),
        });
        resolved.collect()
    };
    run_blocking(resolve_all).await
}

/// Whether a container is running and can write to the volumes of the pod `uid`, or to one of `shared_paths`.
fn can_write_to_volumes(container: &ContainerSummary, uid: &str, shared_paths: &[&Path]) -> bool {
    let volumes_dir = format!("/pods/{uid}/volumes/");
    let mut mounts = container.mounts.iter().flatten();
    container.state == Some(ContainerSummaryStateEnum::RUNNING)
        && mounts.any(|mount| {
            let source = mount.source.as_deref().unwrap_or_default();
            let is_shared = shared_paths
                .iter()
                .any(|path| Path::new(source).starts_with(path));
            mount.rw == Some(true) && (source.contains(&volumes_dir) || is_shared)
        })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_container_of_another_pod_is_paused_if_it_can_write_to_the_shared_path() {
        let is_paused = |source: &str, is_writable: bool| {
            let container =
                json!({"State": "running", "Mounts": [{"Source": source, "RW": is_writable}]});
            let container = serde_json::from_value(container).unwrap();
            can_write_to_volumes(&container, "uid", &[Path::new("/claims/a")])
        };
        assert!(is_paused("/claims/a", true) && is_paused("/claims/a/b", true));
        assert!(!is_paused("/claims/a", false) && !is_paused("/claims/ab", true));
    }
}
