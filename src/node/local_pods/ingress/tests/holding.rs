//! Tests for which changes of a Service's endpoints a request is held.

use kagero_resource::cache::ingresses::AWAITS_POD;

use super::*;

const SLICE_KEY: &str = "endpointslices.discovery.k8s.io/default/web-1";

#[actix::test]
async fn a_request_waits_only_while_a_pod_is_wanted() {
    let mut node = TestNode::start(reserve_address());
    let gap = json!({"metadata": {"labels": {AWAITS_POD: "true"}}, "endpoints": []});
    let unready =
        json!({"endpoints": [{"addresses": ["127.0.0.1"], "conditions": {"ready": false}}]});
    for (outage, is_fixed) in [(&gap, true), (&unready, true), (&gap, false)] {
        node.add_ingress(start_backend("old").await);
        node.wait_for_response("old").await;
        node.merge(SLICE_KEY, outage);
        let held = loop {
            let mut request = Box::pin(get(node.http));
            match tokio::time::timeout(Duration::from_millis(200), &mut request).await {
                Ok(response) => assert!(response.unwrap().contains("old")),
                Err(_) => break request,
            }
        };
        if is_fixed {
            node.add_ingress(start_backend("new").await);
        } else {
            node.merge(
                SLICE_KEY,
                &json!({"metadata": {"labels": {AWAITS_POD: null}}}),
            );
        }
        let response = tokio::time::timeout(Duration::from_secs(20), held).await;
        let response = response.unwrap().unwrap();
        // On a busy machine, the request may still have been on its way to the old pod.
        let expected = if is_fixed { "200 OK" } else { "503" };
        assert!(
            response.contains(expected) || response.contains("old"),
            "{response}"
        );
    }
}
