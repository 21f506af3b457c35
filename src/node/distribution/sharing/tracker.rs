//! [`Tracker`] decides where each node gets a blob, and when. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kagero_images::Digest;
use kagero_protocol::blob_sharing::{ANNOUNCED_BLOBS_MAX, Grant, Holder, TurnRequest};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// How often a holder repeats its announcement. After two missed ones it is forgotten.
pub(super) const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(60);
const HOLDER_LIFETIME: Duration = Duration::from_secs(150);
/// How many nodes read one blob from one holder at once.
const READERS_MAX: usize = 4;
/// A blob outlives one machine.
const HOLDERS_MIN: usize = 2;
/// One more node keeps the blob for this many members that ask, so that the sources multiply. Workers do not count,
/// because all their bytes pass the leader anyway.
const MEMBERS_PER_HOLDER: usize = 8;
/// The most holders that are remembered, which bounds the memory that workers can take.
const HOLDERS_MAX: usize = 256;

/// Identifies a request until [`Tracker::release`].
pub(super) struct Ticket {
    blob: Digest,
    number: u64,
}

#[derive(Default)]
pub(super) struct Tracker {
    /// By node name.
    holdings: BTreeMap<String, Holding>,
    /// The requests for each blob, the oldest first.
    queues: BTreeMap<Digest, Vec<Asker>>,
    last_number: u64,
}

struct Holding {
    holder: Holder,
    blobs: BTreeSet<Digest>,
    heard_at: Instant,
}

struct Asker {
    number: u64,
    request: TurnRequest,
    is_worker: bool,
    phase: Phase,
}

enum Phase {
    Waiting(oneshot::Sender<Grant>),
    Granted(Grant),
}

impl Tracker {
    /// Queues a request. The grant may be there at once.
    pub fn enqueue(
        &mut self,
        request: TurnRequest,
        is_worker: bool,
        now: Instant,
    ) -> (Ticket, oneshot::Receiver<Grant>) {
        let failed = request.failed_holder.as_ref();
        if let Some(holding) = failed.and_then(|node| self.holdings.get_mut(node)) {
            holding.blobs.remove(&request.blob);
        }
        self.last_number += 1;
        let (blob, number) = (request.blob.clone(), self.last_number);
        let (sender, grant) = oneshot::channel();
        self.queues.entry(blob.clone()).or_default().push(Asker {
            number,
            request,
            is_worker,
            phase: Phase::Waiting(sender),
        });
        self.dispatch(&blob, now);
        (Ticket { blob, number }, grant)
    }

    /// Ends a request. With `has_kept`, its node becomes a holder.
    pub fn release(&mut self, ticket: &Ticket, has_kept: bool, now: Instant) {
        let Ticket { blob, number } = ticket;
        let queue = self.queues.get_mut(blob).expect("a ticket is in its queue");
        let position = queue.iter().position(|asker| asker.number == *number);
        let asker = queue.remove(position.expect("a ticket is released once"));
        if queue.is_empty() {
            self.queues.remove(blob);
        }
        if has_kept {
            let holding = self.hear(asker.request.asker, now);
            if holding.blobs.len() == ANNOUNCED_BLOBS_MAX {
                holding.blobs.pop_first();
            }
            holding.blobs.insert(blob.clone());
        }
        self.dispatch(blob, now);
    }

    /// Adds to what is known of a holder, because a blob that it has just kept may be missing from its list.
    pub fn announce(&mut self, holder: Holder, blobs: Vec<Digest>, now: Instant) {
        let blobs: BTreeSet<_> = blobs.into_iter().take(ANNOUNCED_BLOBS_MAX).collect();
        let holding = self.hear(holder, now);
        holding.blobs.extend(blobs.iter().cloned());
        if holding.blobs.len() > ANNOUNCED_BLOBS_MAX {
            holding.blobs.clone_from(&blobs);
        }
        for blob in &blobs {
            self.dispatch(blob, now);
        }
    }

    /// The holding of a node that has just shown that it lives. It may displace the one that was heard longest ago.
    fn hear(&mut self, holder: Holder, now: Instant) -> &mut Holding {
        self.forget_silent_holders(now);
        let earlier = self.holdings.remove(&holder.node);
        let holding = Holding {
            holder,
            blobs: earlier.map_or_default(|earlier| earlier.blobs),
            heard_at: now,
        };
        let node = holding.holder.node.clone();
        if self.holdings.len() == HOLDERS_MAX {
            let oldest = self.holdings.values().min_by_key(|it| it.heard_at);
            let oldest = oldest.expect("there are holdings").holder.node.clone();
            self.holdings.remove(&oldest);
        }
        self.holdings.entry(node).or_insert(holding)
    }

    fn forget_silent_holders(&mut self, now: Instant) {
        self.holdings
            .retain(|_, holding| now < holding.heard_at + HOLDER_LIFETIME);
    }

    /// Grants all turns for a blob that can begin.
    fn dispatch(&mut self, blob: &Digest, now: Instant) {
        if !self.queues.contains_key(blob) {
            return;
        }
        self.forget_silent_holders(now);
        let queue = self.queues.get_mut(blob).expect("it was just seen");
        let holdings = self.holdings.values();
        let mut readers: Vec<(&Holder, usize)> = holdings
            .filter(|holding| holding.blobs.contains(blob))
            .map(|holding| (&holding.holder, 0))
            .collect();
        let members = queue.iter().filter(|asker| !asker.is_worker).count();
        let wanted_holders = HOLDERS_MIN + members / MEMBERS_PER_HOLDER;
        let mut future_holders = readers.len();
        // A registry that stalls holds up only those who would ask it too.
        let mut busy_registries = BTreeSet::new();
        for asker in &*queue {
            match &asker.phase {
                Phase::Waiting(_) => {}
                Phase::Granted(Grant::Registry) => {
                    busy_registries.insert(asker.request.registry.clone());
                    future_holders += 1;
                }
                Phase::Granted(Grant::Neighbour {
                    holder,
                    should_keep,
                }) => {
                    if let Some((_, count)) = readers.iter_mut().find(|(it, _)| *it == holder) {
                        *count += 1;
                    }
                    future_holders += usize::from(*should_keep);
                }
            }
        }
        for asker in queue {
            if matches!(asker.phase, Phase::Granted(_)) {
                continue;
            }
            let grant = match readers.iter_mut().min_by_key(|(_, count)| *count) {
                Some((holder, count)) if *count < READERS_MAX => {
                    *count += 1;
                    let should_keep = future_holders < wanted_holders;
                    future_holders += usize::from(should_keep);
                    Grant::Neighbour {
                        holder: holder.clone(),
                        should_keep,
                    }
                }
                None if !busy_registries.contains(&asker.request.registry) => {
                    busy_registries.insert(asker.request.registry.clone());
                    Grant::Registry
                }
                _ => continue,
            };
            let phase = std::mem::replace(&mut asker.phase, Phase::Granted(grant.clone()));
            if let Phase::Waiting(sender) = phase {
                // If the asker has left, its ticket is about to be released.
                drop(sender.send(grant));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    fn holder(node: &str) -> Holder {
        Holder {
            node: node.to_owned(),
            address: format!("{node}:7443"),
        }
    }

    fn request(node: &str) -> TurnRequest {
        TurnRequest {
            asker: holder(node),
            registry: "https://a.example".to_owned(),
            blob: Digest::of(b"layer"),
            size: 1 << 30,
            failed_holder: None,
        }
    }

    /// Lets all nodes ask at once, and finish in the order of their grants. Returns the downloads and the holders.
    fn rush(nodes: usize, are_workers: bool) -> (usize, usize) {
        let (mut tracker, now) = (Tracker::default(), Instant::now());
        let ask = |n| tracker.enqueue(request(&format!("n{n}")), are_workers, now);
        let mut waiting: Vec<_> = (0..nodes).map(ask).collect();
        let (mut running, mut downloads) = (VecDeque::new(), 0);
        loop {
            for (ticket, mut grant) in std::mem::take(&mut waiting) {
                match grant.try_recv() {
                    Ok(grant) => running.push_back((ticket, grant)),
                    Err(_) => waiting.push((ticket, grant)),
                }
            }
            for node in tracker.holdings.keys() {
                let reads = |(_, grant): &&(Ticket, Grant)| matches!(grant, Grant::Neighbour { holder, .. } if holder.node == *node);
                assert!(running.iter().filter(reads).count() <= READERS_MAX);
            }
            let Some((ticket, grant)) = running.pop_front() else {
                break;
            };
            downloads += usize::from(grant == Grant::Registry);
            let has_kept = match grant {
                Grant::Registry => true,
                Grant::Neighbour { should_keep, .. } => should_keep,
            };
            tracker.release(&ticket, has_kept, now);
        }
        assert!(waiting.is_empty() && tracker.queues.is_empty());
        (downloads, tracker.holdings.len())
    }

    #[test]
    fn one_node_downloads_and_few_keep() {
        assert_eq!(rush(3, false), (1, 2));
        assert_eq!(rush(20, false), (1, 4));
        assert_eq!(rush(100, false), (1, 14));
        assert_eq!(rush(100, true), (1, 2));
    }

    #[test]
    fn a_new_holder_counts_also_if_there_are_too_many() {
        let (mut tracker, now) = (Tracker::default(), Instant::now());
        for n in 0..2 * HOLDERS_MAX {
            tracker.announce(holder(&n.to_string()), vec![Digest::of(b"another")], now);
        }
        let [a, mut b] = ["a", "b"].map(|node| tracker.enqueue(request(node), false, now));
        tracker.release(&a.0, true, now);
        assert!(matches!(b.1.try_recv(), Ok(Grant::Neighbour { .. })));
        assert_eq!(tracker.holdings.len(), HOLDERS_MAX);
    }

    #[test]
    fn a_failed_download_passes_to_the_next_node_and_holds_up_no_other_registry() {
        let (mut tracker, now) = (Tracker::default(), Instant::now());
        let elsewhere = TurnRequest {
            registry: "https://b.example".to_owned(),
            ..request("d")
        };
        let [a, mut b, mut c, mut d] = [request("a"), request("b"), request("c"), elsewhere]
            .map(|request| tracker.enqueue(request, false, now));
        assert_eq!(d.1.try_recv(), Ok(Grant::Registry));
        b.1.try_recv().unwrap_err();
        tracker.release(&a.0, false, now);
        assert_eq!(b.1.try_recv(), Ok(Grant::Registry));
        c.1.try_recv().unwrap_err();
    }

    #[test]
    fn a_holder_counts_from_its_announcement_until_it_fails_or_falls_silent() {
        let now = Instant::now();
        let grant_after = |failed_holder: Option<&str>, silence| {
            let mut tracker = Tracker::default();
            tracker.announce(holder("a"), vec![Digest::of(b"layer")], now);
            tracker.announce(holder("a"), vec![Digest::of(b"another")], now);
            let request = TurnRequest {
                failed_holder: failed_holder.map(str::to_owned),
                ..request("b")
            };
            let (_, mut grant) = tracker.enqueue(request, false, now + silence);
            grant.try_recv().unwrap()
        };
        let from_a = Grant::Neighbour {
            holder: holder("a"),
            should_keep: true,
        };
        assert_eq!(grant_after(None, 2 * ANNOUNCE_INTERVAL), from_a);
        assert_eq!(grant_after(None, HOLDER_LIFETIME), Grant::Registry);
        assert_eq!(grant_after(Some("a"), Duration::ZERO), Grant::Registry);
    }
}
