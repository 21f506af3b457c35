//! Tests of the gate for planned restarts, of readiness, and of the votes of deleted Nodes.

use std::rc::Rc;

use futures::future::join_all;
use kagero_client::client::{Client, ClientError};
use kagero_interfaces::testing::network::TestNet;
use kagero_interfaces::testing::runtime::IdleRuntime;
use kagero_replica::testing::host::retry_until_ok;
use serde_json::{Value, json};
use tokio::time::{Duration, sleep};

use super::host::{Host, options};
use super::restore::wait_for_voters;

/// Longer than any timeout of the membership.
const SETTLING_TIME: Duration = Duration::from_secs(25);

/// Three voters, of which `n3` does not lead, and a client of `n1`.
async fn start(net: &TestNet) -> (Vec<Host>, Client) {
    tokio::time::pause();
    let mut hosts = join_all((1..=3).map(|it| Host::start(net, options(it), it.into()))).await;
    let client = hosts[0].client(net);
    retry_until_ok("the gate", || ask(&client, "n3")).await;
    hosts[2].node.transfer_leadership(SETTLING_TIME).await;
    retry_until_ok("the gate", || ask(&client, "n1")).await;
    (hosts, client)
}

/// An error is the reason of the refusal.
async fn ask(client: &Client, node: &str) -> Result<(), String> {
    match client.text(&format!("/kagero/v1/gate?node={node}")).await {
        Ok(_) => Ok(()),
        Err(ClientError::Refused { reason, .. }) => Err(reason),
        Err(error) => Err(error.to_string()),
    }
}

async fn roles(client: &Client) -> Vec<Value> {
    let status = client.get("/kagero/v1/status").await.unwrap();
    let members = status["members"].as_array().unwrap().iter();
    members.map(|member| member["role"].clone()).collect()
}

#[actix::test]
async fn a_dead_voter_closes_the_gate_at_once_and_until_its_node_is_deleted() {
    let net = TestNet::default();
    let (mut hosts, client) = start(&net).await;
    for (query, reason) in [
        ("n9", "NotFound"),
        ("", "BadRequest"),
        ("n1&stop=pod", "BadRequest"),
    ] {
        assert_eq!(ask(&client, query).await.unwrap_err(), reason);
    }
    sleep(SETTLING_TIME).await;
    hosts.pop();
    assert_eq!(ask(&client, "n1").await.unwrap_err(), "MembersAway");
    sleep(SETTLING_TIME).await;
    assert_eq!(ask(&client, "n1").await.unwrap_err(), "MembersAway");
    assert_eq!(roles(&client).await.len(), 3);
    client.delete("/api/v1/nodes/n3").await.unwrap();
    wait_for_voters(&client, 2).await;
    retry_until_ok("the gate", || ask(&client, "n1")).await;
    hosts.push(Host::start(&net, options(3), 33).await);
    wait_for_voters(&client, 3).await;
}

#[actix::test]
async fn living_voters_keep_their_votes_when_their_nodes_are_deleted() {
    let net = TestNet::default();
    let (_hosts, client) = start(&net).await;
    let before = roles(&client).await;
    client.delete("/api/v1/nodes").await.unwrap();
    for _ in 0..50 {
        sleep(SETTLING_TIME / 50).await;
        assert_eq!(roles(&client).await, before);
    }
}

#[actix::test]
async fn a_node_that_the_state_does_not_reach_never_becomes_ready() {
    let net = TestNet::default();
    let (mut hosts, client) = start(&net).await;
    hosts.pop();
    sleep(Duration::from_secs(1)).await;
    net.cut_off.borrow_mut().insert(options(3).listen);
    let mut env = kagero_replica::testing::host::env(&net, 33);
    env.network = net.network_of("outgoing".into());
    let restarted = Host::start_in(env, options(3)).await;
    sleep(SETTLING_TIME).await;
    let readiness = async || restarted.client(&net).text("/readyz").await;
    assert_eq!(readiness().await.unwrap_err().code(), Some(500));
    assert_eq!(ask(&client, "n1").await.unwrap_err(), "MembersAway");
    net.cut_off.borrow_mut().clear();
    retry_until_ok("readiness", readiness).await;
    retry_until_ok("the gate", || ask(&client, "n1")).await;
}

#[actix::test]
async fn a_node_that_restarts_under_a_notice_serves_the_api() {
    let net = TestNet::default();
    let (mut hosts, client) = start(&net).await;
    let booted = || crate::Options {
        boot_id: "boot".to_owned(),
        ..options(4)
    };
    hosts.push(Host::start(&net, booted(), 4).await);
    let notice = json!({"node": "n4", "inMs": 500_000});
    retry_until_ok("the notice", || {
        client.post("/kagero/v1/evictions", &notice)
    })
    .await;
    hosts.pop();
    sleep(Duration::from_secs(1)).await;
    let restarted = Host::start(&net, booted(), 44).await;
    let own = restarted.client(&net);
    sleep(SETTLING_TIME).await;
    let node = own.get("/api/v1/nodes/n4").await.unwrap();
    assert!(node["metadata"]["annotations"]["kagero.dev/eviction"].is_string());
}

#[actix::test]
async fn a_founder_that_dies_without_a_node_keeps_its_vote_until_it_is_deleted() {
    tokio::time::pause();
    let net = TestNet::default();
    let mut hosts = join_all((1..=3).map(|it| Host::start(&net, options(it), it.into()))).await;
    let mut cluster_view = hosts[2].node.cluster_view.clone();
    drop(cluster_view.wait_for(Option::is_some).await.unwrap());
    sleep(Duration::from_millis(1)).await;
    hosts.pop();
    let last_view = cluster_view.borrow().clone().unwrap().view;
    assert!(last_view.get("nodes//n3").is_none());
    sleep(SETTLING_TIME).await;
    let client = hosts[0].client(&net);
    assert_eq!(roles(&client).await.len(), 3);
    client.delete("/api/v1/nodes/n3").await.unwrap();
    wait_for_voters(&client, 2).await;
}

#[actix::test]
async fn a_node_serves_the_api_with_a_failing_runtime_or_more_voters_than_the_leader() {
    tokio::time::pause();
    let (net, mut hosts) = (TestNet::default(), Vec::new());
    for number in 1..=4 {
        let mut env = kagero_replica::testing::host::env(&net, number.into());
        if number == 2 {
            let mut runtime = IdleRuntime::new(Rc::default());
            runtime.network_problem = Some("no bridge".to_owned());
            env.runtime = Rc::new(runtime);
        }
        let mut options = options(number);
        options.seeds.truncate(1);
        options.voters = if number == 4 { 5 } else { 1 };
        let host = Host::start_in(env, options).await;
        let client = host.client(&net);
        retry_until_ok("the API", || client.get("/api/v1/nodes")).await;
        assert_eq!(host.node.cluster_view.borrow().is_some(), number < 4);
        hosts.push(host);
    }
}
