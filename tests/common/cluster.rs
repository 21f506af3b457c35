//! [`Cluster`]: runs pods with Kagero's own container runtime, which needs root. A pod is created through the API. It
//! is then converted to the runtime's specs ("rendered"), as a node's agent would do. Each pod runs a shell script that
//! prints what it finds in the container.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use kagero::agent::render::{ConfigError, Context, NodeInfo, container, sandbox, volumes};
use kagero::agent::{Assignment, Data, Exit, PodRef, ServiceLinks, TOKENS};
use kagero::env::runtime::{ContainerRuntime, LogQuery};
use kagero::resource::cache::Decode;
use kagero::resource::cache::reads::{ReadTarget, objects_read_by};
use kagero::resource::node_reads::{ClusterScopedObjects, PodClusterRefs};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::node::Node;
use crate::pods::{BUSYBOX, IMAGE, log, wait_for_exit, wait_for_log_text};
use crate::support::client::{Answer, Api, get, post};

pub const PODS: &str = "/api/v1/namespaces/default/pods";
pub const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
pub const SECRETS: &str = "/api/v1/namespaces/default/secrets";

/// What a test needs to run pods.
pub struct Cluster<'a, A> {
    pub api: A,
    pub runtime: &'a dyn ContainerRuntime,
    pub node: &'a Node,
}

/// Starts an API server and a node, binds them to `$cluster` as a `Cluster`, and evaluates `$check`.
#[macro_export]
macro_rules! with_cluster {
    ($cluster:ident => $check:expr) => {
        $crate::node::on_new_node($crate::node::RuntimeKind::Kagero, async |runtime, node| {
            let (_backend, api) = $crate::support::client::start().await;
            let $cluster = $crate::cluster::Cluster { api, runtime, node };
            $check
        })
        .await
    };
}

impl<A: Api> Cluster<'_, A> {
    /// Creates a ConfigMap `m` and a Secret `s` with the same keys.
    pub async fn create_config_map_and_secret(&self) -> &Self {
        let data = json!({"data-1": "value-1", "path.to.data-2": "value-2"});
        let map = json!({"metadata": {"name": "m"}, "data": data, "binaryData": {"dump.bin": "3q2+7wA="}});
        assert_created(&post(&self.api, CONFIG_MAPS, &map).await);
        let secret = json!({"metadata": {"name": "s"}, "stringData": data});
        assert_created(&post(&self.api, SECRETS, &secret).await);
        self
    }

    /// Creates a pod that runs `script` with one volume at `/v`. `overrides` is merged into the pod. Returns the pod as
    /// the API stored it.
    pub async fn create_pod(
        &self,
        name: &str,
        volume: Value,
        script: &str,
        overrides: Value,
    ) -> Pod {
        let mut source = volume;
        source["name"] = json!("v");
        let mut pod = json!({"metadata": {"name": name, "labels": {"a": "1"}, "annotations": {"b": "2"}}, "spec": {
            "terminationGracePeriodSeconds": 1,
            "restartPolicy": "Never",
            "containers": [{
                "name": "c", "image": IMAGE, "command": [BUSYBOX, "sh", "-c", script],
                "volumeMounts": [{"name": "v", "mountPath": "/v"}],
            }],
            "volumes": [source],
        }});
        merge(&mut pod, &overrides);
        self.create(&pod).await
    }

    /// Builds the pod's assignment, which is what the leader sends to a node: the pod and the objects that it refers
    /// to.
    pub async fn assignment(&self, pod: &Pod) -> Assignment {
        let mut assignment = Assignment {
            pod: pod.clone(),
            ..Assignment::default()
        };
        for target in objects_read_by(pod) {
            let key = target.key();
            let plural = match target {
                ReadTarget::ConfigMap(_) => "configmaps",
                ReadTarget::Secret(_) => "secrets",
                ReadTarget::NodeGenerated(_) => {
                    let data = self.node_generated_data(pod).await;
                    // The agent expects this data among the Secrets, under the reserved name `TOKENS`.
                    assignment.secrets.insert(TOKENS.to_owned(), data);
                    continue;
                }
                ReadTarget::Claim(_) => continue,
            };
            let uri = format!("/api/v1/namespaces/{}/{plural}/{}", key.namespace, key.name);
            let answer = get(&self.api, &uri).await;
            if answer.code != 200 {
                continue;
            }
            let (by_name, data) = match target {
                ReadTarget::ConfigMap(_) => (
                    &mut assignment.config_maps,
                    decode_data::<ConfigMap>(&answer),
                ),
                _ => (&mut assignment.secrets, decode_data::<Secret>(&answer)),
            };
            by_name.insert(key.name.clone(), data);
        }
        assignment
    }

    /// The data that a node looks up itself for the pod, from ClusterTrustBundles and RuntimeClasses.
    async fn node_generated_data(&self, pod: &Pod) -> Arc<Data> {
        let list = async |uri: &str| {
            let list = get(&self.api, uri).await.json();
            list["items"].as_array().unwrap().clone()
        };
        let bundles = list("/apis/certificates.k8s.io/v1/clustertrustbundles").await;
        let classes = list("/apis/node.k8s.io/v1/runtimeclasses").await;
        let data_by_key = PodClusterRefs::of(pod).map(|references| {
            ClusterScopedObjects::new(bundles, classes)
                .find(&references)
                .0
        });
        let secret = Secret {
            data: data_by_key,
            ..Secret::default()
        };
        Arc::new(secret.into())
    }

    /// Returns the error that prevents the pod's volumes from being written now.
    pub async fn volume_error(&self, pod: &Pod) -> ConfigError {
        let node = node_info();
        let assignment = self.assignment(pod).await;
        volumes(&context(&assignment, &node)).0.unwrap_err()
    }

    /// Writes the current content of the pod's volumes.
    pub async fn write_volumes(&self, assignment: &Assignment) {
        let node = node_info();
        let context = context(assignment, &node);
        let rendered = volumes(&context).0.unwrap();
        let pod = pod_ref(&assignment.pod);
        self.runtime.write_volumes(&pod, &rendered).await.unwrap();
    }

    /// Starts a pod's containers; returns their ids.
    pub async fn run(&self, pod: &Pod) -> Vec<String> {
        self.try_run(pod).await.unwrap()
    }

    /// Starts a pod's containers. Returns their ids, or the first error from rendering a container.
    pub async fn try_run(&self, pod: &Pod) -> Result<Vec<String>, ConfigError> {
        self.start(&self.assignment(pod).await).await
    }

    /// Like `try_run`, for a given assignment.
    pub async fn start(&self, assignment: &Assignment) -> Result<Vec<String>, ConfigError> {
        self.write_volumes(assignment).await;
        let node = node_info();
        let mut context = context(assignment, &node);
        let pod = pod_ref(&assignment.pod);
        let attempt = 0;
        let sandbox = sandbox(&context, &pod, attempt);
        let started_sandbox = self.runtime.start_sandbox(&sandbox).await.unwrap();
        context.ips = &started_sandbox.ips;
        let mut ids = Vec::new();
        for container_spec in &context.spec().containers {
            let spec = container(&context, &pod, &started_sandbox.id, container_spec, attempt).0?;
            ids.push(self.runtime.start_container(&spec).await.unwrap().id);
        }
        Ok(ids)
    }

    /// Creates a pod with one container, and returns it as the API stored it. `spec` has the pod's other fields.
    pub async fn create_pod_with(&self, mut container: Value, spec: Value) -> Pod {
        merge(&mut container, &json!({"name": "c", "image": IMAGE}));
        let mut pod = json!({"metadata": {"name": "p", "annotations": {"b": "2"}}, "spec": {
            "terminationGracePeriodSeconds": 1, "restartPolicy": "Never", "containers": [container],
        }});
        merge(&mut pod["spec"], &spec);
        self.create(&pod).await
    }

    /// Creates a pod through the API. The returned pod has a uid that begins with the node's uid, so that the test can
    /// find everything that the pod leaves on the machine.
    async fn create(&self, pod: &Value) -> Pod {
        let answer = post(&self.api, PODS, pod).await;
        assert_created(&answer);
        let mut pod = Pod::decode(&answer.body).unwrap();
        let name = pod.metadata.name.as_deref().unwrap();
        pod.metadata.uid = Some(format!("{}-{name}", self.node.uid));
        pod
    }

    /// Runs a pod with one container to its end; returns how it ended and its log.
    pub async fn run_to_exit(&self, container: Value, spec: Value) -> (Exit, String) {
        let pod = self.create_pod_with(container, spec).await;
        let ids = self.run(&pod).await;
        let exit = wait_for_exit(self.runtime, &ids[0]).await;
        let output = log(self.runtime, &ids[0], LogQuery::default()).await;
        (exit, output)
    }

    /// Runs a pod with one volume to its end; returns its script's output.
    pub async fn script_output(&self, volume: Value, script: &str, overrides: Value) -> String {
        let pod = self.create_pod("p", volume, script, overrides).await;
        let ids = self.run(&pod).await;
        let exit = wait_for_exit(self.runtime, &ids[0]).await;
        let output = log(self.runtime, &ids[0], LogQuery::default()).await;
        assert_eq!(exit.code, 0, "{output}");
        output
    }

    /// Starts a pod, and waits until its script prints `before`. Then calls `change`, writes the volumes again, and
    /// waits until the script prints `after`.
    pub async fn assert_volume_updates(
        &self,
        volume: Value,
        script: &str,
        before: &str,
        change: impl AsyncFnOnce(&A),
        after: &str,
    ) {
        let pod = self.create_pod("p", volume, script, json!({})).await;
        let ids = self.run(&pod).await;
        wait_for_log_text(self.runtime, &ids[0], before).await;
        change(&self.api).await;
        let answer = get(&self.api, &format!("{PODS}/p")).await;
        let mut changed: Pod = serde_json::from_slice(&answer.body).unwrap();
        changed.metadata.uid = pod.metadata.uid;
        self.write_volumes(&self.assignment(&changed).await).await;
        wait_for_log_text(self.runtime, &ids[0], after).await;
    }
}

/// Merges `overrides` into `object`. JSON objects are merged key by key; all other values are replaced.
pub fn merge(object: &mut Value, overrides: &Value) {
    match (object, overrides) {
        (Value::Object(members), Value::Object(overrides)) => {
            for (key, value) in overrides {
                merge(members.entry(key).or_insert(Value::Null), value);
            }
        }
        (object, overrides) => *object = overrides.clone(),
    }
}

pub fn assert_created(answer: &Answer) {
    assert_eq!(answer.code, 201, "{}", answer.text());
}

fn decode_data<T: DeserializeOwned + Into<Data>>(answer: &Answer) -> Arc<Data> {
    Arc::new(serde_json::from_slice::<T>(&answer.body).unwrap().into())
}

fn node_info() -> NodeInfo {
    NodeInfo {
        name: "n1".to_owned(),
        addresses: vec!["10.0.0.1".parse().unwrap()],
        cpu_millis: 3_000,
        memory_bytes: 1 << 30,
        pods_max: 110,
        runtime: "kagero",
        services: ServiceLinks::default(),
    }
}

fn context<'a>(assignment: &'a Assignment, node: &'a NodeInfo) -> Context<'a> {
    Context {
        assignment,
        node,
        ips: &[],
    }
}

fn pod_ref(pod: &Pod) -> PodRef {
    PodRef {
        namespace: "default".to_owned(),
        name: pod.metadata.name.clone().unwrap(),
        uid: pod.metadata.uid.clone().unwrap(),
        unique: false,
    }
}
