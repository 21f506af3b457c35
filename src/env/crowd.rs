//! [`Crowd`]: limits how many connections of clients who have proven nothing are served at once.
//!
//! Nobody is turned away, because then whoever came first could keep all others out. The address that has the most
//! connections loses its oldest one instead. It does not help against somebody who has as many addresses as there are places.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;

use futures::future::{AbortHandle, Abortable};

/// The connections of one port.
pub struct Crowd(Rc<RefCell<Places>>);

/// Invariants: `taken` is the number of all connections in `addresses`, and no address there has none.
struct Places {
    most: usize,
    taken: usize,
    next: u64,
    /// Each address' connections, in the order of their arrival.
    addresses: BTreeMap<IpAddr, BTreeMap<u64, AbortHandle>>,
}

/// A connection counts until this is dropped.
pub struct Place {
    places: Rc<RefCell<Places>>,
    from: IpAddr,
    number: u64,
}

impl Crowd {
    /// No connections yet, and at most `most` at once.
    pub fn new(most: usize) -> Self {
        Self(Rc::new(RefCell::new(Places {
            most,
            taken: 0,
            next: 0,
            addresses: BTreeMap::new(),
        })))
    }

    /// Adds a connection, which `end` closes. Closes another one if all places are taken.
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

    /// Gives a place to the work for one connection, at once. The result is `None` if it had to give way.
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

    /// Whether a place is free, or an address has more than `few`.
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
