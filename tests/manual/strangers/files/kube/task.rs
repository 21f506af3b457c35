//! Tests Kagero with features of the crate `kube` that the crate's own tests do not cover: attach, port-forward, and
//! watchers that list in pages or as a stream. The crate's controller runtime is used in `deploy/examples/operator.rs`.
#![cfg(test)]

use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{AttachParams, DeleteParams, PostParams};
use kube::runtime::wait::{await_condition, delete::delete_and_finalize};
use kube::runtime::watcher::{Config, Event};
use kube::runtime::{reflector, watcher};
use kube::{Api, Client, ResourceExt};
use serde_json::{from_value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

type TestResult = Result<(), Box<dyn std::error::Error>>;

fn is_ready(pod: Option<&Pod>) -> bool {
    json!(pod)["status"]["containerStatuses"][0]["ready"] == true
}

#[tokio::test]
#[ignore = "needs a cluster"]
async fn attach_and_port_forward_reach_the_container() -> TestResult {
    let pods = Api::<Pod>::default_namespaced(Client::try_default().await?);
    let script = "echo page >/tmp/index.html; busybox httpd -p 8080 -h /tmp; while read line; do echo got $line; done";
    let container = json!({"name": "c", "image": "busybox:stable", "command": ["sh", "-c", script], "stdin": true,
        "readinessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1}});
    let pod = json!({"metadata": {"name": "kube"}, "spec": {"containers": [container]}});
    pods.create(&PostParams::default(), &from_value(pod)?)
        .await?;
    await_condition(pods.clone(), "kube", is_ready).await?;

    let mut shell = pods
        .attach("kube", &AttachParams::default().stdin(true))
        .await?;
    let mut input = shell.stdin().ok_or("no input")?;
    input.write_all(b"this\n").await?;
    let mut lines = BufReader::new(shell.stdout().ok_or("no output")?).lines();
    assert_eq!(lines.next_line().await?.as_deref(), Some("got this"));

    let mut forwarder = pods.portforward("kube", &[8080]).await?;
    let mut stream = forwarder.take_stream(8080).ok_or("no port")?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
    let mut page = String::new();
    stream.read_to_string(&mut page).await?;
    assert!(page.ends_with("\r\n\r\npage\n"), "{page}");
    Ok(delete_and_finalize(pods, "kube", &DeleteParams::default().grace_period(1)).await?)
}

#[tokio::test]
#[ignore = "needs a cluster"]
async fn a_reflector_lists_objects_and_sees_their_deletion() -> TestResult {
    let config_maps = Api::<ConfigMap>::default_namespaced(Client::try_default().await?);
    let (config_with_selector, names) = (Config::default().labels("task=kube"), ["k1", "k2", "k3"]);
    for config in [config_with_selector.clone().page_size(2), config_with_selector.streaming_lists()] {
        for name in names {
            let config_map = json!({"metadata": {"name": name, "labels": {"task": "kube"}}});
            config_maps.create(&PostParams::default(), &from_value(config_map)?)
                .await?;
        }
        let (store, writer) = reflector::store();
        let mut events = reflector(writer, watcher(config_maps.clone(), config)).boxed();
        while !matches!(events.try_next().await?, Some(Event::InitDone)) {}
        assert_eq!(store.len(), names.len());
        for name in names {
            config_maps.delete(name, &DeleteParams::default()).await?;
            let event = events.try_next().await?;
            assert!(matches!(event, Some(Event::Delete(object)) if object.name_any() == name));
        }
        assert!(store.is_empty());
    }
    Ok(())
}
