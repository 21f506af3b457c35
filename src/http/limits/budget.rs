//! Limits the memory that all clients of a node together can use, both for requests that are still arriving and for
//! responses that have not been read yet.
//!
//! The size limit for one body (`body.rs`) is not enough: 4,096 connections could then use 12 GB. Nothing is queued: a
//! request that does not fit is refused with 429, and clients retry such requests automatically. While the node has
//! little memory left, most limits are lower ([`MemoryShortage`]).

mod shared;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kagero_env::memory_shortage::MemoryShortage;
use kagero_env::reservation::Limit;
pub(crate) use kagero_env::reservation::Reservation;
use kagero_resource::Status;
use tokio::time::Instant;

/// The limit for all request heads (request line and headers) that are still arriving. It fits 600 heads of maximum size.
const HEADS_BYTES_MAX: usize = 32 << 20;
/// This many bytes of each head do not count towards the limit. Nearly all heads are shorter, so they are accepted
/// even if other clients use up the limit. The uncounted bytes of all connections add up to 32 MiB.
const SMALL_HEAD_BYTES: usize = 8 << 10;

/// The limit for all request bodies, each counted from its first byte until the response. It fits 21 bodies of maximum
/// size.
const BODIES_BYTES_MAX: usize = 64 << 20;
/// This many bytes of each body do not count towards the limit. Most requests are shorter, so they are accepted
/// even if other clients use up the limit. The uncounted bytes of all connections add up to 64 MiB.
pub(crate) const SMALL_BODY_BYTES: usize = 16 << 10;
/// If the limit is reached, a body that has been arriving for this long is dropped in favour of others. 3 MB take 0.3 s
/// at 100 Mbit/s.
const SLOW_BODY_AGE: Duration = Duration::from_secs(1);

/// Bodies with at least this many bytes wait for a semaphore permit before they are parsed: 3 MB may become 100 MB in
/// memory.
pub(crate) const LARGE_BODY_BYTES: usize = 256 << 10;
/// How many large bodies are processed at once, from parsing until the response. At most two have the same owner.
pub(crate) const LARGE_BODIES_MAX: usize = 3;
/// How long a request waits for a permit. This is as long as one write may take.
pub(crate) const PERMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The limit for all objects and changes in lists and watches that clients have not read yet. This allows 13 lists of
/// 150,000 pods at once. Each object takes about 50 to 200 bytes in addition to its value, which is shared with the
/// store.
const UNREAD_OBJECTS_MAX: usize = 2_000_000;
/// This many objects of each list and watch are not counted, so that small lists still work if other clients use up the
/// limit. The uncounted objects of all connections add up to 200 MB.
const UNCOUNTED_OBJECTS: usize = 200;

/// The limit for the memory of all decoded bodies, each counted from parsing until the response. Two bytes of a
/// body may become 700 bytes in memory, and a write holds up to three copies.
const DECODED_BYTES_MAX: usize = 128 << 20;
/// How many bodies are decoded on other threads at once. The limit applies separately to small bodies and to all other
/// bodies. The memory of a body is only known after decoding, and may be 100 times the body's length.
pub(crate) const CONCURRENT_DECODES_MAX: usize = 8;
/// This many bytes of each decoded body are not counted; a usual pod takes 20 KB. The uncounted bytes of all connections
/// add up to 256 MiB.
const SMALL_DECODED_BYTES: usize = 64 << 10;

/// The limit for all unread texts (encoded response bodies). It covers only the texts that are not shared with the
/// store, such as decoded or converted copies of large objects.
const TEXTS_BYTES_MAX: usize = 128 << 20;
/// Texts up to this length are not counted, so they are sent even if other clients use up the limit. Nearly all
/// responses and all pieces of lists are shorter. The uncounted texts of all connections add up to 384 MiB.
pub(crate) const SMALL_TEXT_BYTES: usize = 96 << 10;

/// How many container logs are read at once. A client may pause for hours with about 8 buffered pieces of 32 KiB: 64
/// MiB in total. At the limit, a new reader evicts an existing reader. `connections.rs` has the rule that selects the
/// victim.
pub(crate) const LOG_READERS_MAX: usize = 256;

/// How many clients have a stream to a pod at once (`exec`, `attach`, `port-forward`, proxy). Each may keep about 20
/// pieces of 16 KiB waiting: 80 MiB in all.
const STREAMS_MAX: usize = 256;
/// How many connections all clients of `port-forward` may have at once. One client may have 256. Each connection may
/// keep about 24 pieces of 16 KiB waiting: 192 MiB in all.
const FORWARDED_CONNECTIONS_MAX: usize = 512;

/// Counts the heads that are still arriving, for all connections. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct HeadBudget(Rc<Cell<usize>>);

/// The part of a connection's next head that has arrived.
pub(crate) struct ArrivingHead {
    budget: HeadBudget,
    bytes: usize,
}

impl HeadBudget {
    /// Starts to count for one connection.
    pub(crate) fn begin(&self) -> ArrivingHead {
        ArrivingHead {
            budget: self.clone(),
            bytes: 0,
        }
    }
}

impl ArrivingHead {
    /// How many more bytes may arrive that are not counted.
    pub(crate) fn uncounted_bytes_left(&self) -> usize {
        SMALL_HEAD_BYTES.saturating_sub(self.bytes)
    }

    /// Counts bytes that have arrived. Returns false if the limit is reached.
    pub(crate) fn add(&mut self, bytes: usize) -> bool {
        let counted = |bytes: usize| bytes.saturating_sub(SMALL_HEAD_BYTES);
        let extra = counted(self.bytes + bytes) - counted(self.bytes);
        let total = self.budget.0.get() + extra;
        if extra > 0 && total > HEADS_BYTES_MAX {
            return false;
        }
        self.budget.0.set(total);
        self.bytes += bytes;
        true
    }

    /// Stops counting this head, because it is complete or was abandoned.
    pub(crate) fn finish(&mut self) {
        let counted = self.bytes.saturating_sub(SMALL_HEAD_BYTES);
        self.budget.0.set(self.budget.0.get() - counted);
        self.bytes = 0;
    }
}

impl Drop for ArrivingHead {
    fn drop(&mut self) {
        self.finish();
    }
}

/// All request bodies of a node. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Bodies(Rc<RefCell<BodyTable>>);

/// Invariant: `counted` is the sum of all bodies' counted bytes, and at most [`BODIES_BYTES_MAX`].
#[derive(Default)]
struct BodyTable {
    shortage: MemoryShortage,
    counted: usize,
    last_id: u64,
    /// The bodies by id, which is the order of their arrival.
    bodies: BTreeMap<u64, Body>,
}

struct Body {
    started_at: Instant,
    /// The part that has arrived; empty once the body is complete.
    bytes: BytesMut,
    counted: usize,
}

/// A body that is arriving or being processed. Its memory is released when this is dropped.
pub(crate) struct ArrivingBody {
    bodies: Bodies,
    id: u64,
}

/// A complete body. Its memory is counted as long as this lives.
#[derive(Default)]
pub(crate) struct CompleteBody {
    bytes: Bytes,
    _reservation: Option<ArrivingBody>,
}

impl CompleteBody {
    /// Shares the bytes, for use on another thread. Their memory is only counted while `self` lives.
    pub(crate) fn bytes(&self) -> Bytes {
        self.bytes.clone()
    }
}

impl Deref for CompleteBody {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Bodies {
    /// Creates an empty table.
    pub(crate) fn new(shortage: MemoryShortage) -> Self {
        let table = BodyTable {
            shortage,
            ..BodyTable::default()
        };
        Self(Rc::new(RefCell::new(table)))
    }

    /// Called when a body begins to arrive.
    pub(crate) fn begin(&self) -> ArrivingBody {
        let mut table = self.0.borrow_mut();
        table.last_id += 1;
        let id = table.last_id;
        let body = Body {
            started_at: Instant::now(),
            bytes: BytesMut::new(),
            counted: 0,
        };
        table.bodies.insert(id, body);
        ArrivingBody {
            bodies: self.clone(),
            id,
        }
    }
}

impl BodyTable {
    fn remove(&mut self, id: u64) -> Option<Body> {
        let body = self.bodies.remove(&id)?;
        self.counted -= body.counted;
        Some(body)
    }

    /// Frees memory for `bytes` more bytes of the body `id`, by dropping the slowest other bodies. Returns false if
    /// that is not enough.
    fn make_room(&mut self, bytes: usize, id: u64) -> bool {
        while bytes > 0 && !self.shortage.allows(self.counted + bytes, BODIES_BYTES_MAX) {
            let is_evictable = |(other, body): &(&u64, &Body)| {
                let is_arriving = body.counted > 0 && !body.bytes.is_empty();
                is_arriving && **other != id && body.started_at.elapsed() >= SLOW_BODY_AGE
            };
            let Some(slowest) = self.bodies.iter().find(is_evictable).map(|(id, _)| *id) else {
                return false;
            };
            self.remove(slowest);
        }
        true
    }
}

impl ArrivingBody {
    /// Stores bytes that have arrived. If they do not fit, the body is dropped, and [`Self::finish`] returns an error.
    pub(crate) fn add(&self, chunk: &[u8]) {
        let mut table = self.bodies.0.borrow_mut();
        let Some(body) = table.bodies.get(&self.id) else {
            return;
        };
        let counted = (body.bytes.len() + chunk.len()).saturating_sub(SMALL_BODY_BYTES);
        let extra = counted - body.counted;
        if !table.make_room(extra, self.id) {
            table.remove(self.id);
            return;
        }
        table.counted += extra;
        if let Some(body) = table.bodies.get_mut(&self.id) {
            body.counted = counted;
            body.bytes.extend_from_slice(chunk);
        }
    }

    /// Drops the body, because the request is refused for another reason.
    pub(crate) fn discard(&self) {
        self.bodies.0.borrow_mut().remove(self.id);
    }

    /// Returns the complete body.
    pub(crate) fn finish(self) -> Result<CompleteBody, Status> {
        let mut table = self.bodies.0.borrow_mut();
        let body = table.bodies.get_mut(&self.id);
        let complete = body.map(|body| std::mem::take(&mut body.bytes).freeze());
        drop(table);
        let bytes = complete.ok_or_else(|| {
            let message = "this node has too many unfinished requests, and this one arrived too slowly or too late";
            Status::too_many_requests(message, 1)
        })?;
        Ok(CompleteBody {
            bytes,
            _reservation: Some(self),
        })
    }
}

impl Drop for ArrivingBody {
    fn drop(&mut self) {
        self.bodies.0.borrow_mut().remove(self.id);
    }
}

/// Counts what a node's requests hold in memory: unread responses, decoded bodies and connections to pods.
#[derive(Default)]
pub(crate) struct MemoryBudget {
    shortage: MemoryShortage,
    /// Unread objects of lists and watches.
    objects: Rc<Cell<usize>>,
    /// Bytes of decoded bodies.
    decoded: Rc<Cell<usize>>,
    /// Bytes of unread response texts. Atomic, because the last piece of a text may be dropped on any thread.
    texts: Arc<AtomicUsize>,
    /// The texts that several clients may be reading.
    shared_texts: shared::SharedTexts,
    /// Clients that are connected to pods.
    streams: Rc<Cell<usize>>,
    /// Connections that are forwarded to ports of pods.
    forwarded: Rc<Cell<usize>>,
}

/// A text whose memory is counted as long as any piece of it exists, even if only in hyper's buffers.
struct CountedText {
    text: Bytes,
    total: Arc<AtomicUsize>,
}

impl AsRef<[u8]> for CountedText {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}

impl Drop for CountedText {
    fn drop(&mut self) {
        self.total.fetch_sub(self.text.len(), Ordering::Relaxed);
    }
}

impl MemoryBudget {
    /// Creates a budget of which nothing is used.
    pub(crate) fn new(shortage: MemoryShortage) -> Self {
        Self {
            shortage,
            ..Self::default()
        }
    }

    /// Counts the unread objects of a list or a watch. Fails if the limit is reached.
    pub(crate) fn reserve_objects(&self, objects: usize) -> Result<Reservation, Status> {
        let message = "too many answers of this node were not read by their clients yet";
        let uncounted = UNCOUNTED_OBJECTS;
        self.reserve(
            &self.objects,
            objects,
            uncounted,
            UNREAD_OBJECTS_MAX,
            message,
        )
    }

    /// Counts the memory of a decoded body. Fails if the limit is reached.
    pub(crate) fn reserve_decoded_bytes(&self, bytes: usize) -> Result<Reservation, Status> {
        let message = "this node is busy with other writes as large as this one";
        let uncounted = SMALL_DECODED_BYTES;
        self.reserve(&self.decoded, bytes, uncounted, DECODED_BYTES_MAX, message)
    }

    /// Counts the memory of a write to a stored object of this length. Even for a short patch, the write holds two
    /// copies of the object: the new value and the reply. Fails if the limit for decoded bodies is reached.
    pub(crate) fn reserve_object_copies(&self, stored_bytes: usize) -> Result<Reservation, Status> {
        self.reserve_decoded_bytes(2 * stored_bytes)
    }

    /// Counts a response text until the returned bytes and all their slices are dropped. Fails if the limit is reached.
    pub(crate) fn hold_text(&self, text: impl Into<Bytes>) -> Result<Bytes, Status> {
        let text = text.into();
        if text.len() <= SMALL_TEXT_BYTES {
            return Ok(text);
        }
        let other_bytes = self.texts.fetch_add(text.len(), Ordering::Relaxed);
        let total = self.texts.clone();
        let counted_text = CountedText { text, total };
        let all_bytes = other_bytes + counted_text.text.len();
        // A single text may exceed the lowered limit, because a response cannot be split.
        let fits_alone = other_bytes == 0 && all_bytes <= TEXTS_BYTES_MAX;
        if !fits_alone && !self.shortage.allows(all_bytes, TEXTS_BYTES_MAX) {
            let message = "too many large answers of this node were not read by their clients yet";
            return Err(Status::too_many_requests(message, 1));
        }
        Ok(Bytes::from_owner(counted_text))
    }

    /// Counts a client that is connected to a pod. Fails if the limit is reached.
    pub(crate) fn reserve_pod_stream(&self) -> Result<Reservation, Status> {
        let message = "too many clients are connected to pods through this node: use another node";
        self.reserve_one(&self.streams, STREAMS_MAX, message)
    }

    /// Counts a connection that is forwarded to a port of a pod. Fails if the limit is reached.
    pub(crate) fn reserve_forwarded_connection(&self) -> Result<Reservation, Status> {
        let message = "this node forwards too many connections to pods: use another node";
        self.reserve_one(&self.forwarded, FORWARDED_CONNECTIONS_MAX, message)
    }

    /// Reserves one unit of `limit`, such as one connection.
    fn reserve_one(
        &self,
        total: &Rc<Cell<usize>>,
        limit: usize,
        message: &'static str,
    ) -> Result<Reservation, Status> {
        let (amount, uncounted) = (1, 0);
        self.reserve(total, amount, uncounted, limit, message)
    }

    fn reserve(
        &self,
        total: &Rc<Cell<usize>>,
        amount: usize,
        uncounted: usize,
        max: usize,
        message: &'static str,
    ) -> Result<Reservation, Status> {
        let limit = Limit {
            max,
            always_allowed: uncounted,
            is_strict: false,
            message,
        };
        let mut reservation = Reservation::new(limit, total, &self.shortage);
        reservation.grow(amount)?;
        Ok(reservation)
    }
}

#[cfg(test)]
mod tests;
