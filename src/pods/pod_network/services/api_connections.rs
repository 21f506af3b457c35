//! Resets the connections to the Service `kubernetes` that lead to a member which gets no new ones.
//!
//! A client that watches only reads, so it cannot tell a dead machine from a quiet cluster. After a reset it connects
//! again, and resumes its watch. The connections of other Services stay, because their clients may not bear that.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::Services;
use super::tickle::Tickler;
use crate::conntrack::Flow;
use crate::error::{KernelError, Step};
use crate::host_port::{Binding, Protocol};
use crate::slots::Endpoint;

/// A member keeps its connections for so long after it has lost the new ones. Meanwhile a short silence passes, and the
/// requests to a member that only leaves finish.
const GRACE: Duration = Duration::from_secs(2);
/// How often the kernel is asked for the connections, which makes it read its whole table. A new connection has its
/// machine probed for a minute anyway.
const LISTING_INTERVAL: Duration = Duration::from_secs(30);

/// What is known between two calls of [`Services::reset_lost_api_connections`].
#[derive(Debug, Default)]
pub(super) struct ApiConnections {
    /// The endpoints that may have connections, each with the time since which it gets no new ones.
    lost_since: BTreeMap<Endpoint, Option<Instant>>,
    /// The endpoints that had connections at `listed_at`.
    connected: BTreeSet<Endpoint>,
    listed_at: Option<Instant>,
}

/// The addresses of members, as the Service `kubernetes` has them.
#[derive(Debug, Default)]
pub struct ApiMembers {
    /// Those that get new connections.
    pub serving: Vec<IpAddr>,
    /// Those that have open ones. The caller must notice their silence.
    pub connected: Vec<IpAddr>,
}

impl Services {
    /// Resets the TCP connections to the ClusterIP and port `api` whose endpoint has been [avoided](Self::avoid) or
    /// removed for [`GRACE`]. Call it every few seconds.
    pub fn reset_lost_api_connections(
        &mut self,
        api: (IpAddr, u16),
        now: Instant,
    ) -> Result<ApiMembers, KernelError> {
        let binding = Binding {
            address: Some(api.0),
            protocol: Protocol::Tcp,
            port: api.1,
        };
        // Without any endpoint, the open connections are the only way to the API.
        let Some(state) = self.port_states.get(&binding) else {
            return Ok(ApiMembers::default());
        };
        let slots = state.slots.iter().filter(|it| !self.is_avoided(it));
        let serving: BTreeSet<_> = slots.copied().collect();
        let known = &mut self.api_connections;
        for endpoint in serving.iter().chain(&known.connected) {
            known.lost_since.entry(*endpoint).or_default();
        }
        let mut overdue = BTreeSet::new();
        for (endpoint, since) in &mut known.lost_since {
            *since = (!serving.contains(endpoint)).then(|| since.unwrap_or(now));
            if since.is_some_and(|since| now >= since + GRACE) {
                overdue.insert(*endpoint);
            }
        }
        let is_listing_due = known
            .listed_at
            .is_none_or(|at| now >= at + LISTING_INTERVAL);
        if is_listing_due || !overdue.is_empty() {
            let flows = self.conntrack.answered_tcp_flows(api);
            let flows = flows.step("list the connections to the API")?.into_iter();
            let (lost, kept): (Vec<_>, Vec<_>) =
                flows.partition(|flow| overdue.contains(&flow.translated_destination));
            self.reset(&lost)?;
            let known = &mut self.api_connections;
            known.lost_since.retain(|it, _| !overdue.contains(it));
            known.connected = kept.iter().map(|it| it.translated_destination).collect();
            known.listed_at = Some(now);
        }
        let addresses = |all: &BTreeSet<Endpoint>| all.iter().map(|it| it.0).collect();
        Ok(ApiMembers {
            serving: addresses(&serving),
            connected: addresses(&self.api_connections.connected),
        })
    }

    /// A reset counts only with the sequence number that the client expects. So each client is made to send that number,
    /// in a packet that is no longer translated. The chain `refuse` answers it with the reset.
    fn reset(&mut self, flows: &[Flow]) -> Result<(), KernelError> {
        const STEP: &str = "reset the connections to a lost member";
        if flows.is_empty() {
            return Ok(());
        }
        tracing::info!(
            count = flows.len(),
            "resetting the pods' connections to the API of a member that is silent or leaves"
        );
        let tickler = Tickler::open(self.range.family()).step(STEP)?;
        for flow in flows {
            self.conntrack.delete_tuple(flow).step(STEP)?;
            if let Err(error) = tickler.tickle(flow.original_destination, flow.source) {
                tracing::debug!(client = %flow.source.0, %error, "a client of the API is gone");
            }
            // The tickle has begun a flow, which would catch the client's next connection from this port.
            self.conntrack.delete_tuple(flow).step(STEP)?;
        }
        Ok(())
    }
}
