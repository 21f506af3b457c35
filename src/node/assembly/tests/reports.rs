//! Tests that each node serves its own reports for monitoring programs, at its port and through `nodes/proxy`.

use kagero_interfaces::testing::network::TestNet;
use kagero_replica::testing::host::retry_until_ok;

use super::workers::{start_member_and_worker, wait_for_worker_node};

#[actix::test]
async fn members_and_workers_answer_for_themselves() {
    tokio::time::pause();
    let net = TestNet::default();
    let (member, worker) = start_member_and_worker(&net).await;
    let client = member.client(&net);
    let node = wait_for_worker_node(&client).await;
    let port = &node["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"];
    assert_eq!(*port, worker.node.api_address.port());

    for (name, host) in [("n1", &member), ("n4", &worker)] {
        let proxy = format!("/api/v1/nodes/{name}:10250/proxy");
        for (client, prefix) in [(&client, &*proxy), (&host.client(&net), "")] {
            let path = format!("{prefix}/stats/summary");
            let summary = retry_until_ok("a summary", || client.get(&path)).await;
            assert_eq!(summary["node"]["nodeName"], name);
            let metrics = client.text(&format!("{prefix}/metrics")).await.unwrap();
            let line = format!("kubelet_node_name{{node=\"{name}\"}} 1\n");
            assert!(metrics.contains(&line), "{metrics}");
            assert!(metrics.contains("kagero_raft_term"), "{metrics}");
        }
    }
    for (path, reason) in [
        ("n4/proxy/pods", "a node serves only /metrics"),
        ("n4:22/proxy/metrics", "only the port"),
        ("n9/proxy/metrics", "not found"),
    ] {
        let error = client.text(&format!("/api/v1/nodes/{path}")).await;
        let error = error.unwrap_err().to_string();
        assert!(error.contains(reason), "{path}: {error}");
    }
}
