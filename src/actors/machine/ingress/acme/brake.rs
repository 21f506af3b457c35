//! [`Brake`] decides when a due certificate may be ordered. An authority limits both the failures and the certificates
//! for a set of names. This file does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kagero_backoff::Backoff;
use kagero_records::vitals::IngressEffect;
use kagero_resource::ObjectKey;
use tokio::time::Instant;

use super::due::DueCertificate;

const PAUSE_MAX: Duration = Duration::from_secs(6 * 3_600);
/// The pauses after failed orders. Let's Encrypt allows five failures an hour for a host.
const AFTER_FAILURES: Backoff = Backoff::new(Duration::from_secs(120), PAUSE_MAX);
/// So many certificates for the same names need no pause. Let's Encrypt issues five a week.
const REPEATS_FREE: u32 = 3;
const AFTER_REPEATS: Backoff = Backoff::new(Duration::from_secs(15 * 60), PAUSE_MAX);
/// An order that comes this long after the last certificate, or at its time of renewal, is no repeat.
const REPEAT_TIME_MAX: Duration = Duration::from_secs(24 * 3_600);
/// How long cert-manager has to claim a missing Secret. Helm creates a chart's Ingress before its Certificate.
const CLAIM_TIME: Duration = Duration::from_secs(10);

/// Other names are another order, so a corrected host does not wait.
type Hosts = Arc<BTreeSet<String>>;

/// What this process remembers of its orders.
#[derive(Clone, Default)]
pub(super) struct Brake {
    /// Kept while the names are due.
    failed: BTreeMap<Hosts, Pause>,
    /// Each with the time at which it is forgotten.
    issued: BTreeMap<Hosts, (Pause, Instant)>,
    missing_since: BTreeMap<ObjectKey, Instant>,
}

#[derive(Clone)]
struct Pause {
    /// The orders in a row that have ended in this way.
    count: u32,
    until: Instant,
    cause: Arc<str>,
}

/// Why an Ingress does not get a certificate that is due.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::ingress) struct Held {
    pub ingress: ObjectKey,
    pub effect: IngressEffect,
    pub cause: Arc<str>,
}

impl Brake {
    /// Takes all that is due. Returns the first that may be ordered, and those that have failed or must wait.
    pub(super) fn admit(
        &mut self,
        due: Vec<DueCertificate>,
        has_cert_manager: bool,
        now: Instant,
    ) -> (Option<DueCertificate>, BTreeSet<Held>) {
        let names: BTreeSet<_> = due.iter().map(|due| &due.hosts).collect();
        self.failed.retain(|hosts, _| names.contains(&**hosts));
        self.issued.retain(|_, (_, forgotten)| now < *forgotten);
        let earlier = std::mem::take(&mut self.missing_since);
        let (mut next, mut held) = (None, BTreeSet::new());
        for due in due {
            let mut start = now;
            if has_cert_manager && due.replaces.is_none() {
                let since = earlier.get(&due.secret).copied().unwrap_or(now);
                self.missing_since.insert(due.secret.clone(), since);
                start = since + CLAIM_TIME;
            }
            let repeats = self.issued.get(&due.hosts).map(|(pause, _)| pause);
            for (effect, pause) in [
                (IngressEffect::OrderFailed, self.failed.get(&due.hosts)),
                (
                    IngressEffect::OrderBraked,
                    repeats.filter(|it| now < it.until),
                ),
            ] {
                let Some(pause) = pause else { continue };
                start = start.max(pause.until);
                held.insert(Held {
                    ingress: due.ingress.clone(),
                    effect,
                    cause: pause.cause.clone(),
                });
            }
            if start <= now && next.is_none() {
                next = Some(due);
            }
        }
        (next, held)
    }

    /// Returns the pause before the next attempt.
    pub(super) fn note_failure(
        &mut self,
        hosts: BTreeSet<String>,
        error: &str,
        now: Instant,
    ) -> Duration {
        let earlier = self.failed.get(&hosts).map_or(0, |pause| pause.count);
        let delay = AFTER_FAILURES.delay(earlier);
        let pause = Pause {
            count: earlier + 1,
            until: now + delay,
            cause: format!("the order has failed: {error}").into(),
        };
        self.failed.insert(Arc::new(hosts), pause);
        delay
    }

    /// The new certificate is to be renewed after `renewal`.
    pub(super) fn note_success(
        &mut self,
        hosts: BTreeSet<String>,
        renewal: Duration,
        now: Instant,
    ) {
        self.failed.remove(&hosts);
        let count = self.issued.get(&hosts).map_or(0, |(pause, _)| pause.count) + 1;
        let excess = count.checked_sub(REPEATS_FREE);
        let delay = excess.map_or(Duration::ZERO, |excess| AFTER_REPEATS.delay(excess));
        let cause = format!(
            "its names have got {count} certificates in a row, none at its time of renewal. To spare the \
             authority's limits, the next order comes {} min after the last",
            delay.as_secs() / 60
        );
        let pause = Pause {
            count,
            until: now + delay,
            cause: cause.into(),
        };
        let forgotten = now + renewal.min(REPEAT_TIME_MAX);
        self.issued.insert(Arc::new(hosts), (pause, forgotten));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn missing(secret: &str, host: &str) -> DueCertificate {
        DueCertificate {
            secret: ObjectKey::new("default", secret),
            hosts: [host.to_owned()].into(),
            ingress: ObjectKey::new("default", "web"),
            replaces: None,
        }
    }

    /// The minutes of an hour in which an order succeeds, if its result is gone `lasts` minutes later.
    fn orders(lasts: usize, renewal: Duration) -> Vec<u32> {
        let (mut brake, start) = (Brake::default(), Instant::now());
        let is_ordered = |minute: &u32| {
            let now = start + MINUTE * *minute;
            // Neither another Secret nor a time in which nothing is due releases the brake.
            brake.admit(Vec::new(), false, now);
            let (next, held) = brake.admit(vec![missing(&minute.to_string(), "a")], false, now);
            let effect = held.first().map(|it| it.effect);
            assert_eq!(effect, next.is_none().then_some(IngressEffect::OrderBraked));
            next.map(|due| brake.note_success(due.hosts, renewal, now))
                .is_some()
        };
        (0..60).step_by(lasts).filter(is_ordered).collect()
    }

    #[test]
    fn repeated_orders_are_braked_and_renewals_are_not() {
        assert_eq!(orders(1, MINUTE * 10_000), [0, 1, 2, 17, 47]);
        assert_eq!(orders(10, MINUTE * 10), [0, 10, 20, 30, 40, 50]);
    }

    #[test]
    fn a_failure_holds_only_its_own_names() {
        let (mut brake, now) = (Brake::default(), Instant::now());
        let due = || vec![missing("a", "a"), missing("b", "b")];
        assert_eq!(
            brake.note_failure(missing("a", "a").hosts, "no", now),
            2 * MINUTE
        );
        let (next, held) = brake.admit(due(), false, now);
        assert_eq!(next, Some(missing("b", "b")));
        assert_eq!(&*held.first().unwrap().cause, "the order has failed: no");
        assert_eq!(
            brake.admit(due(), false, now + 2 * MINUTE).0,
            Some(missing("a", "a"))
        );
    }

    #[test]
    fn cert_manager_has_time_to_claim_a_missing_secret() {
        let (mut brake, now) = (Brake::default(), Instant::now());
        for (later, is_ordered) in [
            (Duration::ZERO, false),
            (CLAIM_TIME / 2, false),
            (CLAIM_TIME, true),
        ] {
            let (next, held) = brake.admit(vec![missing("a", "a")], true, now + later);
            assert_eq!((next.is_some(), held.len()), (is_ordered, 0));
        }
    }
}
