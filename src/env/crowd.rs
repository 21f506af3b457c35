//! [`Crowd`]: limits how many unauthenticated connections are served at once.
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
pub struct Crowd(Rc<RefCell<Places>>);

/// Invariants: `taken` is the number of connections in `addresses`, and each address has at least one.
struct Places {
    most: usize,
    taken: usize,
    next: u64,
    /// Each address' connections, in the order of their arrival.
    addresses: BTreeMap<IpAddr, BTreeMap<u64, AbortHandle>>,
}

/// Counts one connection until it is dropped.
pub struct Place {
    places: Rc<RefCell<Places>>,
    from: IpAddr,
    number: u64,
}

impl Crowd {
    /// Creates an empty set that holds at most `most` connections.
    pub fn new(most: usize) -> Self {
        Self(Rc::new(RefCell::new(Places {
            most,
            taken: 0,
            next: 0,
            addresses: BTreeMap::new(),
        })))
    }

    /// Adds a connection that can be closed with `end`. At the limit, closes another connection.
    pub fn enter(&self, from: IpAddr, end: AbortHandle) -> Place {
        let mut places = self.0.borrow_mut();
        if places.taken >= places.most {
            places.close_one();
        }
        places.taken += 1;
        places.next += 1;
        let number = places.next;
        let own = places.addresses.entry(from).or_default();
        own.insert(number, end);
        Place {
            places: self.0.clone(),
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
        let (end, registration) = AbortHandle::new_pair();
        let place = self.enter(from, end);
        async move {
            let done = Abortable::new(work, registration).await;
            drop(place);
            done.ok()
        }
    }

    /// Whether the limit is not reached yet, or some address has more than `few` connections.
    pub fn has_room(&self, few: usize) -> bool {
        let places = self.0.borrow();
        places.taken < places.most || places.addresses.values().any(|own| own.len() > few)
    }
}

impl Places {
    fn close_one(&mut self) {
        let oldest = self.addresses.iter().filter_map(|(from, own)| {
            let number = *own.keys().next()?;
            Some((Reverse(own.len()), number, *from))
        });
        let Some((_, number, from)) = oldest.min() else {
            return;
        };
        if let Some(end) = self.remove(from, number) {
            end.abort();
        }
    }

    fn remove(&mut self, from: IpAddr, number: u64) -> Option<AbortHandle> {
        let own = self.addresses.get_mut(&from)?;
        let end = own.remove(&number)?;
        if own.is_empty() {
            self.addresses.remove(&from);
        }
        self.taken -= 1;
        Some(end)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.places.borrow_mut().remove(self.from, self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn the_address_with_the_most_connections_loses_its_oldest() {
        let crowd = Crowd::new(3);
        let [modest, greedy, late] = [1_u8, 2, 3].map(|last| IpAddr::from([10, 0, 0, last]));
        let [first, second, third, fourth] =
            [modest, greedy, greedy, late].map(|from| crowd.admit(from, ready(())));
        assert!(crowd.has_room(0) && !crowd.has_room(1));
        assert_eq!(second.await, None);
        for stays in [first, third, fourth] {
            assert_eq!(stays.await, Some(()));
        }
        assert!(crowd.0.borrow().addresses.is_empty());
    }
}
