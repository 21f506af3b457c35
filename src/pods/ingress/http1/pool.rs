//! [`Pool`]: the connections to backends that wait for their next request.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Waker};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::unconstrained;
use tokio::time::{Instant, sleep};

use super::wire::Wire;
use crate::connector::BackendStream;

/// How many unused connections are kept for each endpoint.
const IDLE_PER_ENDPOINT_MAX: usize = 64;
/// How soon the proxy closes its end of a connection that the backend has closed. A pod that ends may wait for that.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) wire: Wire<BackendStream>,
    endpoint: Arc<str>,
    /// When its last response ended. `None` for a new connection.
    pub(super) used_at: Option<Instant>,
    /// Replaces the pool's timeout.
    pub(super) idle_time_max: Option<Duration>,
}

impl Connection {
    pub(super) fn new(stream: BackendStream, endpoint: &str) -> Box<Self> {
        Box::new(Self {
            wire: Wire::new(stream, &[]),
            endpoint: endpoint.into(),
            used_at: None,
            idle_time_max: None,
        })
    }

    pub(super) fn was_used_within(&self, time: Duration) -> bool {
        self.used_at.is_some_and(|used_at| used_at.elapsed() < time)
    }

    /// False if the runtime has seen the backend close the connection, or send what nobody has asked for.
    fn is_quiet(&mut self) -> bool {
        let mut cx = Context::from_waker(Waker::noop());
        let read = unconstrained(poll_fn(|cx| self.wire.poll_read(cx)));
        pin!(read).poll(&mut cx).is_pending()
    }
}

/// By endpoint; the connection that was used last is at the end.
type Idle = BTreeMap<Arc<str>, Vec<Box<Connection>>>;

#[derive(Debug, Default)]
pub(super) struct Pool {
    idle: Mutex<Idle>,
    endpoint_added: Notify,
}

impl Pool {
    pub(super) fn take(&self, endpoint: &str) -> Option<Box<Connection>> {
        let mut idle = self.idle();
        let connections = idle.get_mut(endpoint)?;
        loop {
            let mut connection = connections.pop()?;
            if connection.is_quiet() {
                return Some(connection);
            }
        }
    }

    /// Keeps a connection whose request and response are complete.
    pub(super) fn put(&self, mut connection: Box<Connection>) {
        // Surplus bytes would pass for the response to another client.
        if !connection.wire.input.is_empty() {
            return;
        }
        connection.used_at = Some(Instant::now());
        let mut idle = self.idle();
        let connections = idle.entry(connection.endpoint.clone()).or_insert_with(|| {
            self.endpoint_added.notify_one();
            Vec::new()
        });
        if connections.len() < IDLE_PER_ENDPOINT_MAX {
            connections.push(connection);
        }
    }

    /// Closes connections that have ended or were not used for `timeout`. Never returns. An empty pool has no timer.
    pub(super) async fn close_idle(&self, timeout: Duration) {
        loop {
            if self.idle().is_empty() {
                self.endpoint_added.notified().await;
            }
            sleep(SWEEP_INTERVAL).await;
            self.idle().retain(|_, connections| {
                connections.retain_mut(|one| {
                    one.was_used_within(one.idle_time_max.unwrap_or(timeout)) && one.is_quiet()
                });
                !connections.is_empty()
            });
        }
    }

    fn idle(&self) -> MutexGuard<'_, Idle> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
