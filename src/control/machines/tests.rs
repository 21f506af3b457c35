//! A cluster whose machines come and go: wake-ups, pauses, budgets, pools that grow and shrink, and the ledger.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::*;
use crate::control::world::World;
use crate::resource::Verb;
use crate::store::{Operation, Store};

/// A cluster, its cloud, and the leader that watches both.
struct Stage {
    world: World,
    machines: Vec<Machine>,
    fleet: Fleet,
    options: MachineOptions,
    voters: BTreeSet<String>,
    spent: f64,
}

/// A pool of three machines that run, `main`, and one of four that are off, `batch`.
fn stage(pools: &[(&str, usize, usize)]) -> Stage {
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
    let wishes = pools
        .iter()
        .map(|&(name, least, most)| (name.to_owned(), Wish { least, most }));
    let mut stage = Stage {
        world: World::new(),
        machines: main.chain(batch).collect(),
        fleet: Fleet::default(),
        options: MachineOptions {
            pools: wishes.collect(),
            prices: BTreeMap::from([("small".to_owned(), 2.0)]),
            budget: None,
            idle: Duration::from_secs(600),
        },
        voters: BTreeSet::new(),
        spent: 0.0,
    };
    stage
        .world
        .create("namespaces", json!({"metadata": {"name": NAMESPACE}}));
    for name in ["main1", "main2", "main3"] {
        stage.join(name);
    }
    stage
}

impl Stage {
    /// The machine's node is ready, with two CPUs.
    fn join(&mut self, name: &str) {
        let annotations = json!({ INCARNATION: "0a" });
        let node = json!({"metadata": {"name": name, "annotations": annotations}, "spec": {}});
        self.world.create("nodes", node);
        self.ready(name, true);
    }

    fn ready(&mut self, name: &str, ready: bool) {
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

    /// A pod that has no node, for this reason.
    fn pend(&mut self, name: &str, cpu: &str, why: &str) {
        let requests = json!({"requests": {"cpu": cpu}});
        let container = json!({"name": "c", "image": "i", "resources": requests});
        let pod = json!({"metadata": {"name": name, "namespace": "default"}, "spec": {"containers": [container]}});
        self.world.create("pods", pod);
        let condition = json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": why});
        let status = json!({ "status": { "conditions": [condition] } });
        self.world.merge(&format!("pods/default/{name}"), status);
    }

    fn power(&mut self, name: &str, power: Power) {
        let mut machines = self.machines.iter_mut();
        let machine = machines.find(|machine| machine.name == name);
        machine.unwrap().power = power;
    }

    /// Runs one check of the leader. Returns the names of machines with `+` or `-`, and the reasons of Events. Starts
    /// succeed at once if the cloud has capacity.
    fn look(&mut self, room: bool) -> Vec<String> {
        let (machines, voters) = (self.machines.clone(), self.voters.clone());
        let pods = self.world.pods().into_iter();
        let pending =
            pods.filter(|(_, pod)| crate::resource::cache::pods::node_name(pod).is_none());
        let pending = pending.map(|(key, _)| key).collect();
        let cache = self.world.cache.clone();
        let sight = Sight {
            cache: &cache,
            machines: &machines,
            pending: &pending,
            voters: &voters,
            now: self.world.now,
        };
        let entropy = &mut self.world.entropy;
        let orders = self.fleet.look(&self.options, sight, self.spent, entropy);
        let mut writes = orders.writes;
        let mut done = Vec::new();
        for order in orders.machines {
            match order {
                Order::Start(machine) => {
                    let started = if room {
                        Started::Yes
                    } else {
                        Started::NoCapacity("sold out".to_owned())
                    };
                    let entropy = &mut self.world.entropy;
                    writes.extend(self.fleet.on_started(&machine, &started, sight, entropy));
                    done.push(format!("+{}", machine.name));
                    if room && machine.power != Power::Awaited {
                        self.power(&machine.name, Power::On);
                    }
                }
                Order::Stop(machine) => {
                    done.push(format!("-{}", machine.name));
                    self.power(&machine.name, Power::Off);
                }
            }
        }
        for write in writes {
            if let Verb::Create(event) = &write.verb {
                done.extend(event["reason"].as_str().map(str::to_owned));
            }
            self.world.submit(&write);
        }
        done
    }

    fn pass(&mut self, seconds: u64) {
        self.world.pass(Duration::from_secs(seconds));
    }
}

#[test]
fn taken_machine_is_started_again_with_growing_pauses() {
    let mut stage = stage(&[("main", 3, 3)]);
    assert_eq!(stage.look(true), [""; 0], "all run");
    stage.power("main2", Power::Between);
    stage.ready("main2", false);
    assert_eq!(stage.look(false), [""; 0], "it is still stopping");
    stage.power("main2", Power::Off);
    let mut pauses = Vec::new();
    let mut since = stage.world.now;
    for _ in 0..480 {
        if stage.look(false).contains(&"+main2".to_owned()) {
            let now = stage.world.now;
            pauses.push(now.duration_since(since).as_secs());
            since = now;
        }
        stage.pass(30);
    }
    assert!(pauses[0] == 0 && pauses[1] <= 90, "{pauses:?}");
    assert!(
        pauses.windows(2).all(|pair| pair[0] <= pair[1] * 2),
        "{pauses:?}"
    );
    assert!(
        pauses.len() < 36 && pauses.iter().all(|pause| *pause <= 780),
        "{pauses:?}"
    );
    stage.pass(4_500);
    assert_eq!(stage.look(true), ["+main2", "MachineStarting"]);
    assert_eq!(stage.look(true), [""; 0]);
}

#[test]
fn a_machine_that_was_cordoned_by_hand_stays_off() {
    let mut stage = stage(&[("main", 3, 3)]);
    stage
        .world
        .patch("nodes//main1", json!({"spec": {"unschedulable": true}}));
    stage.power("main1", Power::Off);
    assert_eq!(stage.look(true), ["PoolWaits"]);
    assert_eq!(stage.look(true), [""; 0], "said once");
    let own = json!({"metadata": {"annotations": {CORDONED: "true"}}});
    stage.world.patch("nodes//main1", own);
    assert_eq!(stage.look(true), ["+main1", "MachineStarting"]);
}

#[test]
fn nothing_is_started_beyond_the_budget() {
    let mut stage = stage(&[("main", 3, 3)]);
    stage.options.budget = Some(5_000.0);
    stage.spent = 5_000.0;
    stage.power("main1", Power::Off);
    assert_eq!(stage.look(true), ["PoolWaits"]);
    stage.spent = 0.0;
    assert_eq!(stage.look(true), ["+main1", "MachineStarting"]);
}

#[test]
fn waiting_pods_start_machines_and_idle_ones_go() {
    let mut stage = stage(&[("batch", 0, 4)]);
    let why = "0/3 nodes are available: 3 Insufficient cpu.";
    let other = "0/3 nodes are available: 3 node(s) didn't match Pod's node affinity/selector.";
    stage.pend("lost", "1", other);
    assert_eq!(stage.look(true), [""; 0], "a machine would not help it");
    for pod in ["a", "b", "c", "d", "e"] {
        stage.pend(pod, "1", why);
    }
    // No machine of this size has been seen yet, so only one is tried.
    assert_eq!(stage.look(true), ["+batch1", "MachineStarting"]);
    assert_eq!(stage.look(true), [""; 0], "it has not joined yet");
    stage.join("batch1");
    let started = stage.look(true);
    assert_eq!(started.len(), 6, "three more for five pods: {started:?}");
    for name in ["batch2", "batch3", "batch4"] {
        stage.join(name);
    }
    for (pod, node) in [("a", 1), ("b", 1), ("c", 2), ("d", 2), ("e", 3)] {
        stage.world.run_pod(pod, &format!("batch{node}"));
    }
    assert_eq!(stage.look(true), [""; 0]);
    stage.pass(599);
    assert_eq!(stage.look(true), [""; 0]);
    stage.pass(1);
    assert_eq!(stage.look(true), [""; 0], "batch4 is told first");
    let has_notice = |stage: &Stage, name: &str| {
        let node = stage.world.get(&format!("nodes//{name}")).unwrap();
        node["metadata"]["annotations"][EVICTION] != Value::Null
    };
    assert!(has_notice(&stage, "batch4") && !has_notice(&stage, "batch3"));
    stage.pass(30);
    stage.voters.insert("batch4".to_owned());
    assert_eq!(stage.look(true), [""; 0], "it still votes");
    stage.voters.clear();
    assert_eq!(stage.look(true), ["-batch4"]);
    for pod in ["a", "b", "c", "d", "e"] {
        stage.world.remove(&format!("pods/default/{pod}"));
    }
    assert_eq!(stage.look(true), [""; 0]);
    stage.pass(600);
    stage.look(true);
    stage.pass(30);
    assert_eq!(stage.look(true), ["-batch1", "-batch2", "-batch3"]);
}

#[test]
fn a_start_counts_before_the_cloud_shows_it() {
    let mut stage = stage(&[("batch", 1, 1)]);
    assert_eq!(stage.look(true), ["+batch1", "MachineStarting"]);
    stage.power("batch1", Power::Off);
    stage.pass(30);
    assert_eq!(stage.look(true), [""; 0], "a second one would be too many");
    stage.pass(120);
    assert_eq!(stage.look(true).len(), 2, "nothing came of it");
}

/// The pool `batch` as a scale set without machines, and a pod that needs one.
fn scale_set() -> Stage {
    let mut stage = stage(&[("main", 3, 3), ("batch", 0, 4)]);
    for name in ["batch1", "batch2", "batch3", "batch4"] {
        stage.power(name, Power::Place);
    }
    let batch = stage.machines.iter_mut().filter(|one| one.pool == "batch");
    batch.for_each(|machine| machine.set = Some("batch".to_owned()));
    assert_eq!(stage.look(true), [""; 0]);
    stage.pend("a", "1", "0/3 nodes are available: 3 Insufficient cpu.");
    stage
}

#[test]
fn a_scale_set_gets_as_many_machines_as_pods_need_also_while_it_waits_for_room() {
    let mut stage = scale_set();
    assert_eq!(stage.look(true), ["+batch1", "MachineStarting"]);
    // The set has accepted it, and there is no machine for an hour.
    stage.power("batch1", Power::Awaited);
    assert_eq!(stage.look(true), [""; 0], "it makes it now");
    let mut actions = Vec::new();
    for _ in 0..120 {
        stage.pass(30);
        let done = stage.look(false);
        assert!(!done.contains(&"+batch2".to_owned()), "too many: {done:?}");
        actions.extend(done);
    }
    let count = actions.iter().filter(|one| *one == "NoCapacity").count();
    assert!(
        (7..=11).contains(&count),
        "with growing pauses: {actions:?}"
    );
    // The cloud has capacity again, but no Event is written before the machine exists.
    stage.pass(4_500);
    assert_eq!(stage.look(true), ["+batch1"]);
    // The machine is finally created, with a new id.
    stage.machines.retain(|machine| machine.name != "batch1");
    stage.power("batch2", Power::On);
    assert_eq!(stage.look(true), [""; 0], "it has not joined yet");
    stage.pass(310);
    assert_eq!(stage.look(true).len(), 2, "it never joined");
}

#[test]
fn a_scale_set_without_room_is_not_asked_for_ever_more_machines() {
    let mut stage = scale_set();
    // Azure keeps a machine that it could not make.
    stage.power("batch1", Power::Off);
    assert_eq!(stage.look(false), ["+batch1", "NoCapacity"]);
    for _ in 0..120 {
        stage.pass(30);
        let done = stage.look(false);
        let others = done
            .iter()
            .any(|one| one.starts_with("+batch") && one != "+batch1");
        assert!(!others, "{done:?}");
    }
}

#[test]
fn a_machine_that_two_nodes_claim_is_not_stopped() {
    let mut stage = stage(&[("main", 0, 3)]);
    stage.join("liar");
    let claim = json!({"status": {"nodeInfo": {"machineID": "cloud://main1"}}});
    stage.world.merge("nodes//liar", claim);
    stage.look(true);
    stage.pass(600);
    stage.look(true);
    stage.pass(30);
    assert_eq!(stage.look(true), ["-main2", "-main3"]);
}

#[test]
fn a_pod_that_fits_no_machine_starts_none() {
    let mut stage = stage(&[("batch", 0, 4)]);
    stage.join("batch1");
    stage.pend("huge", "64", "0/3 nodes are available: 3 Insufficient cpu.");
    assert_eq!(stage.look(true), [""; 0]);
}

#[test]
fn the_node_of_a_deleted_machine_goes() {
    let mut stage = stage(&[]);
    stage.ready("main1", false);
    let silent = |stage: &Stage| silent_nodes(&stage.world.cache, stage.world.now);
    assert_eq!(silent(&stage), []);
    stage.pass(120);
    let ids = ("cloud://main1".to_owned(), "b".to_owned());
    let key = ObjectKey::new("", "main1");
    assert_eq!(silent(&stage), [(key.clone(), ids.0, ids.1)]);
    let (cache, now) = (stage.world.cache.clone(), stage.world.now);
    for write in bury(&cache, &key, now, &mut stage.world.entropy) {
        stage.world.submit(&write);
    }
    assert_eq!(stage.world.get("nodes//main1"), None);
    let alive = bury(
        &cache,
        &ObjectKey::new("", "main2"),
        now,
        &mut stage.world.entropy,
    );
    assert_eq!(alive, [], "it is ready");
}

#[test]
fn the_ledger_counts_hours_evictions_and_months_over_a_change_of_leaders() {
    let mut stage = stage(&[("main", 3, 3)]);
    stage.world.now = "2026-12-31T22:00:00Z".parse().unwrap();
    let mut stopped = BTreeSet::new();
    let add = |stage: &mut Stage, interrupted, stopped: &BTreeSet<String>| {
        let mut ledger = Ledger::read(&stage.world.cache);
        let now = stage.world.now;
        ledger.add(&stage.options, &stage.machines, interrupted, stopped, now);
        let write = ledger.write(&stage.world.cache);
        stage.world.submit(&write);
        ledger
    };
    assert!(add(&mut stage, 0, &stopped).cost() < 1e-9);
    stage.pass(1_800);
    let ledger = add(&mut stage, 4, &stopped);
    // Three machines for half an hour at 2 an hour.
    assert!((ledger.cost() - 3.0).abs() < 1e-9, "{ledger:?}");
    assert!((ledger.interrupted_pod_minutes - 120.0).abs() < 1e-9);
    stage.power("main1", Power::Off);
    stage.power("main2", Power::Off);
    stopped.insert("cloud://main2".to_owned());
    stage.pass(1_800);
    let ledger = add(&mut stage, 0, &stopped);
    assert_eq!(ledger.evictions, 1, "the other was stopped by the leader");
    assert!((ledger.cost() - 4.0).abs() < 1e-9, "{ledger:?}");
    let key = "configmaps/kube-system/kagero-machines";
    let value = stage.world.get(key).unwrap().to_string().into();
    let mut member = Store::new();
    let key = key.to_owned();
    member.begin_epoch(1, &[Operation::Put { key, value }]);
    let spent = |now| Ledger::spent(&member.view(), now);
    assert!((spent(stage.world.now) - 4.0).abs() < 1e-9);
    stage.pass(3_600);
    assert!(spent(stage.world.now) < 1e-9, "it is the next month");
    let ledger = add(&mut stage, 0, &stopped);
    assert_eq!((&*ledger.month, ledger.evictions), ("2027-01", 0));
    assert_eq!(ledger.last_month, Some(4.0));
    stage.pass(7_200);
    let ledger = add(&mut stage, 0, &stopped);
    assert!(
        ledger.cost() <= 2.0 + 1e-9,
        "nobody looked for two hours: {ledger:?}"
    );
}
