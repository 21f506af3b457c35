//! Other tools' annotations.

use super::*;

pub(super) fn annotated(annotation: &str) -> String {
    SETTINGS.replace(
        "name: settings",
        &format!("name: settings, annotations: {{{annotation}}}"),
    )
}

#[tokio::test]
async fn only_hooks_of_an_installation_or_upgrade_are_applied_and_all_are_named() {
    for (annotation, is_applied) in [
        ("helm.sh/hook: pre-delete", false),
        (
            "helm.sh/hook: 'post-delete,pre-rollback, post-rollback'",
            false,
        ),
        ("helm.sh/hook: test", false),
        ("helm.sh/hook: test-success", false),
        ("argocd.argoproj.io/hook: PostDelete", false),
        ("helm.sh/hook: 'pre-delete, Pre-Install'", true),
        ("helm.sh/hook: post-upgrade", true),
        ("argocd.argoproj.io/hook: PreSync", true),
    ] {
        let cluster = Cluster::new().await;
        let set = set(&[SHOP, &annotated(annotation)]).unwrap();
        let report = apply(&cluster, &set).await.unwrap();
        let stored = cluster.stored("configmaps/shop/settings");
        assert_eq!(stored.is_object(), is_applied, "{annotation}");
        let warned: Vec<_> = report.warnings.iter().map(|it| &it.origin).collect();
        assert_eq!(warned, ["2.yaml"], "{annotation}");
    }
}

#[test]
fn a_skipped_hook_is_no_duplicate_and_makes_no_set() {
    let hook = annotated("helm.sh/hook: pre-delete");
    assert_eq!(set(&[SETTINGS, &hook]).unwrap().objects().len(), 1);
    assert!(matches!(set(&[&hook]), Err(Error::Refused(_))));
}

#[tokio::test]
async fn an_object_that_another_tool_would_keep_is_not_pruned() {
    for (annotation, change) in [
        ("helm.sh/resource-policy: keep", "Kept ConfigMap"),
        (
            "argocd.argoproj.io/sync-options: 'Validate=false,Prune=false'",
            "Kept ConfigMap",
        ),
        (
            "kustomize.toolkit.fluxcd.io/prune: disabled",
            "Kept ConfigMap",
        ),
        (
            "kustomize.toolkit.fluxcd.io/prune: enabled",
            "Deleted ConfigMap",
        ),
    ] {
        let cluster = Cluster::with(&[SHOP, &annotated(annotation)]).await;
        assert_eq!(cluster.apply(&[SHOP]).await, [change], "{annotation}");
    }
    let labelled =
        annotated("kustomize.toolkit.fluxcd.io/prune: disabled").replace("annotations", "labels");
    let cluster = Cluster::with(&[SHOP, &labelled]).await;
    assert_eq!(cluster.apply(&[SHOP]).await, ["Kept ConfigMap"]);
}

#[tokio::test]
async fn a_skipped_hook_that_exists_stays_until_it_leaves_the_set() {
    let cluster = Cluster::with(&[SHOP, SETTINGS]).await;
    let hook = annotated("helm.sh/hook: pre-delete");
    cluster.apply(&[SHOP, &hook]).await;
    assert!(cluster.stored("configmaps/shop/settings").is_object());
    assert_eq!(cluster.apply(&[SHOP]).await, ["Deleted ConfigMap"]);
}
