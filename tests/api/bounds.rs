//! Tests the bounds in `resource::limits`. For each bound, the tests send the API an input just within the bound and an
//! input just beyond it.
//!
//! An input within a bound is accepted, or refused for another reason. An input beyond a bound gets a 4xx answer that
//! names the field, parameter or header. All tests run on a 2 MiB stack, because the server's threads may have stacks
//! of only that size.

#![allow(
    clippy::disallowed_methods,
    reason = "the tests measure real time, and need a thread to set the stack size"
)]

use std::time::{Duration, Instant};

use actix_web::test::TestRequest;
use kagero::resource::limits::{
    ACCEPT_BYTES_MAX, BODY_BYTES_MAX, CONTINUE_BYTES_MAX, DEPTH_MAX, KEY_BYTES_MAX,
    PATCH_COPIED_BYTES_MAX, PATCH_OPERATIONS_MAX, PATCH_SAME_ELEMENT_MAX,
    PATCH_SHIFTED_ELEMENTS_MAX, PATCH_WRITTEN_VALUES_MAX, PATH_BYTES_MAX, QUERY_BYTES_MAX,
    QUERY_PARAMETERS_MAX, SELECTOR_REQUIREMENTS_MAX, SELECTOR_VALUES_MAX, VALUES_MAX,
    YAML_ALIAS_EVENTS_MIN, YAML_ANCHORS_MAX,
};
use kagero_test_support::client::{Answer, Api, CONFIG_MAPS, config_map, post, send, start};
use proptest::prelude::*;
use serde_json::{Value, json};

const JSON: &str = "application/json";
const YAML: &str = "application/yaml";
const JSON_PATCH: &str = "application/json-patch+json";
const MERGE_PATCH: &str = "application/merge-patch+json";
const STRATEGIC_PATCH: &str = "application/strategic-merge-patch+json";

/// The default size of a thread's stack.
const STACK_BYTES: usize = 2 << 20;

/// The time limit of each request. It is long enough for an unoptimised build on a busy machine. Without the bounds,
/// some of the inputs would take minutes.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs a test on a small stack.
fn on_a_small_stack<F: Future<Output = ()>>(test: impl FnOnce() -> F + Send + 'static) {
    let run = move || actix_web::rt::System::new().block_on(test());
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    let result = thread.spawn(run).unwrap().join();
    if let Err(panic) = result {
        std::panic::resume_unwind(panic);
    }
}

async fn send_with_time_limit(api: &impl Api, request: TestRequest) -> Answer {
    let start = Instant::now();
    let answer = send(api, request).await;
    assert!(start.elapsed() < TIMEOUT, "{:?}", start.elapsed());
    answer
}

/// Creates a ConfigMap as a dry run.
async fn create(api: &impl Api, media_type: &'static str, body: impl Into<Vec<u8>>) -> Answer {
    let request = TestRequest::post().uri(&format!("{CONFIG_MAPS}?dryRun=All"));
    let request = request.insert_header(("content-type", media_type));
    send_with_time_limit(api, request.set_payload(body.into())).await
}

/// Patches a ConfigMap as a dry run.
async fn patch(api: &impl Api, name: &str, media_type: &'static str, body: &Value) -> Answer {
    let request = TestRequest::patch().uri(&format!("{CONFIG_MAPS}/{name}?dryRun=All"));
    let request = request.insert_header(("content-type", media_type));
    send_with_time_limit(api, request.set_payload(body.to_string())).await
}

async fn get(api: &impl Api, uri: &str) -> Answer {
    send_with_time_limit(api, TestRequest::get().uri(uri)).await
}

/// Asserts that a request was refused with a 4xx code, and with a short message that contains these words.
#[track_caller]
fn assert_refused(answer: &Answer, words: &[&str]) {
    let status = answer.json();
    let message = status["message"].as_str().unwrap_or_default();
    assert!(
        (400..500).contains(&answer.code),
        "{}: {message}",
        answer.code
    );
    for word in words {
        assert!(message.contains(word), "no {word:?} in {message}");
    }
    assert!(message.len() < 4_000, "{} bytes", message.len());
}

#[track_caller]
fn assert_accepted(answer: &Answer) {
    let text_start = answer.text().chars().take(500).collect::<String>();
    assert!(
        (200..300).contains(&answer.code),
        "{}: {text_start}",
        answer.code
    );
}

/// The number 1 inside `depth` nested objects.
fn nested_objects(depth: usize) -> Value {
    (0..depth).fold(json!(1), |value, _| json!({"a": value}))
}

/// The number 1 inside `depth` nested lists.
fn nested_lists(depth: usize) -> Value {
    (0..depth).fold(json!(1), |value, _| json!([value]))
}

/// A ConfigMap with an unknown field. The API drops the field with a warning, but must parse it first.
fn with_unknown_field(unknown: &Value) -> String {
    format!(r#"{{"metadata":{{"name":"x"}},"unknown":{unknown}}}"#)
}

#[test]
fn the_depth_of_bodies_is_bounded() {
    on_a_small_stack(async || {
        let (_backend, api) = start().await;
        for nested in [nested_lists, nested_objects] {
            for media_type in [JSON, YAML] {
                // The object itself is one level.
                let within = with_unknown_field(&nested(DEPTH_MAX - 1));
                assert_accepted(&create(&api, media_type, within).await);
                let beyond = with_unknown_field(&nested(DEPTH_MAX));
                assert_refused(
                    &create(&api, media_type, beyond).await,
                    &["unknown", "Too deep"],
                );
            }
        }
        // Each of these texts opens one more level of nesting.
        for opening in [
            "[", "{\"a\":", "- ", "? ", "a:\n ", "&a [", "!a [", "{? ", "[? ",
        ] {
            for media_type in [JSON, YAML] {
                let body = opening.repeat(BODY_BYTES_MAX / opening.len());
                assert_refused(&create(&api, media_type, body).await, &[]);
            }
        }
    });
}

#[test]
fn the_depth_of_a_patched_object_is_bounded() {
    on_a_small_stack(async || {
        let (_backend, api) = start().await;
        assert_accepted(&post(&api, CONFIG_MAPS, &config_map("x", &json!({}))).await);
        for media_type in [MERGE_PATCH, STRATEGIC_PATCH] {
            let body_with_depth = |depth| json!({"unknown": nested_objects(depth)});
            assert_accepted(&patch(&api, "x", media_type, &body_with_depth(DEPTH_MAX - 1)).await);
            let beyond = patch(&api, "x", media_type, &body_with_depth(DEPTH_MAX)).await;
            assert_refused(&beyond, &["unknown", "Too deep"]);
        }
        // The last operation puts an object of half the maximum depth into the innermost part of another such object.
        // The result is `excess` levels deeper than the bound.
        for (excess, operation) in [
            (0, "copy"),
            (1, "copy"),
            (0, "move"),
            (1, "move"),
            (0, "add"),
            (1, "add"),
        ] {
            let half = DEPTH_MAX / 2;
            let inner = format!("/b{}", "/a".repeat(half - 1 + excess));
            let last_operation = match operation {
                "add" => json!({"op": "add", "path": inner, "value": nested_objects(half)}),
                _ => json!({"op": operation, "from": "/c", "path": inner}),
            };
            let operations = json!([
                {"op": "add", "path": "/b", "value": nested_objects(half + excess)},
                {"op": "add", "path": "/c", "value": nested_objects(half)},
                last_operation,
            ]);
            let answer = patch(&api, "x", JSON_PATCH, &operations).await;
            if excess == 0 {
                assert_accepted(&answer);
            } else {
                assert_refused(&answer, &["operation 2", "/b/a", "Too deep"]);
            }
        }
    });
}

/// Each copy of an object into itself doubles its depth. In an earlier version, such a patch crashed every leader that
/// processed it.
#[test]
fn a_patch_that_keeps_copying_an_object_into_itself_is_refused() {
    on_a_small_stack(async || {
        let (_backend, api) = start().await;
        assert_accepted(&post(&api, CONFIG_MAPS, &config_map("x", &json!({}))).await);
        let wrap = |value, _| json!({"a": value});
        let object: Value = (0..DEPTH_MAX / 2).fold(json!({}), wrap);
        let mut operations = vec![json!({"op": "add", "path": "/z", "value": object})];
        for doublings in 0..11 {
            let path = format!("/z{}", "/a".repeat((DEPTH_MAX / 2 + 1) << doublings));
            operations.push(json!({"op": "copy", "from": "/z", "path": path}));
        }
        let answer = patch(&api, "x", JSON_PATCH, &operations.into()).await;
        assert_refused(&answer, &["operation 1", "/z/a", "Too deep"]);
    });
}

#[test]
fn the_number_of_values_is_bounded() {
    on_a_small_stack(async || {
        let (_backend, api) = start().await;
        // Besides the list's items, the body has four values: the object, its metadata, the name, and the list.
        let overhead = 4;
        for (media_type, items) in [(JSON, &["0", "[]", "{}"][..]), (YAML, &["{}"])] {
            for item in items {
                let list = |count: usize| format!("[{}]", vec![*item; count].join(","));
                let build_input =
                    |count| format!(r#"{{"metadata":{{"name":"x"}},"unknown":{}}}"#, list(count));
                assert_accepted(
                    &create(&api, media_type, build_input(VALUES_MAX - overhead)).await,
                );
                let beyond = create(&api, media_type, build_input(VALUES_MAX - overhead + 1)).await;
                let message = format!("unknown[{}]", VALUES_MAX - overhead);
                assert_refused(&beyond, &[&message, "Too many"]);
            }
            // Many entries with the same key.
            let body = format!("{{{}\"a\":0}}", r#""a":0,"#.repeat(VALUES_MAX));
            assert_refused(&create(&api, media_type, body).await, &["a: Too many"]);
        }
        assert_accepted(&post(&api, CONFIG_MAPS, &config_map("x", &json!({}))).await);
        let list = vec![0; VALUES_MAX / 2 + 1];
        let operations = json!([
            {"op": "add", "path": "/b", "value": list},
            {"op": "copy", "from": "/b", "path": "/c"},
        ]);
        let beyond = patch(&api, "x", JSON_PATCH, &operations).await;
        assert_refused(&beyond, &["c[", "Too many"]);
    });
}

#[test]
fn the_number_of_yaml_anchors_is_bounded() {
    on_a_small_stack(async || {
        let (_backend, api) = start().await;
        let build_input = |count| {
            let anchors: Vec<_> = (0..count).map(|number| format!("&a{number} 1")).collect();
            format!("metadata: {{name: x}}\nunknown: [{}]", anchors.join(","))
        };
        assert_accepted(&create(&api, YAML, build_input(YAML_ANCHORS_MAX)).await);
        let beyond = create(&api, YAML, build_input(YAML_ANCHORS_MAX + 1)).await;
        assert_refused(&beyond, &["anchors"]);
    });
}

#[test]
fn what_yaml_aliases_repeat_is_bounded() {
    on_a_small_stack(async || {
        let (_backend, api) = start().await;
        // A list of 98 numbers is 100 events of the parser.
        let build_input = |aliases| {
            let (list, aliases) = ("1,".repeat(98), ",*a".repeat(aliases));
            format!("metadata: {{name: x}}\nunknown: [&a [{list}]{aliases}]")
        };
        let aliases_max = YAML_ALIAS_EVENTS_MIN / 100;
        assert_accepted(&create(&api, YAML, build_input(aliases_max)).await);
        let beyond = create(&api, YAML, build_input(aliases_max + 1)).await;
        assert_refused(&beyond, &["alias"]);
    });
}

#[test]
fn the_lengths_of_keys_texts_and_bodies_are_bounded() {
    on_a_small_stack(async || {
        let (_backend, api) = start().await;
        for media_type in [JSON, YAML] {
            let build_input = |bytes| with_unknown_field(&json!({"k".repeat(bytes): 1}));
            assert_accepted(&create(&api, media_type, build_input(KEY_BYTES_MAX)).await);
            let beyond = create(&api, media_type, build_input(KEY_BYTES_MAX + 1)).await;
            assert_refused(&beyond, &["unknown.kkk", "Too long"]);
        }
        // A YAML alias repeats a text without sending it again.
        let text = "x".repeat(1 << 20);
        let build_input = |aliases| {
            format!(
                "metadata: {{name: x}}\nunknown: [&a {text}{}]",
                ", *a".repeat(aliases)
            )
        };
        assert_accepted(&create(&api, YAML, build_input(1)).await);
        assert_refused(
            &create(&api, YAML, build_input(2)).await,
            &["unknown[2]", "Too long"],
        );
        let padded = |bytes: usize| {
            let object = with_unknown_field(&json!(1));
            format!("{object}{}", " ".repeat(bytes - object.len()))
        };
        assert_accepted(&create(&api, JSON, padded(BODY_BYTES_MAX)).await);
        assert_refused(
            &create(&api, JSON, padded(BODY_BYTES_MAX + 1)).await,
            &["too large"],
        );
    });
}

#[test]
fn the_work_of_patches_is_bounded() {
    on_a_small_stack(async || {
        let (_backend, api) = start().await;
        assert_accepted(&post(&api, CONFIG_MAPS, &config_map("x", &json!({}))).await);
        let patch_repeatedly = async |value_of_b: Value, operation: Value, times: usize| {
            let mut operations = vec![json!({"op": "add", "path": "/b", "value": value_of_b})];
            operations.extend(vec![operation; times]);
            patch(&api, "x", JSON_PATCH, &operations.into()).await
        };
        let test = json!({"op": "test", "path": "/b", "value": 1});
        assert_accepted(&patch_repeatedly(json!(1), test.clone(), PATCH_OPERATIONS_MAX - 1).await);
        let beyond = patch_repeatedly(json!(1), test, PATCH_OPERATIONS_MAX).await;
        assert_refused(&beyond, &["maximum operations"]);

        let long_text = "x".repeat(1 << 20);
        let copies = PATCH_COPIED_BYTES_MAX / long_text.len();
        let copy = json!({"op": "copy", "from": "/b", "path": "/c"});
        let within = patch_repeatedly(json!(long_text), copy.clone(), copies - 1).await;
        assert_accepted(&within);
        assert_refused(
            &patch_repeatedly(json!(long_text), copy, copies).await,
            &["/c", "copy in all"],
        );

        let list = vec![0; VALUES_MAX / 2];
        let shifts = PATCH_SHIFTED_ELEMENTS_MAX / list.len();
        let insert_at_front = json!({"op": "add", "path": "/b/0", "value": 0});
        assert_accepted(&patch_repeatedly(json!(list), insert_at_front.clone(), shifts / 2).await);
        let beyond = patch_repeatedly(json!(list), insert_at_front, shifts).await;
        assert_refused(&beyond, &["/b/0", "move in lists"]);

        let moves = PATCH_WRITTEN_VALUES_MAX / list.len();
        let move_to_itself = json!({"op": "move", "from": "/b", "path": "/b"});
        assert_accepted(&patch_repeatedly(json!(list), move_to_itself.clone(), moves - 2).await);
        let beyond = patch_repeatedly(json!(list), move_to_itself, moves).await;
        assert_refused(&beyond, &["/b", "add, move and copy in all"]);
    });
}

#[test]
fn patches_of_the_same_element_are_bounded() {
    on_a_small_stack(async || {
        let (_backend, api) = start().await;
        let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
        assert_accepted(&post(&api, "/api/v1/namespaces/default/pods", &pod).await);
        for (times, is_within) in [
            (PATCH_SAME_ELEMENT_MAX, true),
            (PATCH_SAME_ELEMENT_MAX + 1, false),
        ] {
            let containers = vec![json!({"name": "c", "image": "j"}); times];
            let body = json!({"spec": {"containers": containers}}).to_string();
            let request = TestRequest::patch().uri("/api/v1/namespaces/default/pods/p?dryRun=All");
            let request = request.insert_header(("content-type", STRATEGIC_PATCH));
            let answer = send_with_time_limit(&api, request.set_payload(body)).await;
            if is_within {
                assert_accepted(&answer);
            } else {
                assert_refused(&answer, &["spec.containers", "Too many"]);
            }
        }
    });
}

#[test]
fn urls_are_bounded() {
    on_a_small_stack(async || {
        let (_backend, api) = start().await;
        let path = |bytes: usize| {
            format!(
                "{CONFIG_MAPS}/{}",
                "x".repeat(bytes - CONFIG_MAPS.len() - 1)
            )
        };
        assert_refused(&get(&api, &path(PATH_BYTES_MAX)).await, &["not found"]);
        assert_refused(
            &get(&api, &path(PATH_BYTES_MAX + 1)).await,
            &["path: Too long"],
        );
        let segments = format!("/api/v1{}", "/a".repeat(30_000));
        assert_refused(&get(&api, &segments).await, &["path: Too long"]);

        // `a=1&pretty=` has 11 bytes.
        let query = |bytes: usize| format!("{CONFIG_MAPS}?a=1&pretty={}", "x".repeat(bytes - 11));
        assert_accepted(&get(&api, &query(QUERY_BYTES_MAX)).await);
        let beyond = get(&api, &query(QUERY_BYTES_MAX + 1)).await;
        assert_refused(&beyond, &["query: Too long", "pretty"]);
        let parameters = |number: usize| format!("{CONFIG_MAPS}?{}", vec!["a=1"; number].join("&"));
        assert_accepted(&get(&api, &parameters(QUERY_PARAMETERS_MAX)).await);
        let beyond = get(&api, &parameters(QUERY_PARAMETERS_MAX + 1)).await;
        assert_refused(&beyond, &["a: Too many"]);

        let token = |bytes: usize| format!("{CONFIG_MAPS}?continue={}", "x".repeat(bytes));
        let within = get(&api, &token(CONTINUE_BYTES_MAX)).await;
        assert_refused(&within, &["continue key is not valid"]);
        assert_refused(
            &get(&api, &token(CONTINUE_BYTES_MAX + 1)).await,
            &["continue: Too long"],
        );

        // `application/json` has 16 bytes.
        let accept = |bytes: usize| format!("application/json{}", ",".repeat(bytes - 16));
        let with_accept = |accept: String| {
            TestRequest::get()
                .uri(CONFIG_MAPS)
                .insert_header(("accept", accept))
        };
        assert_accepted(&send_with_time_limit(&api, with_accept(accept(ACCEPT_BYTES_MAX))).await);
        let beyond = send_with_time_limit(&api, with_accept(accept(ACCEPT_BYTES_MAX + 1))).await;
        assert_refused(&beyond, &["Accept: Too long"]);
    });
}

#[test]
fn selectors_are_bounded() {
    on_a_small_stack(async || {
        let (_backend, api) = start().await;
        for (parameter, term) in [
            ("labelSelector", "!a"),
            ("fieldSelector", "metadata.name!=a"),
        ] {
            let build_input = |number: usize| {
                let terms = vec![term; number].join(",");
                let terms: String =
                    url::form_urlencoded::byte_serialize(terms.as_bytes()).collect();
                format!("{CONFIG_MAPS}?{parameter}={terms}")
            };
            assert_accepted(&get(&api, &build_input(SELECTOR_REQUIREMENTS_MAX)).await);
            let beyond = get(&api, &build_input(SELECTOR_REQUIREMENTS_MAX + 1)).await;
            assert_refused(&beyond, &[parameter, "Too many"]);
        }
        let deployments = "/apis/apps/v1/namespaces/default/deployments?dryRun=All";
        let build_input = |requirements: usize, values: usize| {
            let values: Vec<String> = (0..values).map(|value| format!("v{value}")).collect();
            let expression = json!({"key": "a", "operator": "In", "values": values});
            json!({"metadata": {"name": "d"}, "spec": {
                "selector": {"matchExpressions": vec![expression; requirements]},
                "template": {"metadata": {"labels": {"a": "v0"}},
                    "spec": {"containers": [{"name": "c", "image": "i"}]}}}})
        };
        for (requirements, values, is_within) in [
            (SELECTOR_REQUIREMENTS_MAX, 1, true),
            (SELECTOR_REQUIREMENTS_MAX + 1, 1, false),
            (1, SELECTOR_VALUES_MAX, true),
            (1, SELECTOR_VALUES_MAX + 1, false),
        ] {
            let answer = post(&api, deployments, &build_input(requirements, values)).await;
            if is_within {
                assert_accepted(&answer);
            } else {
                let status = answer.json();
                assert_eq!(answer.code, 422, "{status}");
                let cause = &status["details"]["causes"][0];
                assert_eq!(cause["field"], "spec.selector", "{cause}");
                assert!(
                    cause["message"].as_str().unwrap().contains("Too many"),
                    "{cause}"
                );
            }
        }
    });
}

/// A number in groups of 7 bits, as protobuf encodes it.
fn varint(mut number: usize) -> Vec<u8> {
    let mut out = Vec::new();
    while number > 0x7f {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
    out
}

/// A protobuf field that contains bytes. Such a field has the wire type 2.
fn field(field_number: usize, inner: &[u8]) -> Vec<u8> {
    [
        varint(field_number << 3 | 2),
        varint(inner.len()),
        inner.to_vec(),
    ]
    .concat()
}

#[test]
fn protobuf_has_the_same_bounds() {
    on_a_small_stack(async || {
        let (_backend, api) = start().await;
        let build_input = |raw: Vec<u8>| {
            let type_meta = [field(1, b"v1"), field(2, b"ConfigMap")].concat();
            [b"k8s\0".to_vec(), field(1, &type_meta), field(2, &raw)].concat()
        };
        let metadata = |inner: Vec<u8>| field(1, &[field(1, b"x"), inner].concat());
        let protobuf = "application/vnd.kubernetes.protobuf";
        // An entry of `data` with an empty key and value takes only two bytes. Within the bound, such a ConfigMap is
        // refused too, but because of the empty key.
        let data = |entries: usize| {
            build_input([metadata(Vec::new()), field(2, b"").repeat(entries)].concat())
        };
        let within = create(&api, protobuf, data(VALUES_MAX / 2)).await;
        assert_refused(&within, &["data"]);
        let beyond = create(&api, protobuf, data(VALUES_MAX + 1)).await;
        assert_refused(&beyond, &["data: Too many"]);
        // `managedFields` (field 17) contains JSON inside protobuf, in `fieldsV1` (field 7).
        let with_managed_fields = |depth: usize| {
            let fields = field(1, nested_objects(depth).to_string().as_bytes());
            build_input(metadata(field(17, &field(7, &fields))))
        };
        // Four levels enclose the JSON: the object, its metadata, the list and the list's element.
        assert_accepted(&create(&api, protobuf, with_managed_fields(DEPTH_MAX - 4)).await);
        for depth in [DEPTH_MAX - 3, DEPTH_MAX + 1] {
            let beyond = create(&api, protobuf, with_managed_fields(depth)).await;
            assert_refused(&beyond, &["managedFields", "Too deep"]);
        }
    });
}

/// Generates a short list of pieces. Each piece is a text that has a special meaning for a YAML parser.
fn yaml_pieces() -> impl Strategy<Value = Vec<&'static str>> {
    let piece = prop::sample::select(vec![
        "[",
        "]",
        "{",
        "}",
        ",",
        ": ",
        ":",
        "- ",
        "-",
        "? ",
        "&a ",
        "*a",
        "&b ",
        "*b",
        "!t ",
        "!!str ",
        "!!int ",
        "!<x> ",
        "\n",
        "\n ",
        "\n  ",
        "|",
        ">",
        "|2-",
        "'",
        "\"",
        "\\",
        "#",
        " # x",
        "%",
        "%TAG ! x\n",
        "%YAML 1.1\n",
        "---\n",
        "...\n",
        "<<",
        "a",
        "b: ",
        "0",
        "1e9",
        "0x",
        ".inf",
        "~",
        "\t",
        " ",
        "    ",
        "é",
        "\u{feff}",
        "\r\n",
        "@",
        "`",
    ]);
    prop::collection::vec(piece, 1..8)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

    /// A YAML body that repeats the same pieces many times must be parsed quickly.
    #[test]
    fn repeated_yaml_is_parsed_quickly(prefix in yaml_pieces(), pieces in yaml_pieces()) {
        let piece = pieces.concat();
        let body = prefix.concat() + &piece.repeat(30_000 / piece.len());
        let start = Instant::now();
        let _ = kagero::resource::schema::document::from_yaml(body.as_bytes());
        let elapsed = start.elapsed();
        prop_assert!(elapsed < Duration::from_secs(10), "{:?} for {:?}, {:?}", elapsed, prefix, pieces);
    }
}
