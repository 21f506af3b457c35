//! [`ConnectionLimiter`]: limits how many unauthenticated connections are served at once.
//!
//! A new connection is never refused, because otherwise the clients that connected first could lock out all other
//! clients. At the limit, the limiter finds the address with the most connections, and closes the oldest connection of
//! that address.
//!
//! This does not help against an attacker who opens every connection from a different address.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;

use futures::future::{AbortHandle, Abortable};

/// Limits the unauthenticated connections of one port.
pub struct ConnectionLimiter(Rc<RefCell<Connections>>);

/// Invariants: `count` is the number of connections in `by_address`, and each address has at least one.
struct Connections {
    limit: usize,
    /// All addresses with at most this many connections count as equally busy.
    kept_per_address: usize,
    count: usize,
    last_id: u64,
    /// The connections of each address, by id. A newer connection has a higher id.
    by_address: BTreeMap<IpAddr, BTreeMap<u64, AbortHandle>>,
}

/// The limiter counts a connection until the connection's guard is dropped.
pub struct ConnectionGuard {
    connections: Rc<RefCell<Connections>>,
    from: IpAddr,
    id: u64,
}

impl ConnectionLimiter {
    /// Creates a limiter that allows at most `limit` connections.
    pub fn new(limit: usize) -> Self {
        Self(Rc::new(RefCell::new(Connections {
            limit,
            kept_per_address: 0,
            count: 0,
            last_id: 0,
            by_address: BTreeMap::new(),
        })))
    }

    /// Treats all addresses with at most this many connections alike. If no address has more, the limiter closes the
    /// oldest of all connections.
    #[must_use]
    pub fn with_kept_per_address(self, count: usize) -> Self {
        self.0.borrow_mut().kept_per_address = count;
        self
    }

    /// Adds a connection that can be closed with `abort_handle`. At the limit, closes another connection.
    pub fn register(&self, from: IpAddr, abort_handle: AbortHandle) -> ConnectionGuard {
        let mut connections = self.0.borrow_mut();
        if connections.count >= connections.limit {
            connections.close_oldest_of_busiest_address();
        }
        connections.count += 1;
        connections.last_id += 1;
        let id = connections.last_id;
        let abort_handles = connections.by_address.entry(from).or_default();
        abort_handles.insert(id, abort_handle);
        ConnectionGuard {
            connections: self.0.clone(),
            from,
            id,
        }
    }

    /// Like [`Self::register`], for a connection that the future `work` serves. Returns a future that runs `work`. The
    /// future returns `None` if the limiter has closed this connection to make room for a newer connection.
    pub fn admit<F: Future>(
        &self,
        from: IpAddr,
        work: F,
    ) -> impl Future<Output = Option<F::Output>> + use<F> {
        let (abort_handle, registration) = AbortHandle::new_pair();
        let guard = self.register(from, abort_handle);
        async move {
            let result = Abortable::new(work, registration).await;
            drop(guard);
            result.ok()
        }
    }

    /// The number of connections from this address.
    pub fn count_from(&self, from: IpAddr) -> usize {
        let connections = self.0.borrow();
        connections.by_address.get(&from).map_or(0, BTreeMap::len)
    }

    /// Whether the limit is not reached yet, or some address has more connections than it
    /// [keeps](Self::with_kept_per_address). If neither is true, the caller may wait before it adds a connection.
    pub fn has_room(&self) -> bool {
        let connections = self.0.borrow();
        connections.count < connections.limit
            || connections
                .by_address
                .values()
                .any(|abort_handles| abort_handles.len() > connections.kept_per_address)
    }
}

impl Connections {
    /// Closes the oldest connection of the address that has the most connections. Counts up to `kept_per_address` are
    /// treated as equal.
    fn close_oldest_of_busiest_address(&mut self) {
        let candidates = self.by_address.iter().filter_map(|(from, abort_handles)| {
            let id = *abort_handles.keys().next()?;
            let count = abort_handles.len().max(self.kept_per_address);
            Some((Reverse(count), id, *from))
        });
        let Some((_, id, from)) = candidates.min() else {
            return;
        };
        if let Some(abort_handle) = self.remove(from, id) {
            abort_handle.abort();
        }
    }

    fn remove(&mut self, from: IpAddr, id: u64) -> Option<AbortHandle> {
        let abort_handles = self.by_address.get_mut(&from)?;
        let abort_handle = abort_handles.remove(&id)?;
        if abort_handles.is_empty() {
            self.by_address.remove(&from);
        }
        self.count -= 1;
        Some(abort_handle)
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.connections.borrow_mut().remove(self.from, self.id);
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn the_address_with_the_most_connections_loses_its_oldest() {
        let limiter = ConnectionLimiter::new(3);
        let [quiet_address, busy_address, new_address] =
            [1_u8, 2, 3].map(|host| IpAddr::from([10, 0, 0, host]));
        let [first, second, third, fourth] =
            [quiet_address, busy_address, busy_address, new_address]
                .map(|from| limiter.admit(from, ready(())));
        assert!(limiter.has_room());
        let limiter = limiter.with_kept_per_address(1);
        assert!(!limiter.has_room());
        assert_eq!(second.await, None);
        for connection in [first, third, fourth] {
            assert_eq!(connection.await, Some(()));
        }
        assert!(limiter.0.borrow().by_address.is_empty());
    }

    #[tokio::test]
    async fn the_oldest_connection_is_closed_if_all_addresses_have_few() {
        let limiter = ConnectionLimiter::new(3).with_kept_per_address(2);
        let admit = |host: u8| limiter.admit(IpAddr::from([10, 0, 0, host]), ready(()));
        let [first, second, ..] = [1, 2, 2, 3].map(admit);
        assert_eq!((first.await, second.await), (None, Some(())));
    }
}
