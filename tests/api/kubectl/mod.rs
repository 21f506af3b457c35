//! Tests the API with unmodified kubectl: its output and its exit codes.
//!
//! No controllers run here, so the tests write statuses and ReplicaSets themselves. `PATH` must contain a `kubectl`. If
//! its directory also has programs of fixed versions, `kubectl_programs` chooses among these instead.

mod custom;

use bytes::Bytes;
use kagero_test_support::SetLog;
use serde_json::{Value, json};

use crate::fixtures::kubectl::{Kubectl, kubectl_programs, write_script};

fn deployment(image: &str) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": "web", "namespace": "default", "labels": {"app": "web"}},
        "spec": {
            "replicas": 2,
            "selector": {"matchLabels": {"app": "web"}},
            "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {"containers": [{"name": "web", "image": image}]},
            },
        },
    })
}

/// The ReplicaSet for one revision of `deployment/web`, as its controller would create it.
fn replica_set(deployment_object: &Value, revision: u32, image: &str) -> Value {
    let hash = format!("hash{revision}");
    let labels = json!({"app": "web", "pod-template-hash": hash});
    let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "controller": true,
        "uid": deployment_object["metadata"]["uid"]});
    json!({
        "apiVersion": "apps/v1", "kind": "ReplicaSet",
        "metadata": {
            "name": format!("web-{hash}"), "namespace": "default", "labels": labels, "ownerReferences": [owner],
            "annotations": {"deployment.kubernetes.io/revision": revision.to_string()},
        },
        "spec": {
            "replicas": 0,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": image}]}},
        },
    })
}

fn rolled_out_status(generation: &Value, replicas: u32) -> Value {
    json!({
        "observedGeneration": generation, "replicas": replicas, "updatedReplicas": replicas,
        "readyReplicas": replicas, "availableReplicas": replicas,
        "conditions": [{"type": "Available", "status": "True", "reason": "MinimumReplicasAvailable", "message": "ok"}],
    })
}

#[actix_web::test]
async fn a_config_map_is_created_changed_and_deleted() {
    for program in kubectl_programs() {
        let kubectl = Kubectl::new(&program).await;
        kubectl
            .run("create configmap a --from-literal=k=v")
            .await
            .prints("configmap/a created");
        kubectl
            .run("create configmap a --from-literal=k=v")
            .await
            .assert_fails();
        kubectl.run("get cm").await.prints("a      1");
        kubectl.run("get configmaps -A").await.prints("default");
        kubectl.run("get cm a -o yaml").await.prints("k: v");
        kubectl.run("get cm -o name").await.prints("configmap/a");
        kubectl.run("get cm a -o wide").await.prints("NAME");
        kubectl.run("label cm a tier=front").await.prints("labeled");
        let selected = kubectl.run("get cm -l tier=front --show-labels").await;
        selected.prints("tier=front");
        let annotated = kubectl.run("annotate cm a note=x").await;
        annotated.prints("annotated");
        for (patch_type, patch) in [
            ("merge", r#"{"data":{"m":"1"}}"#),
            ("strategic", r#"{"data":{"s":"2"}}"#),
            ("json", r#"[{"op":"add","path":"/data/j","value":"3"}]"#),
        ] {
            let type_flag = format!("--type={patch_type}");
            kubectl
                .run_with_input(&["patch", "cm", "a", &type_flag, "-p", patch], "")
                .await
                .prints("patched");
        }
        let data = kubectl.get("cm a").await["data"].clone();
        assert_eq!(data, json!({"k": "v", "m": "1", "s": "2", "j": "3"}));

        let editor = "#!/bin/sh\nsed -i 's/k: v/k: edited/' \"$1\"\n";
        write_script(&kubectl.file("editor"), editor);
        kubectl.run("edit cm a").await.prints("edited");
        assert_eq!(kubectl.get("cm a").await["data"]["k"], "edited");

        let mut object = kubectl.get("cm a").await;
        object["data"] = json!({"k": "replaced"});
        kubectl
            .run_with_input(&["replace", "-f", "-"], &object.to_string())
            .await
            .prints("replaced");
        // The object still has its old `resourceVersion`, so the second replacement conflicts.
        object["data"] = json!({"k": "late"});
        let err = kubectl
            .run_with_input(&["replace", "-f", "-"], &object.to_string())
            .await
            .assert_fails();
        assert!(err.contains("the object has been modified"), "{err}");

        kubectl.run("delete cm a").await.prints("deleted");
        let err = kubectl.run("get cm a").await.assert_fails();
        assert!(err.contains(r#"configmaps "a" not found"#), "{err}");
        kubectl
            .run("create secret generic s --from-literal=k=v")
            .await
            .succeeds();
        kubectl.run("create serviceaccount robot").await.succeeds();
        kubectl
            .run("delete cm,secret,sa --all")
            .await
            .prints("deleted");
    }
}

#[actix_web::test]
async fn manifests_are_applied_diffed_and_validated() {
    for program in kubectl_programs() {
        let kubectl = Kubectl::new(&program).await;
        kubectl
            .apply(&deployment("i:1"))
            .await
            .prints("deployment.apps/web created");
        kubectl.apply(&deployment("i:1")).await.prints("unchanged");
        let diff = ["diff", "-f", "-"];
        let result = kubectl
            .run_with_input(&diff, &deployment("i:2").to_string())
            .await;
        assert!(result.stdout.contains("+      - image: i:2"), "{result:#?}");
        assert_eq!(
            kubectl
                .run_with_input(&diff, &deployment("i:1").to_string())
                .await
                .succeeds(),
            ""
        );
        let dry_run = ["apply", "--dry-run=server", "-f", "-"];
        kubectl
            .run_with_input(&dry_run, &deployment("i:2").to_string())
            .await
            .prints("(server dry run)");
        kubectl.apply(&deployment("i:2")).await.prints("configured");
        let image =
            &kubectl.get("deploy web").await["spec"]["template"]["spec"]["containers"][0]["image"];
        assert_eq!(image, "i:2");

        let mut with_unknown_field = deployment("i:2");
        with_unknown_field["spec"]["replics"] = 3.into();
        let err = kubectl.apply(&with_unknown_field).await.assert_fails();
        assert!(err.contains(r#"unknown field "spec.replics""#), "{err}");
        let mut with_wrong_type = deployment("i:2");
        with_wrong_type["metadata"]["name"] = "other".into();
        with_wrong_type["spec"]["replicas"] = "three".into();
        let err = kubectl.apply(&with_wrong_type).await.assert_fails();
        assert!(err.contains("replicas"), "{err}");
        let list = json!({"apiVersion": "v1", "kind": "List", "items": [deployment("i:3"),
            {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c", "namespace": "default"}}]});
        kubectl.apply(&list).await.prints("configmap/c created");
        kubectl.run("delete deployment web").await.prints("deleted");
    }
}

#[actix_web::test]
async fn a_deployment_is_scaled() {
    for program in kubectl_programs() {
        let kubectl = Kubectl::new(&program).await;
        kubectl
            .run("create deployment web --image=i:1 --replicas=2")
            .await
            .prints("created");
        kubectl.run("get deploy -o wide").await.prints("i:1");
        kubectl
            .run("scale deploy web --replicas=3")
            .await
            .prints("scaled");
        kubectl
            .run("scale deploy web --current-replicas=3 --replicas=5")
            .await
            .prints("scaled");
        assert!(
            !kubectl
                .run("scale deploy web --current-replicas=3 --replicas=9")
                .await
                .success
        );
        assert_eq!(kubectl.get("deploy web").await["spec"]["replicas"], 5);
    }
}

#[actix_web::test]
async fn a_change_of_a_deployment_is_rolled_back() {
    for program in kubectl_programs() {
        let kubectl = Kubectl::new(&program).await;
        kubectl
            .run("create deployment web --image=i:1 --replicas=5")
            .await
            .prints("created");
        let web = kubectl.get("deploy web").await;
        kubectl
            .run("set image deploy/web i=i:2")
            .await
            .prints("image updated");
        kubectl
            .run("set env deploy/web KEY=value")
            .await
            .prints("env updated");
        kubectl
            .run("rollout restart deploy/web")
            .await
            .prints("restarted");
        kubectl
            .run("annotate deploy web deployment.kubernetes.io/revision=2")
            .await
            .succeeds();
        for (revision, image) in [(1, "i:1"), (2, "i:2")] {
            kubectl
                .apply(&replica_set(&web, revision, image))
                .await
                .succeeds();
        }
        kubectl.run("get rs").await.prints("web-hash1");
        kubectl.run("rollout history deploy/web").await.prints("2 ");
        kubectl
            .run("rollout history deploy/web --revision=1")
            .await
            .prints("i:1");
        kubectl
            .run("rollout undo deploy/web")
            .await
            .prints("rolled back");
        let web = kubectl.get("deploy web").await;
        assert_eq!(
            web["spec"]["template"]["spec"]["containers"][0]["image"],
            "i:1"
        );
    }
}

#[actix_web::test]
async fn a_rollout_is_awaited_paused_and_resumed() {
    for program in kubectl_programs() {
        let kubectl = Kubectl::new(&program).await;
        kubectl
            .run("create deployment web --image=i:1 --replicas=5")
            .await
            .prints("created");
        let web = kubectl.get("deploy web").await;
        let mut rollout = kubectl.start("rollout status deploy/web");
        rollout.await_line("Waiting for deployment").await;
        kubectl
            .set_status(
                "deploy web",
                &rolled_out_status(&web["metadata"]["generation"], 5),
            )
            .await;
        rollout.await_line("successfully rolled out").await;
        rollout.await_success().await;
        kubectl
            .run("wait deploy/web --for=condition=Available --timeout=10s")
            .await
            .prints("condition met");
        kubectl
            .run("rollout pause deploy/web")
            .await
            .prints("paused");
        kubectl
            .run("rollout resume deploy/web")
            .await
            .prints("resumed");
        kubectl.run("get deploy").await.prints("5/5");
        kubectl
            .run("describe deploy web")
            .await
            .prints("5 available");
        kubectl.run("get all").await.prints("deployment.apps/web");
    }
}

/// The status of a pod that runs on node `n1`.
fn running_status() -> Value {
    json!({
        "phase": "Running", "podIP": "10.0.0.5", "hostIP": "10.0.0.1",
        "conditions": [{"type": "Ready", "status": "True"}],
        "containerStatuses": [{"name": "web", "image": "i:1", "imageID": "sha256:0", "ready": true, "restartCount": 2,
            "state": {"running": {"startedAt": "2026-01-01T00:00:00Z"}}}],
    })
}

/// Binds a pod to node `n1`, as the scheduler would.
async fn bind_to_node(kubectl: &Kubectl, pod: &str) {
    let binding = json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": pod},
        "target": {"kind": "Node", "name": "n1"}});
    std::fs::write(kubectl.file("binding"), binding.to_string()).unwrap();
    let uri = format!("/api/v1/namespaces/default/pods/{pod}/binding");
    kubectl
        .run(&format!("create --raw {uri} -f binding"))
        .await
        .succeeds();
}

#[actix_web::test]
async fn a_pod_is_watched_and_described_and_its_log_is_read() {
    for program in kubectl_programs() {
        let kubectl = Kubectl::new(&program).await;
        let mut list_watch = kubectl.start("get pods -w");
        kubectl
            .run("run web --image=i:1")
            .await
            .prints("pod/web created");
        list_watch.await_line("Pending").await;
        let mut pod_watch = kubectl.start("get pod web -w");
        pod_watch.await_line("Pending").await;
        bind_to_node(&kubectl, "web").await;
        let err = kubectl.run("logs web").await.assert_fails();
        assert!(err.contains("web"), "{err}");
        kubectl.set_status("pod web", &running_status()).await;
        list_watch.await_line("Running").await;
        pod_watch.await_line("Running").await;
        kubectl.run("get pod web -o wide").await.prints("10.0.0.5");
        kubectl
            .run("get pods --field-selector=status.phase=Running")
            .await
            .prints("web");
        kubectl
            .run("wait pod/web --for=condition=Ready --timeout=10s")
            .await
            .prints("condition met");
        kubectl.run("describe pod web").await.prints("n1/10.0.0.1");

        let log_lines = ["first\n", "second\n"].map(Bytes::from).to_vec();
        kubectl
            .backend
            .send(SetLog("default/web/web".into(), log_lines))
            .await
            .unwrap();
        assert_eq!(kubectl.run("logs web").await.succeeds(), "first\nsecond\n");
        assert_eq!(
            kubectl.run("logs -f web --tail=1").await.succeeds(),
            "second\n"
        );

        let mut delete_command = kubectl.start("delete pod web");
        delete_command.await_line("deleted").await;
        kubectl.run("get pods").await.prints("Terminating");
        remove_pod(&kubectl, "web").await;
        delete_command.await_success().await;
        let err = kubectl.run("get pod web").await.assert_fails();
        assert!(err.contains(r#"pods "web" not found"#), "{err}");
    }
}

/// Removes a pod, as a node does after the pod's containers have ended.
async fn remove_pod(kubectl: &Kubectl, pod: &str) {
    let delete = format!("delete pod {pod} --grace-period=0 --force");
    kubectl.run(&delete).await.prints("deleted");
}

#[actix_web::test]
async fn a_node_is_cordoned_tainted_and_drained() {
    for program in kubectl_programs() {
        let kubectl = Kubectl::new(&program).await;
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}});
        kubectl.apply(&node).await.prints("created");
        let status = json!({"capacity": {"cpu": "2"}, "allocatable": {"cpu": "2"},
            "conditions": [{"type": "Ready", "status": "True"}]});
        kubectl.set_status("node n1", &status).await;
        kubectl.run("get nodes -o wide").await.prints("Ready");
        kubectl
            .run("taint node n1 a=b:NoSchedule")
            .await
            .prints("tainted");
        kubectl
            .run("describe node n1")
            .await
            .prints("a=b:NoSchedule");
        kubectl.run("run web --image=i:1").await.succeeds();
        bind_to_node(&kubectl, "web").await;
        kubectl.set_status("pod web", &running_status()).await;
        let mut drain_command = kubectl.start("drain n1 --force");
        drain_command.await_line("evicting pod default/web").await;
        // A real node would remove the pod only after the eviction, so wait until the pod is marked as deleted.
        let get_pod = "get --raw /api/v1/namespaces/default/pods/web";
        let evicted = async {
            while !kubectl
                .run(get_pod)
                .await
                .succeeds()
                .contains("deletionTimestamp")
            {}
        };
        let timeout = std::time::Duration::from_secs(60);
        tokio::time::timeout(timeout, evicted)
            .await
            .expect("the pod should be evicted in time");
        remove_pod(&kubectl, "web").await;
        drain_command.await_line("node/n1 drained").await;
        drain_command.await_success().await;
        kubectl.run("get nodes").await.prints("SchedulingDisabled");
        kubectl.run("uncordon n1").await.prints("uncordoned");
    }
}

#[actix_web::test]
async fn discovery_and_explain_commands_work() {
    for program in kubectl_programs() {
        let kubectl = Kubectl::new(&program).await;
        kubectl.run("version").await.prints("v1.37.0+kagero.");
        kubectl.run("api-resources").await.prints("deployments");
        kubectl.run("api-versions").await.prints("apps/v1");
        kubectl
            .run("explain deployment.spec.replicas")
            .await
            .prints("integer");
        kubectl
            .run("explain pod.spec.containers")
            .await
            .prints("image");
        kubectl
            .run("get --raw /readyz?verbose")
            .await
            .prints("readyz check passed");
        kubectl
            .run("get --raw /metrics")
            .await
            .prints("apiserver_request_total");
        kubectl
            .run("get ns,nodes,leases -A")
            .await
            .prints("default");
        let err = kubectl.run("get frogs").await.assert_fails();
        assert!(
            err.contains(r#"doesn't have a resource type "frogs""#),
            "{err}"
        );
        kubectl
            .run("create namespace other")
            .await
            .prints("created");
        kubectl
            .run("-n other create configmap c")
            .await
            .prints("created");
        kubectl.run("get cm -A").await.prints("other");
        kubectl.run("get events").await.succeeds();
    }
}

#[actix_web::test]
async fn an_ignored_field_gives_a_warning_and_an_unknown_subresource_gives_an_error() {
    for program in kubectl_programs() {
        let kubectl = Kubectl::new(&program).await;
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"},
            "spec": {"containers": [{"name": "c", "image": "i", "lifecycle": {"stopSignal": "SIGUSR1"}}]},
        });
        let applied = kubectl.apply(&pod).await;
        let warning =
            "Warning: spec.containers[0].lifecycle.stopSignal: not served by Kagero yet; ignored";
        assert!(applied.stderr.contains(warning), "{applied:#?}");
        applied.prints("pod/p created");
        bind_to_node(&kubectl, "p").await;
        kubectl.set_status("pod p", &running_status()).await;
        kubectl.apply(&deployment("a")).await.succeeds();
        let get_unknown_subresource = "get --raw /api/v1/namespaces/default/pods/p/frogs";
        let err = kubectl.run(get_unknown_subresource).await.assert_fails();
        assert!(
            err.contains("Kagero does not serve pods/frogs (yet)"),
            "{err}"
        );
    }
}

#[actix_web::test]
async fn storage_classes_claims_and_volumes_are_shown_as_in_kubernetes() {
    for program in kubectl_programs() {
        let kubectl = Kubectl::new(&program).await;
        let annotations = json!({"storageclass.kubernetes.io/is-default-class": "true"});
        let class = json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "rancher.io/local-path",
            "metadata": {"name": "local-path", "annotations": annotations}, "volumeBindingMode": "WaitForFirstConsumer",
        });
        kubectl
            .apply(&class)
            .await
            .prints("storageclass.storage.k8s.io/local-path created");
        let table = kubectl.run("get sc").await.succeeds();
        let words: Vec<&str> = table.split_whitespace().collect();
        // The first six words are the table's header.
        assert_eq!(
            words[6..12],
            [
                "local-path",
                "(default)",
                "rancher.io/local-path",
                "Delete",
                "WaitForFirstConsumer",
                "false"
            ]
        );
        let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec});
        kubectl
            .apply(&claim)
            .await
            .prints("persistentvolumeclaim/data created");
        let table = kubectl.run("get pvc").await.prints("VOLUMEATTRIBUTESCLASS");
        let row = table.lines().nth(1).unwrap();
        let words: Vec<&str> = row.split_whitespace().collect();
        assert_eq!(words[..4], ["data", "Pending", "local-path", "<unset>"]);
        kubectl
            .run("describe pvc data")
            .await
            .prints("[kubernetes.io/pvc-protection]");
        let resize = json!({"spec": {"resources": {"requests": {"storage": "2Gi"}}}}).to_string();
        let err = kubectl
            .run_with_input(&["patch", "pvc", "data", "-p", &resize], "")
            .await
            .assert_fails();
        assert!(err.contains("spec is immutable after creation"), "{err}");
        let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "disk"}, "spec": {
            "accessModes": ["ReadWriteMany"], "capacity": {"storage": "5Gi"}, "nfs": {"server": "s", "path": "/"},
        }});
        kubectl
            .apply(&volume)
            .await
            .prints("persistentvolume/disk created");
        let table = kubectl.run("get pv -o wide").await.prints("RECLAIM POLICY");
        let words: Vec<&str> = table.lines().nth(1).unwrap().split_whitespace().collect();
        assert_eq!(words[..5], ["disk", "5Gi", "RWX", "Retain", "Pending"]);
    }
}
