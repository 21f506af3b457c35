//! [`Relay`]: the proxy on loopback through which kubectl reaches a cluster's servers.
//!
//! It answers two requests. `CONNECT`, with the password, leads to one of the [`Ticket`]'s servers and nowhere else. If
//! that server is silent, another takes the connection: all have the same certificate, and kubectl knows only one.
//! `GET` proves to the login program that the port has not been taken by a stranger.

use std::cell::{Cell, RefCell};
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kagero_transport::network::{BoxStream, Listener, Network};
use kagero_transport::task::spawn;
use kagero_transport::tcp::Tcp;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::time::{Instant, timeout};

use super::connection::IDLE_TIME;
use super::ticket::{LocalProxy, Ticket, random_word};
use super::ways::{ANSWER_TIMEOUT, Ways, race};
use crate::client::proxy::read_head;

/// How long a program on this computer may take to say what it wants.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A dashboard has a connection for each watch. Each needs two open files.
pub(super) const CONNECTIONS_MAX: usize = 1_000;
/// How often the relay looks whether it is still needed.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct Relay {
    ticket: PathBuf,
    proxy: LocalProxy,
    ways: RefCell<Rc<Ways>>,
    used_at: Cell<Instant>,
}

/// Whether the relay of `proxy` is what listens on its port. It then stays for another [`IDLE_TIME`].
pub(super) async fn is_running(proxy: &LocalProxy) -> bool {
    let challenge = format!("/{}", random_word());
    let ask = async {
        let mut stream = Tcp.connect(&proxy.address()).await?;
        let request = format!("GET {challenge} HTTP/1.1\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        read_head(&mut stream).await
    };
    let answer = timeout(REQUEST_TIMEOUT, ask).await;
    matches!(answer, Ok(Ok(head)) if head == proof(proxy, &challenge))
}

fn proof(proxy: &LocalProxy, challenge: &str) -> String {
    let signature = proxy.sign(challenge);
    format!("HTTP/1.1 204 No Content\r\nKagero-Proof: {signature}\r\n\r\n")
}

impl Relay {
    pub(super) fn new(ticket: PathBuf, proxy: LocalProxy) -> Rc<Self> {
        Rc::new(Self {
            ticket,
            proxy,
            ways: RefCell::default(),
            used_at: Cell::new(Instant::now()),
        })
    }

    /// Ends when it has been idle, or when the ticket names another proxy.
    pub(super) async fn run(self: Rc<Self>, mut listener: Box<dyn Listener>) -> anyhow::Result<()> {
        loop {
            let accepted = timeout(CHECK_INTERVAL, listener.accept()).await;
            // Each connection's task holds a reference.
            let connections = Rc::strong_count(&self) - 1;
            match accepted {
                Ok(accepted) if connections < CONNECTIONS_MAX => {
                    // A failure reaches the client as the end of its connection.
                    spawn(self.clone().serve(accepted?.0));
                }
                Err(_) if connections == 0 && !self.is_needed() => return Ok(()),
                _ => {}
            }
        }
    }

    fn is_needed(&self) -> bool {
        self.used_at.get().elapsed() < IDLE_TIME && self.ways().is_ok()
    }

    /// The servers as the ticket has them now: `kagero up` adds and removes machines.
    fn ways(&self) -> anyhow::Result<Rc<Ways>> {
        let ticket = Ticket::find(&self.ticket)?.filter(|it| it.proxy == self.proxy);
        let servers = ticket.context("the relay has been replaced")?.servers;
        let mut ways = self.ways.borrow_mut();
        if !ways.servers().eq(&servers) {
            *ways = Rc::new(Ways::new(&servers)?);
        }
        Ok(ways.clone())
    }

    async fn serve(self: Rc<Self>, mut client: BoxStream) -> anyhow::Result<()> {
        let head = timeout(REQUEST_TIMEOUT, read_head(&mut client)).await??;
        let mut words = head.split(' ');
        let (method, target) = (words.next(), words.next().unwrap_or_default());
        let ways = self.ways()?;
        let answer = if method == Some("GET") {
            self.used_at.set(Instant::now());
            proof(&self.proxy, target)
        } else if !self.has_password(&head) {
            "HTTP/1.1 407 Proxy Authentication Required\r\nProxy-Authenticate: Basic\r\n\r\n".into()
        } else if method != Some("CONNECT") || !ways.servers().any(|it| it.api == target) {
            "HTTP/1.1 403 This proxy leads only to its cluster's servers\r\n\r\n".into()
        } else {
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
            let outcome = carry(client, target, &ways).await;
            self.used_at.set(Instant::now());
            return outcome;
        };
        Ok(client.write_all(answer.as_bytes()).await?)
    }

    fn has_password(&self, head: &str) -> bool {
        // Signatures are compared, so that the time of a refusal tells nothing about the password.
        let expected = format!("Basic {}", STANDARD.encode(self.proxy.login()));
        let mut headers = head.lines().filter_map(|line| line.split_once(':'));
        headers.any(|(name, value)| {
            name.eq_ignore_ascii_case("Proxy-Authorization")
                && self.proxy.sign(value.trim()) == self.proxy.sign(&expected)
        })
    }
}

/// Gives the client to the first server that answers its greeting of TLS, which holds no request and so can be repeated.
async fn carry(mut client: BoxStream, wanted: &str, ways: &Ways) -> anyhow::Result<()> {
    let greeting = timeout(REQUEST_TIMEOUT, read_record(&mut client)).await??;
    let greet = async |address: &str| {
        let mut server = ways.connect(address).await?;
        server.write_all(&greeting).await?;
        let first_byte = server.read_u8().await?;
        io::Result::Ok((server, first_byte))
    };
    let mut addresses: Vec<_> = ways.servers().map(|it| it.api.as_str()).collect();
    addresses.sort_by_key(|address| *address != wanted);
    let first = race(addresses.into_iter().map(&greet), true);
    let first = timeout(ANSWER_TIMEOUT, first).await?;
    let (mut server, first_byte) = first.ok().context("no server answers")?;
    client.write_u8(first_byte).await?;
    copy_bidirectional(&mut client, &mut server).await?;
    Ok(())
}

/// A record of TLS, whose header ends with the length: RFC 8446, section 5.1.
async fn read_record(stream: &mut BoxStream) -> io::Result<Vec<u8>> {
    let mut header = [0; 5];
    stream.read_exact(&mut header).await?;
    let mut content = vec![0; u16::from_be_bytes([header[3], header[4]]).into()];
    stream.read_exact(&mut content).await?;
    Ok([&header[..], &content[..]].concat())
}
