//! The inventory, pruning and removal.

use super::*;
use crate::inventory::PAGE_ENTRIES_MAX;

#[tokio::test]
async fn data_is_kept_and_reported_until_it_is_deleted_by_hand() {
    let database = WEB.replace("Deployment", "StatefulSet").replace(
        "replicas: 1",
        "persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}",
    );
    let cluster = Cluster::with(&[SHOP, SETTINGS, WEB, CLAIM, GADGETS, GADGET, &database]).await;
    let kept = [
        "Kept StatefulSet",
        "Kept PersistentVolumeClaim",
        "Kept CustomResourceDefinition",
        "Kept Namespace",
    ];
    assert_eq!(
        cluster.apply(&[SETTINGS]).await,
        [&["Deleted Gadget", "Deleted Deployment"][..], &kept].concat()
    );
    let revision = cluster.revision();
    assert_eq!(cluster.apply(&[SETTINGS]).await, kept);
    assert_eq!(cluster.revision(), revision);
    cluster.delete(&database).await;
    assert_eq!(cluster.apply(&[SETTINGS]).await, kept[1..]);
}

#[tokio::test]
async fn an_object_that_owns_a_claim_through_another_is_kept() {
    let cluster = Cluster::with(&[SHOP, GADGETS, GADGET]).await;
    for (dependent, key) in [
        (WEB, "gadgets.example.com/shop/one"),
        (CLAIM, "deployments.apps/shop/web"),
    ] {
        let owner = cluster.stored(key);
        let link = json!({"apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": owner["metadata"]["name"], "uid": owner["metadata"]["uid"]});
        cluster.create(dependent).await;
        cluster
            .patch(dependent, json!({"metadata": {"ownerReferences": [link]}}))
            .await;
    }
    assert_eq!(cluster.apply(&[SHOP, GADGETS]).await, ["Kept Gadget"]);
}

#[tokio::test]
async fn an_object_that_has_become_somebody_elses_stays() {
    let cluster = Cluster::with(&[SHOP, SETTINGS, WEB]).await;
    let copy = cluster.stored("configmaps/shop/settings").to_string();
    cluster.delete(SETTINGS).await;
    cluster.create(&copy).await;
    let mut other = set(&[WEB]).unwrap();
    other.id = SetId::new("shop", "other");
    apply(&cluster, &other).await.unwrap();
    assert_eq!(cluster.apply(&[SHOP]).await, [""; 0]);
    assert_eq!(
        cluster.count("configmaps/shop/settings") + cluster.count("deployments.apps/"),
        2
    );
}

#[tokio::test]
async fn an_object_that_another_program_has_applied_since_stays() {
    for (manager, data, stays) in [
        ("kustomize-controller", "{a: other}", true),
        ("some-deployer", "{a: b}", true),
        ("some-injector", "{more: c}", false),
        ("kubectl", "{a: b}", false),
    ] {
        let cluster = Cluster::with(&[SHOP, SETTINGS]).await;
        let verb = Verb::Patch(PatchType::Apply, parse(&SETTINGS.replace("{a: b}", data)));
        let maps = kagero_resource::ResourceName::new("", "v1", "configmaps");
        let mut request = request(&maps, "shop", "settings", verb);
        (request.options.field_manager, request.options.force) = (manager.into(), true);
        cluster.write(request).await.unwrap();
        assert_eq!(cluster.apply(&[SHOP]).await.is_empty(), stays, "{manager}");
    }
}

#[tokio::test]
async fn a_spared_object_is_pruned_by_a_later_pass() {
    let cluster = Cluster::with(&[SHOP, SETTINGS, WEB]).await;
    let set = set(&[SHOP]).unwrap().sparing(|object| object.name == "web");
    assert_eq!(
        changes(&apply(&cluster, &set).await.unwrap()),
        ["Deleted ConfigMap"]
    );
    assert_eq!(cluster.apply(&[SHOP]).await, ["Deleted Deployment"]);
}

#[tokio::test]
async fn an_object_is_pruned_although_its_version_is_no_longer_served() {
    let cluster = Cluster::with(&[SHOP, GADGETS, GADGET]).await;
    cluster
        .apply(&[SHOP, &GADGETS.replacen("served: true", "served: false", 1)])
        .await;
    assert_eq!(cluster.count("gadgets.example.com/"), 0);
}

#[tokio::test]
async fn no_object_is_lost_track_of_wherever_a_pass_stops() {
    // The inventory, two creations, one deletion, and the inventory again.
    for writes in 1..=5 {
        let cluster = Cluster::with(&[SHOP, SETTINGS, WEB]).await;
        cluster.delete(WEB).await;
        cluster.0.crash_at.set(Some(cluster.revision() + writes));
        let error = apply(&cluster, &set(&[SHOP, WEB, SERVICE]).unwrap())
            .await
            .unwrap_err();
        assert!(error.is_temporary(), "{error}");
        cluster.0.crash_at.set(None);
        cluster.apply(&[SHOP]).await;
        assert_eq!(
            ["configmaps/shop/settings", "deployments.apps/", "services/"]
                .map(|prefix| cluster.count(prefix)),
            [0; 3]
        );
    }
}

#[tokio::test]
async fn a_large_inventory_takes_more_pages_and_gives_them_back() {
    let maps: Vec<_> = (0..PAGE_ENTRIES_MAX)
        .map(|number| SETTINGS.replace("settings", &format!("n{number:0252}")))
        .collect();
    let documents: Vec<_> = maps.iter().map(String::as_str).chain([SHOP]).collect();
    let cluster = Cluster::with(&documents).await;
    assert_eq!(cluster.count("configmaps/shop/inventory"), 2);
    assert_eq!(
        inventory(&cluster, &id()).await.unwrap().len(),
        documents.len()
    );
    cluster.apply(&[SHOP]).await;
    assert_eq!(cluster.count("configmaps/"), 1);
}

#[tokio::test]
async fn a_foreign_config_map_is_not_taken_for_the_inventory() {
    let cluster = Cluster::new().await;
    cluster.create(SHOP).await;
    cluster
        .by_hand(
            SETTINGS,
            Verb::Create(parse(&SETTINGS.replace("settings", "inventory"))),
        )
        .await;
    cluster.assert_refuses(&[WEB], "holds something else").await;
}

#[tokio::test]
async fn removal_deletes_data_on_request_if_the_set_has_created_it() {
    for (is_older, fate) in [(false, "Deleted Namespace"), (true, "Kept Namespace")] {
        let cluster = Cluster::new().await;
        if is_older {
            cluster.create(SHOP).await;
        }
        for _ in 0..2 {
            cluster.apply(&[SHOP, CLAIM, WEB]).await;
        }
        let remove = async |data| changes(&remove(&cluster, &id(), data).await.unwrap());
        assert_eq!(
            remove(Data::Keep).await,
            [
                "Deleted Deployment",
                "Kept PersistentVolumeClaim",
                "Kept Namespace"
            ]
        );
        assert_eq!(
            remove(Data::Delete).await,
            ["Deleted PersistentVolumeClaim", fate]
        );
        assert_eq!(cluster.count("configmaps/"), 0);
        assert_eq!(remove(Data::Delete).await, [""; 0]);
    }
}

#[tokio::test]
async fn a_node_and_an_object_that_was_only_labelled_are_released() {
    let node = "{apiVersion: v1, kind: Node, metadata: {name: n1, labels: {a: b}}}";
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: db, labels: {a: b}}}";
    let cluster = Cluster::with(&[SHOP]).await;
    cluster
        .create("{apiVersion: v1, kind: Secret, metadata: {name: db}, data: {a: Yg==}}")
        .await;
    for (document, kept) in [(node, "Kept Node"), (secret, "Kept Secret")] {
        cluster.apply(&[SHOP, document]).await;
        cluster.apply(&[SHOP, document]).await;
        assert_eq!(cluster.apply(&[SHOP]).await, [kept]);
    }
    assert_eq!(cluster.count("nodes/"), 1);
    assert_eq!(cluster.stored("secrets/shop/db")["data"]["a"], "Yg==");
}

#[tokio::test]
async fn a_tenant_that_leaves_the_set_stays() {
    let tenant = "{apiVersion: kagero.dev/v1, kind: Tenant, metadata: {name: acme}, spec: {image: 'kagero:1'}}";
    let cluster = Cluster::with(&[SHOP, tenant]).await;
    cluster.apply(&[SHOP]).await;
    assert_eq!(cluster.count("tenants.kagero.dev/"), 1);
}
