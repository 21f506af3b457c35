//! Tests of whole nodes on an in-memory network: the nodes form a cluster, serve the API, and survive failures.

use actix::prelude::*;
use kagero_client::client::{Client, Patch};
use kagero_interfaces::testing::network::TestNet;
use kagero_interfaces::testing::objects::MemoryObjectStore;
use kagero_protocol::testing::{contact, peer_address};
use kagero_protocol::wire::{Answer, Call};
use kagero_raft::{ClusterId, Configuration, PeerId};
use kagero_replica::rpc::{RpcClient, RpcRequest};
use kagero_replica::testing::host::{env, eventually, retry_until_ok};
use serde_json::{Value, json};
use tokio::time::{Duration, Instant, sleep};

use super::restore;
use crate::Options;
use crate::tests::host::{Host, options};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

fn config_map(name: &str) -> Value {
    json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name }, "data": { "a": "b" } })
}

async fn start_three(net: &TestNet) -> Vec<Host> {
    let mut hosts = Vec::new();
    for number in 1..=3 {
        hosts.push(Host::start(net, options(number), number.into()).await);
    }
    eventually("a leader", || hosts.iter().any(Host::is_leading)).await;
    hosts
}

async fn node_names(client: &Client) -> Vec<String> {
    let list = retry_until_ok("the list of nodes", || client.get("/api/v1/nodes")).await;
    let names = list["items"].as_array().unwrap().iter();
    names
        .map(|node| node["metadata"]["name"].as_str().unwrap().to_owned())
        .collect()
}

/// Waits until there are `count` nodes, and returns their names.
async fn wait_for_nodes(client: &Client, count: usize) -> Vec<String> {
    retry_until_ok("all nodes", async || {
        let names = node_names(client).await;
        if names.len() == count {
            Ok(names)
        } else {
            Err(names)
        }
    })
    .await
}

async fn write(client: &Client, name: &str) {
    let object = &config_map(name);
    retry_until_ok("a write", || client.post(CONFIG_MAPS, object)).await;
}

/// Waits for the next event of a watch. Bookmarks are skipped.
async fn next_event(watch: &mut kagero_client::client::WatchStream) -> Value {
    let event = watch.next(Duration::from_secs(30)).await;
    event.unwrap().expect("the watch should still be open")
}

#[actix::test]
async fn three_seeds_form_a_cluster_and_each_seed_serves_the_api() {
    tokio::time::pause();
    let net = TestNet::default();
    let hosts = start_three(&net).await;
    let follower = hosts.iter().find(|host| !host.is_leading()).unwrap();
    let client = follower.client(&net);
    let mut watch = client
        .watch(&format!("{CONFIG_MAPS}?watch=true&resourceVersion=0"))
        .await
        .unwrap();
    write(&client, "one").await;
    loop {
        let event = next_event(&mut watch).await;
        if event["object"]["metadata"]["name"] == "one" {
            assert_eq!(event["type"], "ADDED");
            break;
        }
    }
    for host in &hosts {
        let path = format!("{CONFIG_MAPS}/one");
        let read = host.client(&net).get(&path).await.unwrap();
        assert_eq!(read["data"]["a"], "b");
    }
}

#[actix::test]
async fn a_cluster_survives_the_loss_of_its_leader_and_admits_the_restarted_node() {
    tokio::time::pause();
    let net = TestNet::default();
    let mut hosts = start_three(&net).await;
    let leader = hosts.iter().position(Host::is_leading).unwrap();
    write(&hosts[leader].client(&net), "before").await;
    let number = u16::try_from(leader).unwrap() + 1;
    drop(hosts.remove(leader));
    eventually("another leader", || hosts.iter().any(Host::is_leading)).await;
    write(&hosts[0].client(&net), "after").await;

    let restarted = Host::start(&net, options(number), 100).await;
    let id = restarted.node.id;
    eventually("the restarted node is a member", || {
        let cluster_view = restarted.node.cluster_view.borrow();
        cluster_view.as_ref().is_some_and(|cluster_view| {
            cluster_view
                .soft_state
                .configuration
                .contacts
                .contains_key(&id)
        })
    })
    .await;
    for name in ["before", "after"] {
        restarted
            .client(&net)
            .get(&format!("{CONFIG_MAPS}/{name}"))
            .await
            .unwrap();
    }
}

#[actix::test]
async fn a_leader_hands_over_before_its_process_ends() {
    tokio::time::pause();
    let net = TestNet::default();
    let mut hosts = start_three(&net).await;
    let leader = hosts.iter().position(Host::is_leading).unwrap();
    let mut old_leader = hosts.remove(leader);
    let pre_vote_count = |hosts: &[Host]| -> u64 {
        let events = hosts
            .iter()
            .flat_map(|host| host.node.raft_metrics.events());
        let pre_votes = events.filter(|(event, _)| *event == "pre_vote");
        pre_votes.map(|(_, times)| times).sum()
    };
    let before = pre_vote_count(&hosts);
    let began = Instant::now();
    assert!(
        old_leader
            .node
            .transfer_leadership(Duration::from_secs(1))
            .await
    );
    eventually("another leader", || hosts.iter().any(Host::is_leading)).await;
    assert!(began.elapsed() < Duration::from_millis(100));
    assert!(!old_leader.is_leading());
    drop(old_leader);
    write(&hosts[0].client(&net), "after").await;
    sleep(Duration::from_secs(3)).await;
    assert_eq!(pre_vote_count(&hosts), before, "expected no election");
}

#[actix::test]
async fn a_node_without_a_replica_serves_the_api_too() {
    tokio::time::pause();
    let net = TestNet::default();
    let _hosts = start_three(&net).await;
    let mut fourth = options(4);
    fourth.may_vote = false;
    let fourth = Host::start(&net, fourth, 4).await;
    let client = fourth.client(&net);
    assert_eq!(wait_for_nodes(&client, 4).await, ["n1", "n2", "n3", "n4"]);
    assert!(
        fourth.node.cluster_view.borrow().is_none(),
        "n4 should have no replica"
    );
    write(&client, "written-through-n4").await;
}

#[actix::test]
async fn a_running_node_registers_again_after_its_node_object_is_deleted() {
    tokio::time::pause();
    let net = TestNet::default();
    let hosts = start_three(&net).await;
    let client = hosts[0].client(&net);
    let uid = |node: &Value| node["metadata"]["uid"].as_str().unwrap().to_owned();
    let before = retry_until_ok("n3", || client.get("/api/v1/nodes/n3")).await;
    client.delete("/api/v1/nodes/n3").await.unwrap();
    let recreated = retry_until_ok("n3 is registered again and ready", async || {
        let node = client
            .get("/api/v1/nodes/n3")
            .await
            .map_err(|e| e.to_string())?;
        let ready = node["status"]["conditions"][0]["status"] == "True";
        ready.then_some(node).ok_or_else(|| "not ready".to_owned())
    })
    .await;
    assert_ne!(uid(&before), uid(&recreated));
}

/// The id of the process that is registered under this node name. The Node's annotation calls this id the incarnation.
async fn registered_process_id(client: &Client, name: &str) -> String {
    let path = format!("/api/v1/nodes/{name}");
    let node = retry_until_ok("the Node", || client.get(&path)).await;
    let id = &node["metadata"]["annotations"]["kagero.dev/incarnation"];
    id.as_str().unwrap().to_owned()
}

fn members(host: &Host) -> Vec<PeerId> {
    let cluster_view = host.node.cluster_view.borrow();
    let cluster_view = cluster_view.as_ref().expect("the node should be a member");
    cluster_view
        .soft_state
        .configuration
        .contacts
        .keys()
        .copied()
        .collect()
}

#[actix::test]
async fn a_cluster_forms_although_the_bootstrapping_seed_dies() {
    tokio::time::pause();
    let net = TestNet::default();
    let n2 = Host::start(&net, options(2), 2).await;
    let n3 = Host::start(&net, options(3), 3).await;
    // The test acts as the seed (founding node) n1, with id 99. It asks n2 to form the cluster, and dies before it asks
    // n3.
    let founders = [(PeerId(99), 1), (n2.node.id, 2), (n3.node.id, 3)];
    let configuration = Configuration {
        voters: founders.iter().map(|(id, _)| *id).collect(),
        contacts: founders
            .iter()
            .map(|(id, number)| (*id, contact(*number).encode()))
            .collect(),
        ..Configuration::default()
    };
    let cluster = ClusterId { id: 7, epoch: 0 };
    let request = RpcRequest {
        address: contact(2).address,
        call: Call::Bootstrap {
            cluster,
            configuration,
        },
        deadline: Instant::now() + Duration::from_secs(1),
    };
    let answer = RpcClient::new(net.network()).start().send(request).await;
    assert!(matches!(answer, Ok(Ok(Answer::Bootstrapped))));

    eventually("a leader", || n2.is_leading() || n3.is_leading()).await;
    let n1 = Host::start(&net, options(1), 1).await;
    let id = n1.node.id;
    eventually("the restarted seed is a member", || {
        members(&n2).contains(&id)
    })
    .await;
}

#[actix::test]
async fn nodes_with_the_same_machine_id_all_stay_members() {
    tokio::time::pause();
    let net = TestNet::default();
    let mut hosts = Vec::new();
    for number in 1..=3 {
        let mut options = options(number);
        options.machine_id = "clone".to_owned();
        hosts.push(Host::start(&net, options, number.into()).await);
    }
    eventually("a leader", || hosts.iter().any(Host::is_leading)).await;
    assert_eq!(wait_for_nodes(&hosts[0].client(&net), 3).await.len(), 3);
    let before = members(&hosts[0]);
    sleep(Duration::from_secs(20)).await;
    assert_eq!(members(&hosts[0]), before);
    assert_eq!(before.len(), 3);
}

/// Waits until the process with the id `expected` is registered under the node name.
async fn wait_for_process(client: &Client, node: &str, expected: &str) {
    let is_registered = async || match registered_process_id(client, node).await {
        id if id == expected => Ok(()),
        other => Err(other),
    };
    retry_until_ok("the process is registered under the name", is_registered).await;
}

/// The options of two workers (nodes that never vote) that have the same node name and run on the same machine.
fn same_name_options() -> (Options, Options) {
    let (mut first, mut second) = (options(4), options(5));
    (first.may_vote, second.may_vote) = (false, false);
    second.name.clone_from(&first.name);
    second.machine_id.clone_from(&first.machine_id);
    (first, second)
}

/// A second process is started with the same node name by mistake, while the pods of the first process are running.
#[actix::test]
async fn a_second_process_on_a_machine_does_not_displace_the_first() {
    tokio::time::pause();
    let net = TestNet::default();
    let hosts = start_three(&net).await;
    let (first, second) = same_name_options();
    let first = Host::start(&net, first, 4).await;
    let client = hosts[0].client(&net);
    wait_for_process(&client, "n4", &first.node.id.to_string()).await;
    let second = Host::start(&net, second, 5).await;
    for _ in 0..30 {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(
            registered_process_id(&client, "n4").await,
            first.node.id.to_string()
        );
    }
    assert_eq!(*first.node.exit_reason.borrow(), None);
    drop(first);
    wait_for_process(&client, "n4", &second.node.id.to_string()).await;
}

/// The first process is unreachable, as if it were suspended. The cluster treats it as dead, and gives its name away.
#[actix::test]
async fn a_superseded_process_ends_and_does_not_take_its_name_back() {
    tokio::time::pause();
    let net = TestNet::default();
    let hosts = start_three(&net).await;
    let (first, second) = same_name_options();
    let (address, seed) = (first.listen.clone(), 4);
    let mut node_env = env(&net, seed);
    // A cut ends no open connection, so the leader must never open a session.
    net.cut_off.borrow_mut().insert(address);
    node_env.network = net.network_of("outgoing".into());
    let first = Host::start_in(node_env, first).await;
    let client = hosts[0].client(&net);
    wait_for_process(&client, "n4", &first.node.id.to_string()).await;
    net.cut_off.borrow_mut().insert("outgoing".into());
    let second = Host::start(&net, second, 5).await;
    let expected = second.node.id.to_string();
    wait_for_process(&client, "n4", &expected).await;
    assert_eq!(
        *first.node.exit_reason.borrow(),
        None,
        "should still be running"
    );
    net.cut_off.borrow_mut().clear();
    eventually("the first process ends", || {
        first.node.exit_reason.borrow().is_some()
    })
    .await;
    let reason = first.node.exit_reason.borrow().clone().unwrap();
    for fragment in ["\"n4\"", &expected, &peer_address(5)] {
        assert!(reason.contains(fragment), "{reason}");
    }
    for _ in 0..30 {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(registered_process_id(&client, "n4").await, expected);
    }
    assert_eq!(*second.node.exit_reason.borrow(), None);
}

/// The cluster is restored from a snapshot whose Node object refers to a dead process. The node's current process
/// listens at the same address as the dead process.
#[actix::test]
async fn a_running_process_keeps_its_node_name_after_a_restore() {
    assert_worker_keeps_its_name_after_a_restore(options(4)).await;
}

/// Like the previous test, but the current process has another address.
#[actix::test]
async fn a_process_at_a_new_address_keeps_its_node_name_after_a_restore() {
    let (_, new_address_options) = same_name_options();
    assert_worker_keeps_its_name_after_a_restore(new_address_options).await;
}

/// Like the previous test, but the current process runs on another machine.
#[actix::test]
async fn a_process_on_a_new_machine_keeps_its_node_name_after_a_restore() {
    let (_, mut new_machine_options) = same_name_options();
    new_machine_options.machine_id = options(5).machine_id;
    assert_worker_keeps_its_name_after_a_restore(new_machine_options).await;
}

/// After the last snapshot, a new worker process replaces an earlier process of the same name. Then the cluster is lost
/// and restored from that snapshot. Checks that the new process gets the node name again.
async fn assert_worker_keeps_its_name_after_a_restore(mut worker: Options) {
    tokio::time::pause();
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let mut old_worker = options(4);
    (old_worker.may_vote, worker.may_vote) = (false, false);
    let old_worker = Host::start(&net, old_worker, 4).await;
    let hosts = restore::start_three(&net, &bucket, 0).await;
    let client = hosts[0].client(&net);
    wait_for_process(&client, "n4", &old_worker.node.id.to_string()).await;
    let write_revision = restore::write(&client, "kept").await;
    restore::wait_for_snapshot(&bucket, write_revision).await;
    // From now on nothing is saved.
    bucket.broken.set(true);
    drop(old_worker);
    let worker = Host::start(&net, worker, 44).await;
    let worker_id = worker.node.id.to_string();
    wait_for_process(&client, "n4", &worker_id).await;
    drop(hosts);
    bucket.broken.set(false);
    let hosts = restore::start_three(&net, &bucket, 100).await;
    assert_eq!(restore::epoch(&hosts[0]), Some(1));
    wait_for_process(&hosts[0].client(&net), "n4", &worker_id).await;
    assert_eq!(*worker.node.exit_reason.borrow(), None);
}

#[actix::test]
async fn a_living_worker_keeps_its_name_and_a_dead_one_frees_it() {
    tokio::time::pause();
    let net = TestNet::default();
    let hosts = start_three(&net).await;
    let mut owner = options(4);
    owner.may_vote = false;
    let mut rival = options(5);
    (rival.name, rival.may_vote) = (owner.name.clone(), false);
    let owner = Host::start(&net, owner, 4).await;
    let client = hosts[0].client(&net);
    let check_ready = async || {
        let node = client
            .get("/api/v1/nodes/n4")
            .await
            .map_err(|e| e.to_string())?;
        let ready = node["status"]["conditions"][0]["status"] == "True";
        ready.then_some(()).ok_or_else(|| "not ready".to_owned())
    };
    retry_until_ok("n4 is ready", check_ready).await;
    let rival = Host::start(&net, rival, 5).await;
    for _ in 0..30 {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(
            registered_process_id(&client, "n4").await,
            owner.node.id.to_string()
        );
    }
    drop(owner);
    let expected = rival.node.id.to_string();
    wait_for_process(&client, "n4", &expected).await;
}

/// A running node can be marked `Unknown` by mistake: a status update about its previous process may arrive late, or
/// a client may write the Node.
#[actix::test]
async fn a_node_wrongly_marked_unknown_becomes_ready_again() {
    tokio::time::pause();
    let net = TestNet::default();
    let hosts = start_three(&net).await;
    let client = hosts[0].client(&net);
    let check_ready_status = async |wanted: &str| {
        let node = client.get("/api/v1/nodes/n3").await;
        let node = node.map_err(|error| error.to_string())?;
        let condition = &node["status"]["conditions"][0];
        (condition["status"] == wanted)
            .then_some(())
            .ok_or(format!("{condition}"))
    };
    retry_until_ok("n3 is ready", || check_ready_status("True")).await;
    let condition = json!({ "type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown" });
    let unknown_status = json!({ "status": { "conditions": [condition] } });
    let path = "/api/v1/nodes/n3/status";
    client
        .patch(path, Patch::Strategic, &unknown_status)
        .await
        .unwrap();
    check_ready_status("Unknown").await.unwrap();
    retry_until_ok("n3 is ready again", || check_ready_status("True")).await;
}
