//! Tests with a cloud that reports which machines are gone: automatic recovery, and the cases in which it must wait.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use async_trait::async_trait;
use tokio::time::{Duration, sleep};

use crate::actors::testing::host::{Host, env, eventually, options};
use crate::actors::testing::network::Wires;
use crate::actors::testing::objects::MemoryObjectStore;
use crate::control::machines::PoolSize;
use crate::env::cloud::{Cloud, CloudError, InstanceStatus, Machine, Notice, Power, Started};
use crate::node::Options;

/// Several times as long as an automatic recovery waits.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A cloud that knows which machines are gone, or that fails.
#[derive(Clone)]
struct FakeCloud(Rc<RefCell<Result<BTreeSet<String>, CloudError>>>);

impl Default for FakeCloud {
    fn default() -> Self {
        Self(Rc::new(RefCell::new(Ok(machine_ids(&[])))))
    }
}

#[async_trait(?Send)]
impl Cloud for FakeCloud {
    async fn notice(&self) -> Result<Option<Notice>, CloudError> {
        Ok(None)
    }

    async fn instance_status(
        &self,
        machine_id: &str,
        _: &str,
    ) -> Result<InstanceStatus, CloudError> {
        let gone = self.0.borrow().clone()?;
        Ok(if gone.contains(machine_id) {
            InstanceStatus::Gone
        } else {
            InstanceStatus::Exists
        })
    }

    async fn machines(&self) -> Result<Option<Vec<Machine>>, CloudError> {
        let gone = self.0.borrow().clone()?;
        let machines = (1..=3).map(|number| {
            let id = format!("machine-{number}");
            let power = if gone.contains(&id) {
                Power::Off
            } else {
                Power::On
            };
            Machine {
                name: id.clone(),
                pool: "main".to_owned(),
                size: String::new(),
                power,
                set: None,
                id,
            }
        });
        Ok(Some(machines.collect()))
    }

    async fn start(&self, machine: &Machine) -> Result<Started, CloudError> {
        if let Ok(gone) = &mut *self.0.borrow_mut() {
            gone.remove(&machine.id);
        }
        Ok(Started::Yes)
    }
}

/// A node with this cloud, `--auto-recover`, and an object store for its claims.
async fn node(
    wires: &Wires,
    cloud: &FakeCloud,
    bucket: &MemoryObjectStore,
    options: Options,
) -> Host {
    let mut env = env(wires, options.machine_id.bytes().map(u64::from).sum());
    env.cloud = Rc::new(cloud.clone());
    env.objects = Some(bucket.edge());
    Host::start_in(env, options).await
}

/// Three nodes that may vote, with or without `--auto-recover`.
async fn three(
    wires: &Wires,
    cloud: &FakeCloud,
    bucket: &MemoryObjectStore,
    auto_recover: bool,
) -> Vec<Host> {
    let change = |options: &mut Options| options.auto_recover = auto_recover;
    three_with(wires, cloud, bucket, change).await
}

/// Three nodes that may vote, with these changes to their options.
async fn three_with(
    wires: &Wires,
    cloud: &FakeCloud,
    bucket: &MemoryObjectStore,
    change: impl Fn(&mut Options),
) -> Vec<Host> {
    let mut hosts = Vec::new();
    for number in 1..=3 {
        let mut options = options(number);
        change(&mut options);
        hosts.push(node(wires, cloud, bucket, options).await);
    }
    let votes = |host: &Host| {
        let known = host.node.known.borrow();
        let voters = known
            .as_ref()
            .map(|known| known.soft_state.configuration.voters.len());
        voters == Some(3)
    };
    eventually("three voters", || hosts.iter().all(votes)).await;
    hosts
}

fn epoch(host: &Host) -> u64 {
    let known = host.node.known.borrow();
    known
        .as_ref()
        .map_or(0, |known| known.soft_state.cluster.epoch)
}

fn machine_ids(numbers: &[u16]) -> BTreeSet<String> {
    let machines = numbers.iter();
    machines.map(|number| format!("machine-{number}")).collect()
}

#[actix::test]
async fn last_node_recovers_once_the_cloud_says_that_all_others_are_gone() {
    tokio::time::pause();
    let (wires, cloud, bucket) = (
        Wires::default(),
        FakeCloud::default(),
        MemoryObjectStore::default(),
    );
    let mut hosts = three(&wires, &cloud, &bucket, true).await;
    hosts.truncate(1);
    for response in [
        Ok(machine_ids(&[])),
        Ok(machine_ids(&[2])),
        Err(CloudError("busy".into())),
    ] {
        *cloud.0.borrow_mut() = response;
        sleep(TIMEOUT).await;
        assert_eq!(epoch(&hosts[0]), 0, "somebody may live");
    }
    *cloud.0.borrow_mut() = Ok(machine_ids(&[2, 3]));
    eventually("a new epoch", || epoch(&hosts[0]) == 1).await;
    eventually("a leader", || hosts[0].leads()).await;
}

#[actix::test]
async fn no_recovery_while_a_node_that_may_hear_a_leader_is_silent() {
    tokio::time::pause();
    let (wires, cloud, bucket) = (
        Wires::default(),
        FakeCloud::default(),
        MemoryObjectStore::default(),
    );
    let mut hosts = three(&wires, &cloud, &bucket, true).await;
    let mut worker = options(4);
    worker.seeds = options(1).seeds;
    worker.may_vote = false;
    let worker = node(&wires, &cloud, &bucket, worker).await;
    let registered = || {
        let known = hosts[0].node.known.borrow();
        let view = known.as_ref().map(|known| known.view.clone());
        view.is_some_and(|view| view.get("nodes//n4").is_some())
    };
    eventually("it is registered", registered).await;
    drop(worker);
    hosts.truncate(1);
    *cloud.0.borrow_mut() = Ok(machine_ids(&[2, 3]));
    sleep(TIMEOUT).await;
    assert_eq!(epoch(&hosts[0]), 0, "its members may have let others in");
    *cloud.0.borrow_mut() = Ok(machine_ids(&[2, 3, 4]));
    eventually("a new epoch", || epoch(&hosts[0]) == 1).await;
}

#[actix::test]
async fn no_recovery_without_the_flag() {
    tokio::time::pause();
    let (wires, cloud, bucket) = (
        Wires::default(),
        FakeCloud::default(),
        MemoryObjectStore::default(),
    );
    let mut hosts = three(&wires, &cloud, &bucket, false).await;
    *cloud.0.borrow_mut() = Ok(machine_ids(&[2, 3]));
    hosts.truncate(1);
    sleep(TIMEOUT).await;
    assert_eq!(epoch(&hosts[0]), 0);
}

#[actix::test]
async fn a_voter_that_the_cloud_reports_gone_is_replaced_before_the_timeout() {
    tokio::time::pause();
    let (wires, cloud, bucket) = (
        Wires::default(),
        FakeCloud::default(),
        MemoryObjectStore::default(),
    );
    let mut hosts = three(&wires, &cloud, &bucket, false).await;
    let mut fourth = options(4);
    fourth.seeds = options(1).seeds;
    let fourth = node(&wires, &cloud, &bucket, fourth).await;
    let replica = |host: &Host| host.node.known.borrow().is_some();
    eventually("a standby", || replica(&fourth)).await;
    sleep(TIMEOUT).await;
    let lost = usize::from(hosts[0].leads());
    let id = hosts[lost].node.id;
    *cloud.0.borrow_mut() = Ok(machine_ids(&[u16::try_from(lost).unwrap() + 1]));
    drop(hosts.remove(lost));
    let since = tokio::time::Instant::now();
    let replaced = |host: &Host| {
        let known = host.node.known.borrow();
        let configuration = known
            .as_ref()
            .map(|known| known.soft_state.configuration.clone());
        configuration
            .is_some_and(|now| !now.is_voter(id) && now.voters.len() == 3 && !now.is_joint())
    };
    eventually("another in its place", || replaced(&fourth)).await;
    let took = since.elapsed();
    // It stays removed, although its Node is still ready for some seconds.
    let member = |host: &Host| {
        let known = host.node.known.borrow();
        known
            .as_ref()
            .is_some_and(|known| known.soft_state.configuration.is_member(id))
    };
    for _ in 0..90 {
        assert!(!member(&fourth), "added again");
        sleep(Duration::from_millis(100)).await;
    }
    assert!(took < Duration::from_secs(9), "{took:?}");
}

#[actix::test]
async fn remaining_node_starts_the_machines_that_the_cloud_took() {
    tokio::time::pause();
    let (wires, cloud, bucket) = (
        Wires::default(),
        FakeCloud::default(),
        MemoryObjectStore::default(),
    );
    let all = PoolSize { min: 3, max: 3 };
    let wish = |options: &mut Options| {
        options.machines.pools = [("main".to_owned(), all)].into();
        options.auto_recover = true;
    };
    let mut hosts = three_with(&wires, &cloud, &bucket, wish).await;
    let all_run = || *cloud.0.borrow() == Ok(machine_ids(&[]));
    let lose = |hosts: &mut Vec<Host>, index: usize| {
        let known = hosts[index].node.known.borrow().clone();
        let id = hosts[index].node.id;
        let name = known.and_then(|known| known.contact(id)).unwrap().name;
        let number: u16 = name.trim_start_matches('n').parse().unwrap();
        *cloud.0.borrow_mut() = Ok(machine_ids(&[number]));
        drop(hosts.remove(index));
        number
    };
    let follower = usize::from(hosts[0].leads());
    let follower = lose(&mut hosts, follower);
    assert!(!all_run());
    sleep(TIMEOUT).await;
    assert!(all_run(), "the leader has started it");
    let leader = usize::from(hosts[1].leads());
    let leader = lose(&mut hosts, leader);
    sleep(TIMEOUT / 2).await;
    assert!(!all_run(), "perhaps there is a leader soon");
    sleep(TIMEOUT * 2).await;
    assert!(all_run(), "a node without a leader has started it");
    // The machines are there again, so the cluster recovers.
    for number in [follower, leader] {
        let mut options = options(number);
        wish(&mut options);
        // Use another random seed, because no process may have the id of an earlier one.
        let mut env = env(&wires, 10 + u64::from(number));
        env.cloud = Rc::new(cloud.clone());
        env.objects = Some(bucket.edge());
        hosts.push(Host::start_in(env, options).await);
    }
    let message = format!("Started machine machine-{leader}\"");
    let has_event = || {
        let known = hosts[0].node.known.borrow();
        let view = &known.as_ref().unwrap().view;
        let mut events = view.range("events/kube-system/");
        events.any(|(_, event)| String::from_utf8_lossy(&event.value).contains(&message))
    };
    eventually("an Event about what was done without a leader", has_event).await;
}
