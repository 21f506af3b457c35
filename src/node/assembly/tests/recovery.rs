//! Tests of recovery after a majority of the voters is lost: when it succeeds, when it is refused, and what it keeps.
//!
//! A recovery begins a new epoch (a new generation of the cluster) from the log of one survivor, the winner. Before
//! that, each survivor promises to leave the old epoch. The node that runs the recovery is the coordinator.

use std::collections::BTreeMap;

use actix::prelude::*;
use kagero_client::client::{Client, ClientError};
use kagero_interfaces::testing::network::TestNet;
use kagero_protocol::dial::{Connection, dial, receive_hello};
use kagero_protocol::recovery::{BeginEpoch, MakePromise, Promise};
use kagero_protocol::testing::peer_address;
use kagero_protocol::wire::{Answer, Call, FromDialler, FromListener, ToNode};
use kagero_raft::{ClusterId, PeerId, RecoveryReport, Role};
use kagero_replica::rpc::{RpcClient, RpcRequest};
use kagero_replica::testing::host::{eventually, retry_until_ok};
use serde_json::{Value, json};
use tokio::time::{Duration, Instant, sleep};

use crate::tests::host::{Host, options};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const RECOVERY: &str = "/kagero/v1/recovery";
const STATUS: &str = "/kagero/v1/status";
/// The first revision of epoch 1.
const EPOCH_1_REVISION: u64 = 1 << 40;

async fn write(client: &Client, name: &str) {
    let object = json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name }, "data": { "a": "b" },
    });
    retry_until_ok("a write", || client.post(CONFIG_MAPS, &object)).await;
}

/// Starts a cluster of three nodes, and waits until every node has the ConfigMap `before`.
async fn start_three(net: &TestNet) -> Vec<Host> {
    let mut hosts = Vec::new();
    for number in 1..=3 {
        hosts.push(Host::start(net, options(number), number.into()).await);
    }
    eventually("a leader", || hosts.iter().any(Host::is_leading)).await;
    write(&hosts[0].client(net), "before").await;
    let has_config_map = |host: &Host| {
        let cluster_view = host.node.cluster_view.borrow();
        let view = cluster_view
            .as_ref()
            .map(|cluster_view| cluster_view.view.clone());
        view.is_some_and(|view| view.get("configmaps/default/before").is_some())
    };
    eventually("every node has the write", || {
        hosts.iter().all(has_config_map)
    })
    .await;
    hosts
}

/// Starts a cluster and kills all nodes except n1. Returns n1 after it has noticed that there is no leader.
async fn start_lone_survivor(net: &TestNet) -> Host {
    let mut hosts = start_three(net).await;
    hosts.truncate(1);
    let survivor = hosts.remove(0);
    wait_until_leaderless(&survivor).await;
    survivor
}

async fn wait_until_leaderless(host: &Host) {
    eventually("no leader", || {
        let cluster_view = host.node.cluster_view.borrow();
        cluster_view
            .as_ref()
            .is_some_and(|cluster_view| cluster_view.soft_state.leader.is_none())
    })
    .await;
}

async fn recover(client: &Client, request: Value) -> Result<Value, ClientError> {
    let slow_client = client.clone().with_timeout(Duration::from_secs(60));
    slow_client.post(RECOVERY, &request).await
}

/// Asks for a recovery plan that declares the nodes in `dead` to be dead, and confirms the plan.
async fn recover_declaring_dead(client: &Client, dead: &[&str]) -> Value {
    let plan = recover(client, json!({ "dead": dead })).await.unwrap();
    let confirmed = json!({ "dead": dead, "confirm": plan["confirm"] });
    recover(client, confirmed).await.unwrap()
}

fn revision(object: &Value) -> u64 {
    let text = object["metadata"]["resourceVersion"].as_str().unwrap();
    text.parse().unwrap()
}

/// Waits until the cluster has this many voters, and returns the cluster's status.
async fn wait_for_voters(client: &Client, wanted: usize) -> Value {
    retry_until_ok("the voters", async || {
        let status = client.get(STATUS).await.map_err(|e| e.to_string())?;
        let members = status["members"].as_array().unwrap();
        let is_voter = |member: &&Value| member["role"] == "leader" || member["role"] == "voter";
        if members.iter().filter(is_voter).count() == wanted {
            Ok(status)
        } else {
            Err(status.to_string())
        }
    })
    .await
}

/// Waits until the cluster has exactly these members. Each item is a name and a role, such as "n1 leader".
async fn wait_for_members(client: &Client, wanted: &[&str]) {
    retry_until_ok("the members", async || {
        let status = client.get(STATUS).await.map_err(|e| e.to_string())?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let member =
            |member: &Value| format!("{} {}", text(&member["name"]), text(&member["role"]));
        let members = status["members"].as_array().unwrap().iter().map(member);
        let members: Vec<String> = members.collect();
        if members == wanted {
            Ok(())
        } else {
            Err(status.to_string())
        }
    })
    .await;
}

#[actix::test]
async fn the_last_survivor_recovers_the_cluster_and_new_nodes_join() {
    tokio::time::pause();
    let net = TestNet::default();
    // Keep the node that was the leader. The next epoch remembers the ids of this node's old proposals, and must not
    // confuse new proposals with the old ones.
    let mut hosts = start_three(&net).await;
    let leader = hosts.iter().position(Host::is_leading).unwrap();
    let survivor = hosts.swap_remove(leader);
    drop(hosts);
    wait_until_leaderless(&survivor).await;
    let name = |number: usize| format!("n{number}");
    let dead: Vec<usize> = (1..=3).filter(|number| *number != leader + 1).collect();
    let client = survivor.client(&net);
    let mut watch = client
        .watch(&format!("{CONFIG_MAPS}?watch=true&resourceVersion=0"))
        .await
        .unwrap();
    let names: Vec<String> = dead.iter().copied().map(name).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let result = recover_declaring_dead(&client, &names).await;
    assert_eq!(result["revision"], EPOCH_1_REVISION);
    assert_eq!(result["record"]["winner"], name(leader + 1));
    assert_eq!(result["record"]["epoch"], 1);

    // Open watches end, and clients with old revisions must list again.
    while let Some(event) = watch.next(Duration::from_secs(30)).await.unwrap() {
        assert_eq!(event["type"], "ADDED");
    }
    let mut expired = client
        .watch(&format!("{CONFIG_MAPS}?watch=true&resourceVersion=3"))
        .await
        .unwrap();
    let event = expired.next(Duration::from_secs(30)).await.unwrap();
    assert_eq!(event.unwrap()["object"]["code"], 410);

    write(&client, "after").await;
    let list = retry_until_ok("the list", || client.get(CONFIG_MAPS)).await;
    assert!(revision(&list) > EPOCH_1_REVISION, "{}", list["metadata"]);
    assert_eq!(list["items"].as_array().unwrap().len(), 2);
    let record = "/api/v1/namespaces/kube-system/configmaps/kagero-recovery-1";
    let record = client.get(record).await.unwrap();
    assert_eq!(revision(&record), EPOCH_1_REVISION);

    assert_eq!(
        *survivor.node.exit_reason.borrow(),
        None,
        "the winner should keep running"
    );

    // Two new nodes find the new epoch through the seeds, and become voters.
    let number = |index: usize| u16::try_from(dead[index]).unwrap();
    let new_node = Host::start(&net, options(number(0)), 22).await;
    let _other_new_node = Host::start(&net, options(number(1)), 33).await;
    let status = wait_for_voters(&client, 3).await;
    assert_eq!(status["epoch"], 1);
    assert_eq!(status["recovery"], result["record"]);
    let new_client = new_node.client(&net);
    for name in ["before", "after"] {
        let path = format!("{CONFIG_MAPS}/{name}");
        retry_until_ok("the ConfigMap", || new_client.get(&path)).await;
    }
}

#[actix::test]
async fn a_silent_member_blocks_recovery_but_a_restarted_member_does_not() {
    tokio::time::pause();
    let net = TestNet::default();
    let n1 = start_lone_survivor(&net).await;
    let client = n1.client(&net);
    let error = recover(&client, json!({})).await.unwrap_err();
    assert_eq!(error.code(), Some(409));
    let text = error.to_string();
    assert!(text.contains("n2 (voter), n3 (voter)"), "{text}");

    let n2 = Host::start(&net, options(2), 22).await;
    let error = recover(&client, json!({})).await.unwrap_err().to_string();
    assert!(error.contains("n3 (voter) does not answer"), "{error}");
    assert!(!error.contains("n2"), "{error}");
    let error = recover(&client, json!({"dead": ["n3", "n4"]})).await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("no member is called n4"), "{error}");
    // A node without a replica cannot run a recovery.
    let error = recover(&n2.client(&net), json!({"dead": ["n3"]})).await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("holds no replica"), "{error}");

    let plan = recover(&client, json!({"dead": ["n3"]})).await.unwrap();
    let superseded = format!("superseded by incarnation {}", n2.node.id);
    let proof_of_death = |name: &str| {
        let members = plan["record"]["members"].as_array().unwrap();
        let member = members.iter().find(|member| member["name"] == name);
        member.unwrap()["dead"].clone()
    };
    assert_eq!(proof_of_death("n1"), "");
    assert_eq!(proof_of_death("n2"), superseded);
    assert_eq!(proof_of_death("n3"), "the operator's word");
    // Neither a request for a plan nor a request with a wrong `confirm` token begins a new epoch.
    let wrong = json!({"dead": ["n3"], "confirm": "something"});
    let error = recover(&client, wrong).await.unwrap_err().to_string();
    assert!(error.contains("look at the new plan"), "{error}");
    assert_eq!(
        n1.node
            .cluster_view
            .borrow()
            .as_ref()
            .unwrap()
            .soft_state
            .cluster
            .epoch,
        0
    );
    recover_declaring_dead(&client, &["n3"]).await;
    // Two voters tolerate no more failures than one voter. So the new node stays a learner until a third node joins.
    wait_for_members(&client, &["n1 leader", "n2 learner"]).await;
}

/// Sends a call to the node with this number, as another node would. Returns `None` if the call fails.
async fn ask(net: &TestNet, number: u16, call: Call) -> Option<Answer> {
    let request = RpcRequest {
        address: peer_address(number),
        call,
        deadline: Instant::now() + Duration::from_secs(1),
    };
    let answer = RpcClient::new(net.network()).start().send(request).await;
    answer.unwrap().ok()
}

/// Pretends to be the leader of n1's cluster, and opens a session (a leader's connection to a node) with n1.
async fn open_session(net: &TestNet, n1: &Host) -> (Connection, ClusterId) {
    let cluster = n1
        .node
        .cluster_view
        .borrow()
        .as_ref()
        .unwrap()
        .soft_state
        .cluster;
    let open = ToNode::Open {
        cluster,
        term: 99,
        to: n1.node.id,
        leader: String::new(),
        pod_range: None,
    };
    let network = net.network();
    let dialled = dial(network.as_ref(), &peer_address(1), None).await;
    let connection = dialled.unwrap();
    connection.0.send(&FromDialler::Session(open)).unwrap();
    (connection, cluster)
}

/// A call that asks a node to promise that epoch 1 begins with the log of `winner`.
fn promise(cluster: ClusterId, winner: PeerId) -> Call {
    Call::Promise(MakePromise {
        cluster: cluster.id,
        promise: Promise { epoch: 1, winner },
        to: None,
    })
}

/// Suppose that the voters were replaced by nodes that n1 does not know, and that their leader has a session with n1.
#[actix::test]
async fn a_node_with_a_leader_session_refuses_recovery() {
    tokio::time::pause();
    let net = TestNet::default();
    let n1 = start_lone_survivor(&net).await;
    let (client, dead) = (n1.client(&net), json!({"dead": ["n2", "n3"]}));
    let ((leader, _answers), cluster) = open_session(&net, &n1).await;
    let send = |message: ToNode| leader.send(&FromDialler::Session(message)).unwrap();
    for _ in 0..5 {
        let error = recover(&client, dead.clone()).await.unwrap_err();
        assert!(error.to_string().contains("hears a leader"), "{error}");
        let promised = ask(&net, 1, promise(cluster, n1.node.id)).await;
        assert!(promised.is_none(), "{promised:?}");
        sleep(Duration::from_secs(2)).await;
        send(ToNode::Poll);
    }
    // The leader has stopped sending, so it may be gone. Now a recovery is allowed.
    sleep(Duration::from_secs(5)).await;
    recover(&client, dead).await.unwrap();
}

/// The leader was declared dead but is in fact alive, and the recovery stopped after the promises. So the promised
/// epoch never begins. n1 must not return to the old epoch, so it exits.
#[actix::test]
async fn a_node_that_promised_a_new_epoch_exits_when_its_old_leader_returns() {
    tokio::time::pause();
    for opens_new_session in [false, true] {
        let net = TestNet::default();
        let n1 = start_lone_survivor(&net).await;
        let ((leader, _answers), cluster) = open_session(&net, &n1).await;
        sleep(Duration::from_secs(5)).await;
        let promised = ask(&net, 1, promise(cluster, n1.node.id)).await;
        assert!(
            matches!(promised, Some(Answer::Promised(_))),
            "{promised:?}"
        );
        sleep(Duration::from_secs(60)).await;
        assert_eq!(
            *n1.node.exit_reason.borrow(),
            None,
            "n1 should still be running"
        );
        let mut new_session = None;
        if opens_new_session {
            new_session = Some(open_session(&net, &n1).await);
        } else {
            leader.send(&FromDialler::Session(ToNode::Poll)).unwrap();
        }
        eventually("n1 exits", || n1.node.exit_reason.borrow().is_some()).await;
        let reason = n1.node.exit_reason.borrow().clone().unwrap();
        assert!(reason.contains("promised a later epoch"), "{reason}");
        drop(new_session);
    }
}

/// The coordinator's `BeginEpoch` call may arrive long after the promises, when the node has a leader again.
#[actix::test]
async fn no_epoch_begins_on_a_node_that_has_a_leader() {
    tokio::time::pause();
    let net = TestNet::default();
    let n1 = start_lone_survivor(&net).await;
    let (_leader, cluster) = open_session(&net, &n1).await;
    sleep(Duration::from_secs(1)).await;
    let begin = Call::BeginEpoch(BeginEpoch {
        cluster: ClusterId {
            epoch: 1,
            ..cluster
        },
        term: 100,
        survivors: BTreeMap::new(),
        record: Vec::new(),
    });
    let request = RpcRequest {
        address: peer_address(1),
        call: begin,
        deadline: Instant::now() + Duration::from_secs(1),
    };
    let answer = RpcClient::new(net.network()).start().send(request).await;
    let error = answer.unwrap().unwrap_err().to_string();
    assert!(error.contains("hears a leader"), "{error}");
}

#[actix::test]
async fn a_non_voter_reports_that_it_has_a_session_with_a_leader() {
    tokio::time::pause();
    let net = TestNet::default();
    let _voters = start_three(&net).await;
    let mut n4 = options(4);
    n4.may_vote = false;
    let _n4 = Host::start(&net, n4, 4).await;
    retry_until_ok("n4 reports a leader", async || {
        let report = ask(&net, 4, Call::GetRecoveryReport).await;
        let summary = match &report {
            Some(Answer::RecoveryReport(n4)) => n4.summary.as_ref(),
            _ => None,
        };
        let hears_leader = summary.is_some_and(|summary| summary.hears_leader);
        hears_leader.then_some(()).ok_or(report)
    })
    .await;
}

/// Starts a fake survivor that answers `Promise` after `promise_seconds`, and `BeginEpoch` after `begin_seconds`.
async fn start_slow_winner(
    net: &TestNet,
    report: RecoveryReport,
    (promise_seconds, begin_seconds): (u64, u64),
) {
    let network = net.network();
    let mut listener = network.listen(&report.process.address).await.unwrap();
    tokio::task::spawn_local(async move {
        loop {
            let mut connection = receive_hello(listener.accept().await.unwrap().0)
                .await
                .unwrap();
            let report = report.clone();
            tokio::task::spawn_local(async move {
                while let Some(Ok(FromDialler::Call { id, call })) = connection.inbox.next().await {
                    let position = report.summary.as_ref().unwrap().position;
                    let (answer, delay) = match call {
                        Call::GetRecoveryReport => (Answer::RecoveryReport(report.clone()), 0),
                        Call::Promise(_) => (Answer::Promised(position), promise_seconds),
                        Call::BeginEpoch(begin) => {
                            (Answer::EpochBegun(begin.cluster.epoch << 40), begin_seconds)
                        }
                        _ => continue,
                    };
                    sleep(Duration::from_secs(delay)).await;
                    let answer = Ok(answer);
                    let answer = FromListener::Answer { id, answer };
                    // The caller may have given up.
                    let _ = connection.outbox.send_when_ready(&answer).await;
                }
            });
        }
    });
}

#[actix::test]
async fn a_recovery_waits_for_a_slow_winner_and_reports_a_timeout() {
    tokio::time::pause();
    // Each case has the winner's two delays in seconds (for `Promise` and for `BeginEpoch`), and the expected error.
    let cases = [
        ((3, 3), None),
        ((14, 14), None),
        ((20, 0), Some("n2 did not promise")),
        ((0, 20), Some("n2 may or may not have begun epoch 2")),
    ];
    for (delay, expected_error) in cases {
        let net = TestNet::default();
        let mut hosts = start_three(&net).await;
        let Some(Answer::RecoveryReport(mut report)) = ask(&net, 2, Call::GetRecoveryReport).await
        else {
            panic!("n2 sent no recovery report");
        };
        hosts.truncate(1);
        wait_until_leaderless(&hosts[0]).await;
        let summary = report.summary.as_mut().unwrap();
        // Pretend that n2 made a promise in an earlier recovery. Then n2 cannot vote, so the voters have no majority.
        (summary.hears_leader, summary.frozen, summary.promised) = (false, true, 1);
        // The longer log makes n2 the winner.
        summary.position.index += 1_000;
        start_slow_winner(&net, report, delay).await;
        let client = hosts[0].client(&net);
        let dead = json!(["n3"]);
        let plan = recover(&client, json!({ "dead": dead })).await.unwrap();
        assert_eq!(plan["record"]["winner"], "n2");
        let confirmed = json!({ "dead": dead, "confirm": plan["confirm"] });
        let result = recover(&client, confirmed).await;
        match expected_error {
            None => assert_eq!(
                result.unwrap()["revision"],
                2 * EPOCH_1_REVISION,
                "{delay:?}"
            ),
            Some(expected) => {
                let error = result.unwrap_err().to_string();
                assert!(error.contains(expected), "{error}");
            }
        }
    }
}

#[actix::test]
async fn recovery_is_refused_while_a_majority_is_alive() {
    tokio::time::pause();
    let net = TestNet::default();
    let mut hosts = start_three(&net).await;
    let first_client = |hosts: &[Host]| hosts[0].client(&net);
    let error = recover(&first_client(&hosts), json!({"dead": ["n3"]})).await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("nothing to recover"), "{error}");
    drop(hosts.pop());
    sleep(Duration::from_secs(2)).await;
    let error = recover(&first_client(&hosts), json!({"dead": ["n3"]})).await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("nothing to recover"), "{error}");
}

/// Two of the three voters are lost. The coordinator is n5, but the winner is n1.
#[actix::test]
async fn survivors_follow_the_winner_even_if_another_node_coordinates() {
    tokio::time::pause();
    let net = TestNet::default();
    let mut hosts = start_three(&net).await;
    for number in 4..=5 {
        hosts.push(Host::start(&net, options(number), number.into()).await);
    }
    let member_count = |host: &Host| {
        let cluster_view = host.node.cluster_view.borrow();
        cluster_view.as_ref().map_or(0, |cluster_view| {
            cluster_view.soft_state.configuration.contacts.len()
        })
    };
    eventually("five members", || {
        hosts.iter().all(|host| member_count(host) == 5)
    })
    .await;
    write(&hosts[0].client(&net), "later").await;
    sleep(Duration::from_secs(2)).await;
    // The voters were n1 to n3. Kill n2 and n3. The voter n1 and the standbys n4 and n5 survive.
    hosts.drain(1..3);
    wait_until_leaderless(&hosts[0]).await;
    wait_until_leaderless(&hosts[2]).await;
    let client = hosts[2].client(&net);
    let error = recover(&client, json!({"dead": ["n2", "n3", "n4"]})).await;
    let error = error.unwrap_err().to_string();
    assert!(
        error.contains("n4 was said to be dead, but it answers"),
        "{error}"
    );

    let result = recover_declaring_dead(&client, &["n2", "n3"]).await;
    assert_eq!(
        result["record"]["winner"], "n1",
        "with equal logs, a voter should win over a standby"
    );
    assert_eq!(result["record"]["coordinator"], "n5");
    write(&client, "after").await;
    wait_for_voters(&client, 3).await;
    // The dead nodes are still Ready in the recovered store, so the leader adds them as members for a short time.
    wait_for_members(&client, &["n1 leader", "n4 voter", "n5 voter"]).await;
    for host in &hosts {
        eventually("the node is in the new epoch", || {
            let cluster_view = host.node.cluster_view.borrow();
            cluster_view.as_ref().is_some_and(|cluster_view| {
                cluster_view.soft_state.cluster.epoch == 1
                    && cluster_view.view.revision() > EPOCH_1_REVISION
            })
        })
        .await;
        assert_eq!(
            *host.node.exit_reason.borrow(),
            None,
            "the node should keep running"
        );
        let list = host.client(&net).get(CONFIG_MAPS).await.unwrap();
        assert_eq!(list["items"].as_array().unwrap().len(), 3);
    }
    // Now only one of three voters is lost, so the cluster continues without a recovery.
    let leader = hosts.iter().position(Host::is_leading).unwrap();
    drop(hosts.remove(leader));
    eventually("another leader", || hosts.iter().any(Host::is_leading)).await;
    write(&hosts[0].client(&net), "last").await;
}

/// The winner of a first recovery dies soon afterwards. The last survivor then runs a second recovery, into epoch 2.
#[actix::test]
async fn a_second_recovery_succeeds_after_the_first_winner_dies() {
    tokio::time::pause();
    let net = TestNet::default();
    let n1 = start_lone_survivor(&net).await;
    let client = n1.client(&net);
    recover_declaring_dead(&client, &["n2", "n3"]).await;
    let n2 = Host::start(&net, options(2), 22).await;
    let n3 = Host::start(&net, options(3), 33).await;
    wait_for_voters(&client, 3).await;
    write(&client, "after").await;
    drop(n1);
    drop(n2);
    wait_until_leaderless(&n3).await;
    let client = n3.client(&net);
    let result = recover_declaring_dead(&client, &["n1", "n2"]).await;
    assert_eq!(result["record"]["epoch"], 2);
    assert_eq!(result["revision"], 2_u64 << 40);
    let status = retry_until_ok("the status", || client.get(STATUS)).await;
    assert_eq!(status["epoch"], 2);
    for name in ["before", "after"] {
        let path = format!("{CONFIG_MAPS}/{name}");
        retry_until_ok("the ConfigMap", || client.get(&path)).await;
    }
    assert_eq!(
        n3.node
            .cluster_view
            .borrow()
            .as_ref()
            .unwrap()
            .soft_state
            .role,
        Role::Leader
    );
}
