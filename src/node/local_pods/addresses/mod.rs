//! [`AddressKeeper`] runs on each node that has `load-balancer-range` or `api-address`. It holds the addresses for which
//! the node is elected.
//!
//! The leader only names the candidates (`kubernetes/control/addresses`). They watch the holder on their own network (`election`),
//! so an address moves long before its Node is `NotReady`, and also while the cluster has no leader.

mod election;
mod offer;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kagero_interfaces::data_plane::moving::{Holdings, LocalNetwork, Said};
use kagero_raft::PeerId;
use kagero_replica::replica::{Replica, StateUpdate};
use kagero_resource::cache::addresses::{
    Assignment, LEASE_KEY_PREFIX, Offer, Purpose, Settings, fingerprint, holder_of, record_of,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use self::election::{Election, TICK, Terms};
use crate::worker::node_warnings::NodeWarnings;

/// How often the machine's addresses are renewed: several times within their lifetime.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a stopping node waits for its successors. They may be stopping too.
const HAND_OVER_TIMEOUT: Duration = Duration::from_millis(1_500);
/// A lasting failure is reported this often.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// What a node can hold, and where.
pub struct AddressOptions {
    /// The addresses.
    pub settings: Settings,
    /// The network that they lie in.
    pub network: Box<dyn LocalNetwork>,
}

/// The parts of the node that the keeper uses.
pub struct Dependencies {
    /// The id of this process.
    pub incarnation: PeerId,
    /// A state with the addresses' Leases.
    pub replica: Replica,
    /// Reads and writes this node's Node, and its Events.
    pub own_node: NodeWarnings,
    /// The port of this node's API.
    pub api_port: u16,
    /// The ports of this node's Ingress server.
    pub ingress_ports: BTreeSet<u16>,
}

/// For a member without a runtime: names the cluster's addresses, which only other nodes hold.
pub fn publish_settings(settings: Settings, incarnation: PeerId, own_node: NodeWarnings) {
    let (_, offers) = watch::channel(Offer {
        incarnation: incarnation.to_string(),
        settings,
        ..Offer::default()
    });
    kagero_interfaces::task::spawn(offer::keep_published(offers, own_node));
}

/// The running keeper.
pub struct AddressKeeper {
    is_stopping: watch::Sender<bool>,
    has_handed_over: watch::Receiver<bool>,
}

impl AddressKeeper {
    /// Starts the keeper's tasks.
    pub fn start(options: AddressOptions, deps: Dependencies) -> Self {
        let (is_stopping, stop_request) = watch::channel(false);
        let (handed_over, has_handed_over) = watch::channel(true);
        let (offer, offers) = watch::channel(Offer {
            incarnation: deps.incarnation.to_string(),
            settings: options.settings.clone(),
            ..Offer::default()
        });
        kagero_interfaces::task::spawn(offer::keep_published(offers, deps.own_node.clone()));
        let task = Task {
            node: fingerprint(&deps.own_node.node),
            options,
            deps,
            elections: BTreeMap::new(),
            holdings: Holdings::new(),
            renewed_at: Instant::now(),
            warned_at: None,
            offer,
            stop_request,
            handed_over,
        };
        kagero_interfaces::task::spawn(task.run());
        Self {
            is_stopping,
            has_handed_over,
        }
    }

    /// Passes on each address that another node can hold. This node takes none afterwards.
    pub async fn hand_over(&mut self) {
        self.is_stopping.send_replace(true);
        let handed_over = self.has_handed_over.wait_for(|is_done| *is_done);
        if timeout(HAND_OVER_TIMEOUT, handed_over).await.is_err() {
            tracing::info!("no other node has taken this node's addresses");
        }
    }
}

/// Invariant: a claim or an announcement is sent only for an address that the machine has.
struct Task {
    node: u64,
    options: AddressOptions,
    deps: Dependencies,
    elections: BTreeMap<IpAddr, Election>,
    /// What the machine was last asked to have.
    holdings: Holdings,
    renewed_at: Instant,
    warned_at: Option<Instant>,
    offer: watch::Sender<Offer>,
    stop_request: watch::Receiver<bool>,
    handed_over: watch::Sender<bool>,
}

impl Task {
    async fn run(mut self) {
        let mut next_tick = None;
        loop {
            tokio::select! {
                biased;
                () = sleep_until(next_tick.unwrap_or_else(Instant::now)), if next_tick.is_some() => {
                    self.tick();
                    next_tick = (!self.elections.is_empty()).then(|| Instant::now() + TICK);
                }
                update = self.deps.replica.next() => {
                    let Some(update) = update else { return };
                    self.read_leases(&update);
                    if next_tick.is_none() && !self.elections.is_empty() {
                        // What has piled up while nobody listened is outdated.
                        let outdated = self.options.network.listen();
                        self.or_warn(outdated);
                        next_tick = Some(Instant::now());
                    }
                }
            }
        }
    }

    fn read_leases(&mut self, update: &StateUpdate) {
        let changes = update.changes_under(LEASE_KEY_PREFIX);
        if changes.is_some_and(|mut changes| changes.next().is_none()) {
            return;
        }
        let mut before = std::mem::take(&mut self.elections);
        for (_, record) in update.view.range(LEASE_KEY_PREFIX) {
            let Some(terms) = self.terms(&record.value) else {
                continue;
            };
            let election = before.remove(&terms.address);
            let mut election = election.unwrap_or_else(|| Election::new(self.node, terms.clone()));
            election.terms = terms;
            if election.takes_part() {
                self.elections.insert(election.terms.address, election);
            }
        }
    }

    /// Reads a Lease; `None` if this node's own settings do not allow the address.
    fn terms(&self, lease: &[u8]) -> Option<Terms> {
        let lease: Lease = serde_json::from_slice(lease).ok()?;
        let assignment: Assignment = record_of(&lease)?;
        let (address, settings) = (assignment.address, &self.options.settings);
        let is_in_range = settings.has_in_range(address);
        let ports = match assignment.purpose {
            Purpose::Api if settings.api.contains(&address) => [self.deps.api_port].into(),
            Purpose::Ingress if is_in_range => self.deps.ingress_ports.clone(),
            Purpose::Service if is_in_range => BTreeSet::new(),
            _ => return None,
        };
        let candidates = assignment.candidates.iter();
        Some(Terms {
            address,
            lease: fingerprint(lease.metadata.uid.as_deref()?),
            version: assignment.version,
            candidates: candidates.map(|name| fingerprint(name)).collect(),
            named: holder_of(&lease).map(fingerprint),
            ports,
        })
    }

    fn tick(&mut self) {
        let heard = self.options.network.listen();
        let heard = self.or_warn(heard).unwrap_or_default();
        for (claim, machine) in heard.claims {
            if let Some(election) = self.elections.get_mut(&claim.address) {
                election.on_claim(claim, machine);
            }
        }
        for (address, machine) in heard.answers {
            if let Some(election) = self.elections.get_mut(&address) {
                election.on_answer(machine);
            }
        }
        let mut said = Said::default();
        self.elections.retain(|address, election| {
            if *self.stop_request.borrow() {
                election.terms.candidates.retain(|node| *node != self.node);
            }
            let was_holding = election.is_holding();
            election.on_tick(&mut said);
            match (was_holding, election.is_holding()) {
                (false, true) => tracing::info!(%address, "this node takes an address"),
                (true, false) => tracing::info!(%address, "another node has taken an address"),
                _ => {}
            }
            election.takes_part()
        });
        self.perform(said);
        self.report();
    }

    fn perform(&mut self, mut said: Said) {
        let holdings = self.elections.iter();
        let holdings = holdings.filter_map(|(address, it)| Some((*address, it.held()?)));
        let holdings: Holdings = holdings.collect();
        if holdings != self.holdings || self.renewed_at.elapsed() >= RENEWAL_INTERVAL {
            let failures = self.options.network.hold(&holdings);
            (self.holdings, self.renewed_at) = (holdings, Instant::now());
            for (address, error) in failures {
                self.or_warn::<()>(Err(io::Error::other(format!("{address}: {error}"))));
                // This node falls silent, so the next candidate steps in.
                said.claims.retain(|claim| claim.address != address);
                said.announcements.retain(|other| *other != address);
                if let Some(election) = self.elections.get_mut(&address) {
                    *election = Election::new(self.node, election.terms.clone());
                }
            }
        }
        let sent = self.options.network.say(&said);
        self.or_warn(sent);
    }

    fn report(&self) {
        let held = self.elections.values().filter(|it| it.is_holding());
        let held = held.map(|election| &election.terms);
        let mut candidates = held.clone().flat_map(|terms| &terms.candidates);
        let has_successor = candidates.any(|node| *node != self.node);
        self.handed_over.send_replace(!has_successor);
        let taken = held.filter(|terms| terms.named != Some(self.node));
        let taken = taken.map(|terms| (terms.address, terms.version)).collect();
        let strangers = self.elections.iter();
        let strangers = strangers.filter_map(|(address, it)| Some((*address, it.stranger?)));
        let strangers = strangers.collect();
        self.offer.send_if_modified(|offer| {
            let is_news = offer.taken != taken || offer.strangers != strangers;
            (offer.taken, offer.strangers) = (taken, strangers);
            is_news
        });
    }

    fn or_warn<T>(&mut self, result: io::Result<T>) -> Option<T> {
        let is_due = self
            .warned_at
            .is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
        if let (Err(error), true) = (&result, is_due) {
            self.warned_at = Some(Instant::now());
            let message = format!(
                "this node has trouble with its moving addresses: {error}. Check its network device, and restart the node \
                 if the device was replaced"
            );
            kagero_interfaces::task::spawn(warn(self.deps.own_node.clone(), message));
        }
        result.ok()
    }
}

async fn warn(own_node: NodeWarnings, message: String) {
    tracing::warn!("{message}");
    if let Err(error) = own_node.write("AddressProblem", &message).await {
        tracing::debug!(%error, "the node stops before its Event is written");
    }
}
