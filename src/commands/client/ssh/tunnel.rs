//! [`TunnelArgs`]: the login program of a kubeconfig that goes through `ssh`.
//!
//! kubectl runs it before it connects. It opens a way to a server, starts the relay unless that runs, and prints the
//! certificate. Only here can a fault be told to the user, so all is tried first.

use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use kagero_transport::clock::{Clock, SystemClock};
use kagero_transport::network::Network;
use kagero_transport::tcp::Tcp;
use rustix::process::{Resource, getrlimit, setrlimit, setsid};
use serde_json::{Value, json};
use tokio::io::AsyncReadExt;
use tokio::process::Command;

use super::relay::{self, Relay};
use super::ticket::{LocalProxy, Ticket};
use super::ways::Ways;
use crate::client::transport::Transport;
use crate::kubeconfig::install::{EXEC_VERSION, update_proxy};
use crate::output::print;

/// After this time, a program that stays open runs the login again, and so finds a relay that has ended meanwhile.
const LOGIN_LIFETIME: Duration = Duration::from_secs(60);
/// What the relay's process prints when it listens.
const LISTENING: u8 = b'+';
/// The same when another process has its port.
const TAKEN: u8 = b'-';

/// Arguments of the hidden `kagero tunnel`.
#[derive(Args, Debug)]
pub struct TunnelArgs {
    /// The file that `kagero up` has written
    ticket: PathBuf,
    /// Be the proxy, until it is idle
    #[arg(long)]
    relay: bool,
}

impl TunnelArgs {
    /// Prints an `ExecCredential` once the kubeconfig's proxy leads to a server.
    pub async fn execute(self) -> anyhow::Result<()> {
        let mut ticket = Ticket::load(&self.ticket)?;
        allow_open_files().context("raising the limit of open files")?;
        if self.relay {
            return self.be_relay(ticket.proxy).await;
        }
        let transport = Transport::through(Ways::new(&ticket.servers)?, &ticket.credentials());
        transport.reach_any().await?;
        let is_taken = !self.provide_relay(&ticket.proxy).await?;
        if is_taken {
            ticket.proxy = LocalProxy::choose()?;
            ticket.save(&self.ticket)?;
        }
        // The caller has read its kubeconfig already, and must not go on to a stranger's port.
        if is_taken || callers_proxy().is_some_and(|url| url != ticket.proxy.url()) {
            update_proxy(&self.ticket, &ticket)?;
            bail!(
                "another program has taken the port of the way through ssh. {} has a new one: repeat the command",
                ticket.kubeconfig.display()
            );
        }
        let (certificate, key) = ticket.user;
        let expiry = SystemClock::new().wall_time() + LOGIN_LIFETIME;
        let status = json!({
            "clientCertificateData": certificate,
            "clientKeyData": key,
            "expirationTimestamp": expiry.strftime("%FT%TZ").to_string(),
        });
        print(json!({"apiVersion": EXEC_VERSION, "kind": "ExecCredential", "status": status}));
        Ok(())
    }

    /// False if a stranger has the port. Of two relays that start at once, one gets the port, and serves both callers.
    async fn provide_relay(&self, proxy: &LocalProxy) -> anyhow::Result<bool> {
        if relay::is_running(proxy).await {
            return Ok(true);
        }
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["tunnel", "--relay", "--"])
            .arg(std::path::absolute(&self.ticket)?)
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().context("starting the proxy for ssh")?;
        let word = child.stdout.as_mut().expect("it is piped").read_u8().await;
        match word {
            Ok(LISTENING) => Ok(true),
            Ok(TAKEN) => Ok(relay::is_running(proxy).await),
            _ => {
                let said = child.wait_with_output().await?.stderr;
                let said = String::from_utf8_lossy(&said);
                bail!("the proxy for ssh does not start: {}", said.trim())
            }
        }
    }

    async fn be_relay(self, proxy: LocalProxy) -> anyhow::Result<()> {
        // Neither Ctrl-C nor the end of one terminal may cut the streams of other commands.
        ensure!(
            setsid().is_ok(),
            "--relay is not for a shell: kubectl starts it by itself"
        );
        let listener = match Tcp.listen(&proxy.address()).await {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                print(char::from(TAKEN));
                return Ok(());
            }
            listener => listener.with_context(|| proxy.address())?,
        };
        print(char::from(LISTENING));
        Relay::new(self.ticket, proxy).run(listener).await
    }
}

/// macOS begins with 256. The relay and `ssh` inherit the limit.
fn allow_open_files() -> io::Result<()> {
    let wanted = 4 * relay::CONNECTIONS_MAX as u64;
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current.is_some_and(|current| current < wanted) {
        limit.current = Some(limit.maximum.map_or(wanted, |most| most.min(wanted)));
        setrlimit(Resource::Nofile, limit)?;
    }
    Ok(())
}

/// The `proxy-url` that the calling program has read, if it tells.
fn callers_proxy() -> Option<String> {
    let request: Value = serde_json::from_str(&std::env::var("KUBERNETES_EXEC_INFO").ok()?).ok()?;
    Some(request["spec"]["cluster"]["proxy-url"].as_str()?.to_owned())
}
