//! [`JobQueue`]: decides which computation a worker thread runs next.
//!
//! Each job has a kind ([`JobKind`]) and an owner (the address or user of a client). The kinds take turns, and within
//! one kind the owners take turns. So a short job does not wait for many long ones, and a client's job does not wait
//! for all jobs of another client.

use std::any::TypeId;
use std::collections::VecDeque;
use std::fmt;

use super::Job;

/// All jobs of at least this many bytes count as equally long.
const LONGEST_BYTES_MIN: usize = 2 << 20;

/// Jobs that run the same code on inputs of a similar size.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct JobKind {
    /// The type of the job's closure, which differs for each call site.
    closure_type: TypeId,
    /// The logarithm of the input's size, to the base 8.
    size_class: u32,
}

impl JobKind {
    pub(super) fn new(closure_type: TypeId, bytes: usize) -> Self {
        let size_class = bytes.clamp(1, LONGEST_BYTES_MIN).ilog(8);
        Self {
            closure_type,
            size_class,
        }
    }
}

/// A round-robin queue of keys with their values. The key at the front has the next turn.
type Rotation<K, V> = VecDeque<(K, V)>;

/// The waiting jobs, by kind and by owner. Invariant: no inner queue is empty.
#[derive(Default)]
pub(super) struct JobQueue(Rotation<JobKind, Rotation<String, VecDeque<Job>>>);

impl JobQueue {
    pub(super) fn push(&mut self, kind: JobKind, owner: String, job: Job) {
        get_or_insert(get_or_insert(&mut self.0, kind), owner).push_back(job);
    }

    pub(super) fn pop(&mut self) -> Option<Job> {
        let (kind, mut owners) = self.0.pop_front()?;
        let (owner, mut jobs) = owners.pop_front()?;
        let job = jobs.pop_front();
        if !jobs.is_empty() {
            owners.push_back((owner, jobs));
        }
        if !owners.is_empty() {
            self.0.push_back((kind, owners));
        }
        job
    }
}

impl fmt::Debug for JobQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JobQueue").finish_non_exhaustive()
    }
}

/// The value of a key. A new key is added at the end.
fn get_or_insert<K: PartialEq, V: Default>(rotation: &mut Rotation<K, V>, key: K) -> &mut V {
    let found = rotation.iter().position(|(other, _)| *other == key);
    let index = found.unwrap_or_else(|| {
        rotation.push_back((key, V::default()));
        rotation.len() - 1
    });
    &mut rotation[index].1
}
