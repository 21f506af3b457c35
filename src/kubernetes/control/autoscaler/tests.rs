//! Tests of the autoscaler. Its writes go through the real API code, and each test sets the pods' usage.

use std::collections::BTreeMap;
use std::sync::Arc;

use kagero_resource::cache::usage::NodeUsage;
use kagero_resource::outside_metrics::{MetricQuery, Reading, Readings};

use super::*;
use crate::world::{Reconcile, World};

fn cpu_metrics(target: Value) -> Value {
    json!([{"type": "Resource", "resource": {"name": "cpu", "target": target}}])
}

/// A Deployment of `replicas` pods that request 100m of CPU each, and an autoscaler that allows 1 to 10 replicas.
fn world(replicas: i32, metrics: &Value) -> World {
    let mut world = World::new();
    let labels = json!({"app": "web"});
    let resources = json!({"requests": {"cpu": "100m", "memory": "64Mi"}});
    let spec = json!({"containers": [{"name": "c", "image": "i:1", "resources": resources}]});
    let metadata = |name: &str| json!({"name": name, "namespace": "default"});
    world.create("deployments.apps", json!({"metadata": metadata("web"), "spec": {"replicas": replicas,
        "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}}}));
    for index in 0..replicas {
        let name = format!("web-{index}");
        let mut meta = metadata(&name);
        meta["labels"] = labels.clone();
        world.create("pods", json!({"metadata": meta, "spec": spec}));
        world.run_pod(&name, "n1");
        let started = json!({"status": {"startTime": world.now}});
        world.merge(&format!("pods/default/{name}"), started);
    }
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let spec = json!({"scaleTargetRef": target, "maxReplicas": 10, "metrics": metrics});
    world.create(
        "horizontalpodautoscalers.autoscaling",
        json!({"metadata": metadata("web"), "spec": spec}),
    );
    // Let time pass, so that the pods no longer count as starting.
    world.advance_clock(Duration::from_secs(600));
    world
}

/// Sets the CPU usage of each pod, in millicores.
fn set_cpu_usage(world: &mut World, millis: u64) {
    let used = ResourceUsage {
        cpu_nanos: millis * 1_000_000,
        memory_bytes: 32 << 20,
    };
    let pods = world.pods().into_iter();
    let pods = pods.map(|(_, pod)| {
        (
            pod.metadata.uid.clone().unwrap(),
            BTreeMap::from([("c".to_owned(), used)]),
        )
    });
    let usage = NodeUsage {
        pods: pods.collect(),
        ..NodeUsage::default()
    };
    world
        .cache
        .set_usage([("n1".to_owned(), Arc::new(usage))].into_iter().collect());
}

fn replicas(world: &World) -> Value {
    world.get("deployments.apps/default/web").unwrap()["spec"]["replicas"].clone()
}

fn status(world: &World) -> Value {
    world
        .get("horizontalpodautoscalers.autoscaling/default/web")
        .unwrap()["status"]
        .clone()
}

fn conditions(world: &World) -> String {
    let status = status(world);
    let all = status["conditions"].as_array().unwrap().iter();
    let all = all.map(|condition| {
        format!(
            "{}={} {}",
            condition["type"], condition["status"], condition["reason"]
        )
    });
    all.collect::<Vec<_>>().join(", ").replace('"', "")
}

#[test]
fn a_busy_workload_grows_and_an_idle_one_shrinks_later() {
    let mut world = world(
        2,
        &cpu_metrics(json!({"type": "Utilization", "averageUtilization": 50})),
    );
    set_cpu_usage(&mut world, 100);
    world.settle(&[&Autoscalers]);
    assert_eq!(replicas(&world), 4);
    let expected =
        "New size: 4; reason: cpu resource utilization (percentage of request) above target";
    assert_eq!(world.events, [format!("SuccessfulRescale {expected}")]);
    let current = &status(&world)["currentMetrics"][0]["resource"]["current"];
    assert_eq!(
        *current,
        json!({"averageUtilization": 100, "averageValue": "100m"})
    );
    set_cpu_usage(&mut world, 1);
    world.advance_clock(Duration::from_secs(60));
    world.settle(&[&Autoscalers]);
    assert_eq!(
        replicas(&world),
        4,
        "the size should stay the same until the stabilization window has passed"
    );
    assert!(
        conditions(&world).contains("AbleToScale=True ScaleDownStabilized"),
        "{}",
        conditions(&world)
    );
    world.advance_clock(Duration::from_secs(300));
    world.settle(&[&Autoscalers]);
    assert_eq!(replicas(&world), 1);
}

#[test]
fn autoscaler_reports_why_it_does_nothing() {
    let average = cpu_metrics(json!({"type": "AverageValue", "averageValue": "100m"}));
    let mut world = world(2, &average);
    world.settle(&[&Autoscalers]);
    assert_eq!(
        conditions(&world),
        "AbleToScale=True SucceededGetScale, ScalingActive=False FailedGetResourceMetric"
    );
    set_cpu_usage(&mut world, 105);
    world.settle(&[&Autoscalers]);
    assert_eq!(
        conditions(&world),
        "AbleToScale=True ReadyForNewScale, ScalingActive=True ValidMetricFound, ScalingLimited=False DesiredWithinRange"
    );
    assert_eq!(replicas(&world), 2);
    world.patch(
        "deployments.apps/default/web",
        json!({"spec": {"replicas": 0}}),
    );
    world.settle(&[&Autoscalers]);
    assert!(conditions(&world).contains("ScalingActive=False ScalingDisabled"));
    world.patch(
        "deployments.apps/default/web",
        json!({"spec": {"replicas": 12}}),
    );
    world.settle(&[&Autoscalers]);
    assert_eq!(replicas(&world), 10);
    world.delete("deployments.apps/default/web", "Background");
    world.settle(&[&Autoscalers]);
    assert!(conditions(&world).starts_with("AbleToScale=False FailedGetScale"));
    world.advance_clock(SYNC_INTERVAL);
    world.settle(&[&Autoscalers]);
    let events = world.events.iter();
    let warnings: Vec<_> = events.filter(|e| e.starts_with("FailedGetScale")).collect();
    assert_eq!(
        warnings,
        [r#"FailedGetScale deployments.apps "web" not found"#]
    );
}

#[test]
fn a_starting_pod_causes_no_scale_up() {
    let mut world = world(
        2,
        &cpu_metrics(json!({"type": "Utilization", "averageUtilization": 50})),
    );
    set_cpu_usage(&mut world, 60);
    let started = json!({"status": {"startTime": world.now, "conditions": [{"type": "Ready", "status": "False"}]}});
    world.merge("pods/default/web-1", started);
    world.settle(&[&Autoscalers]);
    assert_eq!(replicas(&world), 2);
}

#[test]
fn a_workload_is_scaled_by_metrics_from_other_api_servers() {
    let target = json!({"type": "AverageValue", "averageValue": "100m"});
    let pods_metric =
        json!({"type": "Pods", "pods": {"metric": {"name": "requests"}, "target": target}});
    let queue_metric = json!({"type": "External", "external": {"metric": {"name": "queue"}, "target": {"type": "Value", "value": "10"}}});
    let mut world = world(2, &json!([pods_metric, queue_metric]));
    world.settle(&[&Autoscalers]);
    assert_eq!(
        status(&world)["conditions"],
        Value::Null,
        "no condition should be set before the metrics have been read"
    );
    let set_readings = |world: &mut World, pod_readings: Readings, queue_readings: Readings| {
        let queries = metric_queries(&world.cache).into_iter();
        let answer = |query: MetricQuery| {
            let readings = if query.metric == "queue" {
                &queue_readings
            } else {
                &pod_readings
            };
            (query, readings.clone())
        };
        let answers: BTreeMap<_, _> = queries.map(answer).collect();
        assert_eq!(answers.len(), 2);
        world.cache.set_outside_metrics(Arc::new(answers));
        world.advance_clock(Duration::from_secs(15));
        world.settle(&[&Autoscalers]);
    };
    let reading = |object_name: &str, millis: u64| Reading {
        object_name: object_name.to_owned(),
        millis,
    };
    let missing_api_error = "no custom metrics API (custom.metrics.k8s.io) registered";
    set_readings(
        &mut world,
        Err(missing_api_error.to_owned()),
        Ok([reading("", 1_000)].into()),
    );
    assert!(
        conditions(&world).contains("ScalingActive=False FailedGetPodsMetric"),
        "{}",
        conditions(&world)
    );
    assert!(status(&world).to_string().contains(missing_api_error));
    let busy_pod_readings = vec![reading("web-0", 150), reading("web-1", 250)];
    set_readings(
        &mut world,
        Ok(busy_pod_readings.into()),
        Ok([reading("", 4_000), reading("", 6_000)].into()),
    );
    assert_eq!(replicas(&world), 4);
    let current = &status(&world)["currentMetrics"];
    assert_eq!(
        current[0]["pods"]["current"],
        json!({"averageValue": "200m"})
    );
    assert_eq!(current[1]["external"]["current"], json!({"value": "10"}));
}

#[test]
fn the_maximum_timestamp_in_a_pod_status_causes_no_panic() {
    let time = "9999-12-30T21:59:59Z";
    let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": time});
    let pod = json!({"status": {"startTime": time, "conditions": [ready]}});
    let pod: Pod = serde_json::from_value(pod).unwrap();
    assert!(is_starting(&pod, Timestamp::UNIX_EPOCH));
}

#[test]
fn metrics_beyond_the_limit_of_a_namespace_are_not_read() {
    let target = json!({"type": "Value", "value": "10"});
    let external = |name: String| json!({"type": "External", "external": {"metric": {"name": name}, "target": target}});
    let names = (0..40).map(|number| format!("m{number}"));
    let mut world = world(2, &names.map(external).collect::<Value>());
    let queries = metric_queries(&world.cache);
    assert_eq!(queries.len(), 32);
    let reading = Reading {
        object_name: String::new(),
        millis: 1,
    };
    let readings: Readings = Ok([reading].into());
    let answers = queries.into_iter().map(|query| (query, readings.clone()));
    world.cache.set_outside_metrics(Arc::new(answers.collect()));
    world.settle(&[&Autoscalers]);
    assert!(status(&world).to_string().contains("at most 32 metrics"));
}

#[test]
fn an_autoscaler_has_at_most_64_metrics() {
    use kagero_resource::validate::{Causes, autoscaler::autoscaler};
    let cpu = cpu_metrics(json!({"type": "Utilization", "averageUtilization": 50}));
    let mut causes = Causes::default();
    let metrics = vec![cpu[0].clone(); 65];
    autoscaler(&json!({"spec": {"metrics": metrics}}), &mut causes);
    assert!(causes.iter().any(|cause| cause.field == "spec.metrics"));
}

const SCALER_KEY: &str = "horizontalpodautoscalers.autoscaling/default/web";

#[test]
fn each_direction_has_its_own_tolerance() {
    let metrics = cpu_metrics(json!({"type": "Utilization", "averageUtilization": 50}));
    for (direction, expected) in [("scaleUp", 3), ("scaleDown", 2)] {
        let mut world = world(2, &metrics);
        world.patch(
            SCALER_KEY,
            json!({"spec": {"behavior": {direction: {"tolerance": 0.01}}}}),
        );
        set_cpu_usage(&mut world, 52);
        world.settle(&[&Autoscalers]);
        assert_eq!(replicas(&world), expected);
    }
}

#[test]
fn an_autoscaler_wakes_only_a_workload_that_it_has_scaled_to_zero() {
    let source = json!({"metric": {"name": "queue"}, "target": {"type": "Value", "value": "10"}});
    let mut world = world(1, &json!([{"type": "External", "external": source}]));
    let behavior = json!({"scaleDown": {"stabilizationWindowSeconds": 0}});
    world.patch(
        SCALER_KEY,
        json!({"spec": {"minReplicas": 0, "behavior": behavior}}),
    );
    let replicas_at = |world: &mut World, length: u64| {
        let reading = Reading {
            object_name: String::new(),
            millis: length * 1_000,
        };
        let readings: Readings = Ok([reading].into());
        let queries = metric_queries(&world.cache).into_iter();
        let answers = queries.map(|query| (query, readings.clone()));
        world.cache.set_outside_metrics(Arc::new(answers.collect()));
        world.advance_clock(Duration::from_secs(60));
        world.settle(&[&Autoscalers]);
        replicas(world)
    };
    for _ in 0..2 {
        assert_eq!(replicas_at(&mut world, 0), 0);
        assert!(conditions(&world).contains("ScaledToZero=True"));
    }
    assert_eq!(replicas_at(&mut world, 10), 1);
    assert_eq!(replicas_at(&mut world, 10), 1);
    world.patch(
        "deployments.apps/default/web",
        json!({"spec": {"replicas": 0}}),
    );
    assert_eq!(replicas_at(&mut world, 10), 0);
    assert!(conditions(&world).contains("ScalingDisabled"));
}
