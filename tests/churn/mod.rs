//! [`Churn`]: a store under load, and the memory of its process, for the memory tests.
//!
//! The tests measure the resident memory of the whole process (`VmRSS`). A counting allocator would need `unsafe`, and
//! would not see fragmentation, which is the main danger for a store that runs for long. So each test needs a process
//! of its own.

use std::fs;

use bytes::Bytes;
use kagero::store::{Command, Operation, ProposalId, Snapshot, Store, Transaction, View};

/// Number of objects that exist all the time.
pub const POPULATION: u64 = 5_000;

/// Size of each permanent object in bytes.
const PERMANENT_BYTES: usize = 2_000;

/// Number of cycles until the watch history, the remembered outcomes and the allocator's pools are full. The store keeps
/// 16,384 events and outcomes, and this number is several times larger. Any growth after the warm-up is a leak.
pub const WARM_UP_CYCLES: u64 = 100_000;

/// Number of cycles during which one view and one snapshot are held, as by a slow reader and a slow encoder.
const HELD_CYCLES: u64 = 10_000;

/// A store with its load.
pub struct Churn {
    pub store: Store,
    proposals: u64,
    held: Option<(View, Snapshot)>,
}

impl Churn {
    /// A filled store after its warm-up.
    pub fn new() -> Self {
        let mut churn = Self {
            store: Store::new(),
            proposals: 0,
            held: None,
        };
        for n in 0..POPULATION {
            churn.put(format!("pods/default/stays-{n}"), PERMANENT_BYTES);
        }
        churn.run_cycles(WARM_UP_CYCLES);
        churn
    }

    /// Creates and deletes objects of 0.5 to 4.5 KB, always with new names, and sometimes changes a permanent one.
    pub fn run_cycles(&mut self, cycles: u64) {
        for n in 0..cycles {
            if n % HELD_CYCLES == 0 {
                self.held = Some((self.store.view(), self.store.snapshot()));
            }
            let name = self.proposals;
            let key = format!("pods/default/goes-{name}");
            self.put(key.clone(), 500 + (name * 37 % 4_000) as usize);
            self.delete(key);
            if n % 8 == 0 {
                let key = format!("pods/default/stays-{}", n / 8 % POPULATION);
                self.put(key, PERMANENT_BYTES);
            }
        }
        self.held = None;
    }

    pub fn put(&mut self, key: String, bytes: usize) {
        let value = Bytes::from(vec![b'x'; bytes]);
        self.apply(Operation::Put { key, value });
    }

    pub fn delete(&mut self, key: String) {
        self.apply(Operation::Delete { key });
    }

    fn apply(&mut self, operation: Operation) {
        self.proposals += 1;
        let command = Command {
            id: ProposalId {
                origin: 1,
                sequence: self.proposals,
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
