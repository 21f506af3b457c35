//! [`ConnectionLimiter`]: limits how many unauthenticated connections are served at once.
//!
//! A new connection is never refused, because early clients could then lock out all other clients. At the limit, the
//! limiter finds the address with the most connections, and closes the oldest connection of that address.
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

/// Invariants: `count` is the number of connections in `addresses`, and each address has at least one.
struct Connections {
    limit: usize,
    count: usize,
    last_number: u64,
    /// The connections of each address, by their sequence number.
    addresses: BTreeMap<IpAddr, BTreeMap<u64, AbortHandle>>,
}

/// The limiter counts a connection until the connection's guard is dropped.
pub struct ConnectionGuard {
    connections: Rc<RefCell<Connections>>,
    from: IpAddr,
    number: u64,
}

impl ConnectionLimiter {
    /// Creates a limiter that allows at most `limit` connections.
    pub fn new(limit: usize) -> Self {
        Self(Rc::new(RefCell::new(Connections {
            limit,
            count: 0,
            last_number: 0,
            addresses: BTreeMap::new(),
        })))
    }

    /// Adds a connection that can be closed with `abort_handle`. At the limit, closes another connection.
    pub fn enter(&self, from: IpAddr, abort_handle: AbortHandle) -> ConnectionGuard {
        let mut connections = self.0.borrow_mut();
        if connections.count >= connections.limit {
            connections.close_one();
        }
        connections.count += 1;
        connections.last_number += 1;
        let number = connections.last_number;
        let abort_handles = connections.addresses.entry(from).or_default();
        abort_handles.insert(number, abort_handle);
        ConnectionGuard {
            connections: self.0.clone(),
            from,
            number,
        }
    }

    /// Adds a connection, and returns a future that runs `work`. The future returns `None` if the limiter has closed
    /// this connection to make room for a newer connection.
    pub fn admit<F: Future>(
        &self,
        from: IpAddr,
        work: F,
    ) -> impl Future<Output = Option<F::Output>> + use<F> {
        let (abort_handle, registration) = AbortHandle::new_pair();
        let guard = self.enter(from, abort_handle);
        async move {
            let result = Abortable::new(work, registration).await;
            drop(guard);
            result.ok()
        }
    }

    /// Whether the limit is not reached yet, or some address has more than `per_address` connections.
    pub fn has_room(&self, per_address: usize) -> bool {
        let connections = self.0.borrow();
        connections.count < connections.limit
            || connections
                .addresses
                .values()
                .any(|abort_handles| abort_handles.len() > per_address)
    }
}

impl Connections {
    fn close_one(&mut self) {
        let oldest = self.addresses.iter().filter_map(|(from, abort_handles)| {
            let number = *abort_handles.keys().next()?;
            Some((Reverse(abort_handles.len()), number, *from))
        });
        let Some((_, number, from)) = oldest.min() else {
            return;
        };
        if let Some(abort_handle) = self.remove(from, number) {
            abort_handle.abort();
        }
    }

    fn remove(&mut self, from: IpAddr, number: u64) -> Option<AbortHandle> {
        let abort_handles = self.addresses.get_mut(&from)?;
        let abort_handle = abort_handles.remove(&number)?;
        if abort_handles.is_empty() {
            self.addresses.remove(&from);
        }
        self.count -= 1;
        Some(abort_handle)
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.connections.borrow_mut().remove(self.from, self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn the_address_with_the_most_connections_loses_its_oldest() {
        let limiter = ConnectionLimiter::new(3);
        let [modest, greedy, late] = [1_u8, 2, 3].map(|last| IpAddr::from([10, 0, 0, last]));
        let [first, second, third, fourth] =
            [modest, greedy, greedy, late].map(|from| limiter.admit(from, ready(())));
        assert!(limiter.has_room(0) && !limiter.has_room(1));
        assert_eq!(second.await, None);
        for kept in [first, third, fourth] {
            assert_eq!(kept.await, Some(()));
        }
        assert!(limiter.0.borrow().addresses.is_empty());
    }
}
