//! Tests of what a node has for `kagero ui`: the charts' history, which outlives machines, and the role.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;

use async_trait::async_trait;
use jiff::Timestamp;
use kagero_control::machines::{LEDGER_NAME, LEDGER_NAMESPACE};
use kagero_interfaces::clock::{Clock, SystemClock};
use kagero_interfaces::network::{BoxStream, Listener, Network};
use kagero_interfaces::sealed::SealedObjects;
use kagero_interfaces::testing::network::TestNet;
use kagero_interfaces::testing::objects::MemoryObjectStore;
use kagero_replica::testing::host::{env, eventually, retry_until_ok};
use kagero_resource::rbac::{Access, Policy, Target, User};
use kagero_trust::ClusterSecret;
use serde_json::{Value, json};
use tokio::time::{Duration, advance, sleep};

use super::host::{Host, options};
use super::restore::wait_for_voters;
use crate::Options;

const FOUR_STEPS: Duration = Duration::from_secs(20);
const HOUR: Duration = Duration::from_secs(3_600);

/// What the nodes of a test share. It is their clock, and gives their object store its secret.
#[derive(Default)]
struct Site {
    net: TestNet,
    bucket: MemoryObjectStore,
    /// The nodes use the bucket only if there is a secret.
    secret: RefCell<Option<ClusterSecret>>,
    clock: SystemClock,
    starts: Cell<u64>,
}

impl Clock for Site {
    fn now(&self) -> Duration {
        self.clock.now()
    }

    fn wall_time(&self) -> Timestamp {
        Timestamp::constant(1_800_000_000, 0) + self.now()
    }

    fn since_boot(&self) -> Duration {
        self.now()
    }
}

#[async_trait(?Send)]
impl Network for Site {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        self.net.listen(address).await
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        self.net.connect(address).await
    }

    fn secret(&self) -> Option<ClusterSecret> {
        self.secret.borrow().clone()
    }
}

impl Site {
    fn new() -> Rc<Self> {
        tokio::time::pause();
        Rc::default()
    }

    fn set_secret(&self, name: &str) {
        let secret = ClusterSecret::parse(&format!("{name} 0123456789abcdefghijklmnopqrstuv"));
        self.secret.replace(Some(secret.unwrap()));
    }

    async fn start(self: &Rc<Self>, options: Options, keeps_history: bool) -> Host {
        // The ports of a dropped node are free once its task has ended.
        sleep(Duration::from_millis(100)).await;
        let mut env = env(&self.net, self.starts.replace(self.starts.get() + 1));
        env.clock = self.clone();
        if self.secret().is_some() {
            let (bucket, entropy) = (self.bucket.as_objects(), env.entropy.clone());
            env.objects = Some(Rc::new(SealedObjects::new(
                bucket,
                self.clone(),
                entropy,
                false,
            )));
        }
        let setup = crate::Setup {
            keeps_history,
            ..crate::Setup::default()
        };
        Host::run(options.api.clone(), crate::start_with(env, options, setup)).await
    }

    async fn start_alone(self: &Rc<Self>) -> Host {
        let mut options = options(1);
        options.seeds.truncate(1);
        let host = self.start(options, true).await;
        eventually("a leader", || host.is_leading()).await;
        sleep(FOUR_STEPS).await;
        host
    }

    async fn start_three(self: &Rc<Self>, keeps_history: bool) -> Vec<Host> {
        let mut hosts = Vec::new();
        for number in 1..=3 {
            hosts.push(self.start(options(number), keeps_history).await);
        }
        wait_for_voters(&hosts[0].client(&self.net), 3).await;
        sleep(FOUR_STEPS).await;
        hosts
    }

    /// Kills the three nodes one after the other, and starts them again.
    async fn replace_all(self: &Rc<Self>, hosts: &mut Vec<Host>) {
        for number in 1..=3 {
            drop(hosts.remove(0));
            hosts.push(self.start(options(number), true).await);
            sleep(FOUR_STEPS).await;
        }
    }

    async fn values(&self, host: &Host, range: &str, name: &str) -> Vec<Value> {
        let path = format!("/kagero/v1/history?range={range}");
        let charts = host.client(&self.net).get(&path).await.unwrap();
        let mut series = charts["series"].as_array().unwrap().iter();
        let series = series.find(|series| series["name"] == name).unwrap();
        series["values"].as_array().unwrap().clone()
    }

    fn saved(&self) -> Vec<String> {
        self.bucket.names("history/")
    }

    /// Waits until one new object has replaced those that are there.
    async fn expect_save(&self, occasion: &str) {
        let before = self.saved();
        eventually(
            occasion,
            || matches!(&*self.saved(), [one] if !before.contains(one)),
        )
        .await;
    }
}

#[actix::test]
async fn each_member_has_the_history_and_it_outlives_them_all_without_a_store() {
    let site = Site::new();
    let mut hosts = site.start_three(true).await;
    let client = hosts[0].client(&site.net);
    let spec = json!({"nodeSelector": {"no": "node"}, "containers": [{"name": "c", "image": "i"}]});
    let pod = json!({"metadata": {"name": "p"}, "spec": spec});
    client
        .post("/api/v1/namespaces/default/pods", &pod)
        .await
        .unwrap();
    sleep(FOUR_STEPS).await;
    let expected = json!({"nodes_ready": 3.0, "nodes_not_ready": 0.0, "pods_running": 0.0, "pods_waiting": 1.0,
        "cpu_used": 0.0, "writes": 0.0, "voters": 3.0, "cost": null});
    for host in &hosts {
        for (name, value) in expected.as_object().unwrap() {
            assert_eq!(
                site.values(host, "1h", name).await.last(),
                Some(value),
                "{name}"
            );
        }
    }
    let refusal = client.get("/kagero/v1/history?range=2h").await.unwrap_err();
    assert_eq!(refusal.code(), Some(400));
    let follower = hosts.iter().find(|host| !host.is_leading()).unwrap();
    let before = site.values(follower, "1h", "writes").await;
    assert!(before.iter().any(|writes| writes.as_f64() > Some(0.0)));
    site.replace_all(&mut hosts).await;
    for host in &hosts {
        let after = site.values(host, "1h", "writes").await;
        assert!(after.starts_with(&before), "{before:?}, {after:?}");
        assert_eq!(site.values(host, "24h", "term").await.len(), 2);
    }
}

#[actix::test]
async fn the_history_is_saved_only_when_due_and_comes_back_under_a_new_secret() {
    let site = Site::new();
    site.set_secret("old");
    let mut host = site.start_alone().await;
    let first = site.saved();
    assert!(site.bucket.objects.borrow()[&first[0]].starts_with(b"kagero sealed"));
    sleep(FOUR_STEPS).await;
    assert_eq!(site.saved(), first);
    site.bucket.broken.set(true);
    advance(HOUR).await;
    sleep(FOUR_STEPS).await;
    site.bucket.broken.set(false);
    site.expect_save("a save after an hour and a failure").await;
    site.set_secret("new");
    site.expect_save("a save with the new secret").await;
    let (client, eviction) = (
        host.client(&site.net),
        json!({"node": "n1", "inMs": 120_000}),
    );
    client
        .post("/kagero/v1/evictions", &eviction)
        .await
        .unwrap();
    site.expect_save("a save at the notice").await;
    sleep(FOUR_STEPS).await;
    let before = site.values(&host, "1h", "voters").await;
    host.node.stop().await;
    drop(host);
    let host = site.start_alone().await;
    let samples = |values: &[Value]| values.iter().filter(|value| !value.is_null()).count();
    let after = site.values(&host, "1h", "voters").await;
    assert!(
        after.starts_with(&before) && samples(&after) > samples(&before),
        "{before:?}, {after:?}"
    );
    assert_eq!(site.values(&host, "90d", "voters").await, [1.0, 1.0]);
    assert_eq!(site.saved().len(), 1);
}

#[actix::test]
async fn an_unreadable_history_stops_no_save_and_stays_until_it_expires() {
    let site = Site::new();
    site.set_secret("one");
    drop(site.start_alone().await);
    let damaged = site.saved().remove(0);
    site.bucket.damage(&damaged);
    let expired = damaged.replace("/0018", "/0017");
    site.bucket
        .objects
        .borrow_mut()
        .insert(expired, "not sealed".into());
    let _host = site.start_alone().await;
    let saved = site.saved();
    assert!(
        matches!(&*saved, [first, _] if *first == damaged),
        "{saved:?}"
    );
}

#[actix::test]
async fn an_upgraded_cluster_gets_a_history_and_a_role_that_reads_nothing_secret() {
    const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
    let site = Site::new();
    let mut hosts = site.start_three(false).await;
    let role = format!("{RBAC}/clusterroles/kagero:ui");
    site.replace_all(&mut hosts).await;
    assert_eq!(
        site.values(&hosts[0], "1h", "nodes_ready").await.last(),
        Some(&json!(3.0))
    );
    let client = hosts[0].client(&site.net);
    let binding = json!({"metadata": {"name": "ui"}, "roleRef": {"kind": "ClusterRole", "name": "kagero:ui"},
        "subjects": [{"kind": "User", "name": "u"}]});
    client
        .post(&format!("{RBAC}/clusterrolebindings"), &binding)
        .await
        .unwrap();
    client.delete(&role).await.unwrap();
    retry_until_ok("the role is back", || client.get(&role)).await;
    let view = hosts[0].node.cluster_view.borrow().clone().unwrap().view;
    let get = |path| Access {
        verb: "get",
        target: Target::Path(path),
    };
    let config_maps = Access::to("get", "", "configmaps", LEDGER_NAMESPACE);
    for (access, expected) in [
        (get("/kagero/v1/status"), true),
        (get("/kagero/v1/history"), true),
        (Access::to("watch", "", "nodes", ""), true),
        (Access::to("list", "metrics.k8s.io", "nodes", ""), true),
        (config_maps.named(LEDGER_NAME), true),
        (config_maps.named("other"), false),
        (get("/kagero/v1/backups"), false),
        (Access::to("get", "", "nodes/proxy", ""), false),
        (Access::to("patch", "", "nodes", ""), false),
        (Access::to("list", "", "secrets", ""), false),
    ] {
        let is_allowed = Policy::of(&view).allows(&User::new("u", &[]), &access);
        assert_eq!(is_allowed, expected, "{access:?}");
    }
}
