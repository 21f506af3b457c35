//! [`DnsCommand`] keeps one DNS name pointing at the living nodes, by running the operator's program on the leader.

mod addresses;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use kagero_backoff::Backoff;
use kagero_interfaces::hook::Hook;
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_raft::{ClusterId, Term};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::{Objects, Replica, StoreHandle};
use tokio::sync::watch;
use tokio::time::timeout;

use self::addresses::{Entrance, choose};
use crate::worker::node_warnings::NodeWarnings;

/// Providers answer within seconds.
const RUN_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a failure. It doubles with each further one, because providers limit the rate of requests.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);
const BACKOFF: Backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
/// While the program keeps failing, one of this many failures gets an Event.
const FAILURES_PER_EVENT: u32 = 10;
/// An Event that cannot be stored in this time is only in the log.
const EVENT_TIMEOUT: Duration = Duration::from_secs(60);
const ONLY_PRIVATE: &str = "--dns-command is not run, because each node with a public address is down or serves no Ingresses: \
    start such a node, or delete those Nodes or give them `public-address: none` to publish private addresses";

/// The task behind `--dns-command`. Invariant: the program runs once at a time, and only while this node leads.
pub struct DnsCommand {
    /// The operator's program.
    pub hook: Rc<dyn Hook>,
    /// The state, and whether this node leads.
    pub cluster_view: watch::Receiver<Option<ClusterView>>,
    /// Decodes large Nodes.
    pub workers: WorkerThreads,
    /// Reports failures.
    pub warnings: NodeWarnings,
}

impl DnsCommand {
    /// Runs until the node stops.
    pub async fn run(self) {
        let mut cluster_view = self.cluster_view.clone();
        loop {
            let term = led_term(cluster_view.newest().as_ref());
            let (sender, wanted) = watch::channel(Vec::new());
            // The end of a term kills the program, which could otherwise undo the work of the next leader.
            tokio::select! {
                biased;
                ended = cluster_view.wait_for(|view| led_term(view.as_ref()) != term) => if ended.is_err() {
                    return;
                },
                () = self.follow_nodes(sender), if term.is_some() => return,
                () = self.publish(wanted), if term.is_some() => return,
            }
        }
    }

    /// Sends each new set of addresses, except an empty one: old records may still work, and none never do.
    async fn follow_nodes(&self, wanted: watch::Sender<Vec<IpAddr>>) {
        let mut replica = Replica::new(self.cluster_view.clone(), self.workers.clone());
        let mut nodes = Objects::<Entrance>::new("nodes").ignoring_other_fields();
        let mut was_private = false;
        while let Some(state_update) = replica.next().await {
            if nodes.update(&state_update).await.is_empty() {
                continue;
            }
            let entrances: Vec<_> = nodes.iter().map(|(_, node)| &**node).collect();
            let addresses = choose(&entrances);
            let is_private = addresses.is_empty() && entrances.iter().any(|node| node.is_open);
            if is_private && !was_private {
                self.write_event(ONLY_PRIVATE.to_owned());
            }
            was_private = is_private;
            if addresses.is_empty() {
                tracing::info!(
                    "visitors can reach no node, so --dns-command leaves the records as they are"
                );
            } else if addresses != *wanted.borrow() {
                wanted.send_replace(addresses);
            }
        }
    }

    /// Runs the program after each change, and again until it succeeds.
    async fn publish(&self, mut wanted: watch::Receiver<Vec<IpAddr>>) {
        while wanted.changed().await.is_ok() {
            for failures in 0_u32.. {
                let addresses = wanted.borrow_and_update().clone();
                let Err(reason) = self.run_hook(&addresses).await else {
                    tracing::info!(?addresses, "--dns-command has set the addresses");
                    break;
                };
                tracing::warn!(reason, "--dns-command failed");
                if failures.is_multiple_of(FAILURES_PER_EVENT) {
                    // The program's output stays out of the Event, because it may show the provider's credentials.
                    self.write_event(format!(
                        "--dns-command failed ({reason}) and is tried again; until then DNS may name nodes that are gone. Its output is in the log of {}",
                        self.warnings.node
                    ));
                }
                // A change does not wait for the end of the pause.
                if let Ok(Err(_)) = timeout(BACKOFF.delay(failures), wanted.changed()).await {
                    return;
                }
            }
        }
    }

    async fn run_hook(&self, addresses: &[IpAddr]) -> Result<(), String> {
        let list = |is_listed: fn(&IpAddr) -> bool| {
            let listed = addresses.iter().filter(|address| is_listed(address));
            listed.map(IpAddr::to_string).collect::<Vec<_>>().join(" ")
        };
        let variables = [
            ("ADDRESSES", list(|_| true)),
            ("ADDRESSES_IPV4", list(IpAddr::is_ipv4)),
            ("ADDRESSES_IPV6", list(IpAddr::is_ipv6)),
        ];
        match timeout(RUN_TIMEOUT, self.hook.run(&variables)).await {
            Ok(result) => result.map_err(|error| error.to_string()),
            Err(_) => Err(format!("killed after {} s", RUN_TIMEOUT.as_secs())),
        }
    }

    fn write_event(&self, message: String) {
        let warnings = self.warnings.clone();
        kagero_interfaces::task::spawn(async move {
            let written =
                timeout(EVENT_TIMEOUT, warnings.write("DnsCommandFailed", &message)).await;
            if !matches!(written, Ok(Ok(()))) {
                tracing::warn!("cannot write the Event about --dns-command");
            }
        });
    }
}

/// The term in which this node leads, if it does.
fn led_term(cluster_view: Option<&ClusterView>) -> Option<(ClusterId, Term)> {
    let state = &cluster_view?.soft_state;
    state.is_leading.then_some((state.cluster, state.term))
}
