//! The rules of a plain folder.

use kagero_trust::ClusterSecret;

use super::annotations::annotated;
use super::*;

impl Cluster {
    async fn merge(&self, document: &str, secret: Option<&ClusterSecret>) -> Merged {
        let object = parse(document);
        let kind = set::reference_of(&object).unwrap().built_in().unwrap();
        let submit = async |request| self.0.submit(request).await;
        merge(submit, &kind.resource_name(), "default", &object, secret)
            .await
            .unwrap()
    }
}

#[tokio::test]
async fn a_merge_keeps_other_fields_and_joins_no_set() {
    let cluster = Cluster::new().await;
    cluster.merge(SETTINGS, None).await;
    cluster.merge(&SETTINGS.replace("a: b", "c: d"), None).await;
    let stored = cluster.stored("configmaps/default/settings");
    assert_eq!(stored["data"], json!({"a": "b", "c": "d"}));
    assert_eq!(stored["metadata"]["annotations"], Value::Null);
    assert_eq!(cluster.count("configmaps/"), 1);
}

#[tokio::test]
async fn a_delete_hook_is_not_merged() {
    let cluster = Cluster::new().await;
    let hook = annotated("helm.sh/hook: pre-delete");
    assert!(matches!(
        cluster.merge(&hook, None).await,
        Merged::Skipped(_)
    ));
    assert_eq!(cluster.count("configmaps/"), 0);
}

/// A token contains its account's UID. If the UID were random, a token stored in a CI system would become invalid
/// when the cluster is rebuilt after losing all machines.
#[tokio::test]
async fn the_uid_of_a_service_account_depends_only_on_its_name_and_the_cluster_secret() {
    let uid = async |name: &str, half_of_secret: &str| {
        let account =
            format!("{{apiVersion: v1, kind: ServiceAccount, metadata: {{name: {name}, uid: x}}}}");
        let secret = ClusterSecret::parse(&half_of_secret.repeat(2)).unwrap();
        let cluster = Cluster::new().await;
        cluster.merge(&account, Some(&secret)).await;
        api::uid(&cluster.stored(&format!("serviceaccounts/default/{name}"))).to_owned()
    };
    let [secret, other_secret] = ["0123456789abcdef", "fedcba9876543210"];
    let first = uid("ci", secret).await;
    assert_eq!(first, uid("ci", secret).await);
    assert_ne!(first, uid("cd", secret).await);
    assert_ne!(first, uid("ci", other_secret).await);
    assert_eq!(first.len(), 36, "the UID should be a UUID");
}
