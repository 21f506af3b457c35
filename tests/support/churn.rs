//! [`Churn`]: a store in which objects are created and deleted all the time. The memory tests use it.
//!
//! The tests measure the resident memory of the whole process (`VmRSS`). A counting allocator would need `unsafe`, and
//! would not see fragmentation, which is the main danger for a long-running store. Because the whole process is
//! measured, each test needs a process of its own.

use std::fs;

use bytes::Bytes;
use kagero_store::{Command, Operation, ProposalId, Snapshot, Store, Transaction, View};

/// Number of objects that exist all the time.
pub const PERMANENT_OBJECTS: u64 = 5_000;

/// Size of each permanent object in bytes.
const PERMANENT_BYTES: usize = 2_000;

/// Number of warm-up cycles. A cycle creates and deletes one object. After the warm-up, the watch history and the
/// stored outcomes of proposals (16,384 entries each) are full, and so are the allocator's pools. Any growth after the
/// warm-up is a leak.
pub const WARM_UP_CYCLES: u64 = 100_000;

/// A view and a snapshot of the store are held for this many cycles, to imitate a slow reader and a slow encoder.
const HELD_CYCLES: u64 = 10_000;

/// A store, and the state of the workload that changes it.
pub struct Churn {
    /// The store whose memory is measured.
    pub store: Store,
    proposal_count: u64,
    /// A view and a snapshot that keep old data alive: see [`HELD_CYCLES`].
    held_state: Option<(View, Snapshot)>,
}

impl Churn {
    /// Creates a store with the permanent objects, and runs the warm-up cycles.
    pub fn warmed_up() -> Self {
        let mut churn = Self {
            store: Store::new(),
            proposal_count: 0,
            held_state: None,
        };
        for index in 0..PERMANENT_OBJECTS {
            churn.put(format!("pods/default/stays-{index}"), PERMANENT_BYTES);
        }
        churn.run_cycles(WARM_UP_CYCLES);
        churn
    }

    /// Each cycle creates and deletes one object of 0.5 to 4.5 KB with a new name. Every eighth cycle also changes a
    /// permanent object.
    pub fn run_cycles(&mut self, cycles: u64) {
        for cycle in 0..cycles {
            if cycle % HELD_CYCLES == 0 {
                self.held_state = Some((self.store.view(), self.store.snapshot()));
            }
            let number = self.proposal_count;
            let key = format!("pods/default/goes-{number}");
            // The factor 37 is arbitrary; it makes the sizes vary.
            self.put(key.clone(), 500 + (number * 37 % 4_000) as usize);
            self.delete(key);
            if cycle % 8 == 0 {
                let key = format!("pods/default/stays-{}", cycle / 8 % PERMANENT_OBJECTS);
                self.put(key, PERMANENT_BYTES);
            }
        }
        self.held_state = None;
    }

    /// Writes an object of this size.
    pub fn put(&mut self, key: String, bytes: usize) {
        let value = Bytes::from(vec![b'x'; bytes]);
        self.apply(Operation::Put { key, value });
    }

    /// Deletes an object.
    pub fn delete(&mut self, key: String) {
        self.apply(Operation::Delete { key });
    }

    fn apply(&mut self, operation: Operation) {
        self.proposal_count += 1;
        let command = Command {
            id: ProposalId {
                origin: 1,
                sequence: self.proposal_count,
            },
            time_ms: 0,
            transaction: Transaction {
                compare: Vec::new(),
                operations: vec![operation],
            },
        };
        self.store.apply(&command);
    }
}

/// Resident memory of this process.
pub fn resident_bytes() -> u64 {
    let status = fs::read_to_string("/proc/self/status").expect("/proc/self/status is readable");
    let line = status.lines().find(|line| line.starts_with("VmRSS:"));
    let kib = line.and_then(|line| line.split_whitespace().nth(1));
    let kib = kib.and_then(|kib| kib.parse::<u64>().ok());
    kib.expect("VmRSS is a number") << 10
}
