//! Tests of [`Fleet`]: restarts, back-off, budgets, pools of machines that grow and shrink, and the ledger of costs.

mod batch;

use std::collections::BTreeMap;

use kagero_resource::Verb;
use kagero_resource::cache::nodes::{INCARNATION, TERMINATION_NOTICE};
use kagero_store::{Operation, Store};
use serde_json::{Value, json};

use super::*;
use crate::world::World;

/// A cluster, its cloud, and the leader that watches both.
struct Fixture {
    world: World,
    machines: Vec<Machine>,
    fleet: Fleet,
    options: MachineOptions,
    voters: BTreeSet<String>,
    spent: f64,
}

/// Builds two pools: `main` has three running machines, and `batch` has four stopped machines. The fleet manages only
/// the pools that are listed in `pools`, each as `(name, min, max)`.
fn fixture(pools: &[(&str, usize, usize)]) -> Fixture {
    let machine = |pool: &str, number: usize, power| Machine {
        id: format!("cloud://{pool}{number}"),
        name: format!("{pool}{number}"),
        pool: pool.to_owned(),
        size: "small".to_owned(),
        power,
        set: None,
    };
    let main = (1..=3).map(|number| machine("main", number, Power::On));
    let batch = (1..=4).map(|number| machine("batch", number, Power::Off));
    let sizes = pools
        .iter()
        .map(|&(name, min, max)| (name.to_owned(), PoolSize { min, max }));
    let mut fixture = Fixture {
        world: World::new(),
        machines: main.chain(batch).collect(),
        fleet: Fleet::default(),
        options: MachineOptions {
            pools: sizes.collect(),
            prices: BTreeMap::from([("small".to_owned(), 2.0)]),
            budget: None,
            idle_timeout: Duration::from_secs(600),
        },
        voters: BTreeSet::new(),
        spent: 0.0,
    };
    fixture.world.create(
        "namespaces",
        json!({"metadata": {"name": LEDGER_NAMESPACE}}),
    );
    for name in ["main1", "main2", "main3"] {
        fixture.join(name);
    }
    fixture
}

impl Fixture {
    /// Creates the machine's Node, which is ready and has two CPUs.
    fn join(&mut self, name: &str) {
        let annotations = json!({ INCARNATION: "0a" });
        let labels = json!({"pool": name.trim_end_matches(char::is_numeric), "kubernetes.io/hostname": name});
        let node = json!({"metadata": {"name": name, "labels": labels, "annotations": annotations}, "spec": {}});
        self.world.create("nodes", node);
        self.set_ready(name, true);
    }

    fn set_ready(&mut self, name: &str, ready: bool) {
        let status = if ready { "True" } else { "Unknown" };
        let since = self.world.now.to_string();
        let condition = json!({"type": "Ready", "status": status, "lastTransitionTime": since});
        let amounts = json!({"cpu": "2", "memory": "4Gi", "pods": "110"});
        let info = json!({"machineID": format!("cloud://{name}"), "bootID": "b", "architecture": "", "containerRuntimeVersion": "",
            "kernelVersion": "", "kubeProxyVersion": "", "kubeletVersion": "", "operatingSystem": "", "osImage": "", "systemUUID": ""});
        let status = json!({"conditions": [condition], "allocatable": amounts, "nodeInfo": info});
        self.world
            .merge(&format!("nodes//{name}"), json!({ "status": status }));
    }

    /// Creates a pod that the scheduler could not place.
    fn add_pending_pod(&mut self, name: &str, cpu: &str, scheduler_message: &str) {
        self.add_selecting_pod(name, cpu, &json!({}), scheduler_message);
    }

    fn add_selecting_pod(
        &mut self,
        name: &str,
        cpu: &str,
        selector: &Value,
        scheduler_message: &str,
    ) {
        let requests = json!({"requests": {"cpu": cpu}});
        let container = json!({"name": "c", "image": "i", "resources": requests});
        let pod = json!({"metadata": {"name": name, "namespace": "default"}, "spec": {"containers": [container], "nodeSelector": selector}});
        self.world.create("pods", pod);
        let condition = json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": scheduler_message});
        let status = json!({ "status": { "conditions": [condition] } });
        self.world.merge(&format!("pods/default/{name}"), status);
    }

    fn set_power(&mut self, name: &str, power: Power) {
        let mut machines = self.machines.iter_mut();
        let machine = machines.find(|machine| machine.name == name);
        machine.unwrap().power = power;
    }

    /// Runs one reconciliation in which the cloud starts every ordered machine at once. Returns `+name` for each
    /// machine to start, `-name` for each machine to stop, and the reason of each Event.
    fn reconcile(&mut self) -> Vec<String> {
        self.reconcile_with(&StartAnswer::Yes)
    }

    /// Like [`Self::reconcile`], but the cloud refuses every start for lack of capacity.
    fn reconcile_without_capacity(&mut self) -> Vec<String> {
        self.reconcile_with(&StartAnswer::NoCapacity("sold out".to_owned()))
    }

    fn reconcile_with(&mut self, answer: &StartAnswer) -> Vec<String> {
        let (machines, voters) = (self.machines.clone(), self.voters.clone());
        let mut pending = PendingPods::default();
        for (key, pod) in self.world.pods() {
            pending.update(&key, Some(&*pod));
        }
        let cache = self.world.cache.clone();
        let snapshot = FleetSnapshot {
            cache: &cache,
            machines: &machines,
            pending: &pending,
            voters: &voters,
            now: self.world.now,
        };
        let entropy = &mut self.world.entropy;
        let orders = self
            .fleet
            .reconcile(&self.options, snapshot, self.spent, entropy);
        let mut writes = orders.writes;
        let mut actions = Vec::new();
        let mut answers = Vec::new();
        for order in orders.machines {
            match order {
                Order::Start(machine) => {
                    answers.push((machine.clone(), answer.clone()));
                    actions.push(format!("+{}", machine.name));
                    if *answer == StartAnswer::Yes && machine.power != Power::Awaited {
                        self.set_power(&machine.name, Power::On);
                    }
                }
                Order::Stop(machine) => {
                    actions.push(format!("-{}", machine.name));
                    self.set_power(&machine.name, Power::Off);
                }
            }
        }
        writes.extend(
            self.fleet
                .on_start_answers(&answers, snapshot, &mut self.world.entropy),
        );
        for write in writes {
            if let Verb::Create(event) = &write.verb {
                actions.extend(event["reason"].as_str().map(str::to_owned));
            }
            self.world.submit(&write);
        }
        actions
    }

    fn advance_clock(&mut self, seconds: u64) {
        self.world.advance_clock(Duration::from_secs(seconds));
    }
}

#[test]
fn an_evicted_machine_is_restarted_with_growing_back_off() {
    let mut fixture = fixture(&[("main", 3, 3)]);
    assert_eq!(
        fixture.reconcile(),
        [""; 0],
        "nothing should happen while all machines run"
    );
    fixture.set_power("main2", Power::Stopping);
    fixture.set_ready("main2", false);
    assert_eq!(
        fixture.reconcile_without_capacity(),
        [""; 0],
        "main2 is still stopping"
    );
    fixture.set_power("main2", Power::Off);
    let mut delays = Vec::new();
    let mut since = fixture.world.now;
    for _ in 0..480 {
        if fixture
            .reconcile_without_capacity()
            .contains(&"+main2".to_owned())
        {
            let now = fixture.world.now;
            delays.push(now.duration_since(since).as_secs());
            since = now;
        }
        fixture.advance_clock(30);
    }
    // The first start is immediate. Then the back-off grows from 60 s to 600 s, plus jitter and the 30 s step.
    assert!(delays[0] == 0 && delays[1] <= 90, "{delays:?}");
    assert!(
        delays.windows(2).all(|pair| pair[0] <= pair[1] * 2),
        "{delays:?}"
    );
    assert!(
        delays.len() < 36 && delays.iter().all(|delay| *delay <= 780),
        "{delays:?}"
    );
    fixture.advance_clock(4_500);
    assert_eq!(fixture.reconcile(), ["+main2", "MachineStarting"]);
    assert_eq!(fixture.reconcile(), [""; 0]);
}

#[test]
fn a_machine_that_was_cordoned_by_hand_stays_off() {
    let mut fixture = fixture(&[("main", 3, 3)]);
    fixture
        .world
        .patch("nodes//main1", json!({"spec": {"unschedulable": true}}));
    fixture.set_power("main1", Power::Off);
    assert_eq!(fixture.reconcile(), ["PoolWaits"]);
    assert_eq!(
        fixture.reconcile(),
        [""; 0],
        "the Event should not be repeated"
    );
    let controller_cordon = json!({"metadata": {"annotations": {CORDONED_FOR_NOTICE: "true"}}});
    fixture.world.patch("nodes//main1", controller_cordon);
    assert_eq!(fixture.reconcile(), ["+main1", "MachineStarting"]);
}

#[test]
fn nothing_is_started_beyond_the_budget() {
    let mut fixture = fixture(&[("main", 3, 3)]);
    fixture.options.budget = Some(5_000.0);
    fixture.spent = 5_000.0;
    fixture.set_power("main1", Power::Off);
    assert_eq!(fixture.reconcile(), ["PoolWaits"]);
    fixture.spent = 0.0;
    assert_eq!(fixture.reconcile(), ["+main1", "MachineStarting"]);
}

#[test]
fn pending_pods_start_machines_and_idle_machines_are_stopped() {
    let mut fixture = fixture(&[("batch", 0, 4)]);
    let scheduler_message = "0/3 nodes are available: 3 Insufficient cpu.";
    let affinity_message = "0/3 nodes are available: 1 node(s) didn't match pod affinity rules, 2 node(s) didn't match Pod's node affinity/selector.";
    fixture.add_pending_pod("unmatched", "1", affinity_message);
    assert_eq!(
        fixture.reconcile(),
        [""; 0],
        "a machine would not help this pod"
    );
    for pod in ["a", "b", "c", "d", "e"] {
        fixture.add_pending_pod(pod, "1", scheduler_message);
    }
    // No machine of this pool has joined yet, so the machines' capacity is unknown, and only one is started.
    assert_eq!(fixture.reconcile(), ["+batch1", "MachineStarting"]);
    assert_eq!(fixture.reconcile(), [""; 0], "batch1 has not joined yet");
    fixture.join("batch1");
    assert_eq!(
        fixture.reconcile(),
        ["+batch2", "+batch3", "MachineStarting"]
    );
    fixture.set_power("batch4", Power::On);
    for name in ["batch2", "batch3", "batch4"] {
        fixture.join(name);
    }
    for (pod, node) in [("a", 1), ("b", 1), ("c", 2), ("d", 2), ("e", 3)] {
        fixture.world.run_pod(pod, &format!("batch{node}"));
    }
    assert_eq!(fixture.reconcile(), [""; 0]);
    fixture.advance_clock(599);
    assert_eq!(fixture.reconcile(), [""; 0]);
    fixture.advance_clock(1);
    assert_eq!(
        fixture.reconcile(),
        [""; 0],
        "batch4 should get a termination notice before it is stopped"
    );
    let has_notice = |fixture: &Fixture, name: &str| {
        let node = fixture.world.get(&format!("nodes//{name}")).unwrap();
        node["metadata"]["annotations"][TERMINATION_NOTICE] != Value::Null
    };
    assert!(has_notice(&fixture, "batch4") && !has_notice(&fixture, "batch3"));
    fixture.advance_clock(30);
    fixture.voters.insert("batch4".to_owned());
    assert_eq!(
        fixture.reconcile(),
        [""; 0],
        "batch4 should keep running while it is a Raft voter"
    );
    fixture.voters.clear();
    assert_eq!(fixture.reconcile(), ["-batch4"]);
    for pod in ["a", "b", "c", "d", "e"] {
        fixture.world.remove(&format!("pods/default/{pod}"));
    }
    assert_eq!(fixture.reconcile(), [""; 0]);
    fixture.advance_clock(600);
    fixture.reconcile();
    fixture.advance_clock(30);
    assert_eq!(fixture.reconcile(), ["-batch1", "-batch2", "-batch3"]);
}

#[test]
fn a_started_machine_counts_as_running_before_the_cloud_shows_it() {
    let mut fixture = fixture(&[("batch", 1, 1)]);
    assert_eq!(fixture.reconcile(), ["+batch1", "MachineStarting"]);
    fixture.set_power("batch1", Power::Off);
    fixture.advance_clock(30);
    assert_eq!(
        fixture.reconcile(),
        [""; 0],
        "no second machine should be started"
    );
    fixture.advance_clock(120);
    assert_eq!(fixture.reconcile().len(), 2, "the start should be retried");
}

/// A fixture in which the pool `batch` is an empty scale set (a group in which the cloud creates machines on demand).
/// One pod waits for a machine.
fn scale_set_fixture() -> Fixture {
    let mut fixture = fixture(&[("main", 3, 3), ("batch", 0, 4)]);
    for name in ["batch1", "batch2", "batch3", "batch4"] {
        fixture.set_power(name, Power::Placeholder);
    }
    let batch = fixture
        .machines
        .iter_mut()
        .filter(|item| item.pool == "batch");
    batch.for_each(|machine| machine.set = Some("batch".to_owned()));
    assert_eq!(fixture.reconcile(), [""; 0]);
    fixture.add_pending_pod("a", "1", "0/3 nodes are available: 3 Insufficient cpu.");
    fixture
}

#[test]
fn a_scale_set_grows_only_as_far_as_pods_need_even_while_the_cloud_has_no_capacity() {
    let mut fixture = scale_set_fixture();
    assert_eq!(fixture.reconcile(), ["+batch1", "MachineStarting"]);
    // The scale set has accepted the order, but creates no machine for an hour.
    fixture.set_power("batch1", Power::Awaited);
    assert_eq!(
        fixture.reconcile(),
        [""; 0],
        "the scale set is still creating the machine"
    );
    let mut actions = Vec::new();
    for _ in 0..120 {
        fixture.advance_clock(30);
        let new_actions = fixture.reconcile_without_capacity();
        assert!(
            !new_actions.contains(&"+batch2".to_owned()),
            "batch2 should not be started: {new_actions:?}"
        );
        actions.extend(new_actions);
    }
    let count = |action| actions.iter().filter(|item| *item == action).count();
    assert_eq!(count("NoCapacity"), 1, "{actions:?}");
    assert!(
        (7..=11).contains(&count("+batch1")),
        "the back-off should grow: {actions:?}"
    );
    // The cloud has capacity again, but no Event is written before the machine exists.
    fixture.advance_clock(4_500);
    assert_eq!(fixture.reconcile(), ["+batch1"]);
    // The machine is finally created, with a new id.
    fixture.machines.retain(|machine| machine.name != "batch1");
    fixture.set_power("batch2", Power::On);
    assert_eq!(fixture.reconcile(), [""; 0], "batch2 has not joined yet");
    fixture.advance_clock(310); // longer than `JOIN_TIMEOUT`
    assert_eq!(
        fixture.reconcile().len(),
        2,
        "another machine should start, because batch2 never joined"
    );
}

#[test]
fn a_scale_set_without_capacity_is_not_asked_for_additional_machines() {
    let mut fixture = scale_set_fixture();
    // When Azure fails to create a machine, it still lists the machine, as stopped.
    fixture.set_power("batch1", Power::Off);
    assert_eq!(
        fixture.reconcile_without_capacity(),
        ["+batch1", "NoCapacity"]
    );
    for _ in 0..120 {
        fixture.advance_clock(30);
        let actions = fixture.reconcile_without_capacity();
        let starts_another = actions
            .iter()
            .any(|item| item.starts_with("+batch") && item != "+batch1");
        assert!(!starts_another, "{actions:?}");
    }
}

#[test]
fn a_machine_is_not_stopped_if_two_nodes_report_its_id() {
    let mut fixture = fixture(&[("main", 0, 3)]);
    fixture.join("liar");
    let false_machine_id = json!({"status": {"nodeInfo": {"machineID": "cloud://main1"}}});
    fixture.world.merge("nodes//liar", false_machine_id);
    fixture.reconcile();
    fixture.advance_clock(600);
    fixture.reconcile();
    fixture.advance_clock(30);
    assert_eq!(fixture.reconcile(), ["-main2", "-main3"]);
}

#[test]
fn no_machine_is_started_for_a_pod_that_fits_on_no_machine() {
    let mut fixture = fixture(&[("batch", 0, 4)]);
    fixture.join("batch1");
    fixture.add_pending_pod("huge", "64", "0/3 nodes are available: 3 Insufficient cpu.");
    assert_eq!(fixture.reconcile(), [""; 0]);
}

#[test]
fn the_node_of_a_deleted_machine_is_deleted() {
    let mut fixture = fixture(&[]);
    fixture.set_ready("main1", false);
    let unready = |fixture: &Fixture| unready_nodes(&fixture.world.cache, fixture.world.now);
    assert_eq!(unready(&fixture), []);
    fixture.advance_clock(120);
    let (machine_id, boot_id) = ("cloud://main1".to_owned(), "b".to_owned());
    let key = ObjectKey::new("", "main1");
    assert_eq!(unready(&fixture), [(key.clone(), machine_id, boot_id)]);
    let (cache, now) = (fixture.world.cache.clone(), fixture.world.now);
    for write in delete_node(&cache, &key, now, &mut fixture.world.entropy) {
        fixture.world.submit(&write);
    }
    assert_eq!(fixture.world.get("nodes//main1"), None);
    let writes = delete_node(
        &cache,
        &ObjectKey::new("", "main2"),
        now,
        &mut fixture.world.entropy,
    );
    assert_eq!(writes, [], "a ready Node is not deleted");
}

#[test]
fn the_ledger_counts_hours_evictions_and_months_across_leader_changes() {
    let mut fixture = fixture(&[("main", 3, 3)]);
    fixture.world.now = "2026-12-31T22:00:00Z".parse().unwrap();
    let mut stopped_by_leader = BTreeSet::new();
    let update_ledger =
        |fixture: &mut Fixture, interrupted, stopped_by_leader: &BTreeSet<String>| {
            let mut ledger = Ledger::read(&fixture.world.cache);
            let now = fixture.world.now;
            ledger.update(
                &fixture.options,
                &fixture.machines,
                interrupted,
                stopped_by_leader,
                now,
            );
            let write = ledger.write_request(&fixture.world.cache);
            fixture.world.submit(&write);
            ledger
        };
    assert!(update_ledger(&mut fixture, 0, &stopped_by_leader).cost() < 1e-9);
    fixture.advance_clock(1_800);
    let ledger = update_ledger(&mut fixture, 4, &stopped_by_leader);
    // Three machines ran for half an hour at an hourly price of 2.
    assert!((ledger.cost() - 3.0).abs() < 1e-9, "{ledger:?}");
    assert!((ledger.interrupted_pod_minutes - 120.0).abs() < 1e-9);
    fixture.set_power("main1", Power::Off);
    fixture.set_power("main2", Power::Off);
    stopped_by_leader.insert("cloud://main2".to_owned());
    fixture.advance_clock(1_800);
    let ledger = update_ledger(&mut fixture, 0, &stopped_by_leader);
    assert_eq!(
        ledger.evictions, 1,
        "main2 should not count, because the leader stopped it"
    );
    assert!((ledger.cost() - 4.0).abs() < 1e-9, "{ledger:?}");
    let key = "configmaps/kube-system/kagero-machines";
    let value = fixture.world.get(key).unwrap().to_string().into();
    let mut store = Store::new();
    let key = key.to_owned();
    store.begin_epoch(1, &[Operation::Put { key, value }]);
    let spent = |now| Ledger::cost_this_month(&store.view(), now);
    assert!((spent(fixture.world.now) - 4.0).abs() < 1e-9);
    fixture.advance_clock(3_600);
    assert!(
        spent(fixture.world.now) < 1e-9,
        "the next month starts at zero"
    );
    let ledger = update_ledger(&mut fixture, 0, &stopped_by_leader);
    assert_eq!((&*ledger.month, ledger.evictions), ("2027-01", 0));
    assert_eq!(ledger.last_month, Some(4.0));
    fixture.advance_clock(7_200);
    let ledger = update_ledger(&mut fixture, 0, &stopped_by_leader);
    assert!(
        ledger.cost() <= 2.0 + 1e-9,
        "two hours without a leader are not counted: {ledger:?}"
    );
}

#[test]
fn the_number_of_evictions_does_not_overflow() {
    let now: jiff::Timestamp = "2026-12-01T00:00:00Z".parse().unwrap();
    let mut ledger = Ledger {
        month: "2026-12".to_owned(),
        evictions: u64::MAX,
        running_ids: BTreeSet::from(["gone".to_owned()]),
        ..Ledger::default()
    };
    ledger.update(&MachineOptions::default(), &[], 0, &BTreeSet::new(), now);
    assert_eq!(ledger.evictions, u64::MAX);
}

#[test]
fn the_number_of_needed_machines_follows_the_updates_of_pending_pods() {
    let mut fixture = fixture(&[]);
    fixture.add_pending_pod("a", "1", "0/3 nodes are available: 3 Insufficient cpu.");
    let (key, pod) = fixture.world.pods().remove(0);
    let mut pending = PendingPods::default();
    pending.update(&key, Some(&*pod));
    assert_eq!(
        PendingRequests::of(&pending).machines_needed(&PoolTemplates::default(), &[], 5),
        1
    );
    pending.update(&key, None);
    assert_eq!(
        PendingRequests::of(&pending).machines_needed(&PoolTemplates::default(), &[], 5),
        0
    );
}
