//! Tests which FlowSchema matches a request, and which requests get a seat.

use serde_json::json;

use super::*;
use crate::resource::kinds::flow_control::default_objects;
use crate::resource::rbac::{ADMINS, AUTHENTICATED, UNAUTHENTICATED};

fn standard_objects() -> [Objects; 2] {
    ["flowschemas", "prioritylevelconfigurations"].map(|kind_plural| {
        let objects = default_objects().filter(|(plural, _)| *plural == kind_plural);
        objects
            .map(|(_, object)| (text(&object["metadata"]["name"]), object))
            .collect()
    })
}

#[test]
fn system_requests_get_other_priority_levels_than_user_requests() {
    let [schemas, levels] = standard_objects();
    let schemas = Schemas::new(&schemas, &levels);
    let pods = Access::to("list", "", "pods", "");
    let lease = Access::to("update", "coordination.k8s.io", "leases", "a");
    for (user, access, level) in [
        (User::new("a", &[ADMINS, AUTHENTICATED]), pods, "exempt"),
        (
            User::service_account("kube-system", "a"),
            lease,
            "leader-election",
        ),
        (
            User::service_account("kube-system", "a"),
            pods,
            "workload-high",
        ),
        (User::service_account("shop", "a"), lease, "workload-low"),
        (User::new("a", &[AUTHENTICATED]), pods, "global-default"),
        (User::new("a", &[UNAUTHENTICATED]), pods, "catch-all"),
    ] {
        assert_eq!(schemas.find(&user, &access).unwrap().level, level);
    }
}

#[test]
fn a_schema_matches_only_with_its_subject_its_rule_and_an_existing_level() {
    let rule = json!({
        "subjects": [{"serviceAccount": {"namespace": "shop", "name": "*"}}],
        "resourceRules": [{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"], "namespaces": ["a", "b"]}],
        "nonResourceRules": [{"verbs": ["get"], "nonResourceURLs": ["/openapi/*"]}],
    });
    let schema = |(name, level): (&str, &str)| {
        let spec = json!({"matchingPrecedence": 5, "priorityLevelConfiguration": {"name": level}, "rules": [rule],
            "distinguisherMethod": {"type": "ByNamespace"}});
        (name.to_owned(), json!({"spec": spec}))
    };
    let schemas = [("a", "none"), ("b", "exempt"), ("c", "exempt")].map(schema);
    let schemas = Schemas::new(&schemas.into(), &standard_objects()[1]);
    let [shop_account, other] =
        ["shop", "other"].map(|namespace| User::service_account(namespace, "a"));
    let pod = |namespace| Access::to("get", "", "pods", namespace);
    let path = |path| Access {
        verb: "get",
        target: Target::Path(path),
    };
    let found = schemas.find(&shop_account, &pod("a")).unwrap();
    assert_eq!(found.name, "b");
    assert_eq!(
        found.flow(&shop_account, &pod("a")),
        found.flow(&other, &pod("a"))
    );
    assert_ne!(
        found.flow(&shop_account, &pod("a")),
        found.flow(&shop_account, &pod("b"))
    );
    assert!(schemas.find(&shop_account, &path("/openapi/v3")).is_some());
    assert!(schemas.find(&other, &pod("a")).is_none());
    let log = Access::to("get", "", "pods/log", "a");
    for access in [pod(""), pod("c"), log, path("/metrics")] {
        assert!(schemas.find(&shop_account, &access).is_none(), "{access:?}");
    }
}

/// Creates two levels. `small` has one seat and the given settings. `large` has 199 seats, and lends `lendable_percent`.
fn seats(mut small: Value, lendable_percent: u64) -> Seats<u64> {
    small["nominalConcurrencyShares"] = json!(1);
    let large = json!({"nominalConcurrencyShares": 199, "lendablePercent": lendable_percent});
    let level = |limited| json!({"spec": {"type": "Limited", "limited": limited}});
    let levels = [
        ("small".into(), level(small)),
        ("large".into(), level(large)),
    ];
    let mut seats = Seats::default();
    seats.configure(&levels.into());
    seats
}

fn queuing_settings() -> Value {
    json!({"limitResponse": {"queuing": {"queues": 8, "handSize": 2, "queueLengthLimit": 3}}})
}

/// Sends requests of one flow until a request is refused. The wake handle of each request is its index.
fn flood(seats: &mut Seats<u64>, level: &str) -> Vec<Ticket> {
    (0..1_000)
        .map_while(|index| seats.acquire(level, 0, || index).ok()?)
        .collect()
}

#[test]
fn a_new_flow_does_not_wait_for_the_full_queues_of_another_flow() {
    let mut seats = seats(queuing_settings(), 0);
    let busy = flood(&mut seats, "small");
    assert_eq!(busy.len(), 1 + 2 * 3);
    assert_eq!(
        seats.acquire("small", 0, || 0).err(),
        Some(Refusal::QueueFull)
    );
    let quiet = seats.acquire("small", 5, || 99).unwrap().unwrap();
    for (finished, next) in [(busy[0], 1), (busy[1], 2), (busy[2], 99), (quiet, 3)] {
        assert_eq!(seats.release("small", finished), [next]);
    }
}

#[test]
fn leaving_a_queue_frees_no_seat_and_deleting_a_level_wakes_all_its_requests() {
    let mut seats = seats(queuing_settings(), 0);
    let tickets = flood(&mut seats, "small");
    assert!(seats.release("small", tickets[6]).is_empty());
    assert_eq!(seats.configure(&Objects::new()), [1, 2, 3, 4, 5]);
    for ticket in &tickets[..6] {
        assert!(seats.release("small", *ticket).is_empty());
    }
}

#[test]
fn a_level_borrows_only_what_is_offered_and_never_takes_seats_away() {
    for (small, percent, expected) in [
        (json!({}), 0, 1),
        (json!({}), 10, 21),
        (json!({"borrowingLimitPercent": 300}), 10, 4),
    ] {
        let mut seats = seats(small, percent);
        let tickets = flood(&mut seats, "small");
        assert_eq!(tickets.len(), expected);
        assert_eq!(flood(&mut seats, "large").len(), 199);
        for ticket in tickets {
            seats.release("small", ticket);
        }
        assert_eq!(flood(&mut seats, "small").len(), 1);
    }
}
