//! Tests that no second or empty cluster is founded: the leader calls its seeds, and a machine with a past objects.

use kagero_epochs::membership::joiner::precautions::Precautions;
use kagero_interfaces::testing::network::TestNet;
use kagero_interfaces::testing::objects::MemoryObjectStore;
use kagero_protocol::testing::peer_address;
use kagero_replica::testing::host::{env, eventually};
use tokio::time::{Duration, sleep};

use crate::Parts;
use crate::tests::host::{Host, options};

const OBJECTION: &str = "this machine has had a cluster";
const SETTLING_TIME: Duration = Duration::from_secs(20);

/// The settings of the next nodes. Each starts on an empty disk.
#[derive(Default)]
struct Installer {
    net: TestNet,
    seed_count: u16,
    init: bool,
    precautions: Precautions,
    bucket: Option<MemoryObjectStore>,
    starts: u64,
}

impl Installer {
    fn new(seed_count: u16) -> Self {
        Self {
            seed_count,
            ..Self::default()
        }
    }

    async fn start(&mut self, number: u16) -> Host {
        self.starts += 1;
        let mut env = env(&self.net, self.starts);
        env.objects = self.bucket.as_ref().map(MemoryObjectStore::as_objects);
        let mut options = options(number);
        options.seeds = (1..=self.seed_count).map(peer_address).collect();
        options.init = self.init;
        let parts = Parts {
            disk: Some(MemoryObjectStore::default().as_objects()),
            precautions: self.precautions.clone(),
            ..Parts::default()
        };
        Host::run(options.api.clone(), crate::start_parts(env, options, parts)).await
    }

    async fn assert_objects(&self, host: &Host) {
        sleep(SETTLING_TIME).await;
        let status = host.client(&self.net).get("/kagero/v1/status").await;
        let error = status.unwrap_err().to_string();
        assert!(error.contains(OBJECTION), "{error}");
    }
}

async fn cluster_of(host: &Host) -> u64 {
    eventually("the node is ready", || host.node.readiness().is_ok()).await;
    host.node.entered_cluster().await.unwrap()
}

#[actix::test]
async fn a_deleted_seed_that_is_installed_again_joins_its_cluster() {
    tokio::time::pause();
    let mut installer = Installer::new(1);
    let mut first = installer.start(1).await;
    let others = [installer.start(2).await, installer.start(3).await];
    let cluster = cluster_of(&first).await;
    for init in [false, true] {
        sleep(SETTLING_TIME).await;
        drop(first);
        sleep(SETTLING_TIME).await;
        let client = others[0].client(&installer.net);
        client.delete("/api/v1/nodes/n1").await.unwrap();
        sleep(SETTLING_TIME).await;
        (installer.init, installer.precautions.delays_init) = (init, init);
        first = installer.start(1).await;
        assert_eq!(cluster_of(&first).await, cluster, "init: {init}");
    }
}

#[actix::test]
async fn one_seed_with_a_past_keeps_all_from_an_empty_cluster_until_another_has_init() {
    tokio::time::pause();
    for bucket in [None, Some(MemoryObjectStore::default())] {
        let mut installer = Installer::new(3);
        installer.bucket = bucket;
        installer.precautions.objection = Some(OBJECTION.into());
        let third = installer.start(3).await;
        installer.precautions.objection = None;
        let (first, _second) = (installer.start(1).await, installer.start(2).await);
        installer.assert_objects(&first).await;
        installer.init = true;
        let founder = installer.start(4).await;
        assert_eq!(cluster_of(&third).await, cluster_of(&founder).await);
    }
}

#[actix::test]
async fn a_machine_with_a_past_restores_from_the_object_store_and_otherwise_waits() {
    tokio::time::pause();
    let mut installer = Installer::new(1);
    (installer.init, installer.bucket) = (true, Some(MemoryObjectStore::default()));
    installer.precautions.objection = Some(OBJECTION.into());
    let waiting = installer.start(1).await;
    installer.assert_objects(&waiting).await;
    drop(waiting);
    let mut clusters = Vec::new();
    for objection in [None, Some(OBJECTION.to_owned())] {
        sleep(SETTLING_TIME).await;
        installer.precautions.objection = objection;
        let mut host = installer.start(1).await;
        clusters.push(cluster_of(&host).await);
        host.node.stop().await;
    }
    assert_eq!(clusters[0], clusters[1]);
}
