//! A work queue of keys without duplicates, with delays and an exponential back-off for each key.
//!
//! The queue reads no clock: the caller passes its monotonic time as `now`. A key is "busy" from `take` until `done`.
//! The queue does not return a busy key a second time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use kagero_backoff::Backoff;
use rand::{Rng, RngCore};

/// The first back-off after a failure. It is short, because a write conflict is usually gone after the cache's next
/// update.
const BACKOFF_FIRST: Duration = Duration::from_millis(10);
/// The longest back-off. After a user has fixed a problem, the next retry comes within this time.
const BACKOFF_MAX: Duration = Duration::from_secs(60);
const BACKOFF: Backoff = Backoff::new(BACKOFF_FIRST, BACKOFF_MAX);

/// Keys waiting for work.
///
/// Invariants: a key is in `ready` at most once. `ready_set` holds the same keys as `ready`, for fast lookups.
/// `due_by_key` and `due_by_time` hold the same pairs. A busy key is never in `ready`. So the queue's size is bounded
/// by the number of distinct keys.
#[derive(Debug)]
pub struct WorkQueue<K> {
    /// The keys that can be taken now, oldest first.
    ready: VecDeque<K>,
    ready_set: BTreeSet<K>,
    /// The keys that enter `ready` one by one.
    background: BTreeSet<K>,
    is_backgrounds_turn: bool,
    /// The delayed keys, each with the time at which it becomes ready.
    due_by_key: BTreeMap<K, Duration>,
    due_by_time: BTreeSet<(Duration, K)>,
    /// The busy keys. The value is `true` if the key must be queued again after `done`.
    busy: BTreeMap<K, bool>,
    failure_counts: BTreeMap<K, u32>,
}

impl<K: Ord + Clone> Default for WorkQueue<K> {
    fn default() -> Self {
        Self {
            ready: VecDeque::new(),
            ready_set: BTreeSet::new(),
            background: BTreeSet::new(),
            is_backgrounds_turn: false,
            due_by_key: BTreeMap::new(),
            due_by_time: BTreeSet::new(),
            busy: BTreeMap::new(),
            failure_counts: BTreeMap::new(),
        }
    }
}

impl<K: Ord + Clone> WorkQueue<K> {
    /// Queues a key. A busy key is queued only after [`done`](Self::done).
    pub fn add(&mut self, key: K) {
        if let Some(must_requeue) = self.busy.get_mut(&key) {
            *must_requeue = true;
        } else if self.ready_set.insert(key.clone()) {
            self.ready.push_back(key);
        }
    }

    /// Queues a key that later keys may overtake. One such key joins the others at least at every second `take`.
    pub fn add_in_background(&mut self, key: K) {
        self.background.insert(key);
    }

    /// Queues a key at the time `at`. If the key is already due at an earlier time, the earlier time stays.
    pub fn add_at(&mut self, key: K, at: Duration) {
        if let Some(&scheduled_at) = self.due_by_key.get(&key) {
            if scheduled_at <= at {
                return;
            }
            self.due_by_time.remove(&(scheduled_at, key.clone()));
        }
        self.due_by_key.insert(key.clone(), at);
        self.due_by_time.insert((at, key));
    }

    /// Queues a key after its back-off, which grows with each failure since [`succeeded`](Self::succeeded).
    /// Half of the back-off is jitter, so that keys that failed together are not retried together.
    pub fn add_failed(&mut self, key: K, now: Duration, entropy: &mut dyn RngCore) {
        let failure_count = self.failure_counts.entry(key.clone()).or_default();
        let backoff = BACKOFF.delay(*failure_count);
        *failure_count = failure_count.saturating_add(1);
        let delay = backoff / 2 + backoff.mul_f64(entropy.random_range(0.0..0.5));
        self.add_at(key, now + delay);
    }

    /// Queues every failed key for which `may_succeed` is true, without waiting for the key's back-off.
    pub fn retry_failed_now(&mut self, may_succeed: impl Fn(&K) -> bool) {
        let failed = self.failure_counts.keys().filter(|key| may_succeed(key));
        let failed: Vec<K> = failed.cloned().collect();
        for key in failed {
            self.add(key);
        }
    }

    /// Records that the work on a key succeeded, which resets the key's back-off.
    pub fn succeeded(&mut self, key: &K) {
        self.failure_counts.remove(key);
    }

    /// Returns the next key to work on, and marks it as busy. The caller must call [`done`](Self::done) afterwards.
    pub fn take(&mut self, now: Duration) -> Option<K> {
        self.queue_due_keys(now);
        while (self.is_backgrounds_turn || self.ready.is_empty())
            && let Some(key) = self.background.pop_first()
        {
            self.add(key);
            if !self.ready.is_empty() {
                break;
            }
        }
        let key = self.ready.pop_front()?;
        self.is_backgrounds_turn = !self.is_backgrounds_turn;
        self.background.remove(&key);
        assert!(
            self.ready_set.remove(&key),
            "a ready key should be in `ready_set`"
        );
        let before = self.busy.insert(key.clone(), false);
        assert!(before.is_none(), "a ready key should not be busy");
        Some(key)
    }

    /// Marks a key as no longer busy.
    pub fn done(&mut self, key: &K) {
        if self.busy.remove(key) == Some(true) {
            self.add(key.clone());
        }
    }

    /// When the next key is due. `None` means never. A time at or before `now` means at once.
    pub fn next_due(&self, now: Duration) -> Option<Duration> {
        if !self.ready.is_empty() || !self.background.is_empty() {
            return Some(now);
        }
        self.due_by_time.first().map(|(at, _)| *at)
    }

    /// The number of keys that are ready, delayed or busy.
    pub fn len(&self) -> usize {
        self.ready.len() + self.background.len() + self.due_by_time.len() + self.busy.len()
    }

    /// Whether there is nothing to do, now or later.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Moves the keys whose delay has passed to `ready`.
    fn queue_due_keys(&mut self, now: Duration) {
        while self.due_by_time.first().is_some_and(|(at, _)| *at <= now)
            && let Some((_, key)) = self.due_by_time.pop_first()
        {
            self.due_by_key.remove(&key);
            self.add(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    const fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    #[test]
    fn keys_are_deduplicated_and_come_in_order() {
        let mut queue = WorkQueue::default();
        queue.add("b");
        queue.add("a");
        queue.add("b");
        assert_eq!(queue.take(ms(0)), Some("b"));
        assert_eq!(queue.take(ms(0)), Some("a"));
        assert_eq!(queue.take(ms(0)), None);
    }

    #[test]
    fn a_busy_key_is_returned_again_only_after_done() {
        let mut queue = WorkQueue::default();
        queue.add("a");
        assert_eq!(queue.take(ms(0)), Some("a"));
        queue.add("a");
        queue.add("a");
        assert_eq!(queue.take(ms(0)), None);
        queue.done(&"a");
        assert_eq!(queue.take(ms(0)), Some("a"));
        queue.done(&"a");
        assert!(queue.is_empty());
    }

    #[test]
    fn a_key_with_several_delays_is_due_at_the_earliest_time() {
        let mut queue = WorkQueue::default();
        queue.add_at("a", ms(50));
        queue.add_at("a", ms(20));
        queue.add_at("a", ms(90));
        assert_eq!(queue.next_due(ms(0)), Some(ms(20)));
        assert_eq!(queue.take(ms(19)), None);
        assert_eq!(queue.take(ms(20)), Some("a"));
        queue.done(&"a");
        assert_eq!(queue.next_due(ms(20)), None);
    }

    #[test]
    fn only_the_selected_failed_keys_skip_their_back_off() {
        let mut queue = WorkQueue::default();
        for key in ["a", "b"] {
            queue.add_failed(key, ms(0), &mut StdRng::seed_from_u64(1));
        }
        queue.add_at("c", ms(5));
        queue.retry_failed_now(|key| *key != "b");
        assert_eq!((queue.take(ms(0)), queue.take(ms(0))), (Some("a"), None));
    }

    #[test]
    fn back_off_grows_to_its_maximum_and_a_success_resets_it() {
        let mut entropy = StdRng::seed_from_u64(1);
        let mut queue = WorkQueue::default();
        let mut delays = Vec::new();
        for _ in 0..20 {
            queue.add_failed("a", ms(0), &mut entropy);
            let due = queue.next_due(ms(0)).unwrap();
            delays.push(due);
            assert_eq!(queue.take(due), Some("a"));
            queue.done(&"a");
        }
        assert!(delays[0] >= ms(5) && delays[0] <= ms(10), "{delays:?}");
        assert!(delays[5] >= ms(160) && delays[5] <= ms(320), "{delays:?}");
        assert!(delays[19] >= BACKOFF_MAX / 2 && delays[19] <= BACKOFF_MAX);
        queue.succeeded(&"a");
        queue.add_failed("a", ms(0), &mut entropy);
        assert!(queue.next_due(ms(0)).unwrap() <= BACKOFF_FIRST);
    }

    #[test]
    fn a_busy_key_and_the_background_both_advance() {
        let mut queue = WorkQueue::<u32>::default();
        for key in 1..1_000 {
            queue.add_in_background(key);
        }
        let mut taken = Vec::new();
        for _ in 0..10 {
            queue.add(5_000);
            let key = queue.take(Duration::ZERO).unwrap();
            queue.done(&key);
            taken.push(key);
        }
        assert_eq!(taken[0], 5_000);
        assert!(taken.contains(&3), "{taken:?}");
    }
}
