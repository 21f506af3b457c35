//! What is pruned while a part fails.

use super::*;
use crate::parts::{Part, Parts};

const BINDING: &str = "{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: web},
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit}, subjects: [{kind: User, name: dev}]}";

fn part(name: &str, documents: &[&str]) -> Part {
    Part {
        name: name.to_owned(),
        content: Ok(set(documents).unwrap().objects().to_vec()),
        has_changed: true,
        was_complete: true,
        is_settled: false,
    }
}

/// It cannot be read, but for these documents.
fn broken(name: &str, documents: &[&str], has_changed: bool) -> Part {
    let known = documents
        .iter()
        .map(|it| set(&[it]).unwrap().objects()[0].reference.clone());
    Part {
        content: Err(known.collect()),
        has_changed,
        ..part(name, &[SHOP])
    }
}

/// The kinds of the objects that a pass prunes.
async fn pruned(cluster: &Cluster, parts: Vec<Part>) -> Vec<String> {
    let mut set = Parts {
        id: id(),
        parts,
        secret: None,
        is_dry_run: false,
        is_pruning_due: true,
    };
    let outcomes = set.apply(cluster).await.unwrap().into_values();
    let changes = outcomes.flat_map(|it| it.report.changes);
    let deleted = changes.filter(|it| it.action == Action::Deleted);
    deleted.map(|it| it.object.kind).collect()
}

#[tokio::test]
async fn an_object_waits_only_for_its_recorded_holds() {
    let cluster = Cluster::new().await;
    pruned(&cluster, vec![part("a", &[SHOP, SETTINGS, SERVICE, WEB])]).await;
    let parts = vec![part("a", &[SHOP, SERVICE, WEB]), broken("b", &[], true)];
    assert!(pruned(&cluster, parts).await.is_empty());
    // What leaves later cannot have caused the failure, and stays only if the part declares it.
    let parts = vec![part("a", &[SHOP]), broken("b", &[WEB], false)];
    assert_eq!(pruned(&cluster, parts).await, ["Service"]);
    let parts = vec![
        part("a", &[SHOP]),
        part("b", &[WEB]),
        broken("c", &[], false),
    ];
    assert_eq!(pruned(&cluster, parts).await, ["ConfigMap"]);
}

#[tokio::test]
async fn an_object_waits_for_a_part_that_broke_with_its_own() {
    for (is_same_commit, expected) in [(true, &[][..]), (false, &["ConfigMap"])] {
        let cluster = Cluster::new().await;
        pruned(&cluster, vec![part("a", &[SHOP, SETTINGS])]).await;
        pruned(
            &cluster,
            vec![broken("a", &[], true), broken("b", &[], is_same_commit)],
        )
        .await;
        pruned(
            &cluster,
            vec![broken("a", &[], false), broken("b", &[], true)],
        )
        .await;
        let parts = vec![part("a", &[SHOP]), broken("b", &[], false)];
        assert_eq!(pruned(&cluster, parts).await, expected);
    }
}

#[tokio::test]
async fn a_part_that_breaks_while_a_workload_holds_an_object_does_not_delay_its_pruning() {
    let web = WEB.replace(
        "image: web",
        "image: web, envFrom: [{configMapRef: {name: settings}}]",
    );
    let cluster = Cluster::new().await;
    pruned(&cluster, vec![part("a", &[SHOP, SETTINGS, &web])]).await;
    assert!(
        pruned(&cluster, vec![part("a", &[SHOP, &web])])
            .await
            .is_empty()
    );
    let parts = vec![part("a", &[SHOP, WEB]), broken("b", &[], true)];
    assert_eq!(pruned(&cluster, parts).await, ["ConfigMap"]);
}

#[tokio::test]
async fn an_object_waits_for_the_last_of_many_holds() {
    let cluster = Cluster::new().await;
    pruned(&cluster, vec![part("a", &[SHOP, SETTINGS])]).await;
    for first in [0, 19, 20] {
        let others = (first..20).map(|it| broken(&it.to_string(), &[], first == 0));
        let parts = others.chain([part("a", &[SHOP])]).collect();
        assert_eq!(pruned(&cluster, parts).await.is_empty(), first < 20);
    }
}

#[tokio::test]
async fn an_inventory_of_c41cf81e_keeps_its_owners_and_holds() {
    let cluster = Cluster::with(&[SHOP, SETTINGS]).await;
    let objects = r#"{"apiVersion":"v1","heirs":["b"],"kind":"ConfigMap","name":"settings","namespace":"shop","part":"a","uid":null}"#;
    let maps = kagero_resource::ResourceName::new("", "v1", "configmaps");
    let verb = Verb::Patch(PatchType::Merge, json!({"data": {"objects": objects}}));
    cluster
        .write(request(&maps, "shop", "inventory", verb))
        .await
        .unwrap();
    let parts = vec![part("a", &[SHOP]), broken("b", &[], false)];
    assert!(pruned(&cluster, parts).await.is_empty());
    assert_eq!(
        pruned(&cluster, vec![part("a", &[SHOP])]).await,
        ["ConfigMap"]
    );
}

#[tokio::test]
async fn a_conflict_keeps_only_the_last_version_and_what_that_refers_to() {
    let web = WEB.replace(
        "image: web",
        "image: web, envFrom: [{configMapRef: {name: settings}}]",
    );
    let cluster = Cluster::new().await;
    pruned(&cluster, vec![part("a", &[SHOP, SETTINGS, BINDING, &web])]).await;
    let with_other_selector = WEB.replace("{a: b}", "{a: c}");
    let parts = vec![part("a", &[SHOP, &with_other_selector])];
    assert_eq!(pruned(&cluster, parts).await, ["RoleBinding"]);
    assert_eq!(
        pruned(&cluster, vec![part("a", &[SHOP, WEB])]).await,
        ["ConfigMap"]
    );

    pruned(&cluster, vec![part("a", &[SHOP, BINDING, SERVICE])]).await;
    let with_taken_port = SERVICE.replace("name: web", "name: renamed");
    let parts = vec![part("a", &[SHOP, &with_taken_port])];
    assert_eq!(pruned(&cluster, parts).await, ["RoleBinding"]);
}
