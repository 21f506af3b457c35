//! Probes the machines that are in use.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until, timeout};

use crate::{State, Suspects};

/// The time between two probes of a machine that answers.
const INTERVAL: Duration = Duration::from_millis(200);
/// The same for a machine that only has open connections. All nodes of a cluster may have some to one member.
const CONNECTED_INTERVAL: Duration = Duration::from_secs(1);
/// A probe gets three of the last round trips, within these bounds.
const PATIENCE_MIN: Duration = Duration::from_millis(100);
const PATIENCE_MAX: Duration = Duration::from_secs(1);
/// So many lost probes in a row make a machine suspect. With 2 % packet loss, that happens less than once a day.
const MISSES_MIN: u32 = 4;
/// A machine is probed for so long after its last use.
const USE_MEMORY: Duration = Duration::from_secs(60);
/// The same after the last note of an open connection.
const CONNECTION_MEMORY: Duration = Duration::from_secs(5);
/// So many machines are probed at a time. Among more, a silent one gets few of the requests.
const WATCHED_MAX: usize = 32;
/// The port of the service `discard`, where hardly anything listens.
const CLOSED_PORT: u16 = 9;

/// What a probe has shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Echo {
    /// The machine runs.
    Answer,
    /// It cannot be reached.
    Silence,
    /// This machine could not send the probe.
    NotSent,
}

/// Opens a TCP connection to a closed port. The refusal is the answer. It may take minutes if none comes.
#[expect(clippy::disallowed_types, reason = "only real machines are probed")]
pub async fn knock(address: IpAddr) -> Echo {
    let connected = tokio::net::TcpStream::connect((address, CLOSED_PORT)).await;
    match connected.map_err(|error| error.kind()) {
        Ok(_) | Err(ErrorKind::ConnectionRefused) => Echo::Answer,
        Err(ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable | ErrorKind::TimedOut) => {
            Echo::Silence
        }
        Err(_) => Echo::NotSent,
    }
}

impl Suspects {
    /// Probes each machine while it is in use. Never returns.
    pub async fn watch(&self, probe: impl AsyncFn(IpAddr) -> Echo) {
        let (mut watched, mut watches) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            for state in self.unwatched(&watched, WATCHED_MAX - watched.len()) {
                watched.insert(state.machine.probed);
                watches.push(self.watch_one(state, &probe));
            }
            tokio::select! {
                biased;
                Some(ended) = watches.next() => drop(watched.remove(&ended)),
                () = self.0.used.notified() => {}
            }
        }
    }

    /// Returns the machine's name when it is unused or gone.
    async fn watch_one(&self, state: Arc<State>, probe: &impl AsyncFn(IpAddr) -> Echo) -> IpAddr {
        let address = state.machine.probed;
        let (mut patience, mut misses) = (PATIENCE_MAX, 0_u32);
        let (mut check_at, mut was_used) = (Instant::now(), false);
        // Without another owner, the machine has left the cluster or has changed.
        while Arc::strong_count(&state) > 1 {
            let began = Instant::now();
            if began >= check_at {
                was_used = state.is_used.swap(false, Ordering::Relaxed);
                if !state.is_connected.swap(false, Ordering::Relaxed) && !was_used {
                    break;
                }
                check_at = began
                    + if was_used {
                        USE_MEMORY
                    } else {
                        CONNECTION_MEMORY
                    };
            }
            let echo = timeout(patience, probe(address)).await;
            let is_used = was_used || state.is_used.load(Ordering::Relaxed);
            let mut pause = if is_used {
                INTERVAL
            } else {
                CONNECTED_INTERVAL
            };
            match echo.unwrap_or(Echo::Silence) {
                Echo::Answer => {
                    (patience, misses) =
                        ((3 * began.elapsed()).clamp(PATIENCE_MIN, PATIENCE_MAX), 0);
                    state.has_answered.store(true, Ordering::Relaxed);
                    self.set_suspect(&state, false);
                }
                Echo::Silence => {
                    misses = misses.saturating_add(1);
                    if misses >= MISSES_MIN {
                        // The way may only have become longer.
                        patience = (2 * patience).min(PATIENCE_MAX);
                        self.set_suspect(&state, state.has_answered.load(Ordering::Relaxed));
                    }
                    pause = patience;
                }
                Echo::NotSent => {}
            }
            sleep_until(began + pause).await;
        }
        self.set_suspect(&state, false);
        address
    }

    fn set_suspect(&self, state: &State, is_suspect: bool) {
        if state.is_suspect.swap(is_suspect, Ordering::Relaxed) != is_suspect {
            let machine = state.machine.probed;
            if is_suspect {
                tracing::info!(%machine, "a machine is silent, so new connections avoid its pods");
            } else {
                tracing::info!(%machine, "new connections no longer avoid a machine");
            }
            self.0.changes.send_replace(());
        }
    }
}
