//! [`JobQueue`]: decides which computation a worker thread runs next.
//!
//! Each job has a kind ([`JobKind`]), an owner (the address or user of a client), an operation and a namespace. The
//! kinds take turns, within one kind the owners, within one owner the operations, and within one operation the
//! namespaces. So a short job does not wait for many long ones, and a client's job does not wait for all jobs of another
//! client.
//!
//! Within one kind and speed, an owner has at most two turns: one for all custom resources together, and one for all
//! other work. They are separate because a client can define hundreds of custom resources, each with its own operations.
//!
//! Jobs of one kind can differ a hundredfold in their time. So each [`Speed`] of a kind has its own turn, and that turn
//! lasts for a time ([`TURN_TIME`]), not for one job.

use std::any::TypeId;
use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use super::quick_jobs::Speed;
use super::{Job, LONG_BYTES_MIN};

/// All jobs of at least this many bytes count as equally long.
pub(super) const LONGEST_BYTES_MIN: usize = 2 << 20;
/// After this time, the turn of a kind and speed ends. It is enough for a burst of small writes, and too short for a
/// client to notice. A job that has begun is not interrupted.
pub(super) const TURN_TIME: Duration = Duration::from_millis(10);

/// Jobs that run the same code on inputs of a similar size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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

    /// The type of the closure, if the caller has reported less than 256 KiB. Slow jobs report at least [`LONG_BYTES_MIN`].
    pub(super) fn call_site_if_small(self) -> Option<TypeId> {
        (self.size_class <= LONG_BYTES_MIN.ilog(8)).then_some(self.closure_type)
    }
}

/// A round-robin queue of keys with their values. The key at the front has the next turn.
type Rotation<K, V> = VecDeque<(K, V)>;

/// The waiting jobs of one entry in [`Owners`], by the hashes of their operation and namespace.
type Operations = Rotation<Option<u64>, Rotation<u64, VecDeque<Job>>>;

/// The waiting jobs of one kind and speed, by owner and by whether they are about a custom resource.
type Owners = Rotation<(String, bool), Operations>;

/// The waiting jobs. Invariant: no inner queue is empty.
#[derive(Default)]
pub(super) struct JobQueue {
    /// The jobs by kind and expected speed, owner, operation and namespace.
    kinds: Rotation<(JobKind, Speed), Owners>,
    /// When the turn of the first entry of `kinds` began; `None` if no job was taken in it yet.
    turn_began: Option<Duration>,
}

impl JobQueue {
    pub(super) fn push(
        &mut self,
        kind: (JobKind, Speed),
        (owner, is_custom_resource): (String, bool),
        (operation, namespace): (Option<u64>, u64),
        job: Job,
    ) {
        let owners = get_or_insert(&mut self.kinds, kind);
        let operations = get_or_insert(owners, (owner, is_custom_resource));
        get_or_insert(get_or_insert(operations, operation), namespace).push_back(job);
    }

    /// Takes the next job. `now` is a reading of the monotonic clock.
    pub(super) fn pop(&mut self, now: Duration) -> Option<Job> {
        let is_over = |began: &mut Duration| now >= *began + TURN_TIME;
        if self.turn_began.take_if(is_over).is_some() {
            self.kinds.rotate_left(1);
        }
        let (_, owners) = self.kinds.front_mut()?;
        let job = take_turn(owners, |operations| {
            take_turn(operations, |namespaces| {
                take_turn(namespaces, VecDeque::pop_front)
            })
        });
        if owners.is_empty() {
            self.kinds.pop_front();
            self.turn_began = None;
        } else {
            self.turn_began.get_or_insert(now);
        }
        job
    }
}

/// Takes a job from the queue that has the next turn. That queue then goes to the end, unless it is empty.
fn take_turn<K, T>(
    rotation: &mut Rotation<K, VecDeque<T>>,
    pop: impl FnOnce(&mut VecDeque<T>) -> Option<Job>,
) -> Option<Job> {
    let (key, mut queue) = rotation.pop_front()?;
    let job = pop(&mut queue);
    if !queue.is_empty() {
        rotation.push_back((key, queue));
    }
    job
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

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    /// Regression test: with one job for each turn, a client's small writes waited for seconds behind slower ones.
    #[test]
    fn a_turn_ends_after_a_time() {
        let (mut queue, (done, order)) = (JobQueue::default(), channel());
        let kind = JobKind::new(TypeId::of::<()>(), 0);
        for (name, millis, count) in [('s', 30, 3), ('m', 5, 5), ('q', 2, 7)] {
            let time = Duration::from_millis(millis);
            for _ in 0..count {
                let done = done.clone();
                let job = Box::new(move || done.send((name, time)).unwrap());
                queue.push((kind, Speed::of(time)), Default::default(), (None, 0), job);
            }
        }
        let (mut now, mut names) = (Duration::ZERO, String::new());
        while let Some(job) = queue.pop(now) {
            job();
            let (name, time) = order.recv().unwrap();
            names.push(name);
            now += time;
        }
        assert_eq!(names, "smmqqqqqsmmqqsm");
    }
}
