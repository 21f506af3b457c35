//! [`Inquiry`] asks a tenant itself. The host knows only that a member's pod has started.

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, anyhow};
use kagero_client::access::Credentials;
use kagero_client::client::{Client, ClientError};
use kagero_client::gate::{check_return, facts};
use kagero_client::{backup, status};
use kagero_protocol::gate::{Facts, Stop, ask};
use kagero_records::problems;
use kagero_records::tenants::Health;
use tokio::time::Instant;

use crate::network::{API, Ports};
use crate::objects::Objects;
use crate::pods::Pods;
use crate::record::{Name, Record, fingerprints};
use crate::template::{MEMBERS_MAX, member_name};
use crate::{Program, health};

/// How long a member may take to answer. It is enough on a busy host.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the check of a tenant's object store may take. A store may be slow to refuse.
const STORE_TIMEOUT: Duration = Duration::from_secs(60);
/// Credentials are made anew at this age, long before they expire.
const CREDENTIALS_AGE_MAX: Duration = Duration::from_secs(3_600);

pub(super) struct Inquiry<'a> {
    program: &'a dyn Program,
    /// With the fingerprints of their secrets, and their time.
    credentials: Option<(Credentials, Vec<String>, Instant)>,
    /// The node port of each running member, on its own machine.
    servers: Vec<String>,
    /// The number of failed requests. After each, the next server is asked.
    failures: Cell<usize>,
    /// The fingerprints of the last secret whose credentials the tenant has accepted.
    pub accepted: Vec<String>,
}

impl<'a> Inquiry<'a> {
    pub fn new(program: &'a dyn Program) -> Self {
        Self {
            program,
            credentials: None,
            servers: Vec::new(),
            failures: Cell::new(0),
            accepted: Vec::new(),
        }
    }

    /// Finds out where the members are now.
    pub async fn find(
        &mut self,
        name: &Name,
        own: &Objects<'_>,
        record: &Record,
        pods: &Pods,
    ) -> anyhow::Result<()> {
        let secret = name
            .secret(own)
            .await?
            .with_context(|| name.lost_secret())?;
        let prints = fingerprints(&secret);
        if self
            .credentials
            .as_ref()
            .is_none_or(|(_, known, at)| *known != prints || at.elapsed() > CREDENTIALS_AGE_MAX)
        {
            self.credentials = Some((Credentials::administrator(&secret)?, prints, Instant::now()));
        }
        let ports = Ports::read(own, name)
            .await?
            .with_context(|| name.lost_services())?;
        let server = |(index, member): (usize, &crate::record::Member)| {
            let mut running = pods
                .of(&member.pod)
                .filter(|pod| pod["status"]["phase"] == "Running");
            let machine = running.find_map(|pod| pod["status"]["hostIP"].as_str()?.parse().ok())?;
            Some(SocketAddr::new(machine, ports.node_ports[&API.name_for(index)]).to_string())
        };
        self.servers = record
            .members
            .iter()
            .enumerate()
            .filter_map(server)
            .collect();
        Ok(())
    }

    fn client(&self) -> anyhow::Result<Client> {
        let server = self
            .servers
            .get(self.failures.get() % self.servers.len().max(1));
        let ((credentials, ..), server) = self
            .credentials
            .as_ref()
            .zip(server)
            .context("no member runs")?;
        let network = self.program.network(credentials, server)?;
        Ok(Client::new(network, server.as_str()).with_timeout(ANSWER_TIMEOUT))
    }

    fn turn(&self) {
        self.failures.set(self.failures.get() + 1);
    }

    pub async fn health(&mut self, size: usize) -> Health {
        let mut is_any_alive = false;
        for _ in 0..self.servers.len() {
            let Ok(client) = self.client() else { break };
            let answer = client.get(status::PATH).await;
            if let Some(status) = answer
                .as_ref()
                .ok()
                .and_then(|it| serde_json::from_value(it.clone()).ok())
            {
                if let Some((_, prints, _)) = &self.credentials {
                    self.accepted.clone_from(prints);
                }
                let overview = client.get(problems::PATH).await.ok();
                return health::of(
                    &status,
                    overview
                        .and_then(|it| serde_json::from_value(it).ok())
                        .as_ref(),
                    size,
                );
            }
            is_any_alive = is_any_alive || client.text("/livez").await.is_ok();
            self.turn();
        }
        // The tenant may have revoked this user.
        self.credentials = None;
        health::without_leader(is_any_alive)
    }

    /// Fails unless a tenant of `size` members can spare this one.
    pub async fn check_spared(&self, index: usize, size: usize) -> anyhow::Result<()> {
        let name = member_name(index);
        let look = async || {
            let mut facts = self.facts(&name).await?;
            // A growth that was taken back leaves the Nodes of its members.
            for surplus in size..MEMBERS_MAX {
                facts.nodes.remove(&member_name(surplus));
            }
            anyhow::Ok(facts)
        };
        Box::pin(ask(&name, look))
            .await
            .with_context(|| format!("{name} must not stop now"))
    }

    /// Fails until a restarted member has the state and its vote.
    pub async fn check_return(&self, index: usize) -> anyhow::Result<()> {
        let name = member_name(index);
        check_return(&self.facts(&name).await?, &name)
    }

    async fn facts(&self, member: &str) -> anyhow::Result<Facts> {
        let facts = Box::pin(facts(&self.client()?, member, Stop::Process)).await;
        facts.inspect_err(|_| self.turn()).context(
            "the tenant must have a leader, and the host's leader must reach its node ports",
        )
    }

    /// A member joins a running tenant without asking the object store, but would wait for it after a reboot. The inner
    /// result is the tenant's answer.
    pub async fn check_store(&self) -> anyhow::Result<anyhow::Result<()>> {
        match self
            .client()?
            .with_timeout(STORE_TIMEOUT)
            .get(backup::LIST_PATH)
            .await
        {
            Ok(_) => Ok(Ok(())),
            Err(error @ ClientError::Refused { .. }) => Ok(Err(anyhow!(error))),
            Err(error) => {
                self.turn();
                Err(error).context("asking the members about their object store")
            }
        }
    }
}
