//! [`ClientLimiter`]: shares the proxy among its clients.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use crate::holding::Seats;

/// A client with no more permits never loses one. A browser opens six connections.
const SAFE_PERMITS: usize = 8;

/// Limits connections or requests, both in total and per client. At the total limit, the client with the most loses a
/// connection, so a few addresses cannot lock out the others.
#[derive(Debug)]
pub(crate) struct ClientLimiter {
    total_max: usize,
    per_client_max: usize,
    seats: Option<Arc<Seats>>,
    usage: Mutex<Usage>,
}

#[derive(Debug, Default)]
struct Usage {
    total: usize,
    by_client: BTreeMap<IpAddr, Holder>,
}

#[derive(Debug, Default)]
struct Holder {
    /// The connection of each permit.
    permits: Vec<Arc<Line>>,
    /// It brings many visitors, so it loses nothing.
    is_trusted: bool,
}

/// A client's connection, as far as the limiter knows it.
#[derive(Debug)]
pub(crate) struct Line {
    client: IpAddr,
    cut: Notify,
}

/// The permission for one connection or request of a client. It counts against the limits until it is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    limiter: Arc<ClientLimiter>,
    line: Arc<Line>,
}

/// On the internet, an IPv6 client can use any address of its /64.
pub(crate) fn client_at(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(address) if address.segments()[0] >> 13 == 1 => {
            Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into()
        }
        _ => address,
    }
}

impl Line {
    pub(crate) fn from(address: IpAddr) -> Arc<Self> {
        Arc::new(Self {
            client: client_at(address),
            cut: Notify::new(),
        })
    }

    /// Completes when the connection must make room for another client.
    pub(crate) async fn until_cut(&self) {
        self.cut.notified().await;
    }
}

impl ClientLimiter {
    pub(crate) fn new(total_max: usize, share_divisor: usize) -> Self {
        Self {
            total_max,
            per_client_max: total_max.div_ceil(share_divisor),
            seats: None,
            usage: Mutex::default(),
        }
    }

    /// Held requests do not count against their client's share, so that the update of one site does not lock the
    /// visitors behind one address out of all sites.
    pub(crate) fn excusing(self, seats: Arc<Seats>) -> Self {
        let seats = Some(seats);
        Self { seats, ..self }
    }

    /// A client that `is_trusted` may have more than its share. That is asked only when it matters.
    pub(crate) fn try_acquire(
        self: &Arc<Self>,
        line: &Arc<Line>,
        is_trusted: impl FnOnce() -> bool,
    ) -> Option<Permit> {
        let mut usage = self.usage();
        let holder = usage.by_client.get(&line.client);
        let count = holder.map_or(0, |holder| holder.permits.len());
        let is_trusted = count >= SAFE_PERMITS.min(self.per_client_max) && is_trusted();
        let claim = if is_trusted { 0 } else { count };
        let held = || self.seats.as_ref().map_or(0, |it| it.taken_by(line.client));
        if claim >= self.per_client_max && claim >= self.per_client_max + held()
            || usage.total >= self.total_max && !usage.cut_above(SAFE_PERMITS.max(claim + 1))
        {
            return None;
        }
        usage.total += 1;
        let holder = usage.by_client.entry(line.client).or_default();
        holder.is_trusted = is_trusted;
        holder.permits.push(line.clone());
        let (limiter, line) = (self.clone(), line.clone());
        Some(Permit { limiter, line })
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Usage {
    /// Cuts a connection of the client with the most permits, if it has more than `count`.
    fn cut_above(&mut self, count: usize) -> bool {
        let holders = self.by_client.values().filter(|holder| !holder.is_trusted);
        let greediest = holders.max_by_key(|holder| holder.permits.len());
        let Some(holder) = greediest.filter(|holder| holder.permits.len() > count) else {
            return false;
        };
        let line = holder.permits[0].clone();
        line.cut.notify_one();
        self.release(&line);
        true
    }

    /// A line that was cut has one permit less than it holds.
    fn release(&mut self, line: &Arc<Line>) {
        if let Some(Holder { permits, .. }) = self.by_client.get_mut(&line.client)
            && let Some(index) = permits.iter().rposition(|it| Arc::ptr_eq(it, line))
        {
            permits.swap_remove(index);
            self.total -= 1;
            if permits.is_empty() {
                self.by_client.remove(&line.client);
            }
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.limiter.usage().release(&self.line);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    fn take(
        limiter: &Arc<ClientLimiter>,
        address: &str,
        count: usize,
        is_trusted: bool,
    ) -> Vec<Permit> {
        let acquire = |_| limiter.try_acquire(&Line::from(address.parse().unwrap()), || is_trusted);
        (0..count).filter_map(acquire).collect()
    }

    fn cut_count(permits: &[Permit]) -> usize {
        let mut cx = Context::from_waker(Waker::noop());
        permits
            .iter()
            .filter(|it| pin!(it.line.until_cut()).poll(&mut cx).is_ready())
            .count()
    }

    #[test]
    fn one_client_cannot_use_all_connections() {
        let limiter = Arc::new(ClientLimiter::new(8, 4));
        let permits = take(&limiter, "10.0.0.1", 9, false);
        assert_eq!(permits.len(), 2);
        assert_eq!(take(&limiter, "10.0.0.2", 1, false).len(), 1);
        assert_eq!(take(&limiter, "10.0.0.1", 9, true).len(), 6);
        drop(permits);
        assert_eq!(take(&limiter, "10.0.0.1", 1, false).len(), 1);
        assert!(limiter.usage().by_client.is_empty());
    }

    #[test]
    fn four_addresses_cannot_lock_out_a_fifth() {
        let limiter = Arc::new(ClientLimiter::new(100, 4));
        let proxy = take(&limiter, "10.0.0.9", 30, true);
        let greedy: Vec<_> = (1..5)
            .flat_map(|last| take(&limiter, &format!("10.0.0.{last}"), 25, false))
            .collect();
        let visitor = take(&limiter, "10.0.0.5", 6, false);
        assert_eq!((visitor.len(), limiter.usage().total), (6, 100));
        assert_eq!(
            [&proxy, &greedy, &visitor].map(|it| cut_count(it)),
            [0, greedy.len() - 64, 0]
        );
        drop((proxy, greedy, visitor));
        assert_eq!(limiter.usage().total, 0);
    }

    #[test]
    fn a_network_of_ipv6_is_one_client() {
        let limiter = Arc::new(ClientLimiter::new(8, 4));
        let _held = [
            take(&limiter, "2001:db8::1", 2, false),
            take(&limiter, "fd00::1", 2, false),
        ];
        let counts = ["2001:db8::2", "2001:db8:0:1::1", "fd00::2"]
            .map(|it| take(&limiter, it, 1, false).len());
        assert_eq!(counts, [0, 1, 1]);
    }
}
