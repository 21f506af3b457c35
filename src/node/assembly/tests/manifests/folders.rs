//! Each application's folder succeeds or fails on its own.

use super::*;

fn map(name: &str, value: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}, namespace: shop}}, data: {{a: {value}}}}}"
    )
}

/// Each ConfigMap of `shop` with its value.
async fn maps(client: &Client) -> String {
    let list = client
        .get("/api/v1/namespaces/shop/configmaps")
        .await
        .unwrap();
    let pairs = list["items"].as_array().unwrap().iter().filter_map(|it| {
        Some(format!(
            "{}={}",
            it["metadata"]["name"].as_str()?,
            it["data"]["a"].as_str()?
        ))
    });
    pairs.collect::<Vec<_>>().join(" ")
}

async fn failing(client: &Client) -> Vec<String> {
    let folders = settled(client).await.folders.into_iter();
    folders
        .filter(|it| !it.problem.is_empty())
        .map(|it| it.path)
        .collect()
}

#[actix::test]
async fn a_broken_folder_keeps_its_version_and_stops_no_other() {
    let (_host, client, forge) = start(&TestNet::default()).await;
    let (a, b, old) = (map("a", "one"), map("b", "one"), map("old", "one"));
    forge.push_files(&[
        ("a/1.yaml", &a),
        ("a/2.yaml", &map("a2", "one")),
        ("b/1.yaml", &b),
        ("b/2.yaml", &old),
    ]);
    assert_eq!(settled(&client).await.objects, 4);
    for broken in [
        &*WEB.replace("replicas: 0", "replicas: -1"),
        "metadata: [",
        &GADGET[..GADGET.find('\n').unwrap()],
    ] {
        forge.push_files(&[
            ("a/1.yaml", &map("a", "two")),
            ("a/3.yaml", broken),
            ("b/1.yaml", &map("b", "two")),
        ]);
        assert_eq!(failing(&client).await, ["a"], "{broken}");
        assert_eq!(maps(&client).await, "a=one a2=one b=two");
    }
    forge.push_files(&[("b/1.yaml", &b)]);
    let record = settled(&client).await;
    assert!(record.is_complete() && record.kept.is_empty(), "{record:?}");
    assert_eq!(maps(&client).await, "b=one");
}

#[actix::test]
async fn what_moves_into_a_broken_folder_is_not_pruned() {
    let (_host, client, forge) = start(&TestNet::default()).await;
    let (a, b, c) = (map("a", "one"), map("b", "one"), map("c", "one"));
    forge.push_files(&[("a/1.yaml", &a), ("a/2.yaml", &b), ("c/1.yaml", &c)]);
    settled(&client).await;
    // `b` moves by itself, and `c` with its whole folder and under a name that cannot be seen.
    forge.push_files(&[
        ("a/1.yaml", &a),
        ("d/1.yaml", &b),
        ("d/2.yaml", "metadata: ["),
    ]);
    assert_eq!(failing(&client).await, ["d"]);
    assert_eq!(settled(&client).await.withheld.len(), 2);
    assert_eq!(maps(&client).await, "a=one b=one c=one");
    forge.push_files(&[("a/1.yaml", &a), ("d/1.yaml", &b)]);
    assert!(failing(&client).await.is_empty());
    assert_eq!(maps(&client).await, "a=one b=one");
}

#[actix::test]
async fn a_broken_folder_holds_up_only_what_leaves_while_it_changes() {
    let (_host, client, forge) = start(&TestNet::default()).await;
    let (a, b, c) = (map("a", "one"), map("b", "one"), map("c", "one"));
    let (first, second) = (format!("{b}\n["), format!("{b}\n[["));
    let files = [
        ("d/1.yaml", &*first),
        ("a/1.yaml", &a),
        ("a/2.yaml", &c),
        ("a/3.yaml", &b),
    ];
    forge.push_files(&files);
    settled(&client).await;
    forge.push_files(&files[..3]);
    assert!(settled(&client).await.withheld.is_empty());
    forge.push_files(&[("d/1.yaml", &second), files[1]]);
    assert_eq!(settled(&client).await.withheld.len(), 1);
    assert_eq!(maps(&client).await, "a=one c=one");
}

#[actix::test]
async fn what_a_workload_needs_goes_by_itself_once_it_is_free() {
    let (_host, client, forge) = start(&TestNet::default()).await;
    let user = WEB.replace("image: a", "image: a, envFrom: [{configMapRef: {name: a}}]");
    for mode in ["folders", "whole"] {
        let patch = json!({"data": {"mode": mode}});
        client.patch(PATH, Patch::Merge, &patch).await.unwrap();
        forge.push(&[&user, MAP]);
        settled(&client).await;
        forge.push(&[&user]);
        let record = settled(&client).await;
        let reason = "ConfigMap default/a: Deployment default/web still needs it";
        assert!(
            record.is_complete() && record.withheld == [reason],
            "{record:?}"
        );

        // A workload that is none of the repository's takes its place.
        let (all, other) = (
            "/apis/apps/v1/namespaces/default/deployments",
            user.replace("web", "other"),
        );
        let other = file::parse(&other, &mut 1_000_000)
            .unwrap()
            .objects
            .remove(0)
            .1;
        client.post(all, &other).await.unwrap();
        forge.push(&[WEB]);
        assert_eq!(settled(&client).await.withheld.len(), 1);
        client.delete(&format!("{all}/other")).await.unwrap();
        assert!(settled(&client).await.withheld.is_empty());
        assert_eq!(client.get(MAP_PATH).await.unwrap_err().code(), Some(404));
    }
}

#[actix::test]
async fn equal_objects_merge_and_the_holder_keeps_an_unequal_one() {
    let (_host, client, forge) = start(&TestNet::default()).await;
    let (one, two, other) = (map("a", "one"), map("a", "two"), map("b", "one"));
    forge.push_files(&[("b/1.yaml", &one), ("b/2.yaml", &one), ("c/1.yaml", &one)]);
    assert!(failing(&client).await.is_empty());
    forge.push_files(&[("a/1.yaml", &two), ("a/2.yaml", &other), ("b/1.yaml", &one)]);
    assert_eq!(failing(&client).await, ["a"]);
    assert_eq!(maps(&client).await, "a=one b=one");
    forge.push_files(&[("a/1.yaml", &two)]);
    assert!(failing(&client).await.is_empty());
    assert_eq!(maps(&client).await, "a=two");
}

#[actix::test]
async fn a_conflict_with_a_live_object_fails_only_that_object() {
    let (_host, client, forge) = start(&TestNet::default()).await;
    let account = "{apiVersion: v1, kind: ServiceAccount, metadata: {name: dev}}";
    forge.push(&[&map("a", "one"), account]);
    settled(&client).await;
    let (path, frozen) = (
        "/api/v1/namespaces/shop/configmaps/a",
        json!({"immutable": true, "data": {"a": "mine"}}),
    );
    client.patch(path, Patch::Merge, &frozen).await.unwrap();
    forge.push(&[&map("a", "one"), &map("b", "one")]);
    assert!(settled(&client).await.problem.contains("ConfigMap shop/a"));
    assert_eq!(maps(&client).await, "a=mine b=one");
    let gone = client
        .get("/api/v1/namespaces/default/serviceaccounts/dev")
        .await;
    assert_eq!(gone.unwrap_err().code(), Some(404));
}

#[actix::test]
async fn a_folder_gets_its_kind_and_its_namespace_from_a_later_one() {
    let (_host, client, forge) = start(&TestNet::default()).await;
    let (gadget, rest) = GADGET.split_once("\n---").unwrap();
    let twice = WEB.replace(
        "image: a",
        "image: a, env: [{name: A, value: x}, {name: A, value: last}]",
    );
    forge.push_files(&[
        ("a/1.yaml", gadget),
        ("a/2.yaml", &twice),
        ("z/1.yaml", rest),
    ]);
    assert!(failing(&client).await.is_empty());
    client.get(GADGET_PATH).await.unwrap();
    let web = client
        .get("/apis/apps/v1/namespaces/default/deployments/web")
        .await
        .unwrap();
    let variables = &web["spec"]["template"]["spec"]["containers"][0]["env"];
    assert_eq!(*variables, json!([{"name": "A", "value": "last"}]));
}

#[actix::test]
async fn a_mode_that_a_rebuild_would_lose_is_warned_of() {
    let (_host, client, forge) = start(&TestNet::default()).await;
    forge.push(&[MAP]);
    assert!(settled(&client).await.warnings.is_empty());
    for (mode, count) in [("whole", 1), ("folders", 0)] {
        let patch = json!({"data": {"mode": mode}});
        client.patch(PATH, Patch::Merge, &patch).await.unwrap();
        let warnings = settled(&client).await.warnings;
        assert_eq!(warnings.len(), count, "{warnings:?}");
        assert!(
            warnings
                .iter()
                .all(|it| it.contains("`manifests-mode: whole`"))
        );
    }
}
