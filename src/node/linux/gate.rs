//! [`HostGate`]: the gate of a pod in the node's pod network.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::OptionFuture;
use kagero_agent::{GateOrder, GateReport, GateState};
use kagero_interfaces::network::{BoxStream, Listener, Network};
use kagero_interfaces::runtime::Gate;
use kagero_interfaces::tcp::{self, Tcp};
use kagero_interfaces::timers;
use kagero_interfaces::volumes::run_blocking;
use kagero_pod_network::{Passage, socket_inside};
use kagero_resource::cache::sleep::WAKE_TIME_MAX;
use tokio::net::unix::pipe;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// How often an open gate reads its counters.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// How often it looks whether the program listens, while a connection is held or the pod has only just woken.
const OPENING_INTERVAL: Duration = Duration::from_millis(10);
const EAGER_TIME: Duration = Duration::from_secs(5);
/// From here on, Linux chooses ports for programs that ask for any. Those get others after each sleep.
const RANDOM_PORT_MIN: u16 = 32_768;
/// The least time between two looks, however many packets come.
const PAUSE_MIN: Duration = Duration::from_millis(2);

#[derive(Clone)]
pub(crate) struct HostGate {
    namespace: Arc<PathBuf>,
    addresses: Arc<[IpAddr]>,
}

impl HostGate {
    /// `namespace` is the file of the pod's network namespace.
    pub(crate) fn new(namespace: PathBuf, addresses: &[IpAddr]) -> Self {
        Self {
            namespace: Arc::new(namespace),
            addresses: addresses.into(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Open,
    Shut,
    /// The pod has been up since then, but may not listen yet.
    Opening(Instant),
}

/// The gate with its memory. Its methods block.
struct Watch {
    gate: kagero_pod_network::Gate,
    stage: Stage,
    /// Where the pod listened before its sleep, if this process has seen that.
    ports: Option<BTreeSet<u16>>,
}

impl Watch {
    fn look(&mut self, order: &GateOrder, now: Instant) -> io::Result<GateReport> {
        let (gate, mates) = (&mut self.gate, &order.mates);
        let (mut clients, mut listens) = (None, false);
        let mut ports = BTreeSet::new();
        match order.state {
            GateState::Closed => {
                gate.set(Passage::Nothing, mates)?;
                self.stage = Stage::Shut;
            }
            GateState::Closing => {
                // In this order, so that each connection is either held or seen.
                gate.set(Passage::Mates, mates)?;
                if std::mem::replace(&mut self.stage, Stage::Shut) != Stage::Shut {
                    let ports = self.ports.insert(gate.listening_ports()?);
                    clients = Some(gate.clients(ports)?);
                }
                listens = self.ports.as_ref().is_some_and(|it| !it.is_empty());
            }
            GateState::Open => {
                ports = gate.listening_ports()?;
                if self.stage == Stage::Shut {
                    self.stage = Stage::Opening(now);
                }
                let is_as_before = match &self.ports {
                    Some(before) if before.is_empty() => true,
                    Some(before) => {
                        !ports.is_empty()
                            && before.range(..RANDOM_PORT_MIN).all(|it| ports.contains(it))
                    }
                    None => !ports.is_empty(),
                };
                let serves_all = gate.wanted_ports().all(|it| ports.contains(&it));
                if let Stage::Opening(since) = self.stage
                    && (is_as_before && serves_all || now >= since + WAKE_TIME_MAX)
                {
                    self.stage = Stage::Open;
                }
                let is_open = self.stage == Stage::Open;
                gate.set(
                    if is_open {
                        Passage::All
                    } else {
                        Passage::Datagrams
                    },
                    mates,
                )?;
                listens = !ports.is_empty() && (is_open || is_as_before);
            }
        }
        let (senders, clients) = (gate.take_senders()?, clients.unwrap_or_default());
        gate.release(|port| self.stage == Stage::Open || ports.contains(&port));
        let last_seen = self
            .ports
            .as_ref()
            .filter(|_| order.state != GateState::Open);
        let lowest_port = last_seen.unwrap_or(&ports).first();
        Ok(GateReport {
            state: order.state,
            was_visited: senders.has_visitor || clients.has_visitor,
            clients: senders.mates.union(&clients.mates).copied().collect(),
            listens,
            has_fixed_port: lowest_port.is_some_and(|it| *it < RANDOM_PORT_MIN),
        })
    }

    /// The time until the next look. A shut gate has no timer.
    fn pause(&self, now: Instant) -> Option<Duration> {
        let is_holding = self.gate.wanted_ports().next().is_some();
        match self.stage {
            Stage::Shut => None,
            Stage::Opening(since) if is_holding || now < since + EAGER_TIME => {
                Some(OPENING_INTERVAL)
            }
            Stage::Opening(_) | Stage::Open => Some(timers::delay(LOOK_INTERVAL)),
        }
    }
}

#[async_trait(?Send)]
impl Gate for HostGate {
    async fn keep(
        &self,
        orders: &mut watch::Receiver<GateOrder>,
        report: &dyn Fn(GateReport),
    ) -> io::Result<()> {
        let this = self.clone();
        let open = move || kagero_pod_network::Gate::open(&this.namespace, &this.addresses);
        let gate = run_blocking(open).await?;
        // It is no pipe, and is only awaited.
        let bell = pipe::Receiver::from_owned_fd_unchecked(gate.bell()?)?;
        let mut watch = Watch {
            gate,
            stage: Stage::Open,
            ports: None,
        };
        loop {
            let (order, now) = (orders.borrow_and_update().clone(), Instant::now());
            let seen;
            (seen, watch) = run_blocking(move || (watch.look(&order, now), watch)).await;
            report(seen?);
            let timer = OptionFuture::from(watch.pause(now).map(sleep));
            tokio::select! {
                biased;
                changed = orders.changed() => if changed.is_err() { return Ok(()) },
                ready = bell.readable() => {
                    ready?;
                    // This error resets the readiness. The next look reads the packets.
                    let _: io::Result<()> = bell.try_io(|| Err(io::ErrorKind::WouldBlock.into()));
                    tokio::time::sleep_until(now + PAUSE_MIN).await;
                }
                Some(()) = timer => {}
            }
        }
    }

    fn inside(&self) -> Rc<dyn Network> {
        Rc::new(self.clone())
    }
}

#[async_trait(?Send)]
impl Network for HostGate {
    async fn listen(&self, _: &str) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// A probe may also name another host, which the node must reach as usual.
    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        let own = address.parse::<SocketAddr>().ok();
        let Some(own) = own.filter(|it| self.addresses.contains(&it.ip())) else {
            return Tcp.connect(address).await;
        };
        let namespace = self.namespace.clone();
        let socket = run_blocking(move || socket_inside(&namespace, own)).await?;
        tcp::connect_socket(socket.into(), own).await
    }
}
