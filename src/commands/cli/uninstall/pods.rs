//! Gives pods their grace periods before `kagero uninstall` removes their containers.

use std::fs;
use std::time::Duration;

use anyhow::Context;
use futures::future::join_all;
use kagero_agent::{ContainerState, GRACE_DEFAULT};
use kagero_interfaces::runtime::{ContainerRuntime, RuntimeOptions};

use super::{remove_path, stop_service};
use crate::cli::run::shutdown::STOP_PODS_FILE;

/// Stops the service, whose node stops its pods as at a shutdown. Only the node knows their hooks.
pub(super) fn stop_with_service(nodes: &[RuntimeOptions]) -> anyhow::Result<()> {
    let started = nodes.iter().filter(|node| node.run_dir.exists());
    let requests: Vec<_> = started
        .map(|node| node.run_dir.join(STOP_PODS_FILE))
        .collect();
    let written = requests.iter().try_for_each(|path| {
        fs::write(path, "").with_context(|| format!("writing {}", path.display()))
    });
    let stopped = written.and_then(|()| stop_service());
    for path in &requests {
        remove_path(path)?;
    }
    stopped
}

/// Stops the containers of a node that did not run, or ran an earlier release.
pub(super) async fn stop_remaining(runtime: &dyn ContainerRuntime) -> anyhow::Result<()> {
    let inventory = runtime.list().await?;
    let containers = inventory.containers.iter();
    let running = containers.filter(|one| matches!(one.state, ContainerState::Running { .. }));
    let stops = running.map(|container| {
        let sandbox = inventory
            .sandboxes
            .iter()
            .find(|one| one.id == container.sandbox_id);
        let grace = sandbox.map_or(GRACE_DEFAULT, |one| Duration::from_secs(one.grace_seconds));
        runtime.stop_container(&container.id, grace)
    });
    for result in join_all(stops).await {
        result?;
    }
    Ok(())
}
