//! Tests selectors as users write them, and Kubernetes' errors for invalid ones.

use serde_json::json;

use super::*;
use crate::kinds::registry::find;

#[test]
fn label_selectors_match_as_in_kubernetes() {
    let labels = json!({"app": "web", "tier": "front", "n": "5", "e": ""});
    // Each case is a selector, and whether it matches `labels`. There is no label with the key `none`.
    let cases = [
        ("", true),
        ("app=web", true),
        ("app==web", true),
        (" app = web ", true),
        ("app=api", false),
        ("app!=api", true),
        ("app!=web", false),
        ("none!=web", true),
        ("app in (web,api)", true),
        ("app in(web)", true),
        ("app in (api)", false),
        ("none in (api)", false),
        ("app notin (web)", false),
        ("none notin (web)", true),
        ("app", true),
        ("none", false),
        ("!none", true),
        ("! app", false),
        ("app=web,tier=front", true),
        ("app=web,tier=back", false),
        ("app in (a,web),tier,!none", true),
        ("n>4", true),
        ("n>5", false),
        ("n<6", true),
        ("e=", true),
        ("e in (,x)", true),
        ("app=", false),
    ];
    for (text, expected) in cases {
        let selector = Labels::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!(selector.matches_json(&labels), expected, "{text}");
    }
    assert!(Labels::parse("!a").unwrap().matches(None));
    assert!(!Labels::parse("a").unwrap().matches_json(&Value::Null));
}

#[test]
fn invalid_label_selectors_give_status_400() {
    let pods = find("", "v1", "pods").unwrap();
    for text in [
        "=", "a in", "a in b", "a in (b", "a,,b", "a,", ",a", "a b", "a=b c", "a=-", "_a", "n>x",
        "!", "!a=b",
    ] {
        let status = Selector::parse(pods, text, "").expect_err(text);
        assert_eq!(status.code, 400, "{text}: {status}");
    }
}

#[test]
fn selectors_in_objects_are_validated_and_match_labels() {
    let selector = |value: Value| Labels::from_json(&value);
    let labels = BTreeMap::from([("app".to_owned(), "web".to_owned())]);
    let web_selector = selector(json!({"matchLabels": {"app": "web"}})).unwrap();
    assert!(web_selector.matches(Some(&labels)) && !web_selector.matches(None));
    let cases = [
        ("In", json!(["web"]), true),
        ("NotIn", json!(["web"]), false),
        ("Exists", json!(null), true),
        ("DoesNotExist", json!([]), false),
    ];
    for (operator, values, expected) in cases {
        let expression = json!({"key": "app", "operator": operator, "values": values});
        let parsed_selector = selector(json!({"matchExpressions": [expression]})).unwrap();
        assert_eq!(
            parsed_selector.matches(Some(&labels)),
            expected,
            "{operator}"
        );
    }
    assert!(selector(json!({})).unwrap().is_everything());
    for (operator, values) in [
        ("In", json!([])),
        ("Exists", json!(["a"])),
        ("Like", json!(["a"])),
    ] {
        let expression = json!({"key": "app", "operator": operator, "values": values});
        assert!(
            selector(json!({"matchExpressions": [expression]})).is_err(),
            "{operator}"
        );
    }
}

#[test]
fn the_field_selectors_of_kubectl_describe_and_drain_work() {
    let pod = json!({"metadata": {"name": "p", "namespace": "d"}, "spec": {"nodeName": "n1"}, "status": {"phase": "Running"}});
    let cases = [
        ("metadata.name=p", true),
        ("metadata.name=q", false),
        (
            "spec.nodeName=n1,status.phase!=Succeeded,status.phase!=Failed",
            true,
        ),
        ("spec.nodeName==n1,status.phase!=Running", false),
        ("spec.hostNetwork=false", true),
        ("status.podIP=", true),
        (r"metadata.name=a\,b", false),
    ];
    let pods = find("", "v1", "pods").unwrap();
    for (text, expected) in cases {
        assert_eq!(
            Selector::parse(pods, "", text).unwrap().matches(&pod),
            expected,
            "{text}"
        );
    }
    let event = json!({"involvedObject": {"name": "p", "kind": "Pod", "uid": "u"}, "reason": "R",
        "source": {"component": "agent"}});
    let events = find("", "v1", "events").unwrap();
    let text = "involvedObject.name=p,involvedObject.namespace=,involvedObject.kind=Pod,involvedObject.uid=u,source=agent";
    assert!(Selector::parse(events, "", text).unwrap().matches(&event));
    assert!(
        !Selector::parse(events, "", "type=Warning")
            .unwrap()
            .matches(&event)
    );
}

#[test]
fn an_unsupported_field_gives_status_400_with_the_kubernetes_message() {
    let pods = find("", "v1", "pods").unwrap();
    let status = Selector::parse(pods, "", "spec.foo=x").expect_err("spec.foo should be rejected");
    assert_eq!(status.code, 400);
    assert_eq!(
        status.message,
        "Unable to find \"/v1, Resource=pods\" that match label selector \"\", field selector \"spec.foo=x\": \
         field label not supported: spec.foo"
    );
    assert_eq!(
        Selector::parse(pods, "", "nonsense")
            .expect_err("a selector without an operator should be rejected")
            .code,
        400
    );
}

#[test]
fn a_selector_matches_the_same_labels_before_and_after_parsing() {
    let expression = |key: &str, operator: &str, values: Value| json!({"matchExpressions": [{"key": key, "operator": operator, "values": values}]});
    let selectors = [
        json!({}),
        json!({"matchLabels": {"a": "1"}}),
        json!({"matchLabels": {"a": "1", "b": "2"}}),
        expression("a", "In", json!(["1", "3"])),
        expression("a", "NotIn", json!(["1", "3"])),
        expression("a", "Exists", json!(null)),
        expression("a", "DoesNotExist", json!(null)),
    ];
    let labels = [json!({}), json!({"a": "1"}), json!({"a": "2", "b": "2"})];
    for (selector, labels) in selectors
        .iter()
        .flat_map(|s| labels.iter().map(move |l| (s, l)))
    {
        let label_selector: LabelSelector = serde_json::from_value(selector.clone()).unwrap();
        let labels = serde_json::from_value(labels.clone()).unwrap();
        let expected = Labels::of(&label_selector).unwrap().matches(Some(&labels));
        assert_eq!(
            selects(&label_selector, Some(&labels)),
            expected,
            "{selector} {labels:?}"
        );
    }
}

#[test]
fn empty_selector_selects_everything() {
    let pods = find("", "v1", "pods").unwrap();
    assert!(Selector::parse(pods, "", "").unwrap().is_everything());
    assert!(!Selector::parse(pods, "a", "").unwrap().is_everything());
}

proptest::proptest! {
    #[test]
    fn parsing_never_panics(text in ".{0,40}") {
        let _ = Labels::parse(&text);
        let _ = Selector::parse(find("", "v1", "pods").unwrap(), "", &text);
    }
}
