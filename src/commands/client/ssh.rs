//! The way to a cluster's API through the user's own `ssh`, for machines whose port is closed to this computer.
//!
//! Each such [`Server`] has one connection of `ssh`, which all commands share, and which ends when it is idle. It
//! carries the bytes of TLS unread. Kagero's client uses it directly. Other programs, such as kubectl, get a proxy on
//! loopback (`relay`) from their kubeconfig's login program ([`TunnelArgs`]).

mod connection;
mod relay;
#[cfg(test)]
mod tests;
pub(crate) mod ticket;
mod tunnel;
pub(crate) mod ways;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

use anyhow::{Context, ensure};
use connection::{Connection, Manner};
use futures::future::join_all;
use kagero_transport::network::Network;
use kagero_trust::ClusterSecret;
use serde::{Deserialize, Serialize};
use tokio::process::Command;
pub use tunnel::TunnelArgs;
use ways::Ways;

use crate::addresses::ip;
use crate::client::Client;
use crate::client::transport::Transport;
use crate::credentials::Credentials;
use crate::knock::{self, Answer};
use crate::kubeconfig::install;
use crate::output::print_stderr;

/// That of every node that `kagero up` manages.
const PEER_PORT: u16 = 7443;
const NO_SSH: &str = "cannot start `ssh`: install OpenSSH's client";

/// One machine's API, and how this computer reaches it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    /// `host:port`. With `ssh`, it is the node's own address, and the machine connects to it.
    pub api: String,
    /// The machine as `ssh` takes it; `None` if this computer reaches the port itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ssh: Option<String>,
}

impl Server {
    /// A server that this computer reaches itself.
    pub fn direct(api: impl Into<String>) -> Self {
        Self {
            api: api.into(),
            ssh: None,
        }
    }

    /// Logs in, unless a connection is open, and makes sure that the machine allows forwarding. No node has to run
    /// there. `ssh` may ask the user, so open one server after the other.
    pub async fn open(&self) -> anyhow::Result<()> {
        if let Some(connection) = Connection::to(self)? {
            connection.open(Manner::of_this_process()).await?;
        }
        Ok(())
    }

    /// A client that asks only this machine.
    pub fn client(&self, credentials: &Credentials) -> anyhow::Result<Client> {
        Ok(Client::new(self.network(credentials)?, &self.api))
    }

    /// [`network`] for this server alone.
    pub fn network(&self, credentials: &Credentials) -> anyhow::Result<Rc<dyn Network>> {
        network(std::slice::from_ref(self), credentials)
    }
}

/// A network that speaks TLS, and reaches each of these servers in its way, and any other address directly. It logs in
/// with `ssh` when it has to, but asks the user nothing: [`Server::open`] does that.
pub fn network(servers: &[Server], credentials: &Credentials) -> anyhow::Result<Rc<dyn Network>> {
    Transport::through(Ways::new(servers)?, credentials).network(None)
}

/// The servers of the cluster with this secret, if this computer reaches it through `ssh`; otherwise none.
pub(crate) fn servers_with(secret: &ClusterSecret) -> anyhow::Result<Vec<Server>> {
    Ok(install::servers_with(&Credentials::administrator(secret)?))
}

/// A network without TLS that reaches the port between nodes. It uses `ssh` for each of the `servers` whose API needs that,
/// and for each of the `machines` whose port is closed to this computer, as in a cloud's private network.
pub(crate) async fn to_peers(
    servers: &[Server],
    machines: &[(IpAddr, String)],
) -> anyhow::Result<Rc<dyn Network>> {
    let peer_port = |address: IpAddr| SocketAddr::new(address, PEER_PORT).to_string();
    let closed = machines.iter().map(async |(address, destination)| {
        let is_open = knock::at(&peer_port(*address)).await == Answer::Accepted;
        (!is_open).then(|| (*address, destination.clone()))
    });
    let mut destinations: BTreeMap<_, _> = join_all(closed).await.into_iter().flatten().collect();
    destinations.extend(
        servers
            .iter()
            .filter_map(|it| Some((ip(&it.api)?, it.ssh.clone()?))),
    );
    let peer = |(address, destination)| Server {
        api: peer_port(address),
        ssh: Some(destination),
    };
    let peers: Vec<_> = destinations.into_iter().map(peer).collect();
    for peer in &peers {
        // The caller decides whether it can do without that machine.
        if let Err(error) = peer.open().await {
            print_stderr(format_args!("warning: {error:#}"));
        }
    }
    Ok(Rc::new(Ways::new(&peers)?))
}

/// Where the user's configuration sends `ssh`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// A host name or an address.
    pub name: String,
    /// The `host:port` of its sshd.
    pub address: String,
    /// False if a jump host or a proxy command is in the way.
    pub is_direct: bool,
}

/// Asks `ssh` what a destination stands for. No connection is made.
pub async fn host_of(destination: &str) -> anyhow::Result<Host> {
    let mut ssh = Command::new("ssh");
    let output = ssh.args(["-G", "--", destination]).output().await;
    let output = output.context(NO_SSH)?;
    ensure!(
        output.status.success(),
        "`ssh -G {destination}` fails: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    let text = String::from_utf8_lossy(&output.stdout);
    let option = |name: &str| {
        let mut lines = text.lines().filter_map(|line| line.split_once(' '));
        lines.find_map(|(key, value)| (key == name).then_some(value))
    };
    let name = option("hostname");
    let name = name.with_context(|| format!("`ssh -G {destination}` names no host"))?;
    let port = option("port").unwrap_or("22");
    Ok(Host {
        name: name.to_owned(),
        address: if name.contains(':') {
            format!("[{name}]:{port}")
        } else {
            format!("{name}:{port}")
        },
        is_direct: ["proxyjump", "proxycommand"]
            .into_iter()
            .all(|key| option(key).is_none_or(|value| value == "none")),
    })
}
