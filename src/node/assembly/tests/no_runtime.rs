//! Tests of members without a runtime, as a tenant has them.

use std::rc::Rc;

use kagero_client::client::Client;
use kagero_client::status::items;
use kagero_interfaces::runtime::NoRuntime;
use kagero_interfaces::testing::network::TestNet;
use kagero_interfaces::testing::objects::MemoryObjectStore;
use kagero_replica::testing::host::{env, eventually, retry_until_ok};
use kagero_resource::cache::nodes::{ALL_NODES_PATH, NO_RUNTIME};
use serde_json::{Value, json};
use tokio::time::{Duration, sleep};

use crate::Setup;
use crate::tests::host::{Host, options};

const SETTLING_TIME: Duration = Duration::from_secs(20);
const PODS: &str = "/api/v1/namespaces/default/pods";

#[derive(Default)]
struct Tenant {
    net: TestNet,
    disks: [MemoryObjectStore; 3],
    bucket: Option<MemoryObjectStore>,
    members: Vec<Host>,
    starts: u64,
}

impl Tenant {
    /// Kills the members, and starts new ones.
    async fn start(&mut self, has_init: bool) -> Client {
        self.members.clear();
        sleep(Duration::from_millis(10)).await;
        for (disk, number) in self.disks.iter().zip(1..) {
            self.starts += 1;
            let (mut env, mut options) = (env(&self.net, self.starts), options(number));
            env.runtime = Rc::new(NoRuntime::default());
            env.objects = self.bucket.as_ref().map(MemoryObjectStore::as_objects);
            options.init = has_init && number == 1;
            let setup = Setup {
                disk: Some(disk.as_objects()),
                advertise_api: Some(([192, 0, 2, 1], 31_000 + number).into()),
                requires_init: true,
                ..Setup::default()
            };
            let member = Host::run(options.api.clone(), crate::start_with(env, options, setup));
            self.members.push(member.await);
        }
        sleep(SETTLING_TIME).await;
        self.members[0].client(&self.net)
    }
}

async fn column(client: &Client, path: &str, pointer: &str) -> Vec<Value> {
    let list = retry_until_ok("a list", || client.get(path)).await;
    let cells = items(&list).iter().filter_map(|item| item.pointer(pointer));
    cells.cloned().collect()
}

#[actix::test]
async fn members_serve_the_api_and_are_no_nodes() {
    tokio::time::pause();
    let mut tenant = Tenant::default();
    let client = tenant.start(true).await;
    let mut machine = options(4);
    machine.may_vote = false;
    let _machine = Host::start(&tenant.net, machine, 99).await;
    let labels = json!({"app": "a"});
    let spec = json!({"containers": [{"name": "a", "image": "a"}], "tolerations": [{"operator": "Exists"}]});
    let set = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "a"},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}}});
    client
        .post("/apis/apps/v1/namespaces/default/daemonsets", &set)
        .await
        .unwrap();
    sleep(SETTLING_TIME).await;
    assert_eq!(column(&client, PODS, "/metadata/name").await.len(), 1);

    // No user can hide a Node.
    let mut node = client.get("/api/v1/nodes/n4").await.unwrap();
    node["metadata"]["labels"][NO_RUNTIME] = json!("none");
    node["metadata"]["annotations"][NO_RUNTIME] = json!("none");
    client.put("/api/v1/nodes/n4", &node).await.unwrap();
    assert_eq!(
        column(&client, "/api/v1/nodes", "/metadata/name").await,
        ["n4"]
    );
    let mut watch = client.watch("/api/v1/nodes?watch=true").await.unwrap();
    let first = watch.next(SETTLING_TIME).await.unwrap().unwrap();
    assert_eq!(first["object"]["metadata"]["name"], "n4");
    assert_eq!(
        column(&client, ALL_NODES_PATH, "/spec/podCIDR").await.len(),
        1
    );
    let kinds = column(&client, ALL_NODES_PATH, "/status/addresses/0/type").await;
    assert_eq!(kinds[..3], ["Hostname"; 3]);

    let ports = column(
        &client,
        "/apis/discovery.k8s.io/v1/endpointslices",
        "/ports/0/port",
    )
    .await;
    assert!(
        (31_001..=31_003).all(|port| ports.contains(&json!(port))),
        "{ports:?}"
    );

    let mut pod =
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "b"}, "spec": spec});
    pod["spec"]["nodeName"] = json!("n1");
    client.post(PODS, &pod).await.unwrap();
    sleep(SETTLING_TIME).await;
    assert_eq!(column(&client, PODS, "/status/phase").await[1], "Failed");
}

#[actix::test]
async fn without_init_members_restore_their_state_and_never_begin_an_empty_one() {
    tokio::time::pause();
    for bucket in [None, Some(MemoryObjectStore::default())] {
        let mut tenant = Tenant {
            bucket,
            ..Tenant::default()
        };
        let status = async |client: Client| client.get("/kagero/v1/status").await;
        let error = status(tenant.start(false).await).await.unwrap_err();
        assert!(error.to_string().contains("--require-init"), "{error}");
        let first = status(tenant.start(true).await).await.unwrap();
        if tenant.bucket.is_some() {
            tenant.disks = Default::default();
        }
        let client = tenant.start(false).await;
        let is_ready = |member: &Host| member.node.readiness().is_ok();
        eventually("the restore", || tenant.members.iter().all(is_ready)).await;
        assert_eq!(
            status(client).await.unwrap()["clusterId"],
            first["clusterId"]
        );
    }
}
