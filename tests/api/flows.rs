//! Tests FlowSchemas and priority levels, as clients see them. A seat is the right to run one request at a time. Here,
//! all users except the administrator share one seat.

use std::pin::pin;

use actix::prelude::*;
use actix_web::dev::{Payload, Service};
use actix_web::test::{TestRequest, init_service};
use futures::future::{Either, select};
use futures::{StreamExt, poll, stream};
use kagero::actors::protocol::messages::{Consistency, GetView};
use kagero::resource::Status;
use kagero::store::View;
use kagero_test_support::client::{Api, CONFIG_MAPS, get, patch, post, send, start};
use kagero_test_support::{Backend, state};
use serde_json::{Value, json};

use crate::fixtures::custom::{CRON_TABS, DEFINITIONS, cron_tab, definition, schema};
use crate::fixtures::hooks::{
    VALIDATING, allowed_config_map, config_map_hook, register_hooks, start_webhook_server,
};

const FLOW_SCHEMAS: &str = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas";
const PRIORITY_LEVELS: &str = "/apis/flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
/// A query for an existing revision. [`StuckBackend`] never answers such a read, so the request keeps its seat.
const PAST_REVISION: &str = "?resourceVersion=1";
/// A query for a revision that does not exist yet.
const FUTURE_REVISION: &str = "?resourceVersion=1000000";

/// Wraps the test backend. It never answers a read that asks for a specific revision.
struct StuckBackend(Addr<Backend>);

impl Actor for StuckBackend {
    type Context = Context<Self>;
}

impl Handler<GetView> for StuckBackend {
    type Result = ResponseFuture<Result<View, Status>>;

    fn handle(&mut self, read: GetView, _: &mut Self::Context) -> Self::Result {
        if matches!(read.0, Consistency::AtLeast(1..)) {
            return Box::pin(std::future::pending());
        }
        let view = self.0.send(read);
        Box::pin(async { view.await.unwrap() })
    }
}

fn limited_level(shares: u32, limit_response: Value) -> Value {
    json!({"spec": {"type": "Limited", "limited": {"nominalConcurrencyShares": shares, "limitResponse": limit_response}}})
}

/// An API whose FlowSchema sends all users to the priority level `small`. That level has one seat, because the level
/// `large` has almost all shares. To imitate an attempt to lock the administrators out, the FlowSchema takes the name
/// `exempt` of the built-in FlowSchema for administrators. The user `ann` may do everything.
async fn api_with_one_seat(limit_response: Value) -> impl Api {
    let (backend, _) = start().await;
    let mut state = state(&backend);
    state.get_view = StuckBackend(backend).start().recipient();
    let api = init_service(kagero::http::app(state)).await;
    let allow_all = json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"], "clusterScope": true});
    let rule = json!({"subjects": [{"kind": "User", "user": {"name": "*"}}], "resourceRules": [allow_all]});
    let flow_schema =
        json!({"spec": {"priorityLevelConfiguration": {"name": "small"}, "rules": [rule]}});
    let binding = json!({"roleRef": {"kind": "ClusterRole", "name": "all"}, "subjects": [{"kind": "User", "name": "ann"}]});
    for (uri, name, mut object) in [
        (PRIORITY_LEVELS, "small", limited_level(1, limit_response)),
        (
            PRIORITY_LEVELS,
            "large",
            limited_level(999, json!({"type": "Reject"})),
        ),
        (FLOW_SCHEMAS, "exempt", flow_schema),
        (
            &format!("{RBAC}/clusterroles"),
            "all",
            json!({"rules": [allow_all]}),
        ),
        (&format!("{RBAC}/clusterrolebindings"), "all", binding),
    ] {
        object["metadata"]["name"] = json!(name);
        let created = post(&api, uri, &object).await;
        assert_eq!(created.code, 201, "{}", created.text());
    }
    api
}

fn as_ann(request: TestRequest, uri: &str) -> TestRequest {
    request.uri(uri).insert_header(("impersonate-user", "ann"))
}

fn list_as_ann(query: &str) -> TestRequest {
    as_ann(TestRequest::get(), &format!("{CONFIG_MAPS}{query}"))
}

/// Runs a request until it is blocked, and returns the unfinished request. Tokio's clock must be paused, so that the
/// clock advances only when no task has work.
async fn until_blocked<F: Future>(request: F) -> impl Future<Output = F::Output> {
    let idle = pin!(tokio::time::sleep(std::time::Duration::from_millis(10)));
    match select(Box::pin(request), idle).await {
        Either::Left(_) => panic!("the request was answered, not blocked"),
        Either::Right(((), request)) => request,
    }
}

#[actix::test]
async fn a_full_level_refuses_users_but_never_administrators() {
    let api = api_with_one_seat(json!({"type": "Reject"})).await;
    tokio::time::pause();
    let _seat_holder = until_blocked(send(&api, list_as_ann(PAST_REVISION))).await;
    let refused = send(&api, list_as_ann("")).await;
    refused.assert_fails(429, "TooManyRequests");
    assert_eq!(refused.header("retry-after"), "1");
    let small_level_uri = format!("{PRIORITY_LEVELS}/small");
    for (header_part, uri) in [
        ("flowschema", &format!("{FLOW_SCHEMAS}/exempt")),
        ("prioritylevel", &small_level_uri),
    ] {
        let uid = refused.header(&format!("x-kubernetes-pf-{header_part}-uid"));
        assert_eq!(get(&api, uri).await.json()["metadata"]["uid"], uid);
    }
    let metric_line =
        r#"rejected_requests_total{priority_level="small",reason="concurrency-limit"} 1"#;
    assert!(get(&api, "/metrics").await.text().contains(metric_line));
    let exempt = json!({"spec": {"type": "Exempt", "limited": null}});
    patch(
        &api,
        &small_level_uri,
        "application/merge-patch+json",
        &exempt,
    )
    .await;
    assert_eq!(send(&api, list_as_ann("")).await.code, 200);
}

#[actix::test]
async fn a_request_waits_in_its_queue_for_a_seat_but_not_for_ever() {
    let queuing = json!({"queues": 1, "handSize": 1, "queueLengthLimit": 1});
    let api = api_with_one_seat(json!({"type": "Queue", "queuing": queuing})).await;
    tokio::time::pause();
    let seat_holder = until_blocked(send(&api, list_as_ann(PAST_REVISION))).await;
    assert!(
        send(&api, list_as_ann(""))
            .await
            .text()
            .contains("time-out")
    );
    let queued = until_blocked(send(&api, list_as_ann(""))).await;
    assert!(
        send(&api, list_as_ann(""))
            .await
            .text()
            .contains("queue-full")
    );
    drop(seat_holder);
    assert_eq!(queued.await.code, 200);
}

#[actix::test]
async fn the_waiting_bodies_of_one_user_leave_memory_to_another() {
    let queuing = json!({"queues": 1, "handSize": 1, "queueLengthLimit": 50});
    let api = api_with_one_seat(json!({"type": "Queue", "queuing": queuing})).await;
    tokio::time::pause();
    let large = || TestRequest::get().set_payload(vec![b' '; 3 << 20]);
    let mut blocked = vec![until_blocked(send(&api, list_as_ann(PAST_REVISION))).await];
    // One user's bodies may have 96 MiB.
    for _ in 0..32 {
        blocked.push(until_blocked(send(&api, as_ann(large(), CONFIG_MAPS))).await);
    }
    let refused = send(&api, as_ann(large(), CONFIG_MAPS)).await;
    assert!(refused.text().contains("too many unfinished requests"));
    blocked.push(until_blocked(send(&api, list_as_ann(""))).await);
    assert_eq!(send(&api, large().uri(CONFIG_MAPS)).await.code, 200);
}

#[actix::test]
async fn an_administrator_queues_behind_own_requests_and_delays_no_other_user() {
    let api = api_with_one_seat(json!({"type": "Reject"})).await;
    tokio::time::pause();
    // Without a secret, only an ordinary user's request tells the API which revisions exist.
    assert_eq!(send(&api, list_as_ann("")).await.code, 200);
    let (stuck, mut seated) = (format!("{CONFIG_MAPS}{PAST_REVISION}"), Vec::new());
    for _ in 0..100 {
        seated.push(until_blocked(get(&api, &stuck)).await);
    }
    get(&api, CONFIG_MAPS)
        .await
        .assert_fails(429, "TooManyRequests");
    let queued = until_blocked(get(&api, CONFIG_MAPS)).await;
    assert_eq!(send(&api, list_as_ann("")).await.code, 200);
    assert_eq!(get(&api, "/api").await.code, 200);
    drop(seated.pop());
    assert_eq!(queued.await.code, 200);
}

#[actix::test]
async fn no_seat_is_held_by_a_watch_a_slow_upload_or_a_read_of_a_future_revision() {
    let api = api_with_one_seat(json!({"type": "Reject"})).await;
    tokio::time::pause();
    let watch = api
        .call(list_as_ann("?watch=true").to_request())
        .await
        .unwrap();
    assert_eq!(watch.status(), 200);
    let mut slow_request = as_ann(TestRequest::post(), CONFIG_MAPS).to_request();
    *slow_request.payload() = Payload::Stream {
        payload: stream::pending().boxed_local(),
    };
    let _slow_body = until_blocked(api.call(slow_request)).await;
    let _future_read = until_blocked(send(&api, list_as_ann(FUTURE_REVISION))).await;
    assert_eq!(send(&api, list_as_ann("")).await.code, 200);
}

#[actix::test]
async fn slow_webhooks_hold_no_seat() {
    let (api, hooks) = (
        api_with_one_seat(json!({"type": "Reject"})).await,
        start_webhook_server().await,
    );
    register_hooks(
        &api,
        VALIDATING,
        "a",
        json!([config_map_hook(hooks.client_config("/hang"))]),
    )
    .await;
    let mut crd = definition(&schema());
    let second_version = json!({"name": "v2", "served": true, "storage": false, "schema": {"openAPIV3Schema": schema()}});
    crd["spec"]["versions"]
        .as_array_mut()
        .unwrap()
        .push(second_version);
    crd["spec"]["conversion"] = json!({"strategy": "Webhook",
        "webhook": {"clientConfig": hooks.client_config("/hang"), "conversionReviewVersions": ["v1"]}});
    assert_eq!(post(&api, DEFINITIONS, &crd).await.code, 201);
    post(&api, CRON_TABS, &cron_tab("a", &json!({}))).await;
    for request in [
        as_ann(TestRequest::post(), CONFIG_MAPS).set_json(allowed_config_map("m")),
        as_ann(TestRequest::get(), &CRON_TABS.replace("v1", "v2")),
    ] {
        let mut slow_request = pin!(send(&api, request));
        // Run the request until it reaches the webhook, which never answers.
        while hooks.requests.take().is_empty() {
            assert!(poll!(&mut slow_request).is_pending());
            tokio::task::yield_now().await;
        }
        assert_eq!(send(&api, list_as_ann("")).await.code, 200);
    }
}

#[actix::test]
async fn the_refusal_of_an_invalid_schema_or_level_names_the_wrong_fields() {
    let (_backend, api) = start().await;
    let rule = json!({"subjects": [{"kind": "User", "group": {"name": "a"}}],
        "resourceRules": [{"verbs": ["read"], "apiGroups": [""], "resources": ["pods"]}]});
    let schema = json!({"spec": {"matchingPrecedence": 10_001, "priorityLevelConfiguration": {"name": "a"}, "rules": [rule]}});
    let fewer_queues_than_hand_size = json!({"type": "Queue", "queuing": {"queues": 2}});
    for (uri, mut object, fields) in [
        (
            FLOW_SCHEMAS,
            schema,
            "matchingPrecedence group user verbs[0] namespaces",
        ),
        (
            PRIORITY_LEVELS,
            json!({"spec": {"type": "Limited"}}),
            "limited",
        ),
        (
            PRIORITY_LEVELS,
            limited_level(1, fewer_queues_than_hand_size),
            "handSize",
        ),
    ] {
        object["metadata"]["name"] = json!("a");
        let status = post(&api, uri, &object).await.assert_fails(422, "Invalid");
        let causes = status["details"]["causes"].as_array().unwrap().iter();
        let field_names = causes.filter_map(|cause| cause["field"].as_str()?.rsplit('.').next());
        assert_eq!(field_names.collect::<Vec<_>>().join(" "), fields);
    }
}
