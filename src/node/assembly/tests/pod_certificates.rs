//! Tests that a node gets certificates for its own pods, but not for the pods of other nodes. Node n1 is a member of
//! the Raft cluster. Node n4 is a worker, which only runs pods.

use kagero_client::client::{Client, Patch};
use kagero_interfaces::testing::network::TestNet;
use kagero_protocol::wire::Call;
use kagero_protocol::workers::{PodCertificateCall, PodName};
use kagero_replica::testing::host::retry_until_ok;
use kagero_resource::pod_certificate::Source;
use kagero_trust::{PodKey, certificate_pem};
use serde_json::{Value, json};

use super::workers::{
    PODS, ask_member, secret, start_member_and_worker, wait_for_worker_node, worker,
    worker_identity_with_key,
};

const CERTIFICATE_REQUESTS: &str =
    "/apis/certificates.k8s.io/v1/namespaces/default/podcertificaterequests";

/// A `podCertificate` source for a projected volume.
fn source() -> Value {
    json!({"signerName": "example.com/s", "keyType": "ED25519", "credentialBundlePath": "all"})
}

fn pod_spec(node: &str) -> Value {
    let volume = json!({"name": "v", "projected": {"sources": [{"podCertificate": source()}]}});
    let mounts = json!([{"name": "v", "mountPath": "/v"}]);
    let container = json!({"name": "c", "image": "i", "volumeMounts": mounts});
    json!({"nodeName": node, "containers": [container], "volumes": [volume]})
}

/// Waits until the list at `path` has exactly `count` items, and all items match `predicate`.
async fn wait_for_items(
    client: &Client,
    path: &str,
    count: usize,
    predicate: impl Fn(&Value) -> bool,
) -> Vec<Value> {
    retry_until_ok(path, async || {
        let list = client.get(path).await.map_err(|error| error.to_string())?;
        let items = list["items"].as_array().cloned().unwrap_or_default();
        let is_ready = items.len() == count && items.iter().all(&predicate);
        is_ready.then_some(items).ok_or_else(|| list.to_string())
    })
    .await
}

/// Writes `status` to the PodCertificateRequest, together with a condition of type `condition_type`.
async fn answer_as_signer(
    client: &Client,
    request: &Value,
    condition_type: &str,
    mut status: Value,
) {
    status["conditions"] = json!([{"type": condition_type, "status": "True", "reason": "Policy", "message": "test message",
        "lastTransitionTime": "2026-01-01T00:00:00Z"}]);
    let path = format!(
        "{CERTIFICATE_REQUESTS}/{}/status",
        request["metadata"]["name"].as_str().unwrap()
    );
    let body = json!({ "status": status });
    client.patch(&path, Patch::Merge, &body).await.unwrap();
}

/// Whether the pod's first container is waiting, with a message that contains `text`.
fn is_waiting_with(pod: &Value, text: &str) -> bool {
    let state = &pod["status"]["containerStatuses"][0]["state"];
    state["waiting"]["message"]
        .as_str()
        .is_some_and(|message| message.contains(text))
}

#[actix::test]
async fn a_pod_waits_for_its_certificate_on_a_member_and_on_a_worker() {
    tokio::time::pause();
    for name in ["n1", "n4"] {
        let net = TestNet::default();
        let (member, _worker) = start_member_and_worker(&net).await;
        let client = member.client(&net);
        wait_for_worker_node(&client).await;
        let labels = json!({"app": "web"});
        let deployment = json!({"metadata": {"name": "web"}, "spec": {"selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod_spec(name)}}});
        let deployments = "/apis/apps/v1/namespaces/default/deployments";
        retry_until_ok("a Deployment", || client.post(deployments, &deployment)).await;
        let pod = &wait_for_items(&client, PODS, 1, |pod| {
            is_waiting_with(pod, "has not answered")
        })
        .await[0];
        let request = &wait_for_items(&client, CERTIFICATE_REQUESTS, 1, |_| true).await[0];
        assert_eq!(request["spec"]["nodeName"], name);
        assert_eq!(request["spec"]["serviceAccountName"], "default");
        assert_eq!(request["spec"]["podUID"], pod["metadata"]["uid"]);

        answer_as_signer(&client, request, "Denied", json!({})).await;
        wait_for_items(&client, PODS, 1, |pod| {
            is_waiting_with(pod, "Denied (Policy): test message")
        })
        .await;
        let path = format!(
            "{CERTIFICATE_REQUESTS}/{}",
            request["metadata"]["name"].as_str().unwrap()
        );
        client.delete(&path).await.unwrap();
        let request = &wait_for_items(&client, CERTIFICATE_REQUESTS, 1, |item| {
            item["status"]["conditions"].is_null()
        })
        .await[0];

        // Use the PKCS #10 request as a fake certificate. This works because the request also contains the public key.
        let stub = request["spec"]["stubPKCS10Request"].clone();
        let der: k8s_openapi::ByteString = serde_json::from_value(stub).unwrap();
        let status = json!({"certificateChain": certificate_pem(&der.0), "beginRefreshAt": "2100-01-01T00:00:00Z"});
        answer_as_signer(&client, request, "Issued", status).await;
        wait_for_items(&client, PODS, 1, |pod| !is_waiting_with(pod, "certificate")).await;
    }
}

#[actix::test]
async fn a_worker_cannot_ask_for_the_certificate_of_another_nodes_pod() {
    tokio::time::pause();
    let net = TestNet::default();
    let (member, _worker) = start_member_and_worker(&net).await;
    let client = member.client(&net);
    // Wait for both nodes, because a pod whose node is not registered yet would be deleted.
    let is_ready = |node: &Value| node["status"]["conditions"][0]["status"] == "True";
    wait_for_items(&client, "/api/v1/nodes", 2, is_ready).await;
    let mut pods = Vec::new();
    for name in ["n4", "n1"] {
        let pod = json!({"metadata": {"name": name}, "spec": pod_spec(name)});
        let created = retry_until_ok("a pod", || client.post(PODS, &pod)).await;
        pods.push(PodName {
            namespace: "default".to_owned(),
            name: name.to_owned(),
            uid: created["metadata"]["uid"].as_str().unwrap().to_owned(),
        });
    }
    wait_for_items(&client, CERTIFICATE_REQUESTS, 2, |_| true).await;
    let source_id = serde_json::from_value::<Source>(source()).unwrap().id();
    // A stub is the PKCS #10 request that contains the pod's public key.
    let stub = PodKey::ed25519([1; 32]).stub;
    // `expected_code` is the status code of the answer; 0 means success.
    for (what, peer_role, pod, source, stub, expected_code) in [
        (
            "another node's pod",
            worker(),
            &pods[1],
            source_id,
            &stub[..],
            404,
        ),
        (
            "a source that the pod does not have",
            worker(),
            &pods[0],
            source_id ^ 1,
            &stub[..],
            404,
        ),
        (
            "another process with the same node name",
            worker_identity_with_key(2),
            &pods[0],
            source_id,
            &stub[..],
            404,
        ),
        (
            "a damaged PKCS #10 request",
            worker(),
            &pods[0],
            source_id,
            &stub[1..],
            400,
        ),
        ("its own pod", worker(), &pods[0], source_id, &stub[..], 0),
    ] {
        let (pod, stub) = (pod.clone(), stub.to_vec().into());
        let call = Call::GetPodCertificate(Box::new(PodCertificateCall { pod, source, stub }));
        let answer = ask_member(&*net.network_as(peer_role, &secret()), call).await;
        assert_eq!(
            answer.map_or_else(|status| status.code, |_| 0),
            expected_code,
            "{what}"
        );
    }
}
