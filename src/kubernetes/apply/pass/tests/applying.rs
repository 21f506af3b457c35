//! Checking and writing.

use kagero_trust::ClusterSecret;

use super::*;

const ACCOUNT: &str = "{apiVersion: v1, kind: ServiceAccount, metadata: {name: ci}}";
const POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {serviceAccountName: ci, containers: [{name: c, image: i}]}}";
const SECRET: &str =
    "{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {a: b, c: d}}";
const JOB: &str = "{apiVersion: batch/v1, kind: Job, metadata: {name: migrate},
    spec: {ttlSecondsAfterFinished: 0, template: {spec: {restartPolicy: Never, containers: [{name: c, image: old}]}}}}";
const BINDING: &str =
    "{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: 'a:b'},
    roleRef: {kind: ClusterRole, name: view}, subjects: [{kind: User, name: u}]}";
const AUTOSCALER: &str =
    "{apiVersion: autoscaling/v1, kind: HorizontalPodAutoscaler, metadata: {name: web},
    spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}}";
const WEBHOOK: &str = "{apiVersion: admissionregistration.k8s.io/v1, kind: MutatingWebhookConfiguration, metadata: {name: hook},
    webhooks: [{name: hook.example.com, admissionReviewVersions: [v1], sideEffects: None, clientConfig: {service: {namespace: shop, name: web}},
    rules: [{apiGroups: [example.com], apiVersions: ['*'], resources: ['*'], operations: ['*']}]}]}";

#[tokio::test]
async fn a_set_in_any_order_needs_one_pass_and_the_next_writes_nothing() {
    let documents = [
        GADGET, POD, WEB, JOB, SERVICE, SECRET, CLAIM, BINDING, AUTOSCALER, ACCOUNT, GADGETS, SHOP,
    ];
    let (cluster, set) = (Cluster::new().await, set(&documents).unwrap());
    let revision = cluster.revision();
    let forecast = check(&cluster, &set).await.unwrap();
    assert_eq!(
        (forecast.count(Action::Created), cluster.revision()),
        (documents.len(), revision)
    );
    assert_eq!(
        apply(&cluster, &set).await.unwrap().changes,
        forecast.changes
    );
    let revision = cluster.revision();
    assert_eq!(cluster.apply(&documents).await, [""; 0]);
    assert_eq!(cluster.revision(), revision);
}

#[tokio::test]
async fn one_mistake_changes_nothing_in_an_empty_cluster_or_a_full_one() {
    let good = [SHOP, SETTINGS, WEB, SERVICE, GADGETS, GADGET].join("\0");
    for cluster in [
        Cluster::new().await,
        Cluster::with(&good.split('\0').collect::<Vec<_>>()).await,
    ] {
        cluster
            .create(
                &SERVICE
                    .replace("web", "other, namespace: default")
                    .replace("30080", "30081"),
            )
            .await;
        for (old, new, reason) in [
            ("replicas: 1", "replicas: -1", "3.yaml: Deployment shop/web"),
            ("replicas: 1", "replica: 1", "replica"),
            ("size: 1", "size: big", "size"),
            ("size: 1", "colour: red", "colour"),
            ("30080", "30081", "already allocated"),
            (
                "name: one",
                "name: one, namespace: shpo",
                "\"shpo\" not found",
            ),
            ("name: one", "name: 1", "put it in quotes"),
            ("name: one", "name: one, annotations: a", "no map"),
            ("name: one", "name: a/b", "metadata.name"),
            (
                "name: shop",
                "name: shop, labels: {a: '?'}",
                "Namespace shop",
            ),
            ("kind: Deployment", "kind: Deploymnet", "not served"),
            ("example.com/v1", "example.com/v3", "use the version v1"),
            ("name: settings", "name: inventory.1", "reserved"),
            (GADGET, WEB, "duplicate of the object in 3.yaml"),
            (
                GADGET,
                &SERVICE.replace("web", "second"),
                "node port 30080 too",
            ),
            (GADGET, POD, "serviceaccount \"ci\" not found"),
            (
                GADGET,
                "{apiVersion: batch/v1, kind: Job, metadata: {name: j}, spec: 1}",
                "Job shop/j",
            ),
            (GADGET, "words", "apiVersion is missing"),
        ] {
            let broken = good
                .replace("data: {a: b}", "data: {a: c}")
                .replace(old, new);
            cluster
                .assert_refuses(&broken.split('\0').collect::<Vec<_>>(), reason)
                .await;
        }
        cluster.assert_refuses(&[], "no object").await;
    }
}

#[tokio::test]
async fn an_object_is_checked_against_the_definition_that_comes_with_it() {
    let cluster = Cluster::with(&[SHOP, GADGETS, GADGET]).await;
    let wider = GADGETS.replace("{size: {", "{colour: {type: string}, size: {maximum: 5, ");
    cluster
        .assert_refuses(
            &[SHOP, &wider, &GADGET.replace("size: 1", "size: 6")],
            "size",
        )
        .await;
    cluster
        .assert_refuses(
            &[SHOP, GADGETS, &GADGETS.replace("gadgets", "others")],
            "already in use",
        )
        .await;
    cluster
        .apply(&[SHOP, &wider, &GADGET.replace("size: 1", "colour: red")])
        .await;
    assert_eq!(
        cluster.stored("gadgets.example.com/shop/one")["colour"],
        "red"
    );
}

#[tokio::test]
async fn a_webhook_that_is_down_holds_back_only_its_objects_and_pruning() {
    let cluster = Cluster::with(&[WEBHOOK, SHOP, SETTINGS, WEB, GADGETS, GADGET]).await;
    let fixed = WEB.replace("replicas: 1", "replicas: 2");
    cluster
        .assert_refuses(
            &[
                WEBHOOK,
                SHOP,
                &fixed,
                GADGETS,
                &GADGET.replace("size: 1", "size: big"),
            ],
            "size",
        )
        .await;
    let error = apply(
        &cluster,
        &set(&[WEBHOOK, SHOP, &fixed, GADGETS, GADGET]).unwrap(),
    )
    .await
    .unwrap_err();
    assert!(
        error.is_temporary() && error.to_string().contains("hook.example.com"),
        "{error}"
    );
    assert_eq!(
        cluster.stored("deployments.apps/shop/web")["spec"]["replicas"],
        2
    );
    assert_eq!(cluster.count("configmaps/shop/settings"), 1);
}

#[tokio::test]
async fn the_pod_of_a_conversion_webhook_is_created_while_its_objects_wait() {
    let conversion = "conversion: {strategy: Webhook, webhook: {conversionReviewVersions: [v1], clientConfig: {service: {namespace: shop, name: web}}}}, scope:";
    let set = set(&[
        SHOP,
        WEB,
        &GADGETS.replace("scope:", conversion),
        &GADGET.replace("v1", "v2"),
    ])
    .unwrap();
    let cluster = Cluster::new().await;
    for _ in 0..2 {
        let error = apply(&cluster, &set).await.unwrap_err();
        assert!(
            matches!(error, Error::Incomplete(_)) && error.is_temporary(),
            "{error}"
        );
        assert_eq!(cluster.count("deployments.apps/"), 1);
    }
}

#[tokio::test]
async fn an_unknown_kind_waits_for_its_operator_only_in_a_new_cluster() {
    let cluster = Cluster::new().await;
    cluster.assert_refuses(&[SHOP, GADGET], "not served").await;
    let error = apply(&cluster, &set(&[SHOP, WEB, GADGET]).unwrap())
        .await
        .unwrap_err();
    assert!(error.is_temporary(), "{error}");
    cluster.create(GADGETS).await;
    assert_eq!(
        cluster.apply(&[SHOP, WEB, GADGET]).await,
        ["Created Gadget"]
    );
    cluster
        .assert_refuses(
            &[SHOP, WEB, &GADGET.replace("Gadget", "Gagdet")],
            "not served",
        )
        .await;
}

#[tokio::test]
async fn an_immutable_field_replaces_only_objects_without_state() {
    let plain =
        "{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {ports: [{port: 80}]}}";
    for (before, after, kind) in [
        (JOB, JOB.replace("old", "new"), "Job"),
        (BINDING, BINDING.replace("view", "edit"), "RoleBinding"),
        (
            plain,
            plain.replace("ports:", "clusterIP: None, ports:"),
            "Service",
        ),
    ] {
        let cluster = Cluster::with(&[SHOP, before]).await;
        for document in [&*after, before] {
            assert_eq!(
                cluster.apply(&[SHOP, document]).await,
                [format!("Replaced {kind}")]
            );
        }
        assert_eq!(cluster.apply(&[SHOP]).await, [format!("Deleted {kind}")]);
    }
    let cluster = Cluster::with(&[SHOP, JOB, CLAIM]).await;
    assert!(cluster.stored("jobs.batch/shop/migrate")["spec"]["ttlSecondsAfterFinished"].is_null());
    cluster
        .assert_refuses(&[SHOP, &JOB.replace("Never", "Always")], "restartPolicy")
        .await;
    cluster
        .assert_refuses(&[SHOP, &CLAIM.replace("Once", "Many")], "immutable")
        .await;
}

#[tokio::test]
async fn the_set_owns_its_fields_and_no_others_also_in_an_adopted_object() {
    let cluster = Cluster::with(&[SHOP]).await;
    cluster.create(SECRET).await;
    cluster.apply(&[SHOP, SECRET]).await;
    cluster
        .patch(SECRET, json!({"data": {"a": "eA==", "other": "eA=="}}))
        .await;
    cluster.apply(&[SHOP, &SECRET.replace(", c: d", "")]).await;
    assert_eq!(
        cluster.stored("secrets/shop/db")["data"],
        json!({"a": "Yg==", "other": "eA=="})
    );
}

#[tokio::test]
async fn an_object_stays_when_it_moves_to_another_file_or_version() {
    let cluster = Cluster::with(&[SHOP, GADGETS, GADGET, AUTOSCALER]).await;
    let uids = || {
        [
            "gadgets.example.com/shop/one",
            "horizontalpodautoscalers.autoscaling/shop/web",
        ]
        .map(|key| {
            cluster.stored(key)["metadata"]["uid"]
                .as_str()
                .unwrap()
                .to_owned()
        })
    };
    let before = uids();
    let moved = [
        &*AUTOSCALER.replacen("v1", "v2", 1),
        &GADGET.replace("v1", "v2"),
        GADGETS,
        SHOP,
    ];
    cluster.apply(&moved).await;
    assert_eq!(uids(), before);
    assert_eq!(cluster.apply(&moved).await, [""; 0]);
}

#[tokio::test]
async fn an_account_gets_its_fixed_uid() {
    let secret = ClusterSecret::parse(&"0123456789abcdef".repeat(2)).unwrap();
    let (cluster, set) = (
        Cluster::new().await,
        set(&[SHOP, ACCOUNT]).unwrap().with_account_uids(&secret),
    );
    apply(&cluster, &set).await.unwrap();
    assert_eq!(
        cluster.stored("serviceaccounts/shop/ci")["metadata"]["uid"],
        account_uid(&secret, "shop", "ci")
    );
    assert_eq!(changes(&apply(&cluster, &set).await.unwrap()), [""; 0]);
}

#[tokio::test]
async fn a_workload_gives_up_rolling_updates_and_returns_to_them() {
    for (kind, key, field, other) in [
        (
            "Deployment",
            "deployments.apps/shop/web",
            "strategy",
            "Recreate",
        ),
        (
            "StatefulSet",
            "statefulsets.apps/shop/web",
            "updateStrategy",
            "OnDelete",
        ),
    ] {
        let rolling = WEB.replace("Deployment", kind);
        let switched = rolling.replace(
            "replicas:",
            &format!("{field}: {{type: {other}}}, replicas:"),
        );
        let cluster = Cluster::with(&[SHOP, &rolling]).await;
        cluster
            .assert_refuses(
                &[SHOP, &switched.replace("replicas: 1", "replicas: -1")],
                "replicas",
            )
            .await;
        cluster.apply(&[SHOP, &switched]).await;
        assert_eq!(cluster.stored(key)["spec"][field], json!({"type": other}));
        assert_eq!(cluster.apply(&[SHOP, &switched]).await, [""; 0]);
        cluster.apply(&[SHOP, &rolling]).await;
        assert_eq!(cluster.stored(key)["spec"][field]["type"], "RollingUpdate");
    }
}

#[tokio::test]
async fn an_aggregated_role_keeps_the_rules_of_its_controller() {
    let role = "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: all}, rules: [],
        aggregationRule: {clusterRoleSelectors: [{matchLabels: {a: b}}]}}";
    let cluster = Cluster::with(&[SHOP, role]).await;
    cluster
        .patch(
            role,
            json!({"rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]}),
        )
        .await;
    assert_eq!(cluster.apply(&[SHOP, role]).await, [""; 0]);
}

#[tokio::test]
async fn a_replacement_is_admitted_before_the_old_object_goes() {
    let quota = "{apiVersion: v1, kind: ResourceQuota, metadata: {name: q}, spec: {hard: {count/jobs.batch: '1'}}}";
    let changed = JOB.replace("old", "new");
    let cluster = Cluster::with(&[SHOP, JOB]).await;
    cluster.create(quota).await;
    let report = check(&cluster, &set(&[SHOP, &changed]).unwrap()).await;
    assert_eq!(changes(&report.unwrap()), ["Replaced Job"]);
    cluster
        .patch(quota, json!({"spec": {"hard": {"count/jobs.batch": "0"}}}))
        .await;
    cluster
        .assert_refuses(&[SHOP, &changed], "exceeded quota")
        .await;
}

#[tokio::test]
async fn the_refusal_of_an_unknown_kind_names_a_way_to_let_it_wait() {
    let cluster = Cluster::with(&[SHOP]).await;
    let (documents, patch) = (
        [SHOP, WEB, GADGET],
        json!({"data": {"wasComplete": "false"}}),
    );
    cluster
        .assert_refuses(&documents, &format!("configmap inventory -p '{patch}'"))
        .await;
    let maps = kagero_resource::kinds::registry::find("", "v1", "configmaps")
        .unwrap()
        .resource_name();
    let verb = Verb::Patch(PatchType::Merge, patch);
    cluster
        .write(request(&maps, "shop", "inventory", verb))
        .await
        .unwrap();
    let error = apply(&cluster, &set(&documents).unwrap())
        .await
        .unwrap_err();
    assert!(error.is_temporary(), "{error}");
    assert_eq!(cluster.count("deployments.apps/"), 1);
}

#[tokio::test]
async fn reworded_refusals_lead_to_the_same_decisions() {
    let quota = "{apiVersion: v1, kind: ResourceQuota, metadata: {name: q}, spec: {hard: {count/jobs.batch: '1'}}}";
    let cluster = Cluster::with(&[SHOP, JOB, BINDING]).await;
    cluster.create(quota).await;
    cluster.0.is_reworded.set(true);
    let (job, binding) = (JOB.replace("old", "new"), BINDING.replace("view", "edit"));
    let report = check(&cluster, &set(&[SHOP, &job, &binding]).unwrap()).await;
    assert_eq!(
        changes(&report.unwrap()),
        ["Replaced RoleBinding", "Replaced Job"]
    );

    let documents = [WEBHOOK, SHOP, GADGETS, GADGET];
    let cluster = Cluster::with(&documents).await;
    cluster.0.is_reworded.set(true);
    let waiting = apply(&cluster, &set(&documents).unwrap())
        .await
        .unwrap_err();
    assert!(matches!(waiting, Error::Incomplete(_)), "{waiting}");
    assert_eq!(waiting.problems()[0].message, "no");

    let cluster = Cluster::new().await;
    cluster.0.is_reworded.set(true);
    let rival = SERVICE.replace("web", "web, namespace: default");
    cluster.create(&rival).await;
    cluster.assert_refuses(&[SHOP, SERVICE], "web: no").await;
    let early = SETTINGS.replace("settings", "a, namespace: kube-system");
    let result = apply(&cluster, &set(&[SHOP, &early]).unwrap()).await;
    assert!(result.unwrap_err().is_temporary());
}
