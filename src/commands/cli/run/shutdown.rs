//! Decides whether a signal also stops the node's pods, and keeps systemd waiting for them.

use std::path::Path;
use std::time::Duration;

use kagero_assembly::Node;
use kagero_interfaces::cloud::shutdown::is_shutting_down;
use sd_notify::NotifyState;
use tokio::time::timeout;
use tracing::info;

use super::start::notify_systemd;

/// While the run directory has this file, the pods stop with the node's process.
pub(in crate::cli) const STOP_PODS_FILE: &str = "stop-pods";
/// Each extension leaves the rest of the stop at least the unit's own `TimeoutStopSec`.
const EXTENSION_MICROSECONDS: u32 = 50_000_000;
const EXTENSION_INTERVAL: Duration = Duration::from_secs(5);

/// Stops the pods if the machine shuts down, or if an operator has asked for it.
pub(super) async fn stop_pods_if_due(node: &Node, run_dir: &Path) {
    let is_asked = std::fs::remove_file(run_dir.join(STOP_PODS_FILE)).is_ok();
    let has_systemd = Path::new("/run/systemd/system").is_dir();
    let is_due = is_asked || has_systemd && is_shutting_down("systemctl").await;
    if !is_due {
        info!("containers keep running");
        return;
    }
    info!("the pods stop first");
    let mut stopping = Box::pin(node.stop_pods());
    loop {
        notify_systemd(&[NotifyState::ExtendTimeoutUsec(EXTENSION_MICROSECONDS)]);
        if timeout(EXTENSION_INTERVAL, &mut stopping).await.is_ok() {
            return;
        }
    }
}
