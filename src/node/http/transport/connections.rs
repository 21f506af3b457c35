//! [`Connections`]: limits the number of connections, and decides which one to close when a new one arrives.
//!
//! A client that opens many connections must not shut out others. So a new connection is always accepted; if there are
//! too many, the least needed one is closed. Its client can connect again, and continue a watch from the last change
//! that it saw.
//!
//! Each stream of an HTTP/2 connection counts as one more connection, so that every rule here holds for both versions.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{AbortHandle, AbortRegistration};
use kagero_interfaces::fair_tasks::TaskFlow;
use kagero_interfaces::memory::{CONNECTION_BYTES, Class, LIMIT_DIVISOR, Memory, STATE_PERCENT};
use kagero_interfaces::weak_map::WeakMap;
use kagero_store::View;
use tokio::task::yield_now;
use tokio::time::Instant;

use super::connection::SharedWriteTimeout;
use crate::streams::upgrade::Upgrade;

/// A connection without a request only counts as idle after this time. A client that has just connected, or has just
/// got a response, is about to send a request: on a slow machine or network that takes a second or two.
const IDLE_THRESHOLD: Duration = Duration::from_secs(3);

/// How many connections one new connection or request may close. The number is small, because each search for a victim
/// reads all connections. It is still enough: a node with 4,096 connections is down to 512 after 448 requests.
const CLOSED_AT_ONCE_MAX: usize = LIMIT_DIVISOR;

/// About what the buffers of HTTP and TLS hold for a client that does not read.
const UNREAD_BYTES: usize = 128 << 10;

/// All connections of a server. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Connections(Rc<RefCell<ConnectionTable>>);

struct ConnectionTable {
    limit: usize,
    memory: Memory,
    users: Rc<WeakMap<()>>,
    /// Has one weak reference for each connection that waits for its reader.
    unread: Rc<()>,
    last_id: u64,
    /// The connections by id, which is the order of their arrival.
    entries: BTreeMap<u64, Entry>,
    /// Each value has one weak reference for each connection from its address.
    counts_by_address: BTreeMap<IpAddr, Rc<()>>,
}

struct Entry {
    from: IpAddr,
    /// Counts the connections from the same address.
    of_address: Weak<()>,
    activity: Rc<Activity>,
    /// If the request is stalled: when it began, and the cluster state when it was first seen stalled.
    stall: Option<(Instant, View)>,
    abort_handle: AbortHandle,
}

/// A connection's entry in [`Connections`], removed when this is dropped.
pub(crate) struct ConnectionSlot {
    connections: Connections,
    id: u64,
    activity: Rc<Activity>,
}

/// What a connection is doing.
pub(crate) struct Activity {
    /// More than one only on an HTTP/2 connection.
    requests_in_progress: Cell<usize>,
    /// When a request last began or ended.
    since: Cell<Instant>,
    /// Whether a request has begun since the last call of [`Activity::take_new_request_flag`].
    new_request_flag: Cell<bool>,
    /// Whether a request may still begin in the current poll of the connection's task. Each poll begins at most one.
    may_begin_request: Cell<bool>,
    /// Whether a part of a response waits until the client has read the parts before it.
    waits_for_reader: RefCell<Option<Wait>>,
    table: Weak<RefCell<ConnectionTable>>,
    pub(crate) controls: Controls,
    /// Not among the `controls`: its callback keeps them, so it would keep itself.
    pub(crate) upgrade: Upgrade,
    /// The user of the latest request; "" for all who have not authenticated.
    pub(crate) flow: TaskFlow,
    /// That user's value in `users`. It has one reference for each connection of the user.
    user: RefCell<Arc<()>>,
    users: Rc<WeakMap<()>>,
}

/// How a handler controls its connection. Clones control the same one.
#[derive(Clone, Default)]
pub(crate) struct Controls {
    /// The timeout for a client that does not read the response.
    pub(crate) write_timeout: SharedWriteTimeout,
    /// Counts the waits during which a request keeps a view, and so all objects that are replaced meanwhile: for a worker
    /// thread, for example, or for a conversion webhook.
    waits: Rc<()>,
}

/// A wait that lasts until this value is dropped.
pub(crate) type Wait = Weak<()>;

impl Controls {
    pub(crate) fn begin_wait(&self) -> Wait {
        Rc::downgrade(&self.waits)
    }
}

/// A guard that marks a request as in progress until the guard is dropped.
pub(crate) struct InProgress(pub(super) Rc<Activity>);

impl Connections {
    /// Creates an empty set that holds at most `limit` connections: fewer on a small machine, and while memory is short.
    pub(crate) fn new(limit: usize, memory: Memory) -> Self {
        Self(Rc::new(RefCell::new(ConnectionTable {
            limit,
            memory,
            users: Rc::default(),
            unread: Rc::default(),
            last_id: 0,
            entries: BTreeMap::new(),
            counts_by_address: BTreeMap::new(),
        })))
    }

    /// Adds a connection, and closes another one if there are too many. The new connection must end when the returned
    /// registration is aborted.
    pub(crate) fn add(&self, from: IpAddr) -> (ConnectionSlot, AbortRegistration) {
        let mut table = self.0.borrow_mut();
        table.make_room(1);
        let (abort_handle, registration) = AbortHandle::new_pair();
        let activity = Rc::new(Activity {
            requests_in_progress: Cell::new(0),
            since: Cell::new(Instant::now()),
            new_request_flag: Cell::new(false),
            may_begin_request: Cell::new(true),
            waits_for_reader: RefCell::default(),
            table: Rc::downgrade(&self.0),
            controls: Controls::default(),
            upgrade: Upgrade::default(),
            flow: TaskFlow::default(),
            user: RefCell::new(table.users.get_or_create("", || ())),
            users: table.users.clone(),
        });
        let entry = Entry {
            from,
            of_address: Rc::downgrade(table.counts_by_address.entry(from).or_default()),
            activity: activity.clone(),
            stall: None,
            abort_handle,
        };
        table.last_id += 1;
        let id = table.last_id;
        table.entries.insert(id, entry);
        let connections = self.clone();
        let slot = ConnectionSlot {
            connections,
            id,
            activity,
        };
        (slot, registration)
    }

    /// Closes the connections that have had no complete head of a request for `timeout`. Calling this regularly costs
    /// less than a timer for each request.
    pub(crate) fn close_idle(&self, timeout: Duration) {
        let (table, now) = (self.0.borrow(), Instant::now());
        for entry in table.entries.values() {
            let activity = &entry.activity;
            if !activity.has_request_in_progress()
                && !activity.is_stalled()
                && now >= activity.since.get() + timeout
            {
                tracing::debug!(from = %entry.from, "closing an idle connection");
                entry.abort_handle.abort();
            }
        }
    }

    /// Whether any request is [stalled](Activity::is_stalled).
    pub(crate) fn is_any_stalled(&self) -> bool {
        let table = self.0.borrow();
        table
            .entries
            .values()
            .any(|entry| entry.activity.is_stalled())
    }

    /// Closes the connections whose stalled requests keep too much old state in memory. Call it regularly.
    pub(crate) fn close_outdated(&self, newest: &View) {
        let table = &mut *self.0.borrow_mut();
        for entry in table.entries.values_mut() {
            let earlier = entry.stall.take();
            if !entry.activity.is_stalled() {
                continue;
            }
            let since = entry.activity.since.get();
            let of_this_request = earlier.filter(|(began, _)| *began == since);
            let stall = of_this_request.unwrap_or_else(|| (since, newest.clone()));
            if !table.memory.allows_old_view(&stall.1, newest) {
                tracing::debug!(from = %entry.from, "closing a connection: its request has waited so long that the answer is outdated");
                entry.abort_handle.abort();
            }
            entry.stall = Some(stall);
        }
    }
}

impl ConnectionTable {
    /// Closes connections until `new_count` more fit into the limit. If the limit has just been lowered, it closes only
    /// [`CLOSED_AT_ONCE_MAX`] of them.
    fn make_room(&mut self, new_count: usize) {
        for _ in 0..CLOSED_AT_ONCE_MAX {
            let count = self.entries.len() + new_count;
            let (mut bytes, unread) = (count * CONNECTION_BYTES, Rc::weak_count(&self.unread));
            // These buffers must not take the process to the level at which it refuses everybody's writes.
            if unread > 0 && self.memory.usage().is_above(STATE_PERCENT / 2) {
                bytes += unread * UNREAD_BYTES;
            }
            let fits = self.memory.fits(Class::Connections, bytes);
            if count <= 1 || fits && self.memory.allows(count, self.limit) {
                return;
            }
            self.close_one();
        }
    }

    /// Closes one connection of the user with the most, from the busiest address. It chooses the connection that has been
    /// idle longest. If none is idle, it chooses the oldest unread response, or else the oldest request, usually a watch. A
    /// new connection does not count as idle, so clients that connect at the same time do not close each other's
    /// connections.
    fn close_one(&mut self) {
        let entries = self.entries.iter();
        let victim = entries.min_by_key(|(_, entry)| {
            let (activity, since) = (&entry.activity, &entry.activity.since);
            let of_user = Arc::strong_count(&entry.activity.user.borrow());
            let busiest_first = Reverse((of_user, entry.of_address.weak_count()));
            let is_busy =
                activity.has_request_in_progress() || since.get().elapsed() < IDLE_THRESHOLD;
            let is_read = entry.activity.waits_for_reader.borrow().is_none();
            (busiest_first, is_busy, is_read, since.get())
        });
        if let Some((&id, entry)) = victim {
            tracing::debug!(from = %entry.from, "too many connections: closing one for a new one");
            entry.abort_handle.abort();
            entry.activity.set_stalled(false);
            self.remove(id);
        }
    }

    fn remove(&mut self, id: u64) {
        if let Some(entry) = self.entries.remove(&id)
            && entry.of_address.weak_count() == 1
        {
            self.counts_by_address.remove(&entry.from);
        }
    }
}

impl ConnectionSlot {
    /// What the connection is doing.
    pub(crate) fn activity(&self) -> Rc<Activity> {
        self.activity.clone()
    }

    /// Closes some connections if memory has become short since they were opened. Call it when a request begins,
    /// because each unread response takes some memory that no other limit counts.
    pub(crate) fn close_excess_connections(&self) {
        self.connections.0.borrow_mut().make_room(0);
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.connections.0.borrow_mut().remove(self.id);
    }
}

impl Activity {
    /// Says whose connection this is. Returns whether that has changed.
    pub(crate) fn set_user(&self, name: &str) -> bool {
        let is_new = *self.flow.name() != *name;
        if is_new {
            self.flow.set(name);
            self.user.replace(self.users.get_or_create(name, || ()));
        }
        is_new
    }

    /// Called when a request begins.
    pub(crate) fn begin(self: &Rc<Self>) -> InProgress {
        self.requests_in_progress.update(|count| count + 1);
        self.new_request_flag.set(true);
        self.since.set(Instant::now());
        InProgress(self.clone())
    }

    /// Whether a request is in progress.
    pub(crate) fn has_request_in_progress(&self) -> bool {
        self.requests_in_progress.get() > 0
    }

    /// Returns whether a request has begun since the last call of this method.
    pub(crate) fn take_new_request_flag(&self) -> bool {
        self.new_request_flag.replace(false)
    }

    /// Whether the request waits for its client to read, or for something else while it keeps old state.
    pub(crate) fn is_stalled(&self) -> bool {
        self.waits_for_reader.borrow().is_some() || Rc::weak_count(&self.controls.waits) > 0
    }

    /// Sets whether a part of a response waits for the client.
    pub(crate) fn set_stalled(&self, is_stalled: bool) {
        self.waits_for_reader.take();
        if is_stalled && let Some(table) = self.table.upgrade() {
            let mut table = table.borrow_mut();
            self.waits_for_reader
                .replace(Some(Rc::downgrade(&table.unread)));
            table.make_room(0);
        }
    }

    /// Polls the connection's task, by calling `poll`.
    pub(crate) fn poll<T>(&self, poll: impl FnOnce() -> T) -> T {
        self.may_begin_request.set(true);
        poll()
    }

    /// Yields if a request has already begun in this poll of the task. A client may pipeline thousands of requests, and
    /// other tasks must run between them, including tasks that wait for the network.
    pub(crate) async fn yield_between_requests(&self) {
        while !self.may_begin_request.replace(false) {
            yield_now().await;
        }
    }
}

impl Drop for InProgress {
    fn drop(&mut self) {
        self.0.requests_in_progress.update(|count| count - 1);
        self.0.since.set(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use kagero_store::{Command, Operation, ProposalId, Store, Transaction};
    use tokio::time::{advance, pause};

    use super::*;

    const CLIENT_A: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
    const CLIENT_B: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));

    /// Adds a connection after all others have become idle.
    async fn add_later(
        connections: &Connections,
        from: IpAddr,
    ) -> (ConnectionSlot, AbortRegistration) {
        advance(IDLE_THRESHOLD).await;
        connections.add(from)
    }

    fn open_ids(connections: &Connections) -> Vec<u64> {
        connections.0.borrow().entries.keys().copied().collect()
    }

    #[tokio::test]
    async fn only_a_connection_without_a_request_times_out() {
        pause();
        let connections = Connections::new(3, Memory::default());
        let [idle, watching] = [CLIENT_A; 2].map(|from| connections.add(from));
        let _watch = watching.0.activity().begin();
        let new = add_later(&connections, CLIENT_A).await;
        connections.close_idle(IDLE_THRESHOLD);
        let closed =
            [idle, watching, new].map(|(_, registration)| registration.handle().is_aborted());
        assert_eq!(closed, [true, false, false]);
    }

    #[tokio::test]
    async fn requests_close_idle_connections_once_memory_is_short() {
        pause();
        let (memory, set_short) = Memory::for_test();
        let connections = Connections::new(80, memory);
        let slots: Vec<_> = (0..80).map(|_| connections.add(CLIENT_A).0).collect();
        slots[0].close_excess_connections();
        assert_eq!(open_ids(&connections).len(), 80);
        set_short(true);
        advance(IDLE_THRESHOLD).await;
        let begin_request = |slot: &ConnectionSlot| {
            let request = slot.activity().begin();
            slot.close_excess_connections();
            request
        };
        let _requests: Vec<_> = slots.iter().rev().take(10).map(begin_request).collect();
        assert_eq!(open_ids(&connections), (71..=80).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn unread_responses_count_when_memory_is_short() {
        let (memory, set_short) = Memory::for_test();
        let connections = Connections::new(4_096, memory);
        let slots: Vec<_> = (0..412).map(|_| connections.add(CLIENT_A).0).collect();
        // 16 MiB hold 12 connections that are read, and 100 that are not.
        for (is_short, expected) in [(false, 412), (true, 112)] {
            set_short(is_short);
            for slot in slots[12..]
                .iter()
                .rev()
                .take(if is_short { 100 } else { 400 })
            {
                slot.activity().set_stalled(true);
            }
            assert_eq!(open_ids(&connections).len(), expected);
        }
        assert_eq!(open_ids(&connections)[11], 12);
    }

    #[tokio::test]
    async fn a_flood_closes_no_connection_of_another_user_at_its_address() {
        pause();
        let connections = Connections::new(3, Memory::default());
        let _slots = ["quiet", "busy", "busy", "busy", "busy"].map(|user| {
            let (slot, _) = connections.add(CLIENT_A);
            slot.activity().set_user(user);
            slot
        });
        assert_eq!(open_ids(&connections), [1, 4, 5]);
    }

    #[tokio::test]
    async fn the_least_needed_connection_is_closed() {
        pause();
        let connections = Connections::new(3, Memory::default());
        let mut slots = Vec::new();
        for _ in 0..3 {
            slots.push(add_later(&connections, CLIENT_A).await);
        }
        let watch = slots[0].0.activity().begin();
        advance(IDLE_THRESHOLD).await;
        drop(slots[1].0.activity().begin());
        // Connection 1 has a watch, and connection 2 has just got a response. Connection 3 never sent a request.
        slots.push(add_later(&connections, CLIENT_A).await);
        assert_eq!(open_ids(&connections), [1, 2, 4]);
        let newer_watches = [1, 3].map(|index: usize| slots[index].0.activity().begin());
        slots.push(add_later(&connections, CLIENT_A).await);
        assert_eq!(
            open_ids(&connections),
            [2, 4, 5],
            "the oldest watch should be closed"
        );
        drop((watch, newer_watches, slots));
        let table = connections.0.borrow();
        assert!(table.entries.is_empty() && table.counts_by_address.is_empty());
    }

    #[tokio::test]
    async fn connections_that_come_at_once_do_not_close_each_other() {
        pause();
        let connections = Connections::new(6, Memory::default());
        let mut watches = Vec::new();
        for _ in 0..6 {
            let slot = add_later(&connections, CLIENT_A).await;
            watches.push((slot.0.activity().begin(), slot));
        }
        let new_slots = [CLIENT_A; 3].map(|from| connections.add(from));
        assert_eq!(open_ids(&connections), [4, 5, 6, 7, 8, 9]);
        // Two of them send a request after a while, the third never does.
        advance(IDLE_THRESHOLD / 2).await;
        let requests = [0, 1].map(|index: usize| new_slots[index].0.activity().begin());
        advance(IDLE_THRESHOLD / 2).await;
        let last = connections.add(CLIENT_A);
        assert_eq!(open_ids(&connections), [4, 5, 6, 7, 8, 10]);
        drop((requests, last, new_slots, watches));
    }

    #[tokio::test]
    async fn the_client_with_the_most_connections_loses_a_connection_first() {
        pause();
        let connections = Connections::new(3, Memory::default());
        let single_slot = add_later(&connections, CLIENT_B).await;
        let mut many_slots = Vec::new();
        for _ in 0..10 {
            many_slots.push(add_later(&connections, CLIENT_A).await);
            drop(many_slots.last().unwrap().0.activity().begin());
        }
        assert_eq!(open_ids(&connections), [1, 10, 11]);
        drop((single_slot, many_slots));
    }

    #[tokio::test]
    async fn a_stalled_request_that_holds_an_old_state_in_memory_is_cut_off() {
        const VALUE_BYTES: usize = 64 << 20;
        pause();
        let mut store = Store::new();
        let mut overwrite_value = |sequence| {
            let operation = Operation::Put {
                key: "a".to_owned(),
                value: vec![0; VALUE_BYTES].into(),
            };
            store.apply(&Command {
                id: ProposalId {
                    origin: 1,
                    sequence,
                },
                time_ms: 0,
                transaction: Transaction {
                    compare: Vec::new(),
                    operations: vec![operation],
                },
            });
            store.view()
        };
        let connections = Connections::new(5, Memory::default());
        let [stalled, waiting, slow, busy, quick] = [CLIENT_A; 5].map(|from| connections.add(from));
        let is_cut_off = |(_, registration): &(ConnectionSlot, AbortRegistration)| {
            registration.handle().is_aborted()
        };
        stalled.0.activity().set_stalled(true);
        let _waits = [&waiting, &busy].map(|(slot, _)| slot.activity().controls.begin_wait());
        for sequence in 1..=6 {
            assert!(!is_cut_off(&stalled) && !is_cut_off(&waiting), "{sequence}");
            // The busy connection always waits too, but each time with a new request.
            advance(Duration::from_secs(1)).await;
            let _in_progress = busy.0.activity().begin();
            // The slow connection stalls too, but its client catches up at step 3.
            slow.0.activity().set_stalled(sequence != 3);
            connections.close_outdated(&overwrite_value(sequence));
        }
        assert!(is_cut_off(&stalled) && is_cut_off(&waiting));
        assert!(!is_cut_off(&slow) && !is_cut_off(&busy) && !is_cut_off(&quick));
    }
}
