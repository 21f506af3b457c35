//! Tests lists and watches: pages, selectors, revisions, bookmarks, and output formats.

use std::future::poll_fn;
use std::pin::Pin;

use actix_web::body::MessageBody;
use actix_web::dev::Service;
use actix_web::test::TestRequest;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kagero::actors::protocol::messages::WATCH_BATCHES_MAX;
use kagero_test_support::client::{
    Api, CONFIG_MAPS, TABLE, WatchStream, config_map, create_config_maps, event, get,
    get_with_accept, names, patch, post, send, start,
};
use kagero_test_support::{EndWatches, ForgetHistory};
use serde_json::{Value, json};

/// All pages of a list come from the same revision, even if objects are created between the pages.
///
/// Conformance: `list-chunks`.
#[actix_web::test]
async fn all_pages_of_a_list_come_from_the_same_revision() {
    let (_backend, api) = start().await;
    for number in 0..10 {
        post(
            &api,
            CONFIG_MAPS,
            &config_map(&format!("c-{number:05}"), &json!({})),
        )
        .await;
    }
    let first = get(&api, &format!("{CONFIG_MAPS}?limit=4")).await.json();
    assert_eq!(first["kind"], "ConfigMapList");
    assert_eq!(first["metadata"]["remainingItemCount"], 6);
    post(&api, CONFIG_MAPS, &config_map("c-00005x", &json!({}))).await;
    let unpaged = get(&api, &format!("{CONFIG_MAPS}?limit=0")).await.json();
    assert_eq!(names(&unpaged).len(), 11);
    let (mut all_names, mut list) = (names(&first), first.clone());
    while let Some(token) = list["metadata"]["continue"].as_str() {
        list = get(&api, &format!("{CONFIG_MAPS}?limit=4&continue={token}"))
            .await
            .json();
        assert_eq!(
            list["metadata"]["resourceVersion"],
            first["metadata"]["resourceVersion"]
        );
        all_names.extend(names(&list));
    }
    let expected: Vec<String> = (0..10).map(|n| format!("c-{n:05}")).collect();
    assert_eq!(all_names, expected);
}

/// If the server no longer keeps the revision of a paged list, the request for the next page fails with `Expired`. The
/// response has a new token, which continues the list at a newer revision.
///
/// Conformance: `list-chunks-compacted`.
#[actix_web::test]
async fn an_expired_continue_token_is_answered_with_a_new_token() {
    let (backend, api) = start().await;
    create_config_maps(&backend, 6).await;
    let token =
        get(&api, &format!("{CONFIG_MAPS}?limit=2")).await.json()["metadata"]["continue"].clone();
    // The server keeps the state of only a few paged lists. Start enough new lists to evict the first list's state.
    for number in 0..8 {
        post(
            &api,
            CONFIG_MAPS,
            &config_map(&format!("d-{number}"), &json!({})),
        )
        .await;
        get(&api, &format!("{CONFIG_MAPS}?limit=2")).await;
    }
    post(&api, CONFIG_MAPS, &config_map("e", &json!({}))).await;
    let uri = format!("{CONFIG_MAPS}?limit=2&continue={}", token.as_str().unwrap());
    // The state is rebuilt from the watch history, for five minutes after the first page.
    assert_eq!(names(&get(&api, &uri).await.json()), ["c-00002", "c-00003"]);
    let decoded = URL_SAFE_NO_PAD.decode(token.as_str().unwrap()).unwrap();
    let mut aged: Value = serde_json::from_slice(&decoded).unwrap();
    aged["expires"] = json!(aged["expires"].as_i64().unwrap() - 301);
    let aged = URL_SAFE_NO_PAD.encode(aged.to_string());
    let too_old = get(&api, &format!("{CONFIG_MAPS}?continue={aged}")).await;
    too_old.assert_fails(410, "Expired");
    backend.send(ForgetHistory).await.unwrap();
    let expired = get(&api, &uri).await.assert_fails(410, "Expired");
    let token = expired["metadata"]["continue"].as_str().unwrap();
    let rest = get(&api, &format!("{CONFIG_MAPS}?continue={token}"))
        .await
        .json();
    // The remaining ConfigMaps are four named `c-…`, eight named `d-…`, and `e`.
    assert_eq!(names(&rest).len(), 4 + 8 + 1);
}

#[actix_web::test]
async fn long_lists_arrive_complete() {
    let (backend, api) = start().await;
    create_config_maps(&backend, 3_000).await;
    let all = get(&api, "/api/v1/configmaps").await.json();
    assert_eq!(names(&all).len(), 3_000);
    // Every second ConfigMap has the label `n=1`.
    let half = get(&api, "/api/v1/configmaps?labelSelector=n%3D1")
        .await
        .json();
    assert_eq!(names(&half).len(), 1_500);
    let table = get_with_accept(&api, "/api/v1/configmaps", TABLE)
        .await
        .json();
    assert_eq!(table["rows"].as_array().unwrap().len(), 3_000);
    assert_eq!(table["columnDefinitions"][0]["name"], "Name");
    // There is no `remainingItemCount`, because counting the remaining objects would take longer than sending the page.
    let page = get(&api, "/api/v1/configmaps?limit=1").await.json();
    assert!(page["metadata"]["continue"].is_string());
    assert!(page["metadata"]["remainingItemCount"].is_null());
}

#[actix_web::test]
async fn lists_honour_selectors_and_resource_versions() {
    let (backend, api) = start().await;
    create_config_maps(&backend, 4).await;
    let by_name = get(
        &api,
        &format!("{CONFIG_MAPS}?fieldSelector=metadata.name%3Dc-00002"),
    )
    .await
    .json();
    assert_eq!(names(&by_name), ["c-00002"]);
    let selectors = "labelSelector=n%3D1&fieldSelector=metadata.name%3Dc-00002";
    assert!(
        names(
            &get(&api, &format!("{CONFIG_MAPS}?{selectors}"))
                .await
                .json()
        )
        .is_empty()
    );
    let others = get(
        &api,
        &format!("{CONFIG_MAPS}?fieldSelector=metadata.name!%3Dc-00002"),
    )
    .await
    .json();
    assert_eq!(names(&others).len(), 3);
    let current_revision = by_name["metadata"]["resourceVersion"].as_str().unwrap();
    let exact_revision_uri = |revision: &str| {
        format!("{CONFIG_MAPS}?resourceVersion={revision}&resourceVersionMatch=Exact")
    };
    let all = get(&api, &exact_revision_uri(current_revision))
        .await
        .json();
    update(&api, "c-00000", &json!({}), "changed").await;
    update(&api, "c-00000", &json!({}), "changed again").await;
    remove(&api, "c-00001").await;
    post(&api, CONFIG_MAPS, &config_map("d", &json!({}))).await;
    let with_limit = format!("{CONFIG_MAPS}?resourceVersion={current_revision}&limit=9");
    for uri in [exact_revision_uri(current_revision), with_limit] {
        assert_eq!(get(&api, &uri).await.json(), all, "{uri}");
    }
    backend.send(ForgetHistory).await.unwrap();
    get(&api, &exact_revision_uri(current_revision))
        .await
        .assert_fails(410, "Expired");
}

#[actix_web::test]
async fn lists_are_served_in_yaml_and_as_tables_of_the_beta_version() {
    let (backend, api) = start().await;
    create_config_maps(&backend, 2).await;
    let yaml = get_with_accept(&api, CONFIG_MAPS, "application/yaml").await;
    assert!(yaml.text().contains("\nkind: ConfigMapList\n"));
    let read = kagero::resource::schema::document::from_yaml(yaml.text().as_bytes());
    assert_eq!(read.unwrap().value, get(&api, CONFIG_MAPS).await.json());
    let beta = "application/json;as=Table;v=v1beta1;g=meta.k8s.io";
    let table = get_with_accept(&api, CONFIG_MAPS, beta).await.json();
    assert_eq!(table["apiVersion"], "meta.k8s.io/v1beta1");
    assert_eq!(
        table["rows"][0]["object"]["apiVersion"],
        table["apiVersion"]
    );
}

#[actix_web::test]
async fn the_index_lists_paths_and_each_health_check_has_a_path() {
    let (_backend, api) = start().await;
    let index = get(&api, "/").await.json();
    let paths = index["paths"].as_array().unwrap();
    assert!(paths.contains(&json!("/apis/apps/v1")));
    for path in ["/readyz/ping", "/livez/ping", "/healthz/etcd"] {
        assert_eq!(get(&api, path).await.text(), "ok", "{path}");
    }
    assert_eq!(get(&api, "/readyz/other").await.code, 404);
}

#[actix_web::test]
async fn a_watch_sends_existing_objects_and_then_changes() {
    let (_backend, api) = start().await;
    post(&api, CONFIG_MAPS, &config_map("a", &json!({}))).await;
    let mut watch = WatchStream::open(&api, &format!("{CONFIG_MAPS}?watch=true")).await;
    assert_eq!(watch.event().await, event("ADDED", "a"));
    post(&api, CONFIG_MAPS, &config_map("b", &json!({}))).await;
    assert_eq!(watch.event().await, event("ADDED", "b"));
    let merge = "application/merge-patch+json";
    let uri = format!("{CONFIG_MAPS}/a");
    let changed = patch(&api, &uri, merge, &json!({"data": {"k": "w"}}))
        .await
        .json();
    let line = watch.next().await.unwrap();
    assert_eq!(
        (&line["type"], &line["object"]),
        (&json!("MODIFIED"), &changed)
    );
    send(&api, TestRequest::delete().uri(&uri)).await;
    let line = watch.next().await.unwrap();
    assert_eq!(line["type"], "DELETED");
    assert_eq!(line["object"]["data"]["k"], "w");
    let revision = |object: &Value| {
        object["metadata"]["resourceVersion"]
            .as_str()
            .unwrap()
            .parse::<u64>()
            .unwrap()
    };
    assert!(
        revision(&line["object"]) > revision(&changed),
        "the deleted object should have the revision of the deletion"
    );
}

/// Patches the labels and the data of a ConfigMap; returns its new `resourceVersion`.
async fn update(api: &impl Api, name: &str, labels: &Value, data: &str) -> String {
    let change = json!({"metadata": {"labels": labels}, "data": {"k": data}});
    let uri = format!("{CONFIG_MAPS}/{name}");
    let changed = patch(api, &uri, "application/merge-patch+json", &change).await;
    assert_eq!(changed.code, 200, "{}", changed.text());
    version(&changed.json())
}

/// The `resourceVersion` of an object.
fn version(object: &Value) -> String {
    let version = object["metadata"]["resourceVersion"].as_str();
    version.unwrap().to_owned()
}

async fn remove(api: &impl Api, name: &str) {
    let uri = format!("{CONFIG_MAPS}/{name}");
    assert_eq!(send(api, TestRequest::delete().uri(&uri)).await.code, 200);
}

/// Conformance: `watch-leaves-selector`.
#[actix_web::test]
async fn a_watch_reports_an_object_that_stops_matching_as_deleted() {
    let (_backend, api) = start().await;
    let start_version = post(&api, CONFIG_MAPS, &config_map("a", &json!({"on": "no"}))).await;
    let start_version = version(&start_version.json());
    let uri =
        format!("{CONFIG_MAPS}?watch=1&labelSelector=on%3Dyes&resourceVersion={start_version}");
    let mut watch = WatchStream::open(&api, &uri).await;
    for label_value in ["yes", "no", "still-no", "yes"] {
        update(&api, "a", &json!({"on": label_value}), label_value).await;
    }
    assert_eq!(watch.event().await, event("ADDED", "a"));
    let deletion = watch.next().await.unwrap();
    assert_eq!(deletion["type"], "DELETED");
    assert_eq!(deletion["object"]["metadata"]["labels"]["on"], "yes");
    assert_eq!(watch.event().await, event("ADDED", "a"));
    update(&api, "a", &json!({"on": "yes"}), "changed").await;
    assert_eq!(watch.event().await, event("MODIFIED", "a"));
    remove(&api, "a").await;
    assert_eq!(watch.event().await, event("DELETED", "a"));
}

/// Ruby's `kubeclient` uses the path prefix `/watch/` instead of the parameter `watch`.
#[actix_web::test]
async fn a_watch_can_be_requested_by_its_path() {
    let (_backend, api) = start().await;
    let watch_path = CONFIG_MAPS.replace("/v1/", "/v1/watch/");
    let mut watch = WatchStream::open(&api, &watch_path).await;
    let mut watch_of_b = WatchStream::open(&api, &format!("{watch_path}/b?watch=false")).await;
    for name in ["a", "b"] {
        post(&api, CONFIG_MAPS, &config_map(name, &json!({}))).await;
        assert_eq!(watch.event().await, event("ADDED", name));
    }
    assert_eq!(watch_of_b.event().await, event("ADDED", "b"));
    let posted = post(&api, &watch_path, &config_map("c", &json!({}))).await;
    assert_eq!(posted.code, 405);
}

/// Conformance: `watch-label-filter`.
#[actix_web::test]
async fn a_watch_gets_only_the_events_that_match_its_label_selector() {
    let (_backend, api) = start().await;
    let open = async |values: &str| {
        let uri = format!("{CONFIG_MAPS}?watch=1&labelSelector=w%20in%20({values})");
        WatchStream::open(&api, &uri).await
    };
    let (mut watch_a, mut watch_b, mut watch_both) =
        (open("a").await, open("b").await, open("a,b").await);
    for name in ["a", "b", "c"] {
        post(&api, CONFIG_MAPS, &config_map(name, &json!({"w": name}))).await;
        update(&api, name, &json!({"w": name}), "changed").await;
        remove(&api, name).await;
    }
    // Create two final objects. When a watch reaches the event of such an object, it has sent all earlier events.
    for name in ["a", "b"] {
        let last = config_map(&format!("last-{name}"), &json!({"w": name}));
        post(&api, CONFIG_MAPS, &last).await;
    }
    let lifecycle =
        |name: &str| ["ADDED", "MODIFIED", "DELETED"].map(|event_type| event(event_type, name));
    for expected in [lifecycle("a"), lifecycle("b")].as_flattened() {
        assert_eq!(watch_both.event().await, *expected);
    }
    for (watch, name) in [(&mut watch_a, "a"), (&mut watch_b, "b")] {
        for expected in lifecycle(name) {
            assert_eq!(watch.event().await, expected);
        }
        assert_eq!(watch.event().await, event("ADDED", &format!("last-{name}")));
    }
}

/// A watch that is reopened at the last version that it saw gets all later changes.
///
/// Conformance: `watch-from-version`, `watch-resume`.
#[actix_web::test]
async fn a_watch_resumes_from_the_last_version_that_it_saw() {
    let (_backend, api) = start().await;
    let mut watch = WatchStream::open(&api, &format!("{CONFIG_MAPS}?watch=1")).await;
    post(&api, CONFIG_MAPS, &config_map("a", &json!({}))).await;
    let first = update(&api, "a", &json!({}), "1").await;
    assert_eq!(watch.event().await, event("ADDED", "a"));
    let last_seen_version = version(&watch.next().await.unwrap()["object"]);
    assert_eq!(last_seen_version, first);
    drop(watch);
    let second = update(&api, "a", &json!({}), "2").await;
    remove(&api, "a").await;
    let uri = format!("{CONFIG_MAPS}?watch=1&resourceVersion={last_seen_version}");
    let mut watch = WatchStream::open(&api, &uri).await;
    let next = watch.next().await.unwrap();
    assert_eq!(
        (&next["type"], version(&next["object"])),
        (&json!("MODIFIED"), second)
    );
    assert_eq!(watch.event().await, event("DELETED", "a"));
}

/// Conformance: `watch-same-order`.
#[actix_web::test]
async fn watches_from_different_versions_get_events_in_the_same_order() {
    let (_backend, api) = start().await;
    let mut first_watch = WatchStream::open(&api, &format!("{CONFIG_MAPS}?watch=1")).await;
    let (mut watches, mut versions) = (Vec::new(), Vec::new());
    for round in 0..30 {
        let name = format!("c{}", round % 4);
        // Each of the four ConfigMaps is created, updated and deleted, again and again.
        match round / 4 % 3 {
            0 => drop(post(&api, CONFIG_MAPS, &config_map(&name, &json!({}))).await),
            1 => drop(update(&api, &name, &json!({}), &round.to_string()).await),
            _ => remove(&api, &name).await,
        }
        let version = version(&first_watch.next().await.unwrap()["object"]);
        let uri = format!("{CONFIG_MAPS}?watch=1&resourceVersion={version}");
        watches.push(WatchStream::open(&api, &uri).await);
        versions.push(version);
    }
    for (number, mut watch) in watches.into_iter().enumerate() {
        for expected in &versions[number + 1..] {
            assert_eq!(version(&watch.next().await.unwrap()["object"]), *expected);
        }
    }
}

#[actix_web::test]
async fn a_watch_for_one_name_ignores_names_with_the_same_prefix() {
    let (_backend, api) = start().await;
    for name in ["a", "a-1"] {
        post(&api, CONFIG_MAPS, &config_map(name, &json!({}))).await;
    }
    let uri = format!("{CONFIG_MAPS}?watch=true&resourceVersion=0&fieldSelector=metadata.name%3Da");
    let mut watch = WatchStream::open(&api, &uri).await;
    assert_eq!(watch.event().await, event("ADDED", "a"));
    for name in ["a-1", "a"] {
        send(
            &api,
            TestRequest::delete().uri(&format!("{CONFIG_MAPS}/{name}")),
        )
        .await;
    }
    assert_eq!(watch.event().await, event("DELETED", "a"));
}

#[actix_web::test]
async fn a_watch_ends_with_a_bookmark_at_its_timeout() {
    let (_backend, api) = start().await;
    let created = post(
        &api,
        "/api/v1/namespaces",
        &json!({"metadata": {"name": "other"}}),
    )
    .await
    .json();
    let uri = format!("{CONFIG_MAPS}?watch=true&allowWatchBookmarks=true&timeoutSeconds=1");
    let mut watch = WatchStream::open(&api, &uri).await;
    let bookmark = watch.next().await.unwrap();
    assert_eq!(bookmark["type"], "BOOKMARK");
    assert_eq!(bookmark["object"]["kind"], "ConfigMap");
    let (bookmark_revision, latest_revision) = (
        &bookmark["object"]["metadata"]["resourceVersion"],
        &created["metadata"]["resourceVersion"],
    );
    assert_eq!(
        bookmark_revision, latest_revision,
        "the bookmark should have the latest revision, even if a write to another resource created it"
    );
    assert!(watch.next().await.is_none());
}

#[actix_web::test]
async fn a_streaming_list_marks_the_end_of_its_initial_objects() {
    let (backend, api) = start().await;
    create_config_maps(&backend, 600).await;
    let options = "watch=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    let mut watch = WatchStream::open(&api, &format!("{CONFIG_MAPS}?{options}")).await;
    for number in 0..600 {
        assert_eq!(
            watch.event().await,
            event("ADDED", &format!("c-{number:05}"))
        );
    }
    let end = watch.next().await.unwrap();
    assert_eq!(end["type"], "BOOKMARK");
    assert_eq!(
        end["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"],
        "true"
    );
    let refused = get(
        &api,
        &format!("{CONFIG_MAPS}?watch=true&sendInitialEvents=true"),
    )
    .await;
    refused.assert_fails(422, "Invalid");
}

#[actix_web::test]
async fn a_watch_from_a_compacted_revision_gets_410() {
    let (backend, api) = start().await;
    create_config_maps(&backend, 3).await;
    backend.send(ForgetHistory).await.unwrap();
    let mut watch =
        WatchStream::open(&api, &format!("{CONFIG_MAPS}?watch=true&resourceVersion=1")).await;
    let line = watch.next().await.unwrap();
    assert_eq!(
        (&line["type"], &line["object"]["code"]),
        (&json!("ERROR"), &json!(410))
    );
    assert_eq!(line["object"]["reason"], "Expired");
    assert!(watch.next().await.is_none());
}

#[actix_web::test]
async fn a_table_watch_sends_its_column_definitions_once() {
    let (_backend, api) = start().await;
    post(&api, CONFIG_MAPS, &config_map("a", &json!({}))).await;
    let mut watch =
        WatchStream::open_with_accept(&api, &format!("{CONFIG_MAPS}?watch=true"), TABLE).await;
    let first = watch.next().await.unwrap();
    assert_eq!(first["object"]["columnDefinitions"][0]["name"], "Name");
    assert_eq!(
        first["object"]["rows"][0]["object"]["metadata"]["name"],
        "a"
    );
    post(&api, CONFIG_MAPS, &config_map("b", &json!({}))).await;
    let second = watch.next().await.unwrap();
    assert!(second["object"]["columnDefinitions"].is_null());
    assert_eq!(second["object"]["rows"][0]["cells"][0], "b");
}

#[actix_web::test]
async fn the_server_ends_a_watch_whose_client_does_not_read() {
    let (backend, api) = start().await;
    let mut watch = WatchStream::open(&api, &format!("{CONFIG_MAPS}?watch=true")).await;
    create_config_maps(&backend, WATCH_BATCHES_MAX + 10).await;
    for number in 0..WATCH_BATCHES_MAX {
        let expected = event("ADDED", &format!("c-{number:05}"));
        assert_eq!(watch.event().await, expected);
    }
    assert!(
        watch.next().await.is_none(),
        "the watch must end instead of skipping events"
    );
}

#[actix_web::test]
async fn a_watch_that_the_server_ends_early_gets_no_bookmark() {
    let (backend, api) = start().await;
    let uri = format!("{CONFIG_MAPS}?watch=true&allowWatchBookmarks=true&timeoutSeconds=1");
    let mut watch = WatchStream::open(&api, &uri).await;
    create_config_maps(&backend, 1).await;
    backend.send(EndWatches).await.unwrap();
    post(&api, CONFIG_MAPS, &config_map("unseen", &json!({}))).await;
    // Wait past the timeout. A bookmark would now be wrong: it would claim that the client has seen the last ConfigMap.
    tokio::time::sleep(std::time::Duration::from_millis(1_100)).await;
    assert_eq!(watch.event().await, event("ADDED", "c-00000"));
    assert!(watch.next().await.is_none());
}

/// In an earlier version, changing a 1 MB ConfigMap that had 4,000 watchers took 4 GB of memory.
#[actix_web::test]
async fn a_large_object_is_sent_to_every_client_in_small_pieces_without_being_copied() {
    const OBJECT_BYTES: usize = 1_000_000;
    let (_backend, api) = start().await;
    let mut object = config_map("large", &json!({}));
    object["data"]["k"] = "x".repeat(OBJECT_BYTES).into();
    assert_eq!(post(&api, CONFIG_MAPS, &object).await.code, 201);
    let mut buffer_addresses = Vec::new();
    for uri in [
        "?watch=true",
        "?watch=true&resourceVersion=1",
        "",
        "?limit=1",
        "/large",
    ] {
        let uri = format!("{CONFIG_MAPS}{uri}");
        let response = api.call(TestRequest::get().uri(&uri).to_request()).await;
        let mut body = response.unwrap().into_body();
        let (mut bytes, mut buffer_address) = (0, None);
        while bytes < OBJECT_BYTES {
            let piece = poll_fn(|cx| Pin::new(&mut body).poll_next(cx)).await;
            let piece = piece.unwrap().unwrap();
            // 96 KiB is `PIECE_BYTES_MAX` in `src/node/http/text.rs`.
            assert!(piece.len() <= 96 << 10, "{} bytes for {uri}", piece.len());
            bytes += piece.len();
            // A piece of exactly 64 KiB is a slice of the object's buffer.
            if piece.len() == 64 << 10 {
                buffer_address.get_or_insert(piece.as_ptr());
            }
        }
        buffer_addresses.push(buffer_address.unwrap());
    }
    buffer_addresses.dedup();
    assert_eq!(
        buffer_addresses.len(),
        1,
        "all responses should share one buffer"
    );
}

/// JupyterHub reads `lastTimestamp` of each Event.
#[actix_web::test]
async fn each_answer_has_the_keys_that_kubernetes_always_sends() {
    let (_backend, api) = start().await;
    let [core, group] = ["/api/v1", "/apis/events.k8s.io/v1"]
        .map(|prefix| format!("{prefix}/namespaces/default/events"));
    let sent = json!({"metadata": {"name": "e"}, "involvedObject": {"namespace": "default"}});
    let created = post(&api, &core, &sent).await.json();
    let read = get(&api, &format!("{core}/e")).await.json();
    let list = get(&api, &core).await.json();
    let mut watch = WatchStream::open(&api, &format!("{core}?watch=true")).await;
    let added = watch.next().await.unwrap();
    let table = get_with_accept(&api, &format!("{core}?includeObject=Object"), TABLE).await;
    let row = &table.json()["rows"][0];
    for event in [
        &created,
        &read,
        &list["items"][0],
        &added["object"],
        &row["object"],
    ] {
        assert_eq!(event.get("lastTimestamp"), Some(&Value::Null), "{event}");
        assert_eq!(event["source"], json!({}));
    }
    let translated = get(&api, &format!("{group}/e")).await.json();
    assert_eq!(
        translated.get("deprecatedLastTimestamp"),
        Some(&Value::Null)
    );
    assert_eq!(translated.get("lastTimestamp"), None);
}
