//! What a pod may still need is not pruned.

use super::*;

const SECRET: &str = "{apiVersion: v1, kind: Secret, metadata: {name: settings}}";
const ACCOUNT: &str = "{apiVersion: v1, kind: ServiceAccount, metadata: {name: runner}, imagePullSecrets: [{name: settings}]}";
const PRIORITY: &str =
    "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 1}";
const MOUNT: &str = "volumes: [{name: v, configMap: {name: settings}}]";

/// An object of this kind, whose pods have these fields.
fn starter(kind: &str, fields: &str) -> String {
    let pod = format!("containers: [{{name: c, image: i}}], {fields}");
    let job = format!("template: {{spec: {{restartPolicy: Never, {pod}}}}}");
    let (version, spec) = match kind {
        "Pod" => ("v1", pod),
        "Job" => ("batch/v1", job),
        "CronJob" => (
            "batch/v1",
            format!("schedule: '@daily', jobTemplate: {{spec: {{{job}}}}}"),
        ),
        _ => (
            "apps/v1",
            format!(
                "selector: {{matchLabels: {{a: b}}}}, template: {{metadata: {{labels: {{a: b}}}}, spec: {{{pod}}}}}"
            ),
        ),
    };
    format!("{{apiVersion: {version}, kind: {kind}, metadata: {{name: user}}, spec: {{{spec}}}}}")
}

impl Cluster {
    /// Applies a set, and returns the kinds of what is held.
    async fn held(&self, documents: &[&str]) -> Vec<String> {
        let set = set(documents).unwrap();
        let forecast = check(self, &set).await.unwrap().held;
        let held = apply(self, &set).await.unwrap().held;
        assert_eq!(forecast, held);
        held.into_iter().map(|it| it.object.unwrap().kind).collect()
    }

    async fn set_status(&self, document: &str, status: Value) {
        let object = set(&[document]).unwrap().objects()[0].reference.clone();
        let verb = Verb::Patch(PatchType::Merge, json!({"status": status}));
        let resource = object.built_in().unwrap().resource_name();
        let mut request = request(&resource, "shop", &object.name, verb);
        request.subresource = Some("status".into());
        self.write(request).await.unwrap();
    }
}

#[tokio::test]
async fn each_kind_holds_until_it_can_start_no_pod() {
    for kind in [
        "Pod",
        "ReplicaSet",
        "Deployment",
        "DaemonSet",
        "StatefulSet",
        "Job",
        "CronJob",
    ] {
        let (cluster, user) = (
            Cluster::with(&[SHOP, SETTINGS, SECRET]).await,
            starter(kind, MOUNT),
        );
        cluster.create(&user).await;
        assert_eq!(cluster.held(&[SHOP]).await, ["ConfigMap"], "{kind}");
        match kind {
            "Pod" => cluster.set_status(&user, json!({"phase": "Failed"})).await,
            "ReplicaSet" => cluster.patch(&user, json!({"spec": {"replicas": 0}})).await,
            "Job" => {
                let conditions =
                    ["FailureTarget", "Failed"].map(|it| json!({"type": it, "status": "True"}));
                let status = json!({"conditions": conditions, "startTime": "2027-01-01T00:00:00Z"});
                cluster.set_status(&user, status).await;
            }
            _ => cluster.delete(&user).await,
        }
        assert_eq!(
            cluster.apply(&[SHOP]).await,
            ["Deleted ConfigMap"],
            "{kind}"
        );
    }
}

#[tokio::test]
async fn each_way_of_naming_holds() {
    for (fields, expected) in [
        (
            "volumes: [{name: v, projected: {sources: [{secret: {name: settings}}]}}]",
            &["Secret"][..],
        ),
        (
            "initContainers: [{name: i, image: i, envFrom: [{configMapRef: {name: settings}}]}]",
            &["ConfigMap"],
        ),
        ("imagePullSecrets: [{name: settings}]", &["Secret"]),
        ("serviceAccountName: runner", &["Secret", "ServiceAccount"]),
        ("priorityClassName: high", &["PriorityClass"]),
        ("hostname: settings", &[]),
    ] {
        let user = starter("Deployment", fields);
        let cluster = Cluster::with(&[SHOP, SETTINGS, SECRET, ACCOUNT, PRIORITY, &user]).await;
        assert_eq!(cluster.held(&[SHOP, &user]).await, expected, "{fields}");
    }
}

#[tokio::test]
async fn a_stateful_set_holds_for_its_former_revision() {
    let user = starter("StatefulSet", "");
    let cluster = Cluster::with(&[SHOP, SETTINGS, &user]).await;
    let revision = json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "metadata": {"name": "old"},
        "revision": 1, "data": parse(&starter("StatefulSet", MOUNT))});
    cluster.create(&revision.to_string()).await;
    for (name, expected) in [("old", &["ConfigMap"][..]), ("new", &[])] {
        cluster
            .set_status(&user, json!({"currentRevision": name}))
            .await;
        assert_eq!(cluster.held(&[SHOP, &user]).await, expected);
    }
}

#[tokio::test]
async fn the_pods_of_a_pruned_workload_hold_nothing() {
    let kinds = ["Deployment", "ReplicaSet", "Pod"];
    let [top, middle, pod] = kinds.map(|it| starter(it, MOUNT));
    let changed = starter("Deployment", "");
    for is_deleted_by_hand in [false, true] {
        let cluster = Cluster::with(&[SHOP, SETTINGS, &top]).await;
        for (dependent, kind) in [&middle, &pod].into_iter().zip(kinds) {
            let link = json!({"apiVersion": "apps/v1", "kind": kind, "name": "user", "uid": "u", "controller": true});
            cluster.create(dependent).await;
            cluster
                .patch(dependent, json!({"metadata": {"ownerReferences": [link]}}))
                .await;
        }
        cluster.apply(&[SHOP, SETTINGS, &changed]).await;
        assert_eq!(cluster.held(&[SHOP, &changed]).await, ["ConfigMap"]);
        if is_deleted_by_hand {
            cluster.delete(&top).await;
        }
        assert_eq!(
            cluster.apply(&[SHOP]).await.last().unwrap(),
            "Deleted ConfigMap"
        );
    }
}

/// A login that may not list pods.
struct WithoutPods<'a>(&'a Cluster);

#[async_trait(?Send)]
impl Api for WithoutPods<'_> {
    async fn get(
        &self,
        resource: &ResourceName,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Value>, Status> {
        self.0.get(resource, namespace, name).await
    }

    async fn list(&self, resource: &ResourceName, namespace: &str) -> Result<Vec<Value>, Status> {
        if *resource == ResourceName::new("", "v1", "pods") {
            return Err(Status::new(403, "Forbidden", "pods is forbidden"));
        }
        self.0.list(resource, namespace).await
    }

    async fn find_kind(&self, group: &str, kind: &str) -> Result<Vec<api::Resource>, Status> {
        self.0.find_kind(group, kind).await
    }

    async fn write(&self, request: Request) -> Result<api::Written, Status> {
        self.0.write(request).await
    }
}

#[tokio::test]
async fn who_cannot_see_the_pods_prunes_only_what_none_can_need() {
    let cluster = Cluster::with(&[SHOP, SETTINGS, SERVICE]).await;
    let report = apply(&WithoutPods(&cluster), &set(&[SHOP]).unwrap())
        .await
        .unwrap();
    assert_eq!(changes(&report), ["Deleted Service"]);
    let [held] = &report.held[..] else {
        panic!("{:?}", report.held);
    };
    assert!(held.message.ends_with("pods is forbidden"), "{held}");
    assert_eq!(cluster.apply(&[SHOP]).await, ["Deleted ConfigMap"]);
}
