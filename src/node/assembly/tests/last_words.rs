//! Tests that `kubectl logs` gives the end of a failed container's log after its machine is gone.

pub(super) mod crashing_runtime;

use std::rc::Rc;

use crashing_runtime::CrashingRuntime;
use kagero_client::client::Client;
use kagero_interfaces::testing::network::TestNet;
use kagero_replica::replica::StoreHandle;
use kagero_replica::testing::host::{env, eventually, retry_until_ok};
use kagero_resource::cache::last_words::LAST_WORDS_PREFIX;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::host::{Host, PausedClock, options};
use crate::Parts;

const PODS: &str = "/api/v1/namespaces/default/pods";

async fn start(net: &TestNet, number: u16, clock: Rc<PausedClock>) -> Host {
    let mut env = env(net, number.into());
    env.clock = clock;
    env.runtime = Rc::new(CrashingRuntime::new(env.clock.clone()));
    let parts = Parts {
        keeps_last_words: true,
        ..Parts::default()
    };
    let options = options(number);
    let api = options.api.clone();
    Host::run(api, crate::start_parts(env, options, parts)).await
}

async fn create_pod(client: &Client, name: &str, node: &str, restart_policy: &str) {
    let spec = json!({
        "nodeName": node, "restartPolicy": restart_policy, "automountServiceAccountToken": false,
        "containers": [{"name": "c", "image": "i:1"}],
    });
    let pod = json!({"metadata": {"name": name, "labels": {"app": name}}, "spec": spec});
    retry_until_ok("a pod", || client.post(PODS, &pod)).await;
}

async fn wait_for_pod(client: &Client, name: &str, condition: impl Fn(&Value) -> bool) {
    retry_until_ok(name, async || {
        let pod = client.get(&format!("{PODS}/{name}")).await;
        let pod = pod.map_err(|error| error.to_string())?;
        condition(&pod).then_some(()).ok_or(pod.to_string())
    })
    .await;
}

fn kept_count(host: &Host) -> usize {
    let view = host.node.cluster_view.view().unwrap_or_default();
    view.range(LAST_WORDS_PREFIX).count()
}

/// Whether the response for a log has the warning that it is only the end.
async fn warns(net: &TestNet, host: &Host, pod: &str) -> bool {
    let mut stream = net.network().connect(&host.api).await.unwrap();
    let request = format!("GET {PODS}/{pod}/log HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    response.contains("warning: 299 - \"this is only the end of the log")
}

#[actix::test]
async fn last_words_outlive_the_leader_that_ran_the_pods_and_its_node_object() {
    tokio::time::pause();
    let (net, clock) = (TestNet::default(), Rc::<PausedClock>::default());
    let mut hosts = Vec::new();
    for number in 1..=3 {
        hosts.push(start(&net, number, clock.clone()).await);
    }
    eventually("a leader", || hosts.iter().any(Host::is_leading)).await;
    let index = hosts.iter().position(Host::is_leading).unwrap();
    let (leader, node) = (hosts.remove(index), format!("n{}", index + 1));
    let client = hosts[0].client(&net);
    let log = async |path: &str| client.text(&format!("{PODS}/{path}")).await.unwrap();
    let node_path = format!("/api/v1/nodes/{node}");
    retry_until_ok("its Node", || client.get(&node_path)).await;
    create_pod(&client, "failed", &node, "Never").await;
    create_pod(&client, "crashing", &node, "Always").await;
    // It adopts that pod.
    let labels = json!({"app": "crashing"});
    let pod =
        json!({"nodeSelector": {"no": "where"}, "containers": [{"name": "c", "image": "i:1"}]});
    let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
    let set = json!({"metadata": {"name": "crashing"}, "spec": spec});
    let sets = "/apis/apps/v1/namespaces/default/replicasets";
    client.post(sets, &set).await.unwrap();
    let restarts = |pod: &Value| pod["status"]["containerStatuses"][0]["restartCount"].clone();
    wait_for_pod(&client, "crashing", |pod| {
        restarts(pod) == 2 && pod["status"]["containerStatuses"][0]["state"]["waiting"].is_object()
    })
    .await;
    let has_words_of_third_run = || {
        let view = hosts[0].node.cluster_view.view().unwrap();
        let mut values = view
            .range(LAST_WORDS_PREFIX)
            .map(|(_, record)| &record.value);
        values.any(|value| {
            let tail = kagero_records::last_words::Tail::decode(value).unwrap();
            tail.select(kagero_records::last_words::TailQuery::default())
                .ends_with(b"run 2 line 149\n")
        })
    };
    eventually("the words", has_words_of_third_run).await;
    assert_eq!(log("failed/log").await.lines().count(), 150);
    assert!(!warns(&net, &hosts[0], "failed").await);

    drop(leader);
    wait_for_pod(&client, "crashing", |pod| {
        pod["status"]["phase"] == "Failed"
    })
    .await;
    for is_node_deleted in [false, true] {
        if is_node_deleted {
            client.delete(&node_path).await.unwrap();
            create_pod(&client, "wordless", &node, "Never").await;
            let is_removed = async || {
                client
                    .get(&format!("{PODS}/wordless"))
                    .await
                    .err()
                    .ok_or("it exists")
            };
            retry_until_ok("the clean-up", is_removed).await;
        }
        let tail = log("failed/log?follow=true").await;
        assert_eq!(
            (tail.lines().count(), tail.lines().next()),
            (100, Some("run 0 line 50"))
        );
        assert!(warns(&net, &hosts[0], "failed").await);
        assert_eq!(log("crashing/log?tailLines=1").await, "run 2 line 149\n");
        let line = log("crashing/log?tailLines=1&previous=true&timestamps=true").await;
        assert!(line.ends_with("Z run 2 line 149\n"), "{line}");
    }

    for pod in ["failed", "crashing"] {
        client.delete(&format!("{PODS}/{pod}")).await.unwrap();
    }
    eventually("no words", || kept_count(&hosts[1]) == 0).await;
}
