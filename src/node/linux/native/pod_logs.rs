//! Decides where the logs of containers go: to `/var/log/pods`, or to the containers' own directories.

use std::path::PathBuf;

use kagero_agent::ContainerSpec;
use kagero_containers::{ContainerInfo, Output, PodLog, State};
use kagero_interfaces::runtime::RuntimeOptions;
use tracing::warn;

use super::Inner;

/// The place of new logs.
pub(super) struct PodLogs {
    /// The parent of `pods` and `containers`; `None` if logs are in the containers' own directories.
    root: Option<PathBuf>,
}

impl PodLogs {
    /// Prepares the directories. A machine on which that fails, because `/var/log` is read-only, still runs pods.
    pub(super) fn open(options: &RuntimeOptions) -> Self {
        let is_usable = |root: &PathBuf| {
            let prepared = PodLog::prepare(root).inspect_err(|error| {
                warn!(%error, "cannot use {}/pods, so log shippers find no logs; --pod-log-files=false ends this warning", root.display());
            });
            prepared.is_ok()
        };
        Self {
            root: options.log_dir.clone().filter(is_usable),
        }
    }

    /// Where the output of this container goes.
    pub(super) fn output(&self, spec: &ContainerSpec) -> Output {
        self.root.clone().map_or(Output::Log, |root| {
            Output::PodLog(PodLog {
                root,
                namespace: spec.pod.namespace.clone(),
                pod: spec.pod.name.clone(),
                uid: spec.pod.uid.clone(),
                container: spec.name.clone(),
                attempt: spec.attempt,
            })
        })
    }
}

impl Inner {
    /// Rotates the full logs that a keeper of an older release writes. The agent lists containers every ten seconds,
    /// which is also how often the kubelet looks at logs.
    pub(super) fn rotate_logs_for_older_keeper(&self, containers: &[ContainerInfo]) {
        for info in containers {
            if matches!(info.state, State::Running { .. })
                && let Err(error) = self.containers.rotate_log_for_older_keeper(&info.id)
            {
                warn!(%error, "a container's log keeps growing");
            }
        }
    }
}
