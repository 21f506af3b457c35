//! Tests the API of ResourceQuotas, LimitRanges, autoscalers and `metrics.k8s.io`. Their effects are tested in
//! `src/kubernetes/resource/plan` and `src/kubernetes/control`.

use actix_web::test::TestRequest;
use kagero_test_support::client::{Answer, Api, get, names, patch, post, send, start};
use serde_json::{Value, json};

const MERGE_PATCH: &str = "application/merge-patch+json";
const DEFAULT_NAMESPACE: &str = "/api/v1/namespaces/default";

async fn delete(api: &impl Api, uri: &str) -> Answer {
    send(api, TestRequest::delete().uri(uri)).await
}

fn labelled_object(name: &str, spec: Value) -> Value {
    json!({"metadata": {"name": name, "labels": {"app": "x"}}, "spec": spec})
}

/// LimitRanges are listed by label across namespaces. Deleting them by label affects only one namespace.
///
/// Conformance: `limitrange-list-delete`.
#[actix_web::test]
async fn limit_ranges_can_be_listed_and_deleted_by_label() {
    let (_backend, api) = start().await;
    let other_namespace = json!({"metadata": {"name": "other"}});
    assert_eq!(
        post(&api, "/api/v1/namespaces", &other_namespace)
            .await
            .code,
        201
    );
    let limit_range = labelled_object(
        "l",
        json!({"limits": [{"type": "Container", "max": {"cpu": "1"}}]}),
    );
    for namespace in ["default", "other"] {
        let uri = format!("/api/v1/namespaces/{namespace}/limitranges");
        assert_eq!(post(&api, &uri, &limit_range).await.code, 201);
    }
    let list_uri = "/api/v1/limitranges?labelSelector=app%3Dx";
    assert_eq!(names(&get(&api, list_uri).await.json()), ["l", "l"]);
    let change = json!({"spec": {"limits": [{"type": "Container", "max": {"cpu": "2"}}]}});
    let patched = patch(
        &api,
        &format!("{DEFAULT_NAMESPACE}/limitranges/l"),
        MERGE_PATCH,
        &change,
    )
    .await;
    // The default limit is not set, so it is copied from `max`.
    assert_eq!(patched.json()["spec"]["limits"][0]["default"]["cpu"], "2");
    let delete_uri = format!("{DEFAULT_NAMESPACE}/limitranges?labelSelector=app%3Dx");
    assert_eq!(delete(&api, &delete_uri).await.code, 200);
    let remaining = get(&api, list_uri).await.json();
    assert_eq!(remaining["items"][0]["metadata"]["namespace"], "other");
    assert_eq!(names(&remaining), ["l"]);
}

/// A ResourceQuota is created, listed by label, patched, and deleted by label.
///
/// Conformance: `quota-lifecycle`, `quota-update-delete`.
#[actix_web::test]
async fn a_quota_can_be_created_listed_patched_and_deleted() {
    let (_backend, api) = start().await;
    let quotas = format!("{DEFAULT_NAMESPACE}/resourcequotas");
    let quota = labelled_object("q", json!({"hard": {"cpu": "1", "memory": "500Mi"}}));
    assert_eq!(post(&api, &quotas, &quota).await.code, 201);
    let list_uri = "/api/v1/resourcequotas?labelSelector=app%3Dx";
    assert_eq!(names(&get(&api, list_uri).await.json()), ["q"]);
    let quota_uri = format!("{quotas}/q");
    let change = json!({"spec": {"hard": {"cpu": "2"}}});
    let patched = patch(&api, &quota_uri, MERGE_PATCH, &change).await.json();
    assert_eq!(
        patched["spec"]["hard"],
        json!({"cpu": "2", "memory": "500Mi"})
    );
    assert_eq!(get(&api, &quota_uri).await.json(), patched);
    let delete_uri = format!("{quotas}?labelSelector=app%3Dx");
    assert_eq!(delete(&api, &delete_uri).await.code, 200);
    get(&api, &quota_uri).await.assert_fails(404, "NotFound");
}

#[actix_web::test]
async fn an_autoscaler_can_be_used_through_v1_and_v2() {
    let (_backend, api) = start().await;
    let v1_uri = "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers";
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let spec =
        json!({"scaleTargetRef": target, "maxReplicas": 3, "targetCPUUtilizationPercentage": 60});
    let created = post(&api, v1_uri, &labelled_object("web", spec)).await;
    assert_eq!(created.code, 201, "{}", created.text());
    let created = created.json();
    assert_eq!(created["apiVersion"], "autoscaling/v1");
    assert_eq!(created["spec"]["targetCPUUtilizationPercentage"], 60);
    assert_eq!(get(&api, &format!("{v1_uri}/web")).await.json(), created);
    assert_eq!(get(&api, v1_uri).await.json()["items"][0], created);
    let change = json!({"spec": {"targetCPUUtilizationPercentage": 70}});
    patch(&api, &format!("{v1_uri}/web"), MERGE_PATCH, &change).await;
    let v2_uri = v1_uri.replace("v1", "v2");
    let stored = get(&api, &format!("{v2_uri}/web")).await.json();
    let target = &stored["spec"]["metrics"][0]["resource"]["target"];
    assert_eq!(target["averageUtilization"], 70, "{stored}");
    assert_eq!(stored["spec"].get("targetCPUUtilizationPercentage"), None);
}

#[actix_web::test]
async fn resource_usage_is_reported_in_the_format_of_metrics_server() {
    let (_backend, api) = start().await;
    let group = "/apis/metrics.k8s.io/v1beta1";
    let resources = get(&api, group).await.json();
    assert_eq!(resources["resources"][0]["kind"], "NodeMetrics");
    let stable = get(&api, "/apis/metrics.k8s.io/v1/nodes").await.json();
    assert_eq!(stable["apiVersion"], "metrics.k8s.io/v1");
    let groups = get(&api, "/apis").await.json();
    let groups = groups["groups"].as_array().unwrap().iter();
    assert!(
        groups
            .clone()
            .any(|group| group["name"] == "metrics.k8s.io")
    );
    let node = json!({"metadata": {"name": "n1"}});
    assert_eq!(post(&api, "/api/v1/nodes", &node).await.code, 201);
    let spec = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "i:1"}]});
    assert_eq!(
        post(
            &api,
            &format!("{DEFAULT_NAMESPACE}/pods"),
            &labelled_object("p", spec)
        )
        .await
        .code,
        201
    );
    // The test backend reports this usage for the node `n1` and for each pod.
    let usage = json!({"cpu": "500m", "memory": "64Mi"});
    let node_metrics = get(&api, &format!("{group}/nodes/n1")).await.json();
    let node = get(&api, "/api/v1/nodes/n1").await.json();
    assert_eq!(node_metrics["usage"], usage, "{node_metrics} {node}");
    let pods = get(
        &api,
        &format!("{group}/namespaces/default/pods?labelSelector=app%3Dx"),
    )
    .await;
    let pod = &pods.json()["items"][0];
    assert_eq!(pod["containers"], json!([{"name": "c", "usage": usage}]));
    assert_eq!(
        (&pod["window"], &pod["timestamp"]),
        (&json!("15s"), &json!("2026-01-01T00:00:00Z"))
    );
    let empty_list = get(&api, &format!("{group}/pods?labelSelector=app%3Dy"))
        .await
        .json();
    assert_eq!(empty_list["items"], json!([]));
    get(&api, &format!("{group}/namespaces/default/pods/missing"))
        .await
        .assert_fails(404, "NotFound");
}

#[actix_web::test]
async fn unread_responses_to_self_subject_reviews_count_against_the_memory_limit() {
    let (_backend, api) = start().await;
    let uri = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    // The response repeats the review's fields, so each unread response holds 3 MB.
    let review = json!({"a": "a".repeat(3_000_000)}).to_string();
    let (mut unread_responses, mut code) = (Vec::new(), 201);
    while code == 201 && unread_responses.len() < 100 {
        let request = TestRequest::post().uri(uri).set_payload(review.clone());
        let response = actix_web::test::call_service(&api, request.to_request()).await;
        code = response.status().as_u16();
        unread_responses.push(response);
    }
    assert_eq!(code, 429);
}

#[actix_web::test]
async fn a_review_whose_metadata_is_not_an_object_is_refused() {
    let (_backend, api) = start().await;
    let uri = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    for metadata in [json!("text"), json!([]), json!(1)] {
        let review = json!({ "metadata": metadata });
        let request = TestRequest::post().uri(uri).set_json(review);
        let response = actix_web::test::call_service(&api, request.to_request()).await;
        assert_eq!(response.status().as_u16(), 400);
    }
}
