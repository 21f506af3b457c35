//! Conformance tests that use an unmodified kubectl. Each test repeats its steps for every program in
//! `kubectl_programs()`.

use std::path::Path;

use kagero::control::WholeEndpoints;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::absent_node;
use super::controllers::{self, ready_status, until};
use crate::fixtures::kubectl::{Kubectl, kubectl_programs};

/// Starts an API server with a ReplicationController and its two pods. Returns a `Kubectl` that runs `program` against
/// that server. The pods come first, so that a controller, if one runs, adopts them and creates no others.
async fn kubectl_with_pods(program: &Path) -> Kubectl {
    let kubectl = Kubectl::new(program).await;
    let spec = json!({"nodeName": absent_node(), "containers": [{"name": "store", "image": "store:1", "ports": [{"containerPort": 6379}]}]});
    let labels = json!({"app": "store"});
    let template = json!({"metadata": {"labels": labels}, "spec": spec});
    let controller = json!({
        "apiVersion": "v1", "kind": "ReplicationController", "metadata": {"name": "store", "labels": labels},
        "spec": {"replicas": 2, "selector": labels, "template": template},
    });
    for name in ["store-a", "store-b"] {
        let meta = json!({"name": name, "labels": labels});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec});
        kubectl.apply(&pod).await.prints("created");
    }
    kubectl.apply(&controller).await.prints("store created");
    kubectl
}

fn first_image(pod: &Value) -> &Value {
    &pod["spec"]["containers"][0]["image"]
}

/// `kubectl api-versions`, `cluster-info` and `version` print information about the server.
///
/// Conformance: `kubectl-api-versions`, `kubectl-cluster-info`, `kubectl-version`.
#[actix::test]
async fn kubectl_prints_information_about_the_server() {
    for program in kubectl_programs() {
        let kubectl = Kubectl::new(&program).await;
        let versions = kubectl.run("api-versions").await.succeeds();
        assert!(versions.lines().any(|line| line == "v1"), "{versions}");
        kubectl.run("cluster-info").await.prints("control plane");
        let version = kubectl.run("version -o json").await.succeeds();
        let version: Value = serde_json::from_str(&version).unwrap();
        for version_key in ["clientVersion", "serverVersion"] {
            for field in ["major", "minor", "gitVersion"] {
                let value = version[version_key][field].as_str();
                assert!(
                    value.is_some_and(|v| !v.is_empty()),
                    "{version_key} {field}: {version}"
                );
            }
        }
    }
}

/// `kubectl describe` prints the usual fields of a pod, a ReplicationController, a Service, a node and a namespace.
#[actix::test]
async fn kubectl_describe() {
    for program in kubectl_programs() {
        let kubectl = kubectl_with_pods(&program).await;
        kubectl.run("expose rc store --port=80").await.succeeds();
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}});
        kubectl.apply(&node).await.succeeds();
        let status = json!({
            "capacity": {"cpu": "2"},
            "conditions": [{"type": "Ready", "status": "True", "reason": "KubeletReady", "message": "ready"}],
        });
        kubectl.set_status("node n1", &status).await;
        for (target, expected_texts) in [
            (
                "pod store-a",
                vec!["Name:", "Namespace:", "Labels:", "store:1", "Status:"],
            ),
            (
                "rc store",
                vec![
                    "Name:",
                    "Selector:",
                    "app=store",
                    "Replicas:",
                    "2 desired",
                    "Pods Status:",
                ],
            ),
            (
                "service store",
                vec!["Name:", "Type:", "IP:", "Port:", "Endpoints:"],
            ),
            (
                "node n1",
                vec![
                    "Name:",
                    "Labels:",
                    "CreationTimestamp:",
                    "Conditions:",
                    "Addresses",
                    "Capacity",
                ],
            ),
            (
                "namespace default",
                vec!["Name:", "Labels:", "Status:", "Active"],
            ),
        ] {
            let printed = kubectl.run(&format!("describe {target}")).await.succeeds();
            for text in expected_texts {
                assert!(printed.contains(text), "{text} is missing in {printed}");
            }
        }
    }
}

/// `kubectl diff` shows a changed image.
#[actix::test]
async fn kubectl_diff() {
    for program in kubectl_programs() {
        let kubectl = Kubectl::new(&program).await;
        kubectl
            .run("create deployment web --image=i:1")
            .await
            .succeeds();
        let mut object = kubectl.get("deploy web").await;
        object["spec"]["template"]["spec"]["containers"][0]["image"] = json!("i:2");
        object["metadata"] = json!({"name": "web"});
        let result = kubectl
            .run_with_input(&["diff", "-f", "-"], &object.to_string())
            .await;
        for line in ["-      - image: i:1", "+      - image: i:2"] {
            assert!(result.stdout.contains(line), "{result:#?}");
        }
    }
}

/// `kubectl expose` creates a Service from a ReplicationController, and from another Service. The pods are the
/// endpoints of both.
#[actix::test]
async fn kubectl_expose() {
    for program in kubectl_programs() {
        let kubectl = kubectl_with_pods(&program).await;
        controllers::run(&kubectl.backend, &[&WholeEndpoints]);
        for (pod, address) in [("pod store-a", "10.42.0.1"), ("pod store-b", "10.42.0.2")] {
            kubectl.set_status(pod, &ready_status(address)).await;
        }
        for command in [
            "expose rc store --name=one --port=1234 --target-port=6379",
            "expose service one --name=two --port=2345 --target-port=6379",
        ] {
            kubectl.run(command).await.prints("exposed");
        }
        for (name, port) in [("one", 1234), ("two", 2345)] {
            let spec = kubectl.get(&format!("service {name}")).await["spec"].take();
            assert_eq!(spec["ports"][0]["port"], port);
            assert_eq!(spec["ports"][0]["targetPort"], 6379);
            assert_eq!(spec["selector"], json!({"app": "store"}));
            let read = async || {
                let all = kubectl
                    .get(&format!("endpoints --field-selector=metadata.name={name}"))
                    .await;
                all["items"][0]["subsets"][0].clone()
            };
            let subset = until(read, |subset| subset["addresses"][1].is_object()).await;
            let addresses = subset["addresses"].as_array().unwrap().iter();
            let mut pods: Vec<_> = addresses
                .map(|address| address["targetRef"]["name"].as_str().unwrap())
                .collect();
            pods.sort_unstable();
            assert_eq!(pods, ["store-a", "store-b"]);
            assert_eq!(subset["ports"], json!([{"port": 6379, "protocol": "TCP"}]));
        }
    }
}

/// `kubectl label` adds and removes a label, and `kubectl patch` adds an annotation.
///
/// Conformance: `kubectl-label`, `kubectl-patch`.
#[actix::test]
async fn kubectl_changes_labels_and_annotations() {
    for program in kubectl_programs() {
        let kubectl = kubectl_with_pods(&program).await;
        kubectl
            .run("label pods store-a mark=yes")
            .await
            .prints("labeled");
        let table = kubectl.run("get pod store-a -L mark").await.succeeds();
        assert!(table.contains("yes"), "{table}");
        kubectl.run("label pods store-a mark-").await.succeeds();
        let table = kubectl.run("get pod store-a -L mark").await.succeeds();
        assert!(!table.contains("yes"), "{table}");

        let pods = kubectl
            .run("get pods -l app=store -o name")
            .await
            .succeeds();
        assert_eq!(pods.lines().count(), 2);
        for pod in pods.lines() {
            let patch = r#"{"metadata":{"annotations":{"x":"y"}}}"#;
            let patched = kubectl
                .run_with_input(&["patch", pod, "-p", patch], "")
                .await;
            patched.prints("patched");
            assert_eq!(kubectl.get(pod).await["metadata"]["annotations"]["x"], "y");
        }
    }
}

/// `kubectl run` creates a pod. A server-side dry run leaves the pod's image unchanged, and `kubectl replace` changes
/// the image.
///
/// Conformance: `kubectl-run`, `kubectl-replace`, `kubectl-dry-run`.
#[actix::test]
async fn kubectl_runs_a_pod_and_replaces_its_image() {
    for program in kubectl_programs() {
        let kubectl = Kubectl::new(&program).await;
        let run_command =
            r#"run one --restart=Never --image=i:1 --overrides={"spec":{"schedulerName":"none"}}"#;
        kubectl.run(run_command).await.prints("pod/one created");
        let mut pod = kubectl.get("pod one").await;
        assert_eq!(pod["spec"]["containers"].as_array().unwrap().len(), 1);
        assert_eq!(
            (first_image(&pod), &pod["spec"]["restartPolicy"]),
            (&json!("i:1"), &json!("Never"))
        );

        let image_patch = r#"{"spec":{"containers":[{"name":"one","image":"i:2"}]}}"#;
        let dry_run = ["patch", "pod", "one", "--dry-run=server", "-p", image_patch];
        kubectl.run_with_input(&dry_run, "").await.prints("patched");
        assert_eq!(first_image(&kubectl.get("pod one").await), "i:1");

        pod["spec"]["containers"][0]["image"] = json!("i:2");
        pod["metadata"]["resourceVersion"].take();
        let replaced = kubectl
            .run_with_input(&["replace", "-f", "-"], &pod.to_string())
            .await;
        replaced.prints("replaced");
        assert_eq!(first_image(&kubectl.get("pod one").await), "i:2");
    }
}

/// Asks kubectl's proxy for the versions of the API.
async fn get_api_versions(mut stream: impl AsyncReadExt + AsyncWriteExt + Unpin) -> String {
    let request = b"GET /api/ HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

/// `kubectl proxy` serves the API on a port that the kernel chooses, and on a Unix socket.
#[actix::test]
#[expect(
    clippy::disallowed_types,
    reason = "tests are outside of the simulation"
)]
/// Conformance: `kubectl-proxy-port-0`, `kubectl-proxy-socket`.
async fn kubectl_proxy_serves_on_a_free_port_or_on_a_unix_socket() {
    for program in kubectl_programs() {
        let kubectl = Kubectl::new(&program).await;
        let mut proxy = kubectl.start("proxy --port=0");
        let line = proxy.await_line("Starting to serve on").await;
        let address = line.rsplit(' ').next().unwrap().trim().to_owned();
        let stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let printed = get_api_versions(stream).await;
        assert!(printed.contains(r#""v1""#), "{printed}");

        let socket = kubectl.file("proxy.sock");
        let mut proxy = kubectl.start(&format!("proxy --unix-socket={}", socket.display()));
        proxy.await_line("Starting to serve on").await;
        let stream = tokio::net::UnixStream::connect(socket).await.unwrap();
        let printed = get_api_versions(stream).await;
        assert!(printed.contains(r#""v1""#), "{printed}");
    }
}
