//! [`Seats`]: limits how many requests of each priority level a node serves at once, and queues the other requests.
//! A "seat" is the permission to run one request. A level may lend its unused seats to other levels.
//!
//! This is simpler than Kubernetes in three ways:
//! - Each request takes one seat, even a request that lists many objects.
//! - The queues are served round-robin, one request per turn, no matter how long the requests run.
//! - Free seats are lent immediately, not every ten seconds.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Objects;

/// The number of seats that all levels of a node share. Kubernetes has three times as many. Kagero has fewer, because
/// it serves requests on a single thread.
const TOTAL_SEATS: u64 = 200;
/// The maximum number of queues (`handSize`) for one flow, which is a group of requests such as those of one user.
/// Validation refuses larger values, but older Kagero versions may have stored objects with larger values.
const HAND_SIZE_MAX: u64 = 16;

/// The seats and queues of all levels. `W` is the handle that wakes a waiting request.
///
/// Invariants: empty queues are removed, and no request waits while its level has a seat for it.
#[derive(Debug)]
pub struct Seats<W> {
    levels: BTreeMap<String, Level<W>>,
    last_ticket_number: u64,
}

/// Identifies a request that has a seat or waits for a seat. Pass the ticket to [`Seats::release`] when the request ends.
#[derive(Clone, Copy, Debug)]
pub struct Ticket {
    ticket_number: u64,
    /// The queue that the request entered, if it had to wait.
    queue: Option<u64>,
}

/// Why a request gets no seat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// All seats are taken, and the level has no queues.
    NoSeat,
    /// All queues of the request's flow are full.
    QueueFull,
}

#[derive(Debug)]
struct Level<W> {
    limits: Limits,
    seats_in_use: u64,
    /// The waiting requests, by queue number and then by ticket number.
    queues: BTreeMap<u64, BTreeMap<u64, W>>,
    /// The queue whose turn is next.
    next_queue: u64,
}

/// The limits of a level. `Limits::default()` means unlimited, and is used for a level that was deleted.
#[derive(Debug, Default)]
struct Limits {
    is_limited: bool,
    /// The level's own share of [`TOTAL_SEATS`].
    nominal_seats: u64,
    /// How many of the nominal seats other levels may borrow.
    lendable_seats: u64,
    borrowed_seats_max: u64,
    /// The number of queues. 0 means that a request without a seat is refused immediately.
    queue_count: u64,
    /// The number of queues that one flow may use.
    hand_size: u64,
    queue_length_max: u64,
}

impl<W> Default for Seats<W> {
    fn default() -> Self {
        Self {
            levels: BTreeMap::new(),
            last_ticket_number: 0,
        }
    }
}

impl<W> Seats<W> {
    /// Applies these PriorityLevelConfigurations. Returns the waiting requests that got a seat as a result.
    pub fn configure(&mut self, levels: &Objects) -> Vec<W> {
        self.levels.retain(|_, level| {
            level.limits = Limits::default();
            level.seats_in_use > 0 || !level.queues.is_empty()
        });
        let total_shares = levels.values().map(shares).sum();
        for (level_name, object) in levels {
            let level = self
                .levels
                .entry(level_name.clone())
                .or_insert_with(|| Level {
                    limits: Limits::default(),
                    seats_in_use: 0,
                    queues: BTreeMap::new(),
                    next_queue: 0,
                });
            level.limits = Limits::of(object, total_shares);
        }
        self.dispatch()
    }

    /// Gives a request a seat in the named level. If no seat is free, calls `make_waker` and puts the resulting handle
    /// into a queue. Returns `Ok(None)` if the level does not exist.
    pub fn acquire(
        &mut self,
        level_name: &str,
        flow_hash: u64,
        make_waker: impl FnOnce() -> W,
    ) -> Result<Option<Ticket>, Refusal> {
        let has_free_seat = self
            .levels
            .get(level_name)
            .is_some_and(|level| level.has_free_seat(|| self.can_lend()));
        let Some(level) = self.levels.get_mut(level_name) else {
            return Ok(None);
        };
        self.last_ticket_number += 1;
        let ticket_number = self.last_ticket_number;
        let queue = if has_free_seat {
            level.seats_in_use += 1;
            None
        } else {
            let queue = level.shortest_queue(flow_hash)?;
            level
                .queues
                .entry(queue)
                .or_default()
                .insert(ticket_number, make_waker());
            Some(queue)
        };
        Ok(Some(Ticket {
            ticket_number,
            queue,
        }))
    }

    /// Frees a seat, or a place in a queue. Returns the waiting requests that got a seat as a result.
    pub fn release(&mut self, level_name: &str, ticket: Ticket) -> Vec<W> {
        let level = self
            .levels
            .get_mut(level_name)
            .expect("a level is not removed while it has requests");
        let waker = ticket
            .queue
            .and_then(|queue| level.remove(queue, ticket.ticket_number));
        // A request that was not in a queue had a seat.
        if waker.is_none() {
            level.seats_in_use -= 1;
        }
        self.dispatch()
    }

    /// Whether the levels offer more unused seats than are currently borrowed. Lending never blocks the lender: a level can
    /// always use all its own seats, even while other levels have borrowed them.
    fn can_lend(&self) -> bool {
        let (mut offered, mut borrowed) = (0, 0);
        for Level {
            limits,
            seats_in_use,
            ..
        } in self.levels.values()
        {
            offered += limits
                .nominal_seats
                .saturating_sub(*seats_in_use)
                .min(limits.lendable_seats);
            if limits.is_limited {
                borrowed += seats_in_use.saturating_sub(limits.nominal_seats);
            }
        }
        offered > borrowed
    }

    /// Gives free seats to waiting requests. The level that has borrowed the fewest seats is served first.
    fn dispatch(&mut self) -> Vec<W> {
        let dispatch_one = || {
            let can_lend = self.can_lend();
            self.levels
                .values_mut()
                .filter(|level| !level.queues.is_empty() && level.has_free_seat(|| can_lend))
                .min_by_key(|level| level.seats_in_use as i64 - level.limits.nominal_seats as i64)?
                .dispatch_next()
        };
        std::iter::from_fn(dispatch_one).collect()
    }
}

impl<W> Level<W> {
    fn has_free_seat(&self, can_lend: impl FnOnce() -> bool) -> bool {
        let limits = &self.limits;
        !limits.is_limited
            || self.seats_in_use < limits.nominal_seats
            || self.seats_in_use - limits.nominal_seats < limits.borrowed_seats_max && can_lend()
    }

    /// Chooses the shortest queue in the flow's hand. A hand is a small set of queues that the flow's hash selects
    /// (shuffle sharding). Two flows rarely have the same hand, so a busy flow rarely fills all queues of another flow.
    fn shortest_queue(&self, mut flow_hash: u64) -> Result<u64, Refusal> {
        let limits = &self.limits;
        let mut hand: Vec<u64> = Vec::new();
        for remaining_queues in (1..=limits.queue_count)
            .rev()
            .take(limits.hand_size as usize)
        {
            // `flow_hash % remaining_queues` is an index among the queues that are not in the hand yet. To convert this
            // index to a queue number, add 1 for each chosen queue at or before it.
            let skip_chosen = |queue, chosen: &u64| queue + u64::from(*chosen <= queue);
            hand.push(hand.iter().fold(flow_hash % remaining_queues, skip_chosen));
            hand.sort_unstable();
            flow_hash /= remaining_queues;
        }
        let length = |queue| self.queues.get(&queue).map_or(0, BTreeMap::len) as u64;
        match hand.into_iter().min_by_key(|queue| length(*queue)) {
            None => Err(Refusal::NoSeat),
            Some(queue) if length(queue) >= limits.queue_length_max => Err(Refusal::QueueFull),
            Some(queue) => Ok(queue),
        }
    }

    /// Gives a seat to the oldest request of the next queue.
    fn dispatch_next(&mut self) -> Option<W> {
        let (&queue, waiting) = self
            .queues
            .range(self.next_queue..)
            .chain(&self.queues)
            .next()?;
        let ticket_number = *waiting.keys().next()?;
        self.next_queue = queue + 1;
        self.seats_in_use += 1;
        self.remove(queue, ticket_number)
    }

    fn remove(&mut self, queue: u64, ticket_number: u64) -> Option<W> {
        let waiting = self.queues.get_mut(&queue)?;
        let waker = waiting.remove(&ticket_number);
        if waiting.is_empty() {
            self.queues.remove(&queue);
        }
        waker
    }
}

impl Limits {
    fn of(level: &Value, total_shares: u64) -> Self {
        let settings = settings(level);
        let nominal_seats = (TOTAL_SEATS * shares(level)).div_ceil(total_shares.max(1));
        let percent_of_nominal_seats = |field: &str| {
            settings[field]
                .as_u64()
                // Adding 50 rounds to the nearest whole seat.
                .map(|percent| (nominal_seats * percent + 50) / 100)
        };
        let queuing = |field: &str| {
            settings["limitResponse"]["queuing"][field]
                .as_u64()
                .unwrap_or(0)
        };
        Self {
            is_limited: level["spec"]["type"] == "Limited",
            nominal_seats,
            lendable_seats: percent_of_nominal_seats("lendablePercent").unwrap_or(0),
            borrowed_seats_max: percent_of_nominal_seats("borrowingLimitPercent")
                .unwrap_or(u64::MAX),
            queue_count: queuing("queues"),
            hand_size: queuing("handSize").min(HAND_SIZE_MAX),
            queue_length_max: queuing("queueLengthLimit"),
        }
    }
}

/// The `spec.limited` or `spec.exempt` of a PriorityLevelConfiguration, depending on its type.
fn settings(level: &Value) -> &Value {
    let spec = &level["spec"];
    spec.get("limited").unwrap_or(&spec["exempt"])
}

fn shares(level: &Value) -> u64 {
    settings(level)["nominalConcurrencyShares"]
        .as_u64()
        .unwrap_or(0)
}
