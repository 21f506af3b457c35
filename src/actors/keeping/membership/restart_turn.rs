//! When a process may restart to register with its cloud's machine id. A metadata service often returns for all machines
//! at once, so the voters go one after the other, in the order of their names.

use std::time::Duration;

use kagero_cluster::raft::cluster_view::ClusterView;
use kagero_cluster::replica::StoreHandle;
use kagero_resource::cache::nodes::is_cloud_id;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// How long to wait for each voter that goes first. Its metadata service may never answer.
const TURN_TIMEOUT: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Waits until the node `name` may restart. `saves_state` says whether a stop saves the cluster's state somewhere.
pub async fn wait_for_turn(
    cluster_view: &watch::Receiver<Option<ClusterView>>,
    name: &str,
    saves_state: bool,
) {
    let mut since = Instant::now();
    loop {
        let wait = cluster_view.read(|view| delay(view, name, saves_state));
        match wait {
            None => return,
            Some(Some(wait)) if since.elapsed() >= wait => return,
            Some(Some(_)) => {}
            // Nobody can use a turn meanwhile. If this time counted, all would restart together after an outage.
            Some(None) => since = Instant::now(),
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// How long this member must have waited; `None` while a restart could lose state that only this member holds.
fn delay(cluster_view: &ClusterView, name: &str, saves_state: bool) -> Option<Duration> {
    let state = &cluster_view.soft_state;
    let configuration = &state.configuration;
    let is_only_voter = configuration.voters.iter().all(|id| *id == state.id);
    if state.leader.is_none() || configuration.is_joint() || (is_only_voter && !saves_state) {
        return None;
    }
    let voters = configuration
        .voters
        .iter()
        .filter_map(|id| cluster_view.contact(*id));
    let earlier =
        voters.filter(|voter| !is_cloud_id(&voter.machine_id) && voter.name.as_str() < name);
    Some(TURN_TIMEOUT * earlier.count() as u32)
}
