//! Drops v1 Events if a source (a component such as the scheduler) writes too many, as Kubernetes' event recorder does.
//!
//! There are two limits. A source may write 25 Events about one object, and then one Event every five minutes
//! (client-go, `record.EventSourceObjectSpamFilter`). It may write 50 Events per second about all objects together
//! (`--kube-api-qps` of kube-scheduler and kube-controller-manager).
//!
//! Without these limits, a Deployment of a million pods would cause two Events per pod. No user would read those
//! Events, but every replica of the store would keep them. Unlike Kubernetes, this filter does not merge similar Events
//! into one Event with a count.

use std::collections::BTreeMap;
use std::time::Duration;

use kagero_resource::{Request, Verb};
use serde_json::Value;

/// How many Events a source may write about one object before the rate limit applies (client-go, `defaultSpamBurst`).
const OBJECT_BURST: f64 = 25.0;
/// The rate limit for one object after the burst, in Events per second (client-go, `defaultSpamQPS`).
const OBJECT_PER_SECOND: f64 = 1.0 / 300.0;
/// The burst for all objects together. It is large, so that no Event is dropped when many pods are created at once.
const GLOBAL_BURST: f64 = 2_000.0;
/// The rate limit for all objects together. Kubernetes' scheduler has the same limit.
const GLOBAL_PER_SECOND: f64 = 50.0;
/// The maximum number of per-object token buckets in each of [`EventFilter`]'s two maps. If an object's bucket is
/// dropped, the object gets a full burst again.
const BUCKETS_MAX: usize = 2_048;

/// A token bucket: how many Events may still pass.
#[derive(Clone, Copy, Debug)]
struct Bucket {
    tokens: f64,
    refilled_at: Duration,
}

impl Bucket {
    /// Refills the bucket, and takes one token. Returns false if no token is left.
    fn try_take(&mut self, burst: f64, per_second: f64, now: Duration) -> bool {
        let refill = now.saturating_sub(self.refilled_at).as_secs_f64() * per_second;
        self.tokens = (self.tokens + refill).min(burst);
        self.refilled_at = now;
        let allowed = self.tokens >= 1.0;
        if allowed {
            self.tokens -= 1.0;
        }
        allowed
    }
}

/// Limits the Events that one task on the leader writes. Each `now` argument is a reading of that task's monotonic
/// clock.
#[derive(Debug)]
pub struct EventFilter {
    /// The bucket for all objects together.
    global: Bucket,
    /// The recently used buckets, by source and object.
    recent: BTreeMap<String, Bucket>,
    /// The previous content of `recent`. Whenever `recent` is full, its buckets move here and replace the older ones.
    older: BTreeMap<String, Bucket>,
}

impl Default for EventFilter {
    fn default() -> Self {
        Self {
            global: Bucket {
                tokens: GLOBAL_BURST,
                refilled_at: Duration::ZERO,
            },
            recent: BTreeMap::new(),
            older: BTreeMap::new(),
        }
    }
}

impl EventFilter {
    /// Takes requests that create Events, and returns only the requests that are within the limits.
    pub fn retain_allowed(&mut self, mut events: Vec<Request>, now: Duration) -> Vec<Request> {
        events.retain(|event| self.allows(event, now));
        events
    }

    fn allows(&mut self, event: &Request, now: Duration) -> bool {
        let Verb::Create(event) = &event.verb else {
            return true;
        };
        let key = bucket_key(event);
        if self.recent.len() >= BUCKETS_MAX {
            self.older = std::mem::take(&mut self.recent);
        }
        let older_bucket = self.older.remove(&key);
        let bucket = self.recent.entry(key).or_insert_with(|| {
            older_bucket.unwrap_or(Bucket {
                tokens: OBJECT_BURST,
                refilled_at: now,
            })
        });
        bucket.try_take(OBJECT_BURST, OBJECT_PER_SECOND, now)
            && self.global.try_take(GLOBAL_BURST, GLOBAL_PER_SECOND, now)
    }
}

/// The key of an Event's bucket, made from the Event's source and the object that the Event is about.
fn bucket_key(event: &Value) -> String {
    let object = &event["involvedObject"];
    let parts = [
        &event["source"]["component"],
        &object["kind"],
        &object["namespace"],
        &object["name"],
        &object["uid"],
    ];
    parts
        .map(|part| part.as_str().unwrap_or_default())
        .join("/")
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;
    use crate::{EventSource, Level, event};

    const fn seconds(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    /// Builds `count` Events about the pod `name`.
    fn events(component: &'static str, name: &str, count: usize) -> Vec<Request> {
        let mut entropy = StdRng::seed_from_u64(1);
        let meta = ObjectMeta {
            name: Some(name.to_owned()),
            ..ObjectMeta::default()
        };
        let source = EventSource {
            component,
            api_version: "v1",
            kind: "Pod",
            meta: &meta,
        };
        let now = "2026-01-01T00:00:00Z".parse().unwrap();
        let mut new_event = |_| event(source, Level::Normal, "Test", "text", now, &mut entropy);
        (0..count).map(&mut new_event).collect()
    }

    #[test]
    fn a_source_may_write_25_events_about_an_object_and_then_one_every_five_minutes() {
        let mut filter = EventFilter::default();
        let mut count_allowed = |source, name, count, now| {
            let events = events(source, name, count);
            filter.retain_allowed(events, seconds(now)).len()
        };
        assert_eq!(count_allowed("a", "web", 20, 0), 20);
        assert_eq!(count_allowed("a", "web", 500, 1), 5);
        assert_eq!(
            count_allowed("b", "web", 30, 1),
            25,
            "each source should have its own limit"
        );
        assert_eq!(
            count_allowed("a", "db", 30, 1),
            25,
            "each object should have its own limit"
        );
        assert_eq!(count_allowed("a", "web", 500, 302), 1);
    }

    #[test]
    fn all_objects_together_get_fifty_events_per_second_after_a_burst() {
        let mut filter = EventFilter::default();
        let mut count_allowed = |now| {
            let objects = (0..10_000).map(|n| format!("p{n}"));
            let all = objects.flat_map(|name| events("a", &name, 1)).collect();
            filter.retain_allowed(all, seconds(now)).len()
        };
        assert_eq!(count_allowed(0), 2_000);
        assert_eq!(count_allowed(10), 500);
        assert!(filter.recent.len() + filter.older.len() <= 2 * BUCKETS_MAX);
    }
}
