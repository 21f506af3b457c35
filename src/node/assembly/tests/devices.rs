//! A device plug-in of a worker, from its registration to the start of a pod.

use std::path::Path;
use std::rc::Rc;

use kagero_client::client::Client;
use kagero_interfaces::devices::testing::{FakePlugin, Script};
use kagero_interfaces::devices::{Devices, Settings};
use kagero_interfaces::testing::network::TestNet;
use kagero_protocol::testing::peer_address;
use kagero_replica::testing::host::{env, eventually, retry_until_ok};
use serde_json::json;

use super::host::{Host, options};
use super::last_words::crashing_runtime::CrashingRuntime;
use super::workers::{PODS, secret, worker};
use crate::Parts;

const NODE: &str = "/api/v1/nodes/n4";
const ALLOCATABLE: &str = "/status/allocatable/a.io~1gpu";

/// Starts the worker n4. Everything that its machine remembers is in `folder`.
async fn start_worker(net: &TestNet, folder: &Path, random_seed: u64) -> Host {
    let mut env = env(net, random_seed);
    env.network = net.network_as(worker(), &secret());
    env.runtime = Rc::new(CrashingRuntime::new(env.clock.clone()));
    let mut options = options(4);
    options.seeds = vec![peer_address(1)];
    let settings = Settings {
        shared_folder: folder.to_owned(),
        ..Settings::new(folder, folder)
    };
    let parts = Parts {
        devices: Some(Devices::open(settings, env.clock.clone()).await),
        ..Parts::default()
    };
    let api = options.api.clone();
    Host::run(api, crate::start_parts(env, options, parts)).await
}

async fn wait_for(client: &Client, path: &str, pointer: &str, part: &str) {
    retry_until_ok(part, async || {
        let object = client.get(path).await.map_err(|error| error.to_string())?;
        let text = object.pointer(pointer).map(ToString::to_string);
        let found = text.filter(|text| text.contains(part));
        found.ok_or_else(|| object.to_string())
    })
    .await;
}

#[actix::test]
async fn a_pod_waits_for_the_plugin_of_a_worker_that_has_lost_its_disk() {
    let net = TestNet::default();
    let mut member_env = env(&net, 1);
    member_env.network = net.network_as(kagero_interfaces::network::PeerRole::Member, &secret());
    let mut options = options(1);
    (options.seeds, options.init) = (vec![peer_address(1)], true);
    let member = Host::start_in(member_env, options).await;
    eventually("a leader", || member.is_leading()).await;
    let client = member.client(&net);
    let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());

    let host = start_worker(&net, old.path(), 4).await;
    let plugin = FakePlugin::start(old.path(), "a.io/gpu", Script::default())
        .await
        .unwrap();
    wait_for(&client, NODE, ALLOCATABLE, "3").await;
    drop(host);
    drop(plugin);

    let container = json!({"name": "c", "image": "i", "resources": {"limits": {"a.io/gpu": "2"}}});
    let pod = json!({"metadata": {"name": "p"}, "spec": {"nodeName": "n4", "automountServiceAccountToken": false, "containers": [container]}});
    retry_until_ok("a pod", || client.post(PODS, &pod)).await;
    let _host = start_worker(&net, new.path(), 5).await;
    wait_for(&client, NODE, ALLOCATABLE, "0").await;
    let (pod, state) = (format!("{PODS}/p"), "/status/containerStatuses/0/state");
    wait_for(
        &client,
        &pod,
        state,
        "waiting for the device plug-in of a.io/gpu",
    )
    .await;

    let plugin = FakePlugin::start(new.path(), "a.io/gpu", Script::default())
        .await
        .unwrap();
    wait_for(&client, &pod, "/status/containerStatuses/0", "finishedAt").await;
    assert_eq!(plugin.take_calls(), ["Allocate a,b"]);
}
