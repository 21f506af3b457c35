//! Applies LimitRanges: default requests and limits for containers, and the minimum and maximum for a container, a pod
//! or a PersistentVolumeClaim. Behaves like Kubernetes' admission plug-in `LimitRanger`, with the same messages.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Container, LimitRange, LimitRangeItem, PersistentVolumeClaim, PodSpec,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as QuantityText;
use serde_json::{Value, json};

use super::quota;
use crate::cache::pods::{AmountKind, totals};
use crate::schema::json::{ensure_object, items_mut};
use crate::schema::quantity::Quantity;

/// The annotation that lists the defaults that a pod got from a LimitRange.
const DEFAULTS_ANNOTATION: &str = "kubernetes.io/limit-ranger";
const CONTAINER: &str = "Container";
const POD: &str = "Pod";
const VOLUME_CLAIM: &str = "PersistentVolumeClaim";

/// Requests or limits by resource name: the parsed amount and its original text.
type Amounts = BTreeMap<String, (Quantity, String)>;

/// Adds the range's default requests and limits to the containers of a new pod. Values that are already set are kept.
pub(crate) fn set_defaults(range: &LimitRange, pod: &mut Value) {
    let (mut requests, mut limits) = (BTreeMap::new(), BTreeMap::new());
    for item in items_of(range, CONTAINER) {
        requests.extend(item.default_request.iter().flatten());
        limits.extend(item.default.iter().flatten());
    }
    let mut descriptions = Vec::new();
    for (list, container_kind) in [
        ("containers", "container"),
        ("initContainers", "init container"),
    ] {
        for container in items_mut(&mut pod["spec"], list) {
            let name = container["name"].as_str().unwrap_or_default().to_owned();
            let resources = ensure_object(container, "resources");
            for (field, noun, defaults) in [
                ("requests", "request", &requests),
                ("limits", "limit", &limits),
            ] {
                let mut defaulted_names = Vec::new();
                for (resource, amount) in defaults {
                    if resources[field][resource.as_str()].is_null() {
                        ensure_object(resources, field)[resource.as_str()] = json!(amount);
                        defaulted_names.push(resource.as_str());
                    }
                }
                if !defaulted_names.is_empty() {
                    descriptions.push(format!(
                        "{} {noun} for {container_kind} {name}",
                        defaulted_names.join(", ")
                    ));
                }
            }
        }
    }
    if !descriptions.is_empty() {
        let annotation = format!("LimitRanger plugin set: {}", descriptions.join("; "));
        ensure_object(&mut pod["metadata"], "annotations")[DEFAULTS_ANNOTATION] = annotation.into();
    }
}

/// Returns a message for each way in which a pod violates the range.
pub(crate) fn pod_violations(range: &LimitRange, pod: &PodSpec) -> Vec<String> {
    let mut violations = Vec::new();
    for item in items_of(range, CONTAINER) {
        let init = pod.init_containers.iter().flatten();
        for container in pod.containers.iter().chain(init) {
            let (requests, limits) = requests_and_limits(container);
            violations.extend(item_violations(item, &requests, &limits));
        }
    }
    for item in items_of(range, POD) {
        let pod_totals = |amount_kind| {
            let sums = totals(pod, amount_kind).unwrap_or_default().into_iter();
            let sums = sums.map(|(name, sum)| (name.to_owned(), quota::to_quantity(name, sum)));
            sums.map(|(name, sum)| (name.clone(), (sum, quota::format_amount(&name, sum))))
                .collect()
        };
        violations.extend(item_violations(
            item,
            &pod_totals(AmountKind::Requests),
            &pod_totals(AmountKind::Limits),
        ));
    }
    violations
}

/// Returns a message for each way in which a PersistentVolumeClaim violates the range.
pub(crate) fn claim_violations(range: &LimitRange, claim: &PersistentVolumeClaim) -> Vec<String> {
    let spec = claim.spec.as_ref();
    let resources = spec.and_then(|spec| spec.resources.as_ref());
    let requests = parse_amounts(resources.and_then(|resources| resources.requests.as_ref()));
    // A claim has no limits, so the maximum applies to its request.
    let items = items_of(range, VOLUME_CLAIM);
    items
        .flat_map(|item| item_violations(item, &requests, &requests))
        .map(|violation| violation.replace("No limit", "No request"))
        .map(|violation| violation.replace("but limit is", "but request is"))
        .collect()
}

/// The range's rules (`spec.limits`) for containers, pods or volume claims, as selected by `kind`.
fn items_of<'a>(range: &'a LimitRange, kind: &str) -> impl Iterator<Item = &'a LimitRangeItem> {
    let items = range.spec.iter().flat_map(|spec| &spec.limits);
    items.filter(move |item| item.type_ == kind)
}

fn requests_and_limits(container: &Container) -> (Amounts, Amounts) {
    let resources = container.resources.as_ref();
    (
        parse_amounts(resources.and_then(|resources| resources.requests.as_ref())),
        parse_amounts(resources.and_then(|resources| resources.limits.as_ref())),
    )
}

/// Parses the amounts of a resource list. Validation has already rejected amounts that cannot be parsed.
fn parse_amounts(list: Option<&BTreeMap<String, QuantityText>>) -> Amounts {
    let list = list.into_iter().flatten();
    let parse = |(name, text): (&String, &QuantityText)| {
        let amount = Quantity::parse(&text.0).ok()?;
        Some((name.clone(), (amount, text.0.clone())))
    };
    list.filter_map(parse).collect()
}

/// Returns a message for each minimum, maximum or ratio of `item` that is violated. Corresponds to Kubernetes'
/// `minConstraint`, `maxConstraint` and `limitRequestRatioConstraint`.
fn item_violations(item: &LimitRangeItem, requests: &Amounts, limits: &Amounts) -> Vec<String> {
    let (mut violations, limit_type) = (Vec::new(), &item.type_);
    for (name, (min, text)) in parse_amounts(item.min.as_ref()) {
        let rule = format!("minimum {name} usage per {limit_type} is {text}");
        match (requests.get(&name), limits.get(&name)) {
            (None, _) => violations.push(format!("{rule}.  No request is specified")),
            (Some((request, text)), _) if *request < min => {
                violations.push(format!("{rule}, but request is {text}"));
            }
            (_, Some((limit, text))) if *limit < min => {
                violations.push(format!("{rule}, but limit is {text}"));
            }
            _ => {}
        }
    }
    for (name, (max, text)) in parse_amounts(item.max.as_ref()) {
        let rule = format!("maximum {name} usage per {limit_type} is {text}");
        match (requests.get(&name), limits.get(&name)) {
            (_, None) => violations.push(format!("{rule}.  No limit is specified")),
            (_, Some((limit, text))) if *limit > max => {
                violations.push(format!("{rule}, but limit is {text}"));
            }
            (Some((request, text)), _) if *request > max => {
                violations.push(format!("{rule}, but request is {text}"));
            }
            _ => {}
        }
    }
    for (name, (max, text)) in parse_amounts(item.max_limit_request_ratio.as_ref()) {
        let rule = format!("{name} max limit to request ratio per {limit_type} is {text}");
        let non_zero = |amounts: &Amounts| {
            let amount = amounts.get(&name).map(|(amount, _)| *amount);
            amount.filter(|amount| *amount != Quantity::default())
        };
        match (non_zero(requests), non_zero(limits)) {
            (None, _) => violations.push(format!(
                "{rule}, but no request is specified or request is 0"
            )),
            (_, None) => {
                violations.push(format!("{rule}, but no limit is specified or limit is 0"));
            }
            (Some(request), Some(limit)) => {
                let ratio = limit.ratio(request);
                if ratio > max.ratio(Quantity::from_units(1)) {
                    violations.push(format!("{rule}, but provided ratio is {ratio:.6}"));
                }
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(item: Value) -> LimitRange {
        serde_json::from_value(json!({"metadata": {}, "spec": {"limits": [item]}})).unwrap()
    }

    fn pod(containers: &Value) -> Value {
        json!({"metadata": {}, "spec": {"containers": containers}})
    }

    #[test]
    fn containers_get_defaults_for_unset_resources() {
        let range = range(json!({"type": "Container",
            "default": {"cpu": "500m", "memory": "1Gi"}, "defaultRequest": {"cpu": "100m", "memory": "1Gi"}}));
        let mut defaulted_pod = pod(&json!([
            {"name": "a"},
            {"name": "b", "resources": {"requests": {"cpu": "1"}, "limits": {"cpu": "1", "memory": "2Gi"}}},
        ]));
        set_defaults(&range, &mut defaulted_pod);
        let resources =
            |index: usize| defaulted_pod["spec"]["containers"][index]["resources"].clone();
        assert_eq!(
            resources(0),
            json!({"limits": {"cpu": "500m", "memory": "1Gi"}, "requests": {"cpu": "100m", "memory": "1Gi"}})
        );
        assert_eq!(
            resources(1),
            json!({"limits": {"cpu": "1", "memory": "2Gi"}, "requests": {"cpu": "1", "memory": "1Gi"}})
        );
        assert_eq!(
            defaulted_pod["metadata"]["annotations"][DEFAULTS_ANNOTATION],
            "LimitRanger plugin set: cpu, memory request for container a; cpu, memory limit for container a; \
             memory request for container b"
        );
        let before = defaulted_pod.clone();
        set_defaults(&range, &mut defaulted_pod);
        assert_eq!(defaulted_pod, before);
    }

    /// Test cases: a rule, the rule's amount, the container's request, the container's limit, and the expected message.
    /// An empty string means no request, no limit or no message.
    const CASES: [(&str, &str, &str, &str, &str); 12] = [
        (
            "min",
            "200m",
            "",
            "",
            "minimum cpu usage per Container is 200m.  No request is specified",
        ),
        (
            "min",
            "200m",
            "100m",
            "2",
            "minimum cpu usage per Container is 200m, but request is 100m",
        ),
        (
            "min",
            "200m",
            "2",
            "100m",
            "minimum cpu usage per Container is 200m, but limit is 100m",
        ),
        ("min", "200m", "2", "", ""),
        (
            "max",
            "1",
            "100m",
            "",
            "maximum cpu usage per Container is 1.  No limit is specified",
        ),
        (
            "max",
            "1",
            "100m",
            "2",
            "maximum cpu usage per Container is 1, but limit is 2",
        ),
        (
            "max",
            "1",
            "2",
            "100m",
            "maximum cpu usage per Container is 1, but request is 2",
        ),
        ("max", "1", "100m", "100m", ""),
        (
            "maxLimitRequestRatio",
            "4",
            "",
            "2",
            "cpu max limit to request ratio per Container is 4, but no request is specified or request is 0",
        ),
        (
            "maxLimitRequestRatio",
            "4",
            "100m",
            "",
            "cpu max limit to request ratio per Container is 4, but no limit is specified or limit is 0",
        ),
        (
            "maxLimitRequestRatio",
            "4",
            "100m",
            "2",
            "cpu max limit to request ratio per Container is 4, but provided ratio is 20.000000",
        ),
        ("maxLimitRequestRatio", "4", "100m", "100m", ""),
    ];

    #[test]
    fn each_rule_reports_its_violation() {
        let amount = |text: &str| {
            if text.is_empty() {
                json!({})
            } else {
                json!({"cpu": text})
            }
        };
        for (rule, rule_amount, request, limit, expected) in CASES {
            let item = json!({"type": "Container", rule: amount(rule_amount)});
            let resources = json!({"requests": amount(request), "limits": amount(limit)});
            let containers = json!([{"name": "c", "resources": resources}]);
            let pod: PodSpec = serde_json::from_value(pod(&containers)["spec"].clone()).unwrap();
            assert_eq!(pod_violations(&range(item), &pod).join("; "), expected);
        }
    }

    #[test]
    fn a_range_applies_to_pod_totals_and_to_volume_claim_requests() {
        let pod_range = range(json!({"type": "Pod", "max": {"memory": "1Gi"}}));
        let container = json!({"name": "c", "resources": {"limits": {"memory": "600Mi"}}});
        let pod = pod(&json!([container, container]))["spec"].clone();
        assert_eq!(
            pod_violations(&pod_range, &serde_json::from_value(pod).unwrap()),
            ["maximum memory usage per Pod is 1Gi, but limit is 1200Mi"]
        );
        let range = range(
            json!({"type": "PersistentVolumeClaim", "min": {"storage": "1Gi"}, "max": {"storage": "2Gi"}}),
        );
        for (storage, expected) in [
            ("1Gi", ""),
            (
                "3Gi",
                "maximum storage usage per PersistentVolumeClaim is 2Gi, but request is 3Gi",
            ),
            (
                "1",
                "minimum storage usage per PersistentVolumeClaim is 1Gi, but request is 1",
            ),
        ] {
            let claim =
                json!({"metadata": {}, "spec": {"resources": {"requests": {"storage": storage}}}});
            let claim = serde_json::from_value(claim).unwrap();
            assert_eq!(claim_violations(&range, &claim).join("; "), expected);
        }
    }
}
