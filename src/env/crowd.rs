//! [`ConnectionLimiter`]: limits how many unauthenticated connections are served at once.
//!
//! A new connection is never refused, because early clients could then lock out all others. Instead, the address with
//! the most connections loses its oldest one. This does not help against an attacker who has as many addresses as the
//! limit allows connections.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;

use futures::future::{AbortHandle, Abortable};

/// The connections of one port.
pub struct ConnectionLimiter(Rc<RefCell<Connections>>);

/// Invariants: `count` is the number of connections in `addresses`, and each address has at least one.
struct Connections {
    limit: usize,
    count: usize,
    last_number: u64,
    /// Each address' connections, in the order of their arrival.
    addresses: BTreeMap<IpAddr, BTreeMap<u64, AbortHandle>>,
}

/// Counts one connection until it is dropped.
pub struct ConnectionGuard {
    connections: Rc<RefCell<Connections>>,
    from: IpAddr,
    number: u64,
}

impl ConnectionLimiter {
    /// Creates an empty set that holds at most `limit` connections.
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
        let of_address = connections.addresses.entry(from).or_default();
        of_address.insert(number, abort_handle);
        ConnectionGuard {
            connections: self.0.clone(),
            from,
            number,
        }
    }

    /// Counts a connection from now on and wraps its work. The result is `None` if it was closed in favour of another.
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
                .any(|of_address| of_address.len() > per_address)
    }
}

impl Connections {
    fn close_one(&mut self) {
        let oldest = self.addresses.iter().filter_map(|(from, of_address)| {
            let number = *of_address.keys().next()?;
            Some((Reverse(of_address.len()), number, *from))
        });
        let Some((_, number, from)) = oldest.min() else {
            return;
        };
        if let Some(abort_handle) = self.remove(from, number) {
            abort_handle.abort();
        }
    }

    fn remove(&mut self, from: IpAddr, number: u64) -> Option<AbortHandle> {
        let of_address = self.addresses.get_mut(&from)?;
        let abort_handle = of_address.remove(&number)?;
        if of_address.is_empty() {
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
