//! Tests of automatic recovery after a majority of the voters is lost. A fake cloud reports which machines are gone.
//! The tests check when a recovery begins a new epoch (a new generation of the cluster), and when it must wait.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use async_trait::async_trait;
use kagero_control::machines::PoolSize;
use kagero_interfaces::cloud::{
    Cloud, CloudError, InstanceStatus, Machine, Notice, Power, StartAnswer,
};
use kagero_interfaces::testing::network::TestNet;
use kagero_interfaces::testing::objects::MemoryObjectStore;
use kagero_replica::testing::host::{env, eventually};
use tokio::time::{Duration, sleep};

use crate::Options;
use crate::tests::host::{Host, options};

/// How long a test waits to see whether a recovery begins. It is several times the delay before an automatic recovery.
const WAIT_TIME: Duration = Duration::from_secs(60);

/// A fake cloud.
#[derive(Clone)]
struct FakeCloud {
    /// The ids of the machines that are gone. A test stores `Err` here to make every query fail.
    gone_machines: Rc<RefCell<Result<BTreeSet<String>, CloudError>>>,
    /// The machine of each question so far.
    questions: Rc<RefCell<Vec<String>>>,
}

impl Default for FakeCloud {
    fn default() -> Self {
        let gone_machines = Rc::new(RefCell::new(Ok(machine_ids(&[]))));
        Self {
            gone_machines,
            questions: Rc::default(),
        }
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
        self.questions.borrow_mut().push(machine_id.to_owned());
        let gone = self.gone_machines.borrow().clone()?;
        Ok(if gone.contains(machine_id) {
            InstanceStatus::Stopped
        } else {
            InstanceStatus::Exists
        })
    }

    async fn machines(&self) -> Result<Option<Vec<Machine>>, CloudError> {
        let gone = self.gone_machines.borrow().clone()?;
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

    async fn start(&self, machine: &Machine) -> Result<StartAnswer, CloudError> {
        if let Ok(gone) = &mut *self.gone_machines.borrow_mut() {
            gone.remove(&machine.id);
        }
        Ok(StartAnswer::Yes)
    }
}

/// Starts a node with this cloud, and with an object store, in which a recovery reserves the number of its epoch.
async fn start_node(
    net: &TestNet,
    cloud: &FakeCloud,
    bucket: &MemoryObjectStore,
    options: Options,
) -> Host {
    let mut env = env(net, options.machine_id.bytes().map(u64::from).sum());
    env.cloud = Rc::new(cloud.clone());
    env.objects = Some(bucket.as_objects());
    Host::start_in(env, options).await
}

/// Starts three voters, with or without `--auto-recover`.
async fn start_three(
    net: &TestNet,
    cloud: &FakeCloud,
    bucket: &MemoryObjectStore,
    auto_recover: bool,
) -> Vec<Host> {
    let change_options = |options: &mut Options| options.auto_recover = auto_recover;
    start_three_with(net, cloud, bucket, change_options).await
}

/// Starts three voters. `change_options` modifies the options of each node.
async fn start_three_with(
    net: &TestNet,
    cloud: &FakeCloud,
    bucket: &MemoryObjectStore,
    change_options: impl Fn(&mut Options),
) -> Vec<Host> {
    let mut hosts = Vec::new();
    for number in 1..=3 {
        let mut options = options(number);
        change_options(&mut options);
        hosts.push(start_node(net, cloud, bucket, options).await);
    }
    let has_three_voters = |host: &Host| {
        let cluster_view = host.node.cluster_view.borrow();
        let voters = cluster_view
            .as_ref()
            .map(|cluster_view| cluster_view.soft_state.configuration.voters.len());
        voters == Some(3)
    };
    eventually("three voters", || hosts.iter().all(has_three_voters)).await;
    hosts
}

fn epoch(host: &Host) -> u64 {
    let cluster_view = host.node.cluster_view.borrow();
    cluster_view
        .as_ref()
        .map_or(0, |cluster_view| cluster_view.soft_state.cluster.epoch)
}

fn machine_ids(numbers: &[u16]) -> BTreeSet<String> {
    let machines = numbers.iter();
    machines.map(|number| format!("machine-{number}")).collect()
}

#[actix::test]
async fn last_node_recovers_once_the_cloud_says_that_all_others_are_gone() {
    tokio::time::pause();
    let (net, cloud, bucket) = (
        TestNet::default(),
        FakeCloud::default(),
        MemoryObjectStore::default(),
    );
    let mut hosts = start_three(&net, &cloud, &bucket, true).await;
    hosts.truncate(1);
    for response in [
        Ok(machine_ids(&[])),
        Ok(machine_ids(&[2])),
        Err(CloudError("busy".into())),
    ] {
        *cloud.gone_machines.borrow_mut() = response;
        sleep(WAIT_TIME).await;
        assert_eq!(
            epoch(&hosts[0]),
            0,
            "recovered although a node may be alive"
        );
    }
    *cloud.gone_machines.borrow_mut() = Ok(machine_ids(&[2, 3]));
    eventually("a new epoch", || epoch(&hosts[0]) == 1).await;
    eventually("a leader", || hosts[0].is_leading()).await;
}

#[actix::test]
async fn no_recovery_begins_while_an_unreachable_node_may_still_have_a_leader() {
    tokio::time::pause();
    let (net, cloud, bucket) = (
        TestNet::default(),
        FakeCloud::default(),
        MemoryObjectStore::default(),
    );
    let mut hosts = start_three(&net, &cloud, &bucket, true).await;
    let mut worker = options(4);
    worker.seeds = options(1).seeds;
    worker.may_vote = false;
    let worker = start_node(&net, &cloud, &bucket, worker).await;
    let is_registered = || {
        let cluster_view = hosts[0].node.cluster_view.borrow();
        let view = cluster_view
            .as_ref()
            .map(|cluster_view| cluster_view.view.clone());
        view.is_some_and(|view| view.get("nodes//n4").is_some())
    };
    eventually("the worker is registered", is_registered).await;
    drop(worker);
    hosts.truncate(1);
    *cloud.gone_machines.borrow_mut() = Ok(machine_ids(&[2, 3]));
    sleep(WAIT_TIME).await;
    assert_eq!(epoch(&hosts[0]), 0, "the worker should block a recovery");
    *cloud.gone_machines.borrow_mut() = Ok(machine_ids(&[2, 3, 4]));
    eventually("a new epoch", || epoch(&hosts[0]) == 1).await;
}

#[actix::test]
async fn no_recovery_begins_without_the_auto_recover_flag() {
    tokio::time::pause();
    let (net, cloud, bucket) = (
        TestNet::default(),
        FakeCloud::default(),
        MemoryObjectStore::default(),
    );
    let mut hosts = start_three(&net, &cloud, &bucket, false).await;
    *cloud.gone_machines.borrow_mut() = Ok(machine_ids(&[2, 3]));
    hosts.truncate(1);
    sleep(WAIT_TIME).await;
    assert_eq!(epoch(&hosts[0]), 0);
}

#[actix::test]
async fn a_voter_that_the_cloud_reports_gone_is_replaced_before_the_timeout() {
    tokio::time::pause();
    let (net, cloud, bucket) = (
        TestNet::default(),
        FakeCloud::default(),
        MemoryObjectStore::default(),
    );
    let mut hosts = start_three(&net, &cloud, &bucket, false).await;
    let mut fourth = options(4);
    fourth.seeds = options(1).seeds;
    let fourth = start_node(&net, &cloud, &bucket, fourth).await;
    let has_replica = |host: &Host| host.node.cluster_view.borrow().is_some();
    eventually("n4 has a replica", || has_replica(&fourth)).await;
    sleep(WAIT_TIME).await;
    let follower_index = usize::from(hosts[0].is_leading());
    let id = hosts[follower_index].node.id;
    *cloud.gone_machines.borrow_mut() =
        Ok(machine_ids(&[u16::try_from(follower_index).unwrap() + 1]));
    drop(hosts.remove(follower_index));
    let start_time = tokio::time::Instant::now();
    let is_replaced = |host: &Host| {
        let cluster_view = host.node.cluster_view.borrow();
        let configuration = cluster_view
            .as_ref()
            .map(|cluster_view| cluster_view.soft_state.configuration.clone());
        configuration.is_some_and(|config| {
            !config.is_voter(id) && config.voters.len() == 3 && !config.is_joint()
        })
    };
    eventually("a replacement voter", || is_replaced(&fourth)).await;
    let elapsed = start_time.elapsed();
    // The lost voter must not be added again, although its Node object stays Ready for some seconds.
    let is_member = |host: &Host| {
        let cluster_view = host.node.cluster_view.borrow();
        cluster_view
            .as_ref()
            .is_some_and(|cluster_view| cluster_view.soft_state.configuration.is_member(id))
    };
    for _ in 0..90 {
        assert!(!is_member(&fourth), "the lost voter was added again");
        sleep(Duration::from_millis(100)).await;
    }
    assert!(elapsed < Duration::from_secs(9), "{elapsed:?}");
}

#[actix::test]
async fn a_surviving_node_restarts_the_machines_that_the_cloud_evicted() {
    tokio::time::pause();
    let (net, cloud, bucket) = (
        TestNet::default(),
        FakeCloud::default(),
        MemoryObjectStore::default(),
    );
    let pool_size = PoolSize { min: 3, max: 3 };
    let configure_pool = |options: &mut Options| {
        options.machines.pools = [("main".to_owned(), pool_size)].into();
        options.auto_recover = true;
    };
    let mut hosts = start_three_with(&net, &cloud, &bucket, configure_pool).await;
    let are_all_running = || *cloud.gone_machines.borrow() == Ok(machine_ids(&[]));
    let lose_machine = |hosts: &mut Vec<Host>, index: usize| {
        let cluster_view = hosts[index].node.cluster_view.borrow().clone();
        let id = hosts[index].node.id;
        let name = cluster_view
            .and_then(|cluster_view| cluster_view.contact(id))
            .unwrap()
            .name;
        let number: u16 = name.trim_start_matches('n').parse().unwrap();
        *cloud.gone_machines.borrow_mut() = Ok(machine_ids(&[number]));
        drop(hosts.remove(index));
        number
    };
    let follower_index = usize::from(hosts[0].is_leading());
    let follower_number = lose_machine(&mut hosts, follower_index);
    assert!(!are_all_running());
    sleep(WAIT_TIME).await;
    assert!(are_all_running(), "the leader should restart the machine");
    let leader_index = usize::from(hosts[1].is_leading());
    let leader_number = lose_machine(&mut hosts, leader_index);
    sleep(WAIT_TIME / 2).await;
    assert!(
        !are_all_running(),
        "the last node should wait for a new leader before it starts machines"
    );
    sleep(WAIT_TIME * 2).await;
    assert!(
        are_all_running(),
        "the last node should restart the machine"
    );
    // The cloud has restarted the machines. Start their nodes, so that the cluster can recover.
    for number in [follower_number, leader_number] {
        let mut options = options(number);
        configure_pool(&mut options);
        // Use a new random seed, so that this process does not get the id of an earlier process.
        let mut env = env(&net, 10 + u64::from(number));
        env.cloud = Rc::new(cloud.clone());
        env.objects = Some(bucket.as_objects());
        hosts.push(Host::start_in(env, options).await);
    }
    let message = format!("Started machine machine-{leader_number}\"");
    let has_event = || {
        let cluster_view = hosts[0].node.cluster_view.borrow();
        let view = &cluster_view.as_ref().unwrap().view;
        let mut events = view.range("events/kube-system/");
        events.any(|(_, event)| String::from_utf8_lossy(&event.value).contains(&message))
    };
    eventually("an Event about the restart of the old leader", has_event).await;
}

/// Checks the questions about each machine in the next three minutes. Azure allows 12 a minute, after a burst of 36.
async fn assert_few_questions(cloud: &FakeCloud) {
    cloud.questions.take();
    for allowed in [10, 4, 4] {
        sleep(Duration::from_secs(60)).await;
        let questions = cloud.questions.take();
        let counts = questions
            .iter()
            .map(|id| questions.iter().filter(|other| *other == id).count());
        assert!(
            counts.max().is_some_and(|most| most <= allowed),
            "{questions:?}"
        );
    }
}

#[actix::test]
async fn the_leader_asks_less_and_less_often_about_a_silent_member() {
    tokio::time::pause();
    let (net, cloud, bucket) = (
        TestNet::default(),
        FakeCloud::default(),
        MemoryObjectStore::default(),
    );
    let mut hosts = start_three(&net, &cloud, &bucket, true).await;
    eventually("a leader", || hosts.iter().any(Host::is_leading)).await;
    drop(hosts.remove(usize::from(hosts[0].is_leading())));
    assert_few_questions(&cloud).await;
}

#[actix::test]
async fn several_survivors_ask_no_more_than_one_and_recover_soon_after_the_last_machine_stops() {
    tokio::time::pause();
    let (net, cloud, bucket) = (
        TestNet::default(),
        FakeCloud::default(),
        MemoryObjectStore::default(),
    );
    let mut hosts = start_three(&net, &cloud, &bucket, true).await;
    for number in [4, 5] {
        let options = Options {
            auto_recover: true,
            ..options(number)
        };
        let standby = start_node(&net, &cloud, &bucket, options).await;
        eventually("a standby", || standby.node.cluster_view.borrow().is_some()).await;
        hosts.push(standby);
    }
    hosts.drain(1..3);
    *cloud.gone_machines.borrow_mut() = Ok(machine_ids(&[2]));
    assert_few_questions(&cloud).await;
    assert_eq!(epoch(&hosts[0]), 0);
    *cloud.gone_machines.borrow_mut() = Ok(machine_ids(&[2, 3]));
    sleep(Duration::from_secs(25)).await;
    assert!(hosts.iter().any(|host| epoch(host) == 1));
}

/// Kills n2 and n3. The cloud knows that n3 is gone, and a process with the cloud's machine id takes the place of n2.
/// Returns n1 and that process.
async fn lose_a_voter_while_another_takes_its_clouds_id(
    net: &TestNet,
    auto_recover: bool,
    new_boot_id: &str,
) -> (Host, Host) {
    let (cloud, bucket) = (FakeCloud::default(), MemoryObjectStore::default());
    let change_options = |options: &mut Options| {
        options.auto_recover = auto_recover;
        options.boot_id = format!("boot-{}", options.name);
    };
    let mut hosts = start_three_with(net, &cloud, &bucket, change_options).await;
    eventually("readiness", || {
        hosts.iter().all(|host| host.node.readiness().is_ok())
    })
    .await;
    hosts.truncate(1);
    *cloud.gone_machines.borrow_mut() = Ok(machine_ids(&[3]));
    sleep(Duration::from_secs(5)).await;
    let restarted = Options {
        machine_id: "azure:///n2".to_owned(),
        boot_id: new_boot_id.to_owned(),
        ..options(2)
    };
    let restarted = start_node(net, &cloud, &bucket, restarted).await;
    sleep(WAIT_TIME).await;
    (hosts.remove(0), restarted)
}

#[actix::test]
async fn a_restart_with_the_clouds_id_proves_a_death_only_within_one_boot() {
    tokio::time::pause();
    for (boot_id, is_proof) in [("boot-n2", true), ("another", false)] {
        let net = TestNet::default();
        let hosts = lose_a_voter_while_another_takes_its_clouds_id(&net, true, boot_id).await;
        assert_eq!(epoch(&hosts.0), u64::from(is_proof), "{boot_id}");

        let net = TestNet::default();
        let hosts = lose_a_voter_while_another_takes_its_clouds_id(&net, false, boot_id).await;
        let (client, nobody_declared_dead) = (hosts.0.client(&net), serde_json::json!({}));
        let plan = client
            .post("/kagero/v1/recovery", &nobody_declared_dead)
            .await;
        assert_eq!(plan.is_ok(), is_proof, "{boot_id}: {plan:?}");
    }
}
