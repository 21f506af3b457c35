//! [`Gate`] asks a tenant itself whether it can spare a member. The host knows only that a member's pod has started.

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use kagero_client::gate::{check_return, facts, wait};
use kagero_protocol::gate::{Facts, Stop, ask};
use kagero_trust::ClusterSecret;

use crate::address;
use crate::network::{API, Ports};
use crate::record::Tenant;
use crate::rollout::Rollout;
use crate::template::{MEMBERS_MAX, member_name};

/// Enough for a member on a busy host. A firewall may drop the packets to an address, so it is not longer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// How many of the host's machines are tried. All have the tenant's port.
const MACHINES_MAX: usize = 3;

pub struct Gate {
    secret: ClusterSecret,
    servers: Vec<String>,
    /// Each failure turns to the next server.
    failures: Cell<usize>,
    timeout: Duration,
}

impl Gate {
    pub fn new(rollout: &Rollout<'_>, tenant: &Tenant, ports: &Ports) -> Self {
        let (record, host) = (&tenant.record, rollout.host);
        let mut servers =
            address::candidates(record, host, ports, &rollout.client.current_address());
        // A new `--address` may not work yet.
        servers.extend(Some(record.server.clone()).filter(|it| !it.is_empty()));
        let machines = host.addresses("InternalIP").take(MACHINES_MAX);
        servers.extend(machines.map(|it| SocketAddr::new(it, ports.shared(API)).to_string()));
        Self {
            secret: tenant.secret.clone(),
            servers,
            failures: Cell::new(0),
            timeout: rollout.timeout,
        }
    }

    /// Waits until a tenant of `size` members can spare this one.
    pub async fn wait_until_spared(&self, index: usize, size: usize) -> anyhow::Result<()> {
        let name = member_name(index);
        let look = async || {
            let mut facts = self.facts(&name).await?;
            // A growth that was taken back leaves the Nodes of its members.
            for surplus in size..MEMBERS_MAX {
                facts.nodes.remove(&member_name(surplus));
            }
            anyhow::Ok(facts)
        };
        let question = async || {
            let answer = ask(&name, &look).await;
            answer.with_context(|| format!("{name} must not stop now"))
        };
        wait(self.timeout, question).await
    }

    /// Waits until a restarted member has the state and its vote. The pod of an earlier release may be ready sooner.
    pub async fn wait_until_back(&self, index: usize) -> anyhow::Result<()> {
        let name = member_name(index);
        wait(self.timeout, async || {
            check_return(&self.facts(&name).await?, &name)
        })
        .await
    }

    async fn facts(&self, member: &str) -> anyhow::Result<Facts> {
        let server = &self.servers[self.failures.get() % self.servers.len()];
        let client = address::client(&self.secret, server)?.with_timeout(ANSWER_TIMEOUT);
        let facts = facts(&client, member, Stop::Process).await;
        self.failures
            .set(self.failures.get() + usize::from(facts.is_err()));
        facts.context(
            "the tenant must have a leader, and this machine must reach its port (see --address)",
        )
    }
}
