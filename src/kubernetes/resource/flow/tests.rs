//! Tests how requests are matched to FlowSchemas, and how they get seats. A seat is the permission to run one request.

use serde_json::json;

use super::*;
use crate::kinds::flow_control::default_objects;
use crate::rbac::{ADMINS, AUTHENTICATED, UNAUTHENTICATED};

/// The default `[FlowSchemas, PriorityLevelConfigurations]` of a cluster.
fn default_schemas_and_levels() -> [Objects; 2] {
    ["flowschemas", "prioritylevelconfigurations"].map(|kind_plural| {
        let objects = default_objects().filter(|(plural, _)| *plural == kind_plural);
        objects
            .map(|(_, object)| (string_or_empty(&object["metadata"]["name"]), object))
            .collect()
    })
}

#[test]
fn system_requests_and_user_requests_get_different_priority_levels() {
    let [schemas, levels] = default_schemas_and_levels();
    let schemas = Schemas::new(&schemas, &levels);
    let list_pods = Access::to("list", "", "pods", "");
    let update_lease = Access::to("update", "coordination.k8s.io", "leases", "a");
    for (user, access, level) in [
        (
            User::new("a", &[ADMINS, AUTHENTICATED]),
            list_pods,
            "exempt",
        ),
        (
            User::service_account("kube-system", "a"),
            update_lease,
            "leader-election",
        ),
        (
            User::service_account("kube-system", "a"),
            list_pods,
            "workload-high",
        ),
        (
            User::service_account("shop", "a"),
            update_lease,
            "workload-low",
        ),
        (
            User::new("a", &[AUTHENTICATED]),
            list_pods,
            "global-default",
        ),
        (User::new("a", &[UNAUTHENTICATED]), list_pods, "catch-all"),
    ] {
        assert_eq!(schemas.find(&user, &access).unwrap().level, level);
    }
}

#[test]
fn a_schema_matches_only_if_subject_and_rule_match_and_its_level_exists() {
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
    let schemas = [("a", "missing-level"), ("b", "exempt"), ("c", "exempt")].map(schema);
    let schemas = Schemas::new(&schemas.into(), &default_schemas_and_levels()[1]);
    let [shop_account, other_account] =
        ["shop", "other"].map(|namespace| User::service_account(namespace, "a"));
    let get_pod = |namespace| Access::to("get", "", "pods", namespace);
    let get_path = |path| Access {
        verb: "get",
        target: Target::Path(path),
    };
    let matched_schema = schemas.find(&shop_account, &get_pod("a")).unwrap();
    assert_eq!(matched_schema.name, "b");
    assert_eq!(
        matched_schema.flow_hash(&shop_account, &get_pod("a")),
        matched_schema.flow_hash(&other_account, &get_pod("a"))
    );
    assert_ne!(
        matched_schema.flow_hash(&shop_account, &get_pod("a")),
        matched_schema.flow_hash(&shop_account, &get_pod("b"))
    );
    assert!(
        schemas
            .find(&shop_account, &get_path("/openapi/v3"))
            .is_some()
    );
    assert!(schemas.find(&other_account, &get_pod("a")).is_none());
    let get_log = Access::to("get", "", "pods/log", "a");
    for access in [get_pod(""), get_pod("c"), get_log, get_path("/metrics")] {
        assert!(schemas.find(&shop_account, &access).is_none(), "{access:?}");
    }
}

/// Creates two levels. The level `small` has one seat, and takes its other settings from `small_settings`. The level
/// `large` has 199 seats, and lends `lendable_percent` percent of them.
fn two_levels(mut small_settings: Value, lendable_percent: u64) -> Seats<u64> {
    small_settings["nominalConcurrencyShares"] = json!(1);
    let large = json!({"nominalConcurrencyShares": 199, "lendablePercent": lendable_percent});
    let level = |limited| json!({"spec": {"type": "Limited", "limited": limited}});
    let levels = [
        ("small".into(), level(small_settings)),
        ("large".into(), level(large)),
    ];
    let mut seats = Seats::default();
    seats.configure(&levels.into());
    seats
}

fn queuing_settings() -> Value {
    json!({"limitResponse": {"queuing": {"queues": 8, "handSize": 2, "queueLengthLimit": 3}}})
}

/// Sends requests of flow 0 until a request is refused. Each request uses its index as its wake handle: the value that
/// `Seats` returns when the waiting request gets a seat.
fn acquire_until_refused(seats: &mut Seats<u64>, level: &str) -> Vec<Ticket> {
    (0..1_000)
        .map_while(|index| seats.acquire(level, 0, || index).ok()?)
        .collect()
}

#[test]
fn a_new_flow_does_not_wait_for_the_full_queues_of_another_flow() {
    let mut seats = two_levels(queuing_settings(), 0);
    let busy_tickets = acquire_until_refused(&mut seats, "small");
    assert_eq!(
        busy_tickets.len(),
        1 + 2 * 3,
        "one seat, and two queues of three requests"
    );
    assert_eq!(
        seats.acquire("small", 0, || 0).err(),
        Some(Refusal::QueueFull)
    );
    let (quiet_flow, quiet_handle) = (5, 99);
    let quiet_ticket = seats
        .acquire("small", quiet_flow, || quiet_handle)
        .unwrap()
        .unwrap();
    for (finished_ticket, woken_handle) in [
        (busy_tickets[0], 1),
        (busy_tickets[1], 2),
        (busy_tickets[2], quiet_handle),
        (quiet_ticket, 3),
    ] {
        assert_eq!(seats.release("small", finished_ticket), [woken_handle]);
    }
}

#[test]
fn leaving_a_queue_frees_no_seat_and_deleting_a_level_wakes_all_its_requests() {
    let mut seats = two_levels(queuing_settings(), 0);
    let tickets = acquire_until_refused(&mut seats, "small");
    // Request 0 has the seat, and requests 1 to 6 wait. Request 6 leaves its queue.
    assert!(seats.release("small", tickets[6]).is_empty());
    assert_eq!(seats.configure(&Objects::new()), [1, 2, 3, 4, 5]);
    for ticket in &tickets[..6] {
        assert!(seats.release("small", *ticket).is_empty());
    }
}

#[test]
fn a_level_borrows_only_offered_seats_and_the_lender_can_still_use_all_its_seats() {
    for (small_settings, lendable_percent, expected_seats) in [
        (json!({}), 0, 1),
        (json!({}), 10, 21),
        (json!({"borrowingLimitPercent": 300}), 10, 4),
    ] {
        let mut seats = two_levels(small_settings, lendable_percent);
        let tickets = acquire_until_refused(&mut seats, "small");
        assert_eq!(tickets.len(), expected_seats);
        assert_eq!(acquire_until_refused(&mut seats, "large").len(), 199);
        for ticket in tickets {
            seats.release("small", ticket);
        }
        assert_eq!(acquire_until_refused(&mut seats, "small").len(), 1);
    }
}
