//! Deletes v1 Events after an hour, or earlier if there are too many.
//!
//! [`EventTtl`] reads changes directly from the store, and not from the cache of decoded objects. It needs only one
//! timestamp of each Event, whereas the cache would keep thousands of whole Events. `EventTtl` is not a
//! [`Controller`](super::Controller), because it has no keys to reconcile.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kagero_resource::cache::events::is_alarm;
use kagero_resource::cache::split_key;
use kagero_resource::{Deletion, ObjectKey, Request, ResourceName, Verb, Writer};
use kagero_store as store;
use serde::Deserialize;

/// How long an Event is kept after its last write (kube-apiserver's `--event-ttl` default).
const EVENT_AGE_MAX: Duration = Duration::from_secs(3_600);
/// The maximum number of Events. They take about 10 MB of memory on every node that stores the cluster's state.
const EVENTS_MAX: usize = 10_000;
/// How far in the future an Event's time may be. The clocks of nodes differ by less than this, so a time further in the
/// future must be wrong.
const CLOCK_SKEW_MAX: SignedDuration = SignedDuration::from_secs(60);
/// The maximum number of Events deleted in one sweep (one call of [`EventTtl::sweep`]). If more must be deleted, the
/// next sweep follows at once.
const SWEEP_EVENTS_MAX: usize = 1_000;
const EVENT_KEY_PREFIX: &str = "events/";
const WRITER: Writer = Writer {
    user: "system:kagero:event-ttl",
};

/// Tracks when each Event was last seen, which is the time of its last write.
///
/// Invariant: `by_age` and `last_seen` hold the same pairs.
#[derive(Debug, Default)]
pub struct EventTtl {
    by_age: BTreeSet<(Timestamp, ObjectKey)>,
    last_seen: BTreeMap<ObjectKey, Timestamp>,
    /// Those that a flood pushes out last.
    alarms: BTreeSet<ObjectKey>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct EventTimes {
    last_timestamp: Option<Timestamp>,
    event_time: Option<Timestamp>,
    series: Option<SeriesTimes>,
    metadata: MetadataTimes,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SeriesTimes {
    last_observed_time: Option<Timestamp>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct MetadataTimes {
    creation_timestamp: Option<Timestamp>,
    deletion_timestamp: Option<Timestamp>,
}

impl EventTtl {
    /// Records changes of the store, which must be in commit order. A `store::Event` is such a change, and not a v1
    /// Event. Changes of objects that are not v1 Events are ignored.
    pub fn observe(&mut self, changes: &[store::Event], now: Timestamp) {
        for change in changes
            .iter()
            .filter(|c| c.key.starts_with(EVENT_KEY_PREFIX))
        {
            self.track(change, now);
        }
    }

    /// Whether there are so many Events that a sweep should start at once. The threshold is somewhat above
    /// `EVENTS_MAX`, so that a cluster at the limit does not sweep after every new Event.
    pub fn is_overfull(&self) -> bool {
        self.by_age.len() >= EVENTS_MAX + SWEEP_EVENTS_MAX / 2
    }

    /// Returns requests that delete the Events that are too old or exceed the limit, oldest first. Later calls return
    /// the same requests until the Events are gone.
    pub fn sweep(&self, now: Timestamp) -> Vec<Request> {
        let excess = self.by_age.len().saturating_sub(EVENTS_MAX);
        let expired = self.by_age.iter().take_while(|it| is_expired(it.0, now));
        let expired_count = expired.clone().count();
        let young = self.by_age.iter().skip(expired_count);
        let plain = young.clone().filter(|it| !self.alarms.contains(&it.1));
        let alarms = young.filter(|it| self.alarms.contains(&it.1));
        let surplus = plain
            .chain(alarms)
            .take(excess.saturating_sub(expired_count));
        let deletes = expired.chain(surplus).map(|(_, key)| {
            let verb = Verb::Delete(Deletion::default());
            let events = ResourceName::new("", "v1", "events");
            WRITER.request(events, &key.namespace, Some(&key.name), verb)
        });
        deletes.take(SWEEP_EVENTS_MAX).collect()
    }

    fn track(&mut self, change: &store::Event, now: Timestamp) {
        let Some((_, key)) = split_key(&change.key) else {
            return;
        };
        if let Some(old_seen_at) = self.last_seen.remove(&key) {
            self.by_age.remove(&(old_seen_at, key.clone()));
            self.alarms.remove(&key);
        }
        let Some(record) = &change.current else {
            return;
        };
        let times = serde_json::from_slice::<EventTimes>(&record.value).ok();
        // An Event that is already being deleted waits for a finalizer. Deleting it again would only delay the deletion
        // of other Events.
        let is_terminating = |times: &EventTimes| times.metadata.deletion_timestamp.is_some();
        if times.as_ref().is_some_and(is_terminating) {
            return;
        }
        let updated_at = change.previous.is_some().then_some(now);
        // An Event that cannot be parsed is of no use, so it counts as very old.
        let seen_at = times.and_then(|times| updated_at.or_else(|| last_seen(&times, now)));
        let seen_at = seen_at.unwrap_or(Timestamp::UNIX_EPOCH);
        self.by_age.insert((seen_at, key.clone()));
        self.alarms.extend(is_alarm(record).then(|| key.clone()));
        self.last_seen.insert(key, seen_at);
    }
}

fn is_expired(seen_at: Timestamp, now: Timestamp) -> bool {
    now.duration_since(seen_at).unsigned_abs() > EVENT_AGE_MAX && now > seen_at
}

/// When an Event was last written, as far as the Event itself tells: a new leader has not seen its updates. A client may
/// write any time, so a reported time counts only if it is after the creation, and not far in the future.
fn last_seen(times: &EventTimes, now: Timestamp) -> Option<Timestamp> {
    let in_series = times.series.as_ref().and_then(|s| s.last_observed_time);
    let reported = in_series.or(times.last_timestamp).or(times.event_time);
    let reported = reported.filter(|time| time.duration_since(now) <= CLOCK_SKEW_MAX);
    let seen_at = reported.max(times.metadata.creation_timestamp)?;
    Some(seen_at.min(now))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use serde_json::json;

    use super::*;

    fn event(name: &str, seen_at: Option<&str>) -> store::Event {
        let value = json!({"metadata": {"name": name}, "lastTimestamp": seen_at});
        store::Event {
            revision: 1,
            key: format!("events/default/{name}").into(),
            previous: None,
            current: Some(store::Record {
                create_revision: 1,
                mod_revision: 1,
                version: 1,
                value: Bytes::from(value.to_string()),
            }),
        }
    }

    #[test]
    fn event_held_by_a_finalizer_is_not_deleted_again() {
        let mut ttl = EventTtl::default();
        let mut held = event("held", Some("2020-01-01T00:00:00Z"));
        let value = json!({"metadata": {"name": "held", "deletionTimestamp": NEXT_DAY}});
        let record = held.current.as_mut().unwrap();
        record.value = Bytes::from(value.to_string());
        observe(&mut ttl, &[event("old", None), held], NEXT_DAY);
        assert_eq!(names_to_delete(&ttl, NEXT_DAY), ["old"]);
    }

    #[test]
    fn a_flood_does_not_push_out_a_nodes_alarm() {
        let mut alarm = event("alarm", None);
        let value =
            json!({"metadata": {}, "type": "Warning", "lastTimestamp": "2026-01-01T23:30:00Z"});
        alarm.current.as_mut().unwrap().value = Bytes::from(value.to_string());
        let flood = (0..EVENTS_MAX).map(|index| event(&format!("e{index}"), Some(NEXT_DAY)));
        let mut ttl = EventTtl::default();
        observe(
            &mut ttl,
            &flood.chain([alarm]).collect::<Vec<_>>(),
            NEXT_DAY,
        );
        assert_eq!(names_to_delete(&ttl, NEXT_DAY), ["e0"]);
        assert_eq!(names_to_delete(&ttl, "2026-01-02T00:31:00Z"), ["alarm"]);
    }

    const NEXT_DAY: &str = "2026-01-02T00:00:00Z";

    fn observe(ttl: &mut EventTtl, changes: &[store::Event], now: &str) {
        ttl.observe(changes, now.parse().unwrap());
    }

    fn names_to_delete(ttl: &EventTtl, now: &str) -> Vec<String> {
        let requests = ttl.sweep(now.parse().unwrap());
        requests.into_iter().map(|r| r.name.unwrap()).collect()
    }

    #[test]
    fn events_expire_an_hour_after_they_were_last_seen() {
        let mut ttl = EventTtl::default();
        let (a, b) = ("2026-01-01T00:00:00Z", "2026-01-01T00:30:00Z");
        observe(
            &mut ttl,
            &[event("a", Some(a)), event("b", Some(b))],
            NEXT_DAY,
        );
        assert!(names_to_delete(&ttl, "2026-01-01T01:00:00Z").is_empty());
        assert_eq!(names_to_delete(&ttl, "2026-01-01T01:00:01Z"), ["a"]);
        let repeated = event("a", Some("2026-01-01T01:00:00Z"));
        observe(&mut ttl, &[repeated], NEXT_DAY);
        assert!(names_to_delete(&ttl, "2026-01-01T01:00:01Z").is_empty());
        let deletion = store::Event {
            current: None,
            ..event("b", None)
        };
        observe(&mut ttl, &[deletion], NEXT_DAY);
        assert!(names_to_delete(&ttl, "2026-01-01T01:59:00Z").is_empty());
    }

    #[test]
    fn an_event_is_kept_for_an_hour_after_its_last_write_whatever_time_it_names() {
        let mut ttl = EventTtl::default();
        let mut change = event("a", None);
        let value = json!({"metadata": {"creationTimestamp": NEXT_DAY}, "lastTimestamp": "2020-01-01T00:00:00Z"});
        change.current.as_mut().unwrap().value = Bytes::from(value.to_string());
        observe(&mut ttl, std::slice::from_ref(&change), NEXT_DAY);
        assert!(names_to_delete(&ttl, "2026-01-02T01:00:00Z").is_empty());
        change.previous = change.current.clone();
        observe(&mut ttl, &[change], "2026-01-02T00:30:00Z");
        assert!(names_to_delete(&ttl, "2026-01-02T01:30:00Z").is_empty());
        assert_eq!(names_to_delete(&ttl, "2026-01-02T01:30:01Z"), ["a"]);
    }

    #[test]
    fn excess_events_are_deleted_oldest_first_in_bounded_sweeps() {
        let mut ttl = EventTtl::default();
        let time_at = |n: usize| format!("2026-01-01T00:{:02}:{:02}Z", n / 60 % 60, n % 60);
        for n in 0..EVENTS_MAX + 2 {
            let event = event(&format!("e{n:05}"), Some(&time_at(n / 10)));
            observe(&mut ttl, &[event], NEXT_DAY);
        }
        assert_eq!(
            names_to_delete(&ttl, "2026-01-01T00:00:00Z"),
            ["e00000", "e00001"]
        );
        assert!(!ttl.is_overfull());
        for n in 0..SWEEP_EVENTS_MAX {
            observe(&mut ttl, &[event(&format!("f{n:05}"), None)], NEXT_DAY);
        }
        assert!(ttl.is_overfull());
        assert_eq!(
            names_to_delete(&ttl, "2026-01-02T00:00:00Z").len(),
            SWEEP_EVENTS_MAX
        );
    }

    #[test]
    fn events_dated_in_the_far_future_expire_by_their_creation_time() {
        let mut ttl = EventTtl::default();
        let created = "2026-01-01T00:00:00Z";
        for n in 0..=EVENTS_MAX {
            let mut future = event(&format!("f{n:05}"), None);
            let value = json!({
                "metadata": {"creationTimestamp": created}, "lastTimestamp": "9999-01-01T00:00:00Z",
            });
            future.current.as_mut().unwrap().value = Bytes::from(value.to_string());
            observe(&mut ttl, &[future], created);
        }
        let now = "2026-01-01T00:00:10Z";
        observe(&mut ttl, &[event("real", Some(now))], now);
        assert_eq!(names_to_delete(&ttl, now), ["f00000", "f00001"]);
        assert_eq!(
            names_to_delete(&ttl, "2026-01-01T01:00:05Z").len(),
            SWEEP_EVENTS_MAX
        );
    }
}
