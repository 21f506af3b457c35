//! When a process may restart to register with its cloud's machine id. A metadata service often returns for all machines
//! at once, and the gate would say yes to each. So the voters go one after the other, in the order of their names.

mod retired;

use std::time::Duration;

use kagero_protocol::gate::Stop;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use kagero_resource::cache::nodes::is_cloud_id;
pub use retired::wait_for_turn;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::gate::Gate;

/// How long to wait for each voter that goes first. Its metadata service may never answer.
const TURN_TIMEOUT: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Waits until it is the turn of the node `name`, and the cluster can spare it.
pub async fn wait_at_gate(
    cluster_view: &watch::Receiver<Option<ClusterView>>,
    name: &str,
    gate: &Gate,
) {
    let is_spared = async || {
        let answer = gate.ask(name, Stop::Process).await;
        answer
            .inspect_err(|status| tracing::debug!(reason = status.message, "the restart waits"))
            .is_ok()
    };
    wait_in_order(cluster_view, name, is_spared).await;
}

async fn wait_in_order(
    cluster_view: &watch::Receiver<Option<ClusterView>>,
    name: &str,
    is_spared: impl AsyncFn() -> bool,
) {
    let mut since = Instant::now();
    while let Some(earlier) = cluster_view.read(|view| voters_before(view, name)) {
        if !is_spared().await {
            // Nobody can use a turn meanwhile. If this time counted, all would restart together after an outage.
            since = Instant::now();
        } else if since.elapsed() >= TURN_TIMEOUT * earlier {
            return;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

fn voters_before(cluster_view: &ClusterView, name: &str) -> u32 {
    let voters = cluster_view.soft_state.configuration.voters.iter();
    let voters = voters.filter_map(|id| cluster_view.contact(*id));
    let earlier =
        voters.filter(|voter| !is_cloud_id(&voter.machine_id) && voter.name.as_str() < name);
    earlier.count() as u32
}
