//! [`Proxies`] binds the ports, and starts and stops the proxies behind them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kagero_ingress::{Listeners, Proxy, Settings, State, bind, bind_absent};
use tokio::time::{Instant, sleep};

use super::IngressOptions;
use super::doors::Door;

/// How long the threads of a stopped proxy may take to close the sockets that its successor needs.
const FREEING_TIME_MAX: Duration = Duration::from_millis(500);
const FREEING_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The running proxies. The one for [`Door::Nodes`] also serves the other doors, if it listens at every address.
/// Otherwise each door has its own, so that the ports stay free at the nodes' addresses.
pub(super) struct Proxies {
    options: IngressOptions,
    settings: Settings,
    running: BTreeMap<Door, Proxy>,
    is_draining: bool,
}

impl Proxies {
    pub(super) fn new(options: IngressOptions, settings: Settings) -> Self {
        Self {
            options,
            settings,
            running: BTreeMap::new(),
            is_draining: false,
        }
    }

    pub(super) fn serves_at_node(&self) -> bool {
        self.running.contains_key(&Door::Nodes)
    }

    /// Serves these doors and no others. Returns the reason if one could not be opened.
    pub(super) async fn serve(&mut self, mut states: BTreeMap<Door, State>) -> Result<(), String> {
        let mut shared = BTreeMap::new();
        if self.options.http[0].ip().is_unspecified() && states.contains_key(&Door::Nodes) {
            for (door, state) in std::mem::take(&mut states) {
                match door {
                    Door::Own(address) => drop(shared.insert(address, Arc::new(state))),
                    Door::Nodes => drop(states.insert(door, state)),
                }
            }
        }
        if self.serves_at_node() && !states.contains_key(&Door::Nodes) {
            tracing::info!(
                "no Ingress is served at this node's addresses any more; the ports are free"
            );
        }
        let has_stopped_any = self.running.keys().any(|door| !states.contains_key(door));
        let freed_by = has_stopped_any.then(|| Instant::now() + FREEING_TIME_MAX);
        self.running.retain(|door, _| states.contains_key(door));
        let (count, mut result) = (states.len(), Ok(()));
        for (door, state) in states {
            let shared = std::mem::take(&mut shared);
            if let Some(proxy) = self.running.get(&door) {
                proxy.set_by_address(state, shared);
                continue;
            }
            let settings = Settings {
                threads: self.settings.threads.div_ceil(count),
                connections_max: self.settings.connections_max.div_ceil(count),
                ..self.settings.clone()
            };
            let mut listeners = self.listen(door);
            while listeners.is_err() && freed_by.is_some_and(|time| Instant::now() < time) {
                sleep(FREEING_POLL_INTERVAL).await;
                listeners = self.listen(door);
            }
            let started = listeners.and_then(|listeners| {
                let proxy = Proxy::start_by_address(&listeners, state, shared, settings);
                proxy.map_err(|error| error.to_string())
            });
            match started {
                Ok(proxy) => {
                    let (http, https) = (self.options.http[0], self.options.https[0]);
                    tracing::info!(%http, %https, ?door, "serving Ingresses");
                    proxy.set_draining(self.is_draining);
                    self.running.insert(door, proxy);
                }
                Err(reason) => result = Err(reason),
            }
        }
        result
    }

    fn listen(&self, door: Door) -> Result<Listeners, String> {
        let listen = |addresses: &[SocketAddr]| {
            let mut first = addresses[0];
            let listener = match door {
                Door::Own(address) => {
                    first.set_ip(address);
                    bind_absent(first)
                }
                // The second address is for machines without IPv6. The first one's error is the more useful.
                Door::Nodes => bind(first).or_else(|error| {
                    let mut others = addresses[1..].iter();
                    others.find_map(|address| bind(*address).ok()).ok_or(error)
                }),
            };
            listener.map_err(|error| format!("{first}: {error}"))
        };
        Ok(Listeners {
            http: listen(&self.options.http)?,
            https: listen(&self.options.https)?,
        })
    }

    /// While this is set, no connection is kept open, so that clients move to other nodes.
    pub(super) fn set_draining(&mut self, is_draining: bool) {
        if std::mem::replace(&mut self.is_draining, is_draining) != is_draining {
            for proxy in self.running.values() {
                proxy.set_draining(is_draining);
            }
        }
    }

    /// Frees the ports, and waits for at most `grace` until the requests in flight are answered. Then flushes the access log.
    pub(super) async fn stop(self, grace: Duration) {
        join_all(self.running.into_values().map(|proxy| proxy.stop(grace))).await;
        if let Some(log) = self.settings.access_log {
            log.flush().await;
        }
    }
}
