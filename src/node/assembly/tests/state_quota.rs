//! Fills a node's state up to its quota through the API, and checks what the client and the operator see.

use kagero_interfaces::testing::network::TestNet;
use kagero_replica::testing::host::retry_until_ok;
use serde_json::json;

use crate::Options;
use crate::tests::host::{Host, options};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

#[actix::test]
async fn a_full_state_is_reported_and_a_deletion_makes_room() {
    tokio::time::pause();
    let net = TestNet::default();
    let options = Options {
        init: true,
        seeds: Vec::new(),
        state_quota: 16_800_000,
        ..options(1)
    };
    let host = Host::start(&net, options, 1).await;
    let client = host.client(&net);
    let create = async |number: usize| {
        let object = json!({"metadata": {"name": format!("m{number}")}, "data": {"a": "x".repeat(1_000_000)}});
        client.post(CONFIG_MAPS, &object).await.map(drop)
    };
    for number in 0..16 {
        retry_until_ok("a write below the quota", async || create(number).await).await;
    }
    let error = create(16).await.unwrap_err();
    assert_eq!(error.code(), Some(507));
    // Rounded down to 15 of 16 MiB, the state would seem to have room for this write.
    assert!(error.to_string().contains("it takes 16 MiB"), "{error}");

    let metrics = client.text("/metrics").await.unwrap();
    for line in [
        "kagero_state_quota_bytes 16800000",
        r#"kagero_state_refused_writes_total{reason="no_space"} 1"#,
    ] {
        assert!(metrics.lines().any(|found| found == line), "{metrics}");
    }
    retry_until_ok("the Event about the full state", async || {
        let events = client.text("/api/v1/events").await.unwrap();
        events.contains("StateFull").then_some(()).ok_or(events)
    })
    .await;

    client.delete(&format!("{CONFIG_MAPS}/m0")).await.unwrap();
    create(16).await.unwrap();
}
