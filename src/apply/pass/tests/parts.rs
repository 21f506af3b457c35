//! What is pruned while a part fails.

use super::*;
use crate::parts::heirs::Unread;
use crate::parts::{Part, Parts};

const BINDING: &str = "{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: web},
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit}, subjects: [{kind: User, name: dev}]}";

fn part(name: &str, documents: &[&str]) -> Part {
    Part {
        name: name.to_owned(),
        content: Ok(set(documents).unwrap().objects().to_vec()),
        was_sound: true,
        covers_subfolders: false,
        was_complete: true,
        is_settled: false,
    }
}

/// A tool's folder that cannot be rendered.
fn broken(name: &str, text: &str, was_sound: bool) -> Part {
    let mut unread = Unread::default();
    unread.add(text.as_bytes());
    Part {
        content: Err(unread),
        was_sound,
        covers_subfolders: true,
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
async fn an_object_waits_only_for_its_recorded_heirs() {
    let cluster = Cluster::new().await;
    pruned(&cluster, vec![part("a", &[SHOP, SETTINGS, SERVICE, WEB])]).await;
    let parts = vec![part("a", &[SHOP, SERVICE, WEB]), broken("b", "", true)];
    assert!(pruned(&cluster, parts).await.is_empty());
    // What leaves later cannot have caused the failure, and stays only if the part names it.
    let parts = vec![part("a", &[SHOP]), broken("b", WEB, false)];
    assert_eq!(pruned(&cluster, parts).await, ["Service"]);
    let parts = vec![
        part("a", &[SHOP]),
        part("b", &[WEB]),
        broken("c", "", false),
    ];
    assert_eq!(pruned(&cluster, parts).await, ["ConfigMap"]);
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
