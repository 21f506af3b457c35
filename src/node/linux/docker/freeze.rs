//! Freezes containers by pausing them in the engine.
//!
//! A listing resumes every paused container whose pod's start lock is free (`start.rs`). So a freeze holds these locks,
//! and the containers are also thawed if the node's process dies, or if the request to resume them fails.

use std::collections::BTreeSet;

use kagero_agent::ContainerRecord;
use kagero_interfaces::runtime::{FreezeError, Frozen};

use super::start::{HOST_PATHS_KEY, ignore_if_ended, resume_all};
use super::{DockerRuntime, errors};

impl DockerRuntime {
    pub(super) async fn pause(
        &self,
        containers: &[ContainerRecord],
    ) -> Result<Frozen, FreezeError> {
        let uids: BTreeSet<&str> = containers.iter().map(|one| one.pod.uid.as_str()).collect();
        let mut permits = Vec::new();
        for uid in uids {
            permits.push(self.start_locks.acquire(uid, true).await);
        }
        // A start with a `subPath` in a claim would pause and resume the containers of other pods.
        permits.push(self.start_locks.acquire(HOST_PATHS_KEY, false).await);
        let ids: Vec<String> = containers.iter().map(|one| one.id.clone()).collect();
        let (mark, docker) = (self.frozen.mark(ids.clone()), self.docker.clone());
        let frozen = Frozen::new(move || {
            kagero_interfaces::task::spawn(async move {
                resume_all(&docker, ids).await;
                drop((permits, mark));
            });
        });
        for container in containers {
            let paused = self.docker.pause_container(&container.id).await;
            let paused = paused.or_else(ignore_if_ended);
            paused.map_err(|error| FreezeError(errors::text(&error)))?;
        }
        Ok(frozen)
    }
}
