//! Decides which last words stay in the state, by their age and their size. This file does no I/O.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use kagero_resource::cache::last_words::{LAST_WORDS_PREFIX, WordsKey};
use kagero_store::{RECORD_BYTES, View};

/// A failure of the night can still be examined on the next day.
pub(super) const AGE_MAX: SignedDuration = SignedDuration::from_hours(24);
/// An end that lies further in the future is not believed, because its words would stay too long.
const CLOCK_ERROR_MAX: SignedDuration = SignedDuration::from_hours(1);
/// All words together: those of about 350 runs with full tails. Each member holds them, and each snapshot.
const ALL_BYTES_MAX: u64 = 4 << 20;
/// They also take at most the state's quota divided by this.
const QUOTA_DIVISOR: u64 = 64;
/// While the state takes more of its quota, no words are added: the rest is for users' objects.
const STATE_PERCENT_MAX: u64 = 80;
/// Each run counts as at least this much, which bounds their number, and that of the pods that stay for them, at 2,048.
const RUN_BYTES_MIN: u64 = 2 << 10;

/// Whether words may be kept at `now` of a run that ended at `ended_at`.
pub(super) fn is_recent(ended_at: Timestamp, now: Timestamp) -> bool {
    (-CLOCK_ERROR_MAX..AGE_MAX).contains(&now.duration_since(ended_at))
}

/// Each key of last words, with how long it may still stay. One that this release cannot read may not.
pub(super) fn times_left(
    view: &View,
    now: Timestamp,
) -> impl Iterator<Item = (&str, SignedDuration)> {
    view.range(LAST_WORDS_PREFIX).map(move |(key, _)| {
        let words = WordsKey::parse(key).filter(|words| is_recent(words.ended_at, now));
        let left = words.map(|words| AGE_MAX - now.duration_since(words.ended_at));
        (key, left.unwrap_or_default())
    })
}

/// The keys that must go so that `key` can have a value of `value_bytes`: the oldest of the namespaces that use most. So a
/// namespace keeps all its words while it needs no more than an equal part. `None` if `key` itself has no place.
///
/// `quota_bytes` is 0 if the state has no quota.
pub(super) fn make_room<'a>(
    view: &'a View,
    (key, value_bytes): (&'a str, usize),
    quota_bytes: u64,
) -> Option<Vec<&'a str>> {
    let quota_bytes = if quota_bytes == 0 {
        u64::MAX
    } else {
        quota_bytes
    };
    if view.memory_bytes() > quota_bytes / 100 * STATE_PERCENT_MAX {
        return None;
    }
    let stored = view
        .range(LAST_WORDS_PREFIX)
        .filter(|(other, _)| *other != key);
    let stored = stored.map(|(key, record)| (key, record.value.len()));
    let (mut total_bytes, mut namespaces) = (0, BTreeMap::<_, (u64, BTreeSet<_>)>::new());
    for (key, value_bytes) in stored.chain([(key, value_bytes)]) {
        let Some(words) = WordsKey::parse(key) else {
            continue;
        };
        let bytes = (RECORD_BYTES + (key.len() + value_bytes) as u64).max(RUN_BYTES_MIN);
        let (namespace_bytes, runs) = namespaces.entry(words.namespace).or_default();
        runs.insert((words.ended_at, key, bytes));
        *namespace_bytes += bytes;
        total_bytes += bytes;
    }
    let mut leaving = Vec::new();
    while total_bytes > ALL_BYTES_MAX.min(quota_bytes / QUOTA_DIVISOR) {
        let shares = namespaces.values_mut();
        let (namespace_bytes, runs) =
            shares.max_by_key(|(bytes, runs)| (*bytes, Reverse(runs.first().copied())))?;
        let (_, oldest, bytes) = runs.pop_first().filter(|(_, oldest, _)| *oldest != key)?;
        leaving.push(oldest);
        *namespace_bytes -= bytes;
        total_bytes -= bytes;
    }
    Some(leaving)
}
