//! [`Suspects`]: the machines that have fallen silent, as this node sees them. New requests and connections avoid their
//! pods long before the leader declares them lost.
//!
//! A suspicion is local, and changes no object. It costs nothing while no other machine is in use.
//!
//! Only the other machine's kernel answers a probe, so a machine whose node process is dead or slow is not suspect. Nor is
//! one that has never answered, because a firewall may drop the probes and nothing else.

mod probing;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

pub use probing::{Echo, knock};
use tokio::sync::{Notify, watch};

/// Addresses, from the first to the last.
pub type Addresses = RangeInclusive<IpAddr>;

/// Another machine of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Machine {
    /// Where probes go. It also names the machine.
    pub probed: IpAddr,
    /// Those of its pods, and its own.
    pub addresses: Vec<Addresses>,
}

/// Clones share everything. Without [`Self::watch`], no machine is ever suspect.
#[derive(Clone, Debug, Default)]
pub struct Suspects(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// By the first of some addresses: the last of them, and their machine.
    by_address: RwLock<BTreeMap<IpAddr, (IpAddr, Arc<State>)>>,
    /// Notified when a machine gets `is_used` or `is_connected`.
    used: Notify,
    /// Changes with each `is_suspect`.
    changes: watch::Sender<()>,
}

#[derive(Debug)]
struct State {
    machine: Machine,
    /// Set by each use, and cleared by the task that probes.
    is_used: AtomicBool,
    /// The same for connections that are only kept open.
    is_connected: AtomicBool,
    has_answered: AtomicBool,
    is_suspect: AtomicBool,
}

impl Suspects {
    /// Replaces the machines. What is known of one that has not changed stays.
    pub fn set_machines(&self, machines: impl IntoIterator<Item = Machine>) {
        let by_address = self.0.by_address.write();
        let mut by_address = by_address.unwrap_or_else(PoisonError::into_inner);
        let earlier = std::mem::take(&mut *by_address);
        for machine in machines {
            let first = machine.addresses.first().map(RangeInclusive::start);
            let known = first.and_then(|first| Some(earlier.get(first)?.1.clone()));
            let state = known.filter(|known| known.machine == machine);
            let state = state.unwrap_or_else(|| {
                Arc::new(State {
                    machine,
                    is_used: AtomicBool::new(false),
                    is_connected: AtomicBool::new(false),
                    has_answered: AtomicBool::new(false),
                    is_suspect: AtomicBool::new(false),
                })
            });
            for addresses in &state.machine.addresses {
                by_address.insert(*addresses.start(), (*addresses.end(), state.clone()));
            }
        }
    }

    /// Whether the machine with this address is silent. Asking counts as a use, so the machine is probed from now on.
    pub fn is_suspect(&self, address: IpAddr) -> bool {
        self.mark(address, |state| Some(&state.is_used))
    }

    /// Has the machine with this address probed, though less often than one in use.
    /// Repeat it every 2 s while a connection to it is open.
    pub fn note_connection(&self, address: IpAddr) {
        self.mark(address, |state| Some(&state.is_connected));
    }

    /// Has the machine with this address probed unless it has answered before. It can then be suspected even if it dies
    /// right after its first use.
    pub fn greet(&self, address: IpAddr) {
        self.mark(address, |state| {
            (!state.has_answered.load(Ordering::Relaxed)).then_some(&state.is_connected)
        });
    }

    /// Sets a flag of the machine with this address. Returns whether it is suspect.
    fn mark(&self, address: IpAddr, flag: impl Fn(&State) -> Option<&AtomicBool>) -> bool {
        let by_address = self.by_address();
        let found = by_address.range(..=address).next_back();
        let Some((_, (_, state))) = found.filter(|(_, (last, _))| address <= *last) else {
            return false;
        };
        // Most calls only read, so that threads do not fight for the cache line.
        if let Some(flag) = flag(state)
            && !flag.load(Ordering::Relaxed)
            && !flag.swap(true, Ordering::Relaxed)
        {
            self.0.used.notify_one();
        }
        state.is_suspect.load(Ordering::Relaxed)
    }

    /// The addresses of all suspect machines, in order.
    pub fn addresses(&self) -> Vec<Addresses> {
        let by_address = self.by_address();
        let all = by_address.iter();
        all.filter(|(_, (_, state))| state.is_suspect.load(Ordering::Relaxed))
            .map(|(first, (last, _))| *first..=*last)
            .collect()
    }

    /// Tells when a suspicion has begun or ended.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.0.changes.subscribe()
    }

    fn by_address(&self) -> RwLockReadGuard<'_, BTreeMap<IpAddr, (IpAddr, Arc<State>)>> {
        let by_address = self.0.by_address.read();
        by_address.unwrap_or_else(PoisonError::into_inner)
    }

    /// Up to `count` machines in use that are not among `watched`.
    fn unwatched(&self, watched: &BTreeSet<IpAddr>, count: usize) -> Vec<Arc<State>> {
        let by_address = self.by_address();
        let mut seen = BTreeSet::new();
        let states = by_address.values().map(|(_, state)| state);
        states
            .filter(|state| {
                state.is_used.load(Ordering::Relaxed) || state.is_connected.load(Ordering::Relaxed)
            })
            .filter(|it| !watched.contains(&it.machine.probed) && seen.insert(it.machine.probed))
            .take(count)
            .cloned()
            .collect()
    }
}
