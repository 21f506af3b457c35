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
use super::repeats::Repeats;

pub(super) const PAUSE_MAX: Duration = Duration::from_secs(6 * 3_600);
/// The pauses after failed orders. Let's Encrypt allows five failures an hour for a host.
const AFTER_FAILURES: Backoff = Backoff::new(Duration::from_secs(120), PAUSE_MAX);
/// How long cert-manager has to claim a missing Secret. Helm creates a chart's Ingress before its Certificate.
const CLAIM_TIME: Duration = Duration::from_secs(10);

/// Other names are another order, so a corrected host does not wait.
type Hosts = Arc<BTreeSet<String>>;

/// The orders that have failed in this process. A new leader tries them at once: its settings may be corrected, and an
/// authority forgets failures within an hour.
#[derive(Clone, Default)]
pub(super) struct Brake {
    /// Kept while the names are due.
    failed: BTreeMap<Hosts, Pause>,
    missing_since: BTreeMap<ObjectKey, Instant>,
}

#[derive(Clone)]
struct Pause {
    /// The failures in a row.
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
        repeats: &Repeats<'_>,
        has_cert_manager: bool,
        now: Instant,
    ) -> (Option<DueCertificate>, BTreeSet<Held>) {
        let names: BTreeSet<_> = due.iter().map(|due| &due.hosts).collect();
        self.failed.retain(|hosts, _| names.contains(&**hosts));
        let earlier = std::mem::take(&mut self.missing_since);
        let (mut next, mut held) = (None, BTreeSet::new());
        for due in due {
            let mut start = now;
            if has_cert_manager && due.replaces.is_none() {
                let since = earlier.get(&due.secret).copied().unwrap_or(now);
                self.missing_since.insert(due.secret.clone(), since);
                start = since + CLAIM_TIME;
            }
            let mut hold = |effect, cause| {
                let ingress = due.ingress.clone();
                held.insert(Held {
                    ingress,
                    effect,
                    cause,
                });
            };
            if let Some(pause) = self.failed.get(&due.hosts) {
                start = start.max(pause.until);
                hold(IngressEffect::OrderFailed, pause.cause.clone());
            }
            if let Some(cause) = repeats.cause_to_wait(&due.hosts) {
                hold(IngressEffect::OrderBraked, cause.into());
            } else if start <= now && next.is_none() {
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

    pub(super) fn note_success(&mut self, hosts: &BTreeSet<String>) {
        self.failed.remove(hosts);
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use kagero_replica::testing::store;
    use kagero_store::Store;

    use super::super::ACCOUNT_SECRET;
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

    fn no_repeats() -> Repeats<'static> {
        Repeats::read(&Store::new().view(), "real", Timestamp::UNIX_EPOCH)
    }

    /// Whether a new leader orders for `host` at this minute. If so, the order succeeds.
    fn is_ordered(
        store: &mut Store,
        server: &str,
        host: &str,
        minute: u32,
        renewal: Duration,
    ) -> bool {
        let now = Timestamp::UNIX_EPOCH + MINUTE * minute;
        let repeats = Repeats::read(&store.view(), server, now);
        // Another Secret does not release the brake.
        let due = vec![missing(&minute.to_string(), host)];
        let (next, held) = Brake::default().admit(due, &repeats, false, Instant::now());
        let effect = held.first().map(|it| it.effect);
        assert_eq!(effect, next.is_none().then_some(IngressEffect::OrderBraked));
        let Some(due) = next else { return false };
        let mut account = repeats.with_certificate(&due.hosts, now + renewal);
        account["metadata"] = serde_json::json!({});
        let key = format!("secrets/kube-system/{ACCOUNT_SECRET}");
        store::write(store, &key, Some(&account.to_string()));
        true
    }

    /// The minutes of an hour in which an order succeeds, if its result is gone `lasts` minutes later.
    fn orders(lasts: usize, renewal: Duration) -> Vec<u32> {
        let mut store = Store::new();
        let is_ordered = |minute: &u32| is_ordered(&mut store, "real", "a", *minute, renewal);
        (0..60).step_by(lasts).filter(is_ordered).collect()
    }

    #[test]
    fn repeated_orders_are_braked_under_any_leader_and_renewals_are_not() {
        assert_eq!(orders(1, MINUTE * 10_000), [0, 1, 2, 17, 47]);
        assert_eq!(orders(10, MINUTE * 10), [0, 10, 20, 30, 40, 50]);
    }

    #[test]
    fn repeats_hold_only_their_names_at_their_server_however_many_others_are_ordered() {
        let mut store = Store::new();
        let mut is_ordered = |server, host: &str, minute| {
            is_ordered(&mut store, server, host, minute, MINUTE * 10_000)
        };
        // A leader's clock may be behind that of the last.
        for minute in [102, 101, 100] {
            assert!(is_ordered("staging", "a", minute));
        }
        assert!(is_ordered("real", "a", 101));
        for other in 0..300 {
            assert!(is_ordered("staging", &other.to_string(), 101));
        }
        assert!(!is_ordered("staging", "a", 102));
        assert!(is_ordered("staging", "a", 0), "the clock was far ahead");
        let view = store.view();
        assert!(
            view.range("secrets/")
                .all(|(_, it)| it.value.len() < 64 << 10)
        );
    }

    #[test]
    fn a_failure_holds_only_its_own_names() {
        let (mut brake, now) = (Brake::default(), Instant::now());
        let due = || vec![missing("a", "a"), missing("b", "b")];
        assert_eq!(
            brake.note_failure(missing("a", "a").hosts, "no", now),
            2 * MINUTE
        );
        let (next, held) = brake.admit(due(), &no_repeats(), false, now);
        assert_eq!(next, Some(missing("b", "b")));
        assert_eq!(&*held.first().unwrap().cause, "the order has failed: no");
        assert_eq!(
            brake.admit(due(), &no_repeats(), false, now + 2 * MINUTE).0,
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
            let (next, held) =
                brake.admit(vec![missing("a", "a")], &no_repeats(), true, now + later);
            assert_eq!((next.is_some(), held.len()), (is_ordered, 0));
        }
    }
}
