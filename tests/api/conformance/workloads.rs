//! Tests the status and the revisions of workloads, which clients write while the controllers run.

use kagero::control::{DaemonSets, Deployments, Jobs, ReplicaSets};
use kagero_test_support::client::{Api, get, names, patch, post, start};
use serde_json::{Value, json};

use super::controllers::{self, start_pod, until};
use super::{
    MERGE_PATCH, STRATEGIC_PATCH, assert_created, assert_ok, await_event, delete, pod_spec, update,
    watch_labelled,
};

const APPS: &str = "/apis/apps/v1/namespaces/default";

/// A workload whose pods have the label `app=<name>`.
fn workload(name: &str) -> Value {
    let labels = json!({ "app": name });
    let template = json!({"metadata": {"labels": labels}, "spec": pod_spec()});
    json!({"metadata": {"name": name, "labels": {"test": "yes"}},
        "spec": {"selector": {"matchLabels": labels}, "template": template}})
}

fn has_condition(object: &Value, name: &str) -> bool {
    let conditions = object["status"]["conditions"].as_array();
    conditions.is_some_and(|all| all.iter().any(|condition| condition["type"] == name))
}

/// Once the workload is available, its `/status` is read, updated and patched. A watch must show both conditions.
async fn assert_status_can_be_written(plural: &str) {
    let (backend, api) = start().await;
    controllers::run(&backend, &[&Deployments, &ReplicaSets]);
    let collection = format!("{APPS}/{plural}");
    let mut watch = watch_labelled(&api, &collection).await;
    assert_created(&post(&api, &collection, &workload(plural)).await);
    start_pod(&api, plural).await;
    let uri = format!("{collection}/{plural}/status");
    let is_available = |object: &Value| object["status"]["availableReplicas"] == 1;
    until(async || get(&api, &uri).await.json(), is_available).await;

    let added = json!({"type": "Updated", "status": "True", "reason": "Test", "message": "m"});
    update(&api, &uri, |object| {
        let conditions = &mut object["status"]["conditions"];
        let mut all = conditions.as_array().cloned().unwrap_or_default();
        all.push(added.clone());
        *conditions = all.into();
    })
    .await;
    let seen = await_event(&mut watch, "MODIFIED", |object| {
        has_condition(object, "Updated")
    })
    .await;
    let last = seen["status"]["conditions"]
        .as_array()
        .unwrap()
        .last()
        .unwrap();
    assert_eq!(
        (&last["reason"], &last["message"]),
        (&added["reason"], &added["message"])
    );

    let change = json!({"status": {"conditions": [{"type": "Patched", "status": "True"}]}});
    assert_ok(&patch(&api, &uri, MERGE_PATCH, &change).await);
    await_event(&mut watch, "MODIFIED", |object| {
        has_condition(object, "Patched")
    })
    .await;
}

#[actix::test]
async fn deployment_status() {
    assert_status_can_be_written("deployments").await;
}

#[actix::test]
async fn replicaset_status() {
    assert_status_can_be_written("replicasets").await;
}

/// A patch of `/status` also writes annotations.
///
/// Conformance: `job-status`, `cronjob-api`, `ingress-api`, `service-status`.
#[actix::test]
async fn annotations_are_written_together_with_the_status() {
    let (backend, api) = start().await;
    controllers::run(&backend, &[&Jobs]);
    // Without its class, Kagero would serve the Ingress, and write its status.
    let class = json!({"metadata": {"name": "none"}, "spec": {"controller": "example.com/none"}});
    assert_created(&post(&api, "/apis/networking.k8s.io/v1/ingressclasses", &class).await);
    let mut pod = pod_spec();
    pod["restartPolicy"] = json!("Never");
    let job = json!({"template": {"spec": pod}});
    let time = "2026-01-01T00:00:00Z";
    let condition = json!({"type": "Custom", "status": "True", "lastTransitionTime": time, "lastProbeTime": time});
    let balancer = json!({"ingress": [{"hostname": "a.example.com"}]});
    let to_service = json!({"service": {"name": "a", "port": {"number": 80}}});
    for (group, plural, spec, field, value) in [
        (
            "apis/batch",
            "jobs",
            job.clone(),
            "conditions",
            json!([condition]),
        ),
        (
            "apis/batch",
            "cronjobs",
            json!({"schedule": "@yearly", "suspend": true, "jobTemplate": {"spec": job}}),
            "lastScheduleTime",
            json!(time),
        ),
        (
            "apis/networking.k8s.io",
            "ingresses",
            json!({"ingressClassName": "none", "defaultBackend": to_service}),
            "loadBalancer",
            balancer.clone(),
        ),
        (
            "api",
            "services",
            json!({"type": "LoadBalancer", "loadBalancerClass": "example.com/none", "ports": [{"port": 80}]}),
            "loadBalancer",
            balancer,
        ),
    ] {
        let collection = format!("/{group}/v1/namespaces/default/{plural}");
        assert_created(
            &post(
                &api,
                &collection,
                &json!({"metadata": {"name": "a"}, "spec": spec}),
            )
            .await,
        );
        let change =
            json!({"metadata": {"annotations": {"patched": "yes"}}, "status": {field: value}});
        let patched = patch(
            &api,
            &format!("{collection}/a/status"),
            MERGE_PATCH,
            &change,
        )
        .await;
        assert_ok(&patched);
        for object in [
            patched.json(),
            get(&api, &format!("{collection}/a")).await.json(),
        ] {
            assert_eq!(
                object["metadata"]["annotations"]["patched"], "yes",
                "{plural}"
            );
            assert_eq!(object["status"][field], value, "{plural}");
        }
    }
}

/// Waits until the DaemonSet `d` has this many revisions, and returns them.
async fn await_revisions(api: &impl Api, count: usize) -> Vec<Value> {
    let uri = "/apis/apps/v1/controllerrevisions?labelSelector=app%3Dd";
    let list = until(
        async || get(api, uri).await.json(),
        |list| names(list).len() == count,
    )
    .await;
    list["items"].as_array().unwrap().clone()
}

/// A client patches, creates, updates and deletes the revisions of a DaemonSet. The controller goes on from them.
#[actix::test]
async fn controllerrevision_lifecycle() {
    let (backend, api) = start().await;
    controllers::run(&backend, &[&DaemonSets]);
    let revisions = format!("{APPS}/controllerrevisions");
    let set = post(&api, &format!("{APPS}/daemonsets"), &workload("d")).await;
    assert_created(&set);
    let first = await_revisions(&api, 1).await.remove(0);
    let meta = &first["metadata"];
    assert_eq!(
        meta["ownerReferences"][0]["uid"],
        set.json()["metadata"]["uid"]
    );
    let first_uri = format!("{revisions}/{}", meta["name"].as_str().unwrap());
    let label = json!({"metadata": {"labels": {"patched": "yes"}}});
    let patched = patch(&api, &first_uri, STRATEGIC_PATCH, &label).await;
    assert_eq!(patched.json()["metadata"]["labels"]["patched"], "yes");

    let labels = json!({"app": "d", "controller-revision-hash": "second"});
    let second = json!({"metadata": {"name": "d-second", "labels": labels, "ownerReferences": meta["ownerReferences"]},
        "data": first["data"], "revision": 2});
    assert_created(&post(&api, &revisions, &second).await);
    // Kubernetes' controller may be quicker: it deletes the older of two equal revisions.
    let deleted = delete(&api, &first_uri).await;
    assert!(matches!(deleted.code, 200 | 404), "{}", deleted.text());
    assert_eq!(
        await_revisions(&api, 1).await[0]["metadata"]["name"],
        "d-second"
    );
    let add_label = |revision: &mut Value| revision["metadata"]["labels"]["updated"] = json!("yes");
    let updated = update(&api, &format!("{revisions}/d-second"), add_label).await;
    assert_eq!(updated["metadata"]["labels"]["updated"], "yes");

    let change = json!({"spec": {"template": {"spec": {"terminationGracePeriodSeconds": 1}}}});
    assert_ok(
        &patch(
            &api,
            &format!("{APPS}/daemonsets/d"),
            STRATEGIC_PATCH,
            &change,
        )
        .await,
    );
    await_revisions(&api, 2).await;
    assert_ok(&delete(&api, &format!("{revisions}?labelSelector=updated%3Dyes")).await);
    assert_eq!(await_revisions(&api, 1).await[0]["revision"], 3);
}
