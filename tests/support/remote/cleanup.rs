//! Deletes the objects that a test created in another cluster, and waits until they are gone.

use std::time::Duration;

use http_body_util::BodyExt;
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{Created, effect_delay, json_request, send};

/// Time limit for one object. Kubernetes needs more than 5 s for a namespace.
const DELETION_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

async fn call(address: &str, method: Method, path: &str, body: Value) -> (u16, Value) {
    let response = send(address, json_request(method, path, &body)).await;
    let code = response.status().as_u16();
    let body = match response.into_body().collect().await {
        Ok(body) => body.to_bytes(),
        // A busy Kubernetes cuts answers short. Like any failure, this is reported if the object stays.
        Err(error) => return (502, format!("{error:?}").into()),
    };
    // The answer for an unknown path is plain text.
    let text = || String::from_utf8_lossy(&body).into();
    (
        code,
        serde_json::from_slice(&body).unwrap_or_else(|_| text()),
    )
}

fn is_definition(object: &Created) -> bool {
    object.path.contains("/customresourcedefinitions/")
}

/// The test's webhooks no longer answer, so they are turned off first. The other objects go from the newest to the
/// oldest.
pub(super) async fn delete_all(address: &str, created: &[Created], has_controllers: bool) {
    for definition in created.iter().filter(|object| is_definition(object)) {
        let conversion = json!({"strategy": "None", "webhook": null});
        let patch =
            json!({"metadata": {"uid": definition.uid}, "spec": {"conversion": conversion}});
        // If this fails, the definition is gone, or its deletion below fails too.
        call(address, Method::PATCH, &definition.path, patch).await;
    }
    let is_admission = |object: &&Created| object.path.contains("/admissionregistration.k8s.io/");
    let (admission, others): (Vec<_>, Vec<_>) = created.iter().rev().partition(is_admission);
    for objects in [admission, others] {
        for object in &objects {
            delete(address, object, has_controllers).await;
        }
        let delays = objects
            .iter()
            .filter_map(|object| effect_delay(&object.path));
        sleep(delays.max().unwrap_or_default()).await;
    }
}

/// Repeats the requests until the object is gone. Their errors are reported only if it stays.
async fn delete(address: &str, object: &Created, has_controllers: bool) {
    let (path, deadline) = (&object.path, Instant::now() + DELETION_TIMEOUT);
    let mut answer = Value::Null;
    loop {
        let (code, mut stored) = call(address, Method::GET, path, Value::Null).await;
        if code == 404 || code == 200 && stored["metadata"]["uid"] != object.uid {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "{path} stays: {stored}; the deletion got {answer}"
        );
        let meta = &stored["metadata"];
        if meta["deletionTimestamp"].is_null()
            || meta["deletionGracePeriodSeconds"].as_i64() > Some(0)
        {
            let options = json!({"gracePeriodSeconds": 0, "propagationPolicy": "Background",
                "preconditions": {"uid": object.uid}});
            (_, answer) = call(address, Method::DELETE, path, options).await;
        } else if stored["kind"] == "Namespace" && !has_controllers {
            stored["spec"]["finalizers"] = json!([]);
            call(address, Method::PUT, &format!("{path}/finalize"), stored).await;
        } else if !is_definition(object) {
            let patch = json!({"metadata": {"uid": object.uid, "finalizers": null}});
            call(address, Method::PATCH, path, patch).await;
        }
        sleep(POLL_INTERVAL).await;
    }
}
