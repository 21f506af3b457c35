//! Workloads, Jobs, autoscalers, budgets and tenants.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kagero_records::problems::{SILENCE, Severity};
use kagero_resource::cache::shutdown::SHUTDOWN;
use kagero_resource::world::template;
use serde_json::{Value, json};

use super::{Lab, assert_has};
use crate::Judge;

const WEB: &str = "deployments.apps/default/web";

fn running(kind: &str, replicas: Option<u32>) -> Lab {
    let mut lab = Lab::new();
    lab.workload(kind, "web", replicas);
    lab.expect_pending(0);
    lab.run_pods_on("n1");
    lab.expect_well();
    lab
}

fn new_image() -> Value {
    json!({"spec": {"template": template(&json!({"app": "web"}), "web:2")}})
}

/// `KubePodCrashLooping`
#[test]
fn a_crash_loop_is_one_problem_also_while_the_pod_is_ready() {
    let mut lab = running("deployments.apps", Some(2));
    let pod = &lab.pod_names()[0];
    let waiting = json!({"waiting": {"reason": "CrashLoopBackOff"}});
    lab.set_container(
        pod,
        "Running",
        false,
        json!({"restartCount": 3, "state": waiting, "lastState": lab.exit("OOMKilled", 137)}),
    );
    let problem = lab.expect(0, &["PodsCrashing"]);
    assert_eq!(
        (&*problem.summary, problem.severity),
        (
            "Deployment default/web runs out of memory",
            Severity::Warning
        )
    );
    assert_eq!(problem.pod.as_ref(), Some(pod));
    lab.set_container(
        pod,
        "Running",
        true,
        json!({"restartCount": 4, "state": {"running": {}}, "lastState": lab.exit("Error", 3)}),
    );
    let later = lab.expect(4, &["PodsCrashing"]);
    assert_has(&later.cause, "exited with code 3, after 4 restarts");
    assert_eq!((later.id, later.since), (problem.id, problem.since));
    lab.after(2);
    lab.expect_well();
}

#[test]
fn an_error_with_which_a_container_has_stopped_for_a_shutdown_is_no_crash() {
    let mut lab = running("deployments.apps", Some(1));
    let (pod, started) = (&lab.pod_names()[0], lab.world.now);
    lab.after(2);
    lab.annotate("nodes//n1", SHUTDOWN, json!(lab.world.now));
    let mut exit = lab.exit("Error", 143);
    exit["terminated"]["startedAt"] = json!(started);
    let restarted = |count: u32, exit: Value| {
        let state = json!({"running": {}});
        json!({"restartCount": count, "state": state, "lastState": exit})
    };
    lab.set_container(pod, "Running", true, restarted(3, exit));
    assert!(lab.after(2).problems.is_empty());
    lab.set_container(pod, "Running", true, restarted(4, lab.exit("Error", 143)));
    lab.expect(0, &["PodsCrashing"]);
}

/// `KubePodNotReady`, `KubeletPodStartUpLatencyHigh`
#[test]
fn a_single_pod_that_waits_or_has_failed() {
    let mut lab = Lab::new();
    lab.create("pods", "one", template(&json!({}), "web:1")["spec"].clone());
    let unschedulable =
        json!({"type": "PodScheduled", "status": "False", "message": "0/2 nodes are available"});
    lab.world.merge(
        "pods/default/one",
        json!({"status": {"conditions": [unschedulable]}}),
    );
    assert_has(&lab.expect(1, &["PodsUnschedulable"]).cause, "0/2 nodes");
    lab.run_pods_on("n1");
    lab.expect_well();
    lab.set_waiting("one", "ContainerCreating", "");
    lab.expect_pending(4);
    lab.expect(1, &["PodsNotReady"]);
    lab.warn("Pod", "default", "one", "Unhealthy");
    assert_has(
        &lab.expect(0, &["PodsNotReady"]).cause,
        "the words of Unhealthy",
    );
    lab.set_container(
        "one",
        "Failed",
        false,
        json!({"restartCount": 0, "state": lab.exit("Error", 2)}),
    );
    assert_has(&lab.expect(1, &["PodFailed"]).cause, "exited with code 2");
    lab.world.remove("pods/default/one");
    lab.expect_well();
}

/// `KubeContainerWaiting`, `KubeDeploymentReplicasMismatch`, `KubeStatefulSetReplicasMismatch`
#[test]
fn a_container_that_cannot_start_names_its_cause() {
    for kind in ["deployments.apps", "statefulsets.apps", "replicasets.apps"] {
        let mut lab = running(kind, Some(1));
        let pod = &lab.pod_names()[0];
        lab.set_waiting(pod, "ImagePullBackOff", "not found\n\u{1b}[31m");
        let problem = lab.expect(1, &["ImageNotPulled"]);
        assert_eq!(
            (&*problem.cause, problem.severity),
            ("0 of 1 pod ready: not found  [31m", Severity::Critical)
        );
        lab.set_waiting(pod, "CreateContainerConfigError", "secret \"db\" not found");
        assert_has(
            &lab.expect(0, &["PodsCannotStart"]).cause,
            "secret \"db\" not found",
        );
        lab.run_pods_on("n1");
        lab.expect_well();
    }
}

/// `KubeDeploymentGenerationMismatch`, `KubeStatefulSetGenerationMismatch`
#[test]
fn a_change_that_no_controller_sees() {
    for kind in ["deployments.apps", "statefulsets.apps"] {
        let mut lab = running(kind, Some(1));
        lab.world.patch(
            &format!("{kind}/default/web"),
            json!({"spec": {"revisionHistoryLimit": 2}}),
        );
        lab.expect_pending(4);
        lab.expect(1, &["RolloutStuck"]);
        lab.settle();
        lab.expect_well();
    }
}

/// `KubeDeploymentRolloutStuck`
#[test]
fn a_rollout_whose_new_pod_fails_while_the_old_one_serves() {
    let mut lab = running("deployments.apps", Some(1));
    let old = lab.pod_names();
    lab.patch(WEB, new_image());
    let new = lab
        .pod_names()
        .into_iter()
        .find(|name| !old.contains(name))
        .unwrap();
    lab.set_waiting(&new, "ErrImagePull", "no such tag");
    assert_eq!(
        lab.expect(11, &["ImageNotPulled"]).severity,
        Severity::Warning
    );
    lab.settle();
    lab.world.remove(&format!("pods/default/{new}"));
    assert_has(&lab.expect(0, &["RolloutStuck"]).cause, "timed out");
    lab.run_pods_on("n1");
    lab.expect_well();
}

/// `KubeStatefulSetUpdateNotRolledOut`, `KubeDaemonSetRolloutStuck`
#[test]
fn an_update_that_does_not_reach_all_pods() {
    for (kind, replicas, field) in [
        ("statefulsets.apps", Some(2), "updatedReplicas"),
        ("daemonsets.apps", None, "updatedNumberScheduled"),
    ] {
        let mut lab = running(kind, replicas);
        lab.world.merge(
            &format!("{kind}/default/web"),
            json!({"status": {field: 1}}),
        );
        lab.expect_pending(29);
        assert_has(&lab.expect(1, &["RolloutStuck"]).cause, "1 of 2 pods");
        lab.settle();
        lab.expect_well();
    }
}

/// `KubeDaemonSetNotScheduled`, `KubeDaemonSetMisScheduled`
#[test]
fn a_daemon_set_with_too_few_or_too_many_pods() {
    let mut lab = running("daemonsets.apps", None);
    lab.world
        .remove(&format!("pods/default/{}", lab.pod_names()[0]));
    lab.warn("DaemonSet", "default", "web", "FailedCreate");
    assert_has(
        &lab.expect(1, &["PodsMissing"]).cause,
        "1 of 2 pods ready: the words of FailedCreate",
    );
    lab.run_pods_on("n1");
    lab.expect_well();
    lab.patch(
        "nodes//n1",
        json!({"spec": {"taints": [{"key": "a", "effect": "NoSchedule"}]}}),
    );
    lab.expect(15, &["PodsMisplaced"]);
    lab.patch("nodes//n1", json!({"spec": {"taints": null}}));
    lab.expect_well();
}

#[test]
fn a_daemon_set_neither_misses_nor_blames_a_machine_that_is_away() {
    let mut lab = running("daemonsets.apps", None);
    lab.set_conditions("n2", &[("Ready", "Unknown")]);
    lab.settle();
    lab.expect(20, &["NodeDown"]);
    let is_on_n1 = |pod: &Pod| pod.spec.as_ref().unwrap().node_name.as_deref() == Some("n1");
    let (key, _) = lab
        .world
        .pods()
        .into_iter()
        .find(|it| is_on_n1(&it.1))
        .unwrap();
    lab.world.remove(&format!("pods/{key}"));
    assert_eq!(
        lab.after(2).problems.len(),
        2,
        "its only wanted pod is missing"
    );
}

#[test]
fn a_long_rollout_of_pods_that_start_slowly_is_no_problem() {
    let mut lab = running("deployments.apps", Some(10));
    let names = lab.pod_names();
    let running = || json!({"restartCount": 0, "state": {"running": {}}});
    for name in &names {
        lab.set_container(name, "Running", false, running());
        lab.warn("Pod", "default", name, "Unhealthy");
        lab.expect_pending(0);
        lab.world.advance_clock(Duration::from_secs(40));
        lab.expect_pending(0);
        lab.set_container(name, "Running", true, running());
    }
    lab.expect_well();
}

#[test]
fn a_new_leader_does_not_wait_again_for_what_was_told() {
    let mut lab = running("statefulsets.apps", Some(2));
    let status = json!({"status": {"updatedReplicas": 1}});
    lab.world.merge("statefulsets.apps/default/web", status);
    let problem = lab.expect(30, &["RolloutStuck"]);
    (lab.judge, lab.facts.told) = (Judge::default(), [problem.id].into());
    lab.expect(0, &["RolloutStuck"]);
}

fn job_spec() -> Value {
    let mut template = template(&json!({}), "web:1");
    template["spec"]["restartPolicy"] = "Never".into();
    json!({"backoffLimit": 0, "template": template})
}

/// Ends the pod that runs.
fn end_job(lab: &mut Lab, code: i32) {
    lab.run_pods_on("n1");
    let is_running = |pod: &Pod| kagero_resource::cache::pods::is_active(pod);
    let (key, _) = lab
        .world
        .pods()
        .into_iter()
        .find(|(_, pod)| is_running(pod))
        .unwrap();
    let phase = if code == 0 { "Succeeded" } else { "Failed" };
    lab.set_container(
        &key.name,
        phase,
        false,
        json!({"containerID": "1", "restartCount": 0, "state": lab.exit("Error", code)}),
    );
}

/// `KubeJobNotCompleted`, `KubeJobFailed`
#[test]
fn a_job_that_does_not_end_and_then_fails() {
    let mut lab = Lab::new();
    lab.create("jobs.batch", "sum", job_spec());
    lab.run_pods_on("n1");
    lab.expect_well();
    lab.expect(13 * 60, &["JobOverdue"]);
    end_job(&mut lab, 7);
    let problem = lab.expect(0, &["JobFailed"]);
    assert_has(&problem.cause, "exited with code 7");
    assert!(problem.pod.is_some());
    lab.delete("jobs.batch/default/sum");
    lab.world.remove_terminating_pods();
    lab.expect_well();
}

#[test]
fn a_cron_job_stands_for_its_jobs() {
    let mut lab = Lab::new();
    lab.create(
        "cronjobs.batch",
        "dump",
        json!({"schedule": "0 * * * *", "jobTemplate": {"spec": job_spec()}}),
    );
    lab.expect_well();
    lab.after(61);
    lab.expect(5, &["CronJobMissed"]);
    end_job(&mut lab, 1);
    lab.expect(0, &["CronJobFailed"]);
    lab.after(55);
    lab.run_pods_on("n1");
    lab.expect(0, &["CronJobFailed"]);
    end_job(&mut lab, 0);
    lab.expect_well();
}

#[test]
fn a_cron_job_whose_failed_job_is_deleted_stays_a_problem_until_it_is_suspended() {
    let mut lab = Lab::new();
    let mut spec = job_spec();
    spec["ttlSecondsAfterFinished"] = 60.into();
    let spec = json!({"schedule": "0 * * * *", "jobTemplate": {"spec": spec}});
    lab.create("cronjobs.batch", "dump", spec);
    lab.after(61);
    end_job(&mut lab, 1);
    lab.after(2);
    lab.settle();
    assert_has(&lab.expect(1, &["CronJobFailed"]).cause, "is deleted");
    lab.patch(
        "cronjobs.batch/default/dump",
        json!({"spec": {"suspend": true}}),
    );
    lab.expect_well();
}

/// `KubeHpaReplicasMismatch`, `KubeHpaMaxedOut`
#[test]
fn an_autoscaler_that_cannot_follow() {
    let mut lab = running("deployments.apps", Some(2));
    let spec = json!({"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}, "maxReplicas": 3});
    lab.world.create(
        "horizontalpodautoscalers.autoscaling",
        json!({"metadata": {"name": "web", "namespace": "default"}, "spec": spec}),
    );
    for (current, desired, reason) in [(2, 3, "AutoscalerStuck"), (3, 3, "AutoscalerAtMaximum")] {
        let set = |lab: &mut Lab, current, desired| {
            let status = json!({"currentReplicas": current, "desiredReplicas": desired});
            lab.world.merge(
                "horizontalpodautoscalers.autoscaling/default/web",
                json!({ "status": status }),
            );
        };
        set(&mut lab, current, desired);
        lab.expect_pending(14);
        lab.expect(1, &[reason]);
        set(&mut lab, 2, 2);
        lab.expect_well();
    }
}

/// `KubePdbNotEnoughHealthyPods`
#[test]
fn an_unmet_budget_stands_under_its_workload() {
    let mut lab = running("deployments.apps", Some(2));
    lab.create(
        "poddisruptionbudgets.policy",
        "web",
        json!({"minAvailable": 3, "selector": {"matchLabels": {"app": "web"}}}),
    );
    lab.expect(15, &["DisruptionBudgetUnmet"]);
    lab.set_waiting(&lab.pod_names()[0], "ErrImagePull", "gone");
    lab.expect(1, &["ImageNotPulled", "DisruptionBudgetUnmet"]);
    lab.patch(WEB, json!({"spec": {"replicas": 3}}));
    lab.run_pods_on("n1");
    lab.expect_well();
}

#[test]
fn a_tenant_is_down_without_a_majority_of_its_members() {
    let mut lab = Lab::new();
    for name in ["m1", "m2", "m3"] {
        let labels = json!({"kagero.dev/tenant-member": name});
        let spec =
            json!({"selector": {"matchLabels": labels}, "template": template(&labels, "web:1")});
        let metadata =
            json!({"name": name, "namespace": "default", "labels": {"kagero.dev/tenant": "acme"}});
        lab.world.create(
            "deployments.apps",
            json!({"metadata": metadata, "spec": spec}),
        );
    }
    lab.run_pods_on("n1");
    lab.expect_well();
    lab.set_waiting(&lab.pod_names()[0], "ErrImagePull", "gone");
    assert_eq!(
        lab.expect(2, &["ImageNotPulled", "TenantDegraded"])
            .severity,
        Severity::Warning
    );
    lab.set_waiting(&lab.pod_names()[1], "ErrImagePull", "gone");
    let worst = lab.after(2).problems.remove(0);
    assert_eq!(
        (worst.severity, &*worst.effects[0].summary),
        (Severity::Critical, "Tenant acme is down")
    );
    lab.run_pods_on("n1");
    lab.expect_well();
}

#[test]
fn a_tenant_s_own_word_and_a_failed_change_are_problems() {
    let unwell =
        |state| json!({"phase": "Applied", "health": {"state": state, "detail": "it says so"}});
    let failed = json!({"phase": "Failed", "message": "no room", "health": null});
    let mut lab = Lab::new();
    let tenant = json!({"metadata": {"name": "acme"}, "spec": {"image": "kagero:1"}});
    lab.world.create("tenants.kagero.dev", tenant);
    for (status, reason, severity) in [
        (unwell("NoLeader"), "TenantDown", Severity::Critical),
        (unwell("StateFull"), "TenantFailing", Severity::Critical),
        (unwell("MemberSilent"), "TenantDegraded", Severity::Warning),
        (failed, "TenantFailing", Severity::Warning),
    ] {
        lab.world
            .merge("tenants.kagero.dev//acme", json!({"status": status}));
        assert_eq!(lab.expect(3, &[reason]).severity, severity);
        lab.world.merge(
            "tenants.kagero.dev//acme",
            json!({"status": unwell("Ready")}),
        );
        lab.expect_well();
    }
}

#[test]
fn an_annotation_silences_an_object_or_its_namespace() {
    let mut lab = running("deployments.apps", Some(1));
    lab.set_waiting(&lab.pod_names()[0], "ErrImagePull", "gone");
    lab.after(1);
    for key in [WEB, "namespaces//default"] {
        for (value, is_silenced) in [
            ("True", true),
            ("false", false),
            ("2026-01-02", true),
            ("2025-12-31T23:00:00Z", false),
            ("JobFailed, imagenotpulled", true),
            ("JobFailed", false),
        ] {
            lab.annotate(key, SILENCE, value.into());
            let overview = lab.after(0);
            assert_eq!(
                (overview.problems.is_empty(), overview.silenced.len()),
                (is_silenced, is_silenced.into()),
                "{value}"
            );
        }
        lab.annotate(key, SILENCE, "1h".into());
        let reasons: Vec<_> = lab
            .after(0)
            .problems
            .into_iter()
            .map(|it| it.reason)
            .collect();
        assert_eq!(reasons, ["ImageNotPulled", "SilenceInvalid"]);
        lab.annotate(key, SILENCE, Value::Null);
    }
}

#[test]
fn a_stored_probe_with_a_host_is_named_where_a_new_one_would_be_refused() {
    let mut lab = Lab::new();
    lab.workload("deployments.apps", "web", Some(0));
    let container = json!({"name": "c", "image": "i", "resources": {}, "livenessProbe": {"tcpSocket": {"host": "127.0.0.1", "port": 22}}});
    lab.world.merge(
        "deployments.apps/default/web",
        json!({"spec": {"template": {"spec": {"containers": [container]}}}}),
    );
    lab.settle();
    lab.expect_well();
    lab.facts.pod_security = kagero_resource::PodSecurity::Baseline;
    lab.expect(0, &["Unguarded"]);
}
