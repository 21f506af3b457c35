//! Tests of a pool that grows from nothing to a hundred machines and back, and of its bad days.

use super::*;

const NO_MATCH: &str =
    "0/3 nodes are available: 3 node(s) didn't match Pod's node affinity/selector.";

/// The pool `batch` is an empty scale set for 100 machines.
fn empty_pool() -> Fixture {
    let mut fixture = fixture(&[("main", 3, 3), ("batch", 0, 100)]);
    let like = fixture.machines.split_off(3).remove(0);
    fixture.machines.extend((1..=100).map(|number| Machine {
        id: format!("cloud://batch{number}"),
        name: format!("batch{number}"),
        power: Power::Placeholder,
        set: Some("batch".to_owned()),
        ..like.clone()
    }));
    fixture
}

/// Like [`empty_pool`], but an earlier leader has seen one of its nodes.
fn known_pool() -> Fixture {
    let mut fixture = empty_pool();
    fixture.set_power("batch1", Power::On);
    fixture.join("batch1");
    fixture.reconcile();
    let ledger = Ledger::default().write_request(&fixture.world.cache);
    fixture.world.submit(&ledger);
    let pools = fixture.fleet.remember_pools(&fixture.options).unwrap();
    fixture.world.submit(&pools);
    fixture.set_power("batch1", Power::Placeholder);
    fixture.world.remove("nodes//batch1");
    fixture.advance_clock(60);
    fixture.fleet = Fleet::default();
    fixture.fleet.recall_pools(&fixture.world.cache);
    fixture
}

/// Adds pods that select a pool. Each takes three quarters of a machine.
fn add_pods(fixture: &mut Fixture, pool: &str, numbers: std::ops::Range<usize>) {
    for number in numbers {
        fixture.add_selecting_pod(
            &format!("p{number}"),
            "1500m",
            &json!({ "pool": pool }),
            NO_MATCH,
        );
    }
}

/// The numbers of starts and stops, and the reasons of the Events.
fn summary(actions: &[String]) -> String {
    let count = |sign| {
        actions
            .iter()
            .filter(|action| action.starts_with(sign))
            .count()
    };
    let mut words = vec![format!("+{} -{}", count('+'), count('-'))];
    words.extend(
        actions
            .iter()
            .filter(|action| !action.starts_with(['+', '-']))
            .cloned(),
    );
    words.join(" ")
}

#[test]
fn a_new_leader_orders_a_hundred_machines_at_once_and_stops_them_at_once() {
    let mut fixture = known_pool();
    add_pods(&mut fixture, "batch", 0..100);
    assert_eq!(summary(&fixture.reconcile()), "+100 -0 MachineStarting");
    for number in 0..100 {
        fixture.join(&format!("batch{}", number + 1));
        fixture.world.remove(&format!("pods/default/p{number}"));
    }
    for seconds in [600, 30] {
        assert_eq!(summary(&fixture.reconcile()), "+0 -0");
        fixture.advance_clock(seconds);
    }
    assert!(fixture.fleet.is_shrinking());
    assert_eq!(summary(&fixture.reconcile()), "+0 -100");
}

#[test]
fn pods_that_come_while_machines_join_get_their_machines_at_once() {
    let mut fixture = known_pool();
    add_pods(&mut fixture, "batch", 0..60);
    assert_eq!(summary(&fixture.reconcile()), "+60 -0 MachineStarting");
    assert_eq!(summary(&fixture.reconcile()), "+0 -0");
    add_pods(&mut fixture, "batch", 60..120);
    assert_eq!(summary(&fixture.reconcile()), "+40 -0 MachineStarting");
}

#[test]
fn the_scheduler_gets_time_to_use_a_new_machine_before_another_is_ordered() {
    let mut fixture = known_pool();
    add_pods(&mut fixture, "batch", 0..1);
    assert_eq!(fixture.reconcile(), ["+batch1", "MachineStarting"]);
    fixture.join("batch1");
    fixture.advance_clock(10);
    assert_eq!(fixture.reconcile(), [""; 0]);
    fixture.advance_clock(10);
    assert_eq!(summary(&fixture.reconcile()), "+1 -0 MachineStarting");
}

#[test]
fn a_selector_that_fits_no_known_machine_costs_one_machine_once() {
    for mut fixture in [empty_pool(), known_pool()] {
        add_pods(&mut fixture, "misspelt", 0..10);
        assert_eq!(fixture.reconcile(), ["+batch1", "MachineStarting"]);
        fixture.join("batch1");
        assert_eq!(fixture.reconcile(), [""; 0]);
        fixture.set_power("batch1", Power::Placeholder);
        fixture.world.remove("nodes//batch1");
        fixture.advance_clock(600);
        assert_eq!(fixture.reconcile(), [""; 0]);
    }
}

#[test]
fn a_refused_order_is_repeated_as_one_and_told_in_one_event() {
    let why = || "no".to_owned();
    for (answer, reason) in [
        (StartAnswer::NoCapacity(why()), "NoCapacity"),
        (StartAnswer::Failed(why()), "MachineNotStarted"),
        (StartAnswer::StartsLater(why()), "CloudStartsMachine"),
    ] {
        let mut fixture = known_pool();
        add_pods(&mut fixture, "batch", 0..20);
        assert_eq!(
            summary(&fixture.reconcile_with(&answer)),
            format!("+20 -0 {reason}")
        );
        assert_eq!(summary(&fixture.reconcile_with(&answer)), "+0 -0");
        fixture.advance_clock(75);
        assert_eq!(
            summary(&fixture.reconcile_with(&answer)),
            "+20 -0",
            "{reason}"
        );
        fixture.advance_clock(150);
        assert_eq!(summary(&fixture.reconcile()), "+20 -0 MachineStarting");
    }
}

#[test]
fn a_listing_that_keeps_failing_has_one_event_at_any_time() {
    let Fixture {
        mut fleet,
        mut world,
        ..
    } = empty_pool();
    let told: Vec<_> = (0..90)
        .filter(|minute| {
            let now = world.now + SignedDuration::from_mins(*minute);
            fleet
                .on_listing_failure("429", now, &mut world.entropy)
                .is_some()
        })
        .collect();
    assert_eq!(told, [0, 60]);
}

#[test]
fn a_spent_budget_stops_busy_machines_down_to_the_minimum() {
    let mut fixture = known_pool();
    fixture.options.pools.get_mut("batch").unwrap().min = 1;
    add_pods(&mut fixture, "batch", 1..4);
    assert_eq!(summary(&fixture.reconcile()), "+3 -0 MachineStarting");
    for number in 1..3 {
        fixture.join(&format!("batch{number}"));
        fixture
            .world
            .run_pod(&format!("p{number}"), &format!("batch{number}"));
    }
    fixture.voters.insert("batch1".to_owned());
    (fixture.options.budget, fixture.spent) = (Some(10.0), 10.0);
    assert_eq!(
        fixture.reconcile(),
        ["-batch3", "BudgetSpent"],
        "only a machine without a node stops without a notice"
    );
    fixture.advance_clock(30);
    assert_eq!(fixture.reconcile(), ["-batch2", "PoolWaits"]);
    // The cloud's list lags behind.
    fixture.set_power("batch2", Power::On);
    for _ in 0..3 {
        fixture.advance_clock(30);
        assert_eq!(fixture.reconcile(), [""; 0]);
    }
    fixture.advance_clock(30);
    assert_eq!(
        fixture.reconcile(),
        ["-batch2"],
        "a stop without effect is repeated"
    );
}

#[test]
fn machines_that_never_join_are_stopped_and_only_one_is_tried_again() {
    let mut fixture = known_pool();
    add_pods(&mut fixture, "batch", 0..100);
    fixture.reconcile();
    fixture.reconcile();
    fixture.advance_clock(899);
    assert_eq!(summary(&fixture.reconcile()), "+0 -0");
    fixture.advance_clock(1);
    assert_eq!(summary(&fixture.reconcile()), "+0 -100 MachineNotJoined");
    assert_eq!(summary(&fixture.reconcile()), "+1 -0 MachineStarting");
}

#[test]
fn a_member_without_a_leader_stops_nothing() {
    let mut fixture = fixture(&[("main", 1, 3)]);
    (fixture.options.budget, fixture.spent) = (Some(10.0), 10.0);
    fixture.world.cache = Cache::default();
    assert_eq!(fixture.reconcile(), [""; 0]);
}

#[test]
fn an_open_order_is_withdrawn_when_its_pods_are_gone() {
    let mut fixture = known_pool();
    fixture.options.pools.get_mut("batch").unwrap().min = 1;
    add_pods(&mut fixture, "batch", 0..1);
    for name in ["batch1", "batch2", "batch3"] {
        fixture.set_power(name, Power::Awaited);
    }
    assert_eq!(fixture.reconcile(), [""; 0]);
    fixture.world.remove("pods/default/p0");
    assert_eq!(fixture.reconcile(), ["-batch2", "-batch3"]);
}

#[test]
fn all_machines_that_one_scale_set_lacks_are_ordered_from_another() {
    let mut fixture = known_pool();
    add_pods(&mut fixture, "batch", 0..10);
    for machine in &mut fixture.machines[3..13] {
        (machine.power, machine.set) = (Power::Awaited, Some("sold-out".to_owned()));
    }
    assert_eq!(fixture.reconcile(), [""; 0]);
    fixture.advance_clock(60);
    assert_eq!(
        summary(&fixture.reconcile_without_capacity()),
        "+10 -0 NoCapacity"
    );
    assert_eq!(summary(&fixture.reconcile()), "+10 -0 MachineStarting");
}

#[test]
fn a_pod_for_another_pool_starts_no_machine_of_a_known_one() {
    let mut fixture = known_pool();
    fixture.options.pools.get_mut("main").unwrap().max = 4;
    fixture.reconcile();
    add_pods(&mut fixture, "main", 0..1);
    assert_eq!(fixture.reconcile(), ["PoolWaits"]);
}

#[test]
fn the_machine_of_a_voter_that_has_no_cloud_id_yet_is_not_stopped() {
    let mut fixture = fixture(&[("main", 2, 3)]);
    let local_id = json!({"status": {"nodeInfo": {"machineID": "4f2a"}}});
    fixture.world.merge("nodes//main1", local_id);
    fixture.voters.insert("main1".to_owned());
    (fixture.options.budget, fixture.spent) = (Some(10.0), 10.0);
    assert_eq!(fixture.reconcile(), ["BudgetSpent"]);
}
