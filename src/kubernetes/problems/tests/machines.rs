//! Machines, and what follows from their loss.

use kagero_records::machines::{Machine, PoolSize, Power};
use kagero_records::problems::{Problem, SILENCE, Severity};
use kagero_records::usage::Supply;
use kagero_records::vitals::Vitals;
use kagero_resource::cache::nodes::{TERMINATION_NOTICE, TerminationNotice};
use kagero_resource::cache::shutdown::SHUTDOWN;
use serde_json::{Value, json};

use super::sites::shop;
use super::{Lab, assert_has};
use crate::visible::{Right, restrict};

fn lose(lab: &mut Lab, node: &str) {
    lab.set_conditions(node, &[("Ready", "Unknown")]);
    lab.settle();
}

pub(crate) fn evict(lab: &mut Lab, node: &str) {
    let notice = TerminationNotice {
        incarnation: "1".into(),
        since: lab.world.now,
        deadline: lab.world.now,
    };
    lab.annotate(
        &format!("nodes//{node}"),
        TERMINATION_NOTICE,
        notice.encode().into(),
    );
    lose(lab, node);
}

fn bring_back(lab: &mut Lab, node: &str) {
    lab.annotate(&format!("nodes//{node}"), TERMINATION_NOTICE, Value::Null);
    lab.set_conditions(node, &[("Ready", "True")]);
    lab.run_pods_on(node);
}

/// `KubeNodeUnreachable`, `KubeletDown`
#[test]
fn a_dead_machine_is_one_problem_not_forty() {
    let mut lab = shop();
    for index in 0..39 {
        lab.workload("deployments.apps", &format!("app{index}"), Some(1));
    }
    lab.run_pods_on("n1");
    lab.facts.votes.silent.insert("n1".into());
    lose(&mut lab, "n1");
    for replaced in [false, true] {
        let problems = lab.after(1).problems;
        assert_eq!(
            (
                problems.len(),
                &*problems[0].summary,
                problems[0].effects.len()
            ),
            (1, "Machine n1 is down", 42),
            "{replaced}"
        );
        assert_eq!(problems[0].effects[0].summary, "shop.test is down");
        lab.settle();
    }
    let mut for_tenant = lab.after(0);
    restrict(&mut for_tenant, &|right| {
        matches!(
            right,
            Right::List {
                resource: "ingresses",
                namespace: "default",
                ..
            }
        )
    });
    let seen: Vec<_> = for_tenant
        .problems
        .iter()
        .map(|it| (&*it.reason, it.effects.len()))
        .collect();
    assert_eq!(
        (seen, for_tenant.is_partial, for_tenant.sites.len()),
        (vec![("SiteDown", 0)], true, 1)
    );
    lab.annotate("nodes//n1", SILENCE, "true".into());
    assert_eq!(
        lab.after(2).problems.len(),
        41,
        "what it has taken down is not silenced with it"
    );
    lab.facts.votes.silent.clear();
    bring_back(&mut lab, "n1");
    lab.expect_well();
}

#[test]
fn an_eviction_is_a_problem_only_if_it_lasts_or_takes_something_down() {
    let mut lab = shop();
    lab.facts.votes.silent.insert("n2".into());
    evict(&mut lab, "n2");
    lab.expect_pending(59);
    lab.expect(1, &["NodeEvicted", "VotesMissing"]);
    lab.facts.votes.silent.clear();
    bring_back(&mut lab, "n2");
    lab.expect_well();
    evict(&mut lab, "n1");
    lab.world.remove_terminating_pods();
    lab.settle();
    assert_eq!(
        lab.expect(0, &["NodeEvicted", "SiteDown", "PodsUnschedulable"])
            .severity,
        Severity::Critical
    );
    lab.run_pods_on("n2");
    lab.expect_pending(0);
}

/// `n1` gives notice of a shutdown that is due now.
fn shut_down(lab: &mut Lab) {
    let notice = TerminationNotice {
        incarnation: "1".into(),
        since: lab.world.now,
        deadline: lab.world.now,
    };
    lab.annotate("nodes//n1", TERMINATION_NOTICE, notice.encode().into());
    lab.annotate("nodes//n1", SHUTDOWN, json!(notice.deadline));
}

#[track_caller]
fn expect_only_a_warning(lab: &mut Lab, minutes: u64, summary: &str) {
    let overview = lab.after(minutes);
    let [problem] = &overview.problems[..] else {
        panic!("{overview:#?}");
    };
    assert_eq!(problem.summary, summary);
    assert!(problem.effects.iter().any(|it| it.reason == "SiteDown"));
    let all = overview.problems.iter().chain(&overview.pending);
    let mut all = all.flat_map(Problem::with_effects);
    assert!(
        all.all(|it| it.severity == Severity::Warning),
        "{overview:#?}"
    );
}

#[test]
fn a_reboot_is_not_critical_until_its_time_is_over() {
    let mut lab = shop();
    lab.delete("nodes//n2");
    shut_down(&mut lab);
    lab.expect_well();
    let pod = format!("pods/default/{}", lab.pod_names()[0]);
    let unready = json!({"status": {"conditions": [{"type": "Ready", "status": "False"}]}});
    lab.world.merge(&pod, unready);
    lab.settle();
    expect_only_a_warning(&mut lab, 2, "Machine n1 shuts down");
    lose(&mut lab, "n1");
    expect_only_a_warning(&mut lab, 6, "Machine n1 is stopped");
    lab.annotate("nodes//n1", TERMINATION_NOTICE, Value::Null);
    lab.set_conditions("n1", &[("Ready", "True")]);
    lab.settle();
    expect_only_a_warning(&mut lab, 6, "Machine n1 has restarted");
    let problem = lab.expect(1, &["PodsNotReady", "SiteDown"]);
    assert_eq!(problem.severity, Severity::Critical);
}

#[test]
fn a_shutdown_excuses_the_pods_that_it_replaces_and_no_others() {
    let mut lab = shop();
    shut_down(&mut lab);
    lab.delete(&format!("pods/default/{}", lab.pod_names()[0]));
    lab.world.remove_terminating_pods();
    let pod = format!("pods/default/{}", lab.pod_names()[0]);
    lab.world.merge(&pod, json!({"spec": {"nodeName": "n2"}}));
    lab.settle();
    expect_only_a_warning(&mut lab, 6, "Machine n1 shuts down");
    lab.run_pods_on("n2");
    lab.expect_well();
    assert!(lab.judge().open.is_empty(), "its end can be told");
    lab.workload("deployments.apps", "later", Some(1));
    let problem = lab.expect(2, &["PodsUnschedulable"]);
    assert_eq!(problem.severity, Severity::Critical);
}

#[test]
fn a_pool_is_judged_in_place_of_its_stopped_machines() {
    let mut lab = Lab::new();
    lab.facts
        .fleet
        .options
        .pools
        .insert("main".into(), PoolSize { min: 1, max: 2 });
    lab.facts.fleet.failure = Some("403".into());
    lab.expect(10, &["CloudFailing"]);
    lab.facts.fleet.failure = None;
    let set_power = |lab: &mut Lab, powers: [Power; 2]| {
        let machines = ["n1", "n2"].into_iter().zip(powers).map(|(name, power)| {
            lab.world.merge(
                &format!("nodes//{name}"),
                json!({"status": {"nodeInfo": {"machineID": name}}}),
            );
            let (id, name, pool, size) = (name.into(), name.into(), "main".into(), String::new());
            Machine {
                id,
                name,
                pool,
                size,
                power,
                set: None,
            }
        });
        lab.facts.fleet.machines = Some(machines.collect());
    };
    set_power(&mut lab, [Power::On, Power::Off]);
    evict(&mut lab, "n2");
    lab.after(600);
    lab.expect_well();
    lab.facts
        .fleet
        .options
        .pools
        .insert("main".into(), PoolSize { min: 2, max: 2 });
    lab.expect_pending(59);
    lab.warn("ConfigMap", "kube-system", "kagero-machines", "NoCapacity");
    assert_has(
        &lab.expect(1, &["PoolShort", "NodeEvicted"]).cause,
        "NoCapacity",
    );
    lab.facts
        .fleet
        .options
        .pools
        .insert("main".into(), PoolSize { min: 1, max: 2 });
    lab.expect_well();
    set_power(&mut lab, [Power::On, Power::On]);
    lab.expect_pending(2);
    lab.expect(1, &["NodeDown"]);
    bring_back(&mut lab, "n2");
    lab.expect_well();
}

/// `KubeNodeNotReady`, `KubeletPlegDurationHigh`, `KubeNodePressure`
#[test]
fn conditions_of_a_node() {
    let mut lab = Lab::new();
    lab.set_conditions("n1", &[("Ready", "False")]);
    lab.expect(1, &["NodeNotReady"]);
    for (condition, reason) in [
        ("MemoryPressure", "NodePressure"),
        ("DiskPressure", "NodePressure"),
        ("PIDPressure", "NodePressure"),
        ("ClockSkew", "ClockSkew"),
        ("kagero.dev/StateUnsaved", "StateNotKept"),
    ] {
        lab.set_conditions("n1", &[("Ready", "True"), (condition, "True")]);
        lab.expect(1, &[reason]);
        lab.set_conditions("n1", &[("Ready", "True"), (condition, "False")]);
        lab.expect_well();
    }
}

/// `KubeNodeReadinessFlapping`
#[test]
fn a_machine_that_comes_and_goes() {
    let mut lab = Lab::new();
    for _ in 0..3 {
        lab.expect_well();
        lose(&mut lab, "n1");
        lab.after(1);
        bring_back(&mut lab, "n1");
    }
    lab.expect(0, &["NodeFlapping"]);
    lab.after(15);
    lab.expect_well();
}

/// `KubeletTooManyPods`, `KubeNodeEviction`
#[test]
fn a_full_machine_that_evicts_a_pod() {
    let mut lab = Lab::new();
    lab.workload("deployments.apps", "web", Some(2));
    lab.run_pods_on("n1");
    lab.world.merge(
        "nodes//n1",
        json!({"status": {"allocatable": {"pods": "2"}}}),
    );
    lab.expect(15, &["NodeFull"]);
    let ended =
        json!({"type": "DisruptionTarget", "status": "True", "lastTransitionTime": lab.world.now});
    let status = json!({"phase": "Failed", "reason": "Evicted", "message": "low on memory", "conditions": [ended]});
    lab.world.merge(
        &format!("pods/default/{}", lab.pod_names()[0]),
        json!({ "status": status }),
    );
    lab.run_pods_on("n2");
    assert_has(&lab.expect(0, &["PodsEvicted"]).cause, "low on memory");
    lab.after(15);
    lab.expect_well();
}

/// `KubeletClientCertificateExpiration`, `KubeletClientCertificateRenewalErrors`
#[test]
fn what_only_a_node_knows() {
    let mut lab = Lab::new();
    let (why, well) = (Some("why".to_owned()), Vitals::default);
    let disk = Some(Supply {
        available: 1 << 30,
        capacity: 10 << 30,
    });
    for (vitals, reason) in [
        (Vitals { disk, ..well() }, "DiskFilling"),
        (
            Vitals {
                journal_failure: Some(String::new()),
                ..well()
            },
            "StateNotKept",
        ),
        (
            Vitals {
                renewal_failure: why,
                ..well()
            },
            "NodeCertificateNotRenewed",
        ),
    ] {
        lab.set_vitals("n1", vitals);
        lab.expect(5, &[reason]);
        lab.set_vitals("n1", well());
        lab.expect_well();
    }
    lab.facts.votes.answering = ["n1".into(), "n2".into()].into();
    lab.set_vitals(
        "n2",
        Vitals {
            notifies: true,
            ..well()
        },
    );
    assert_eq!(lab.expect(5, &["NotifyUnset"]).object.name, "n1");
    lab.facts.nodes.insert("n1".into(), Err("no answer".into()));
    lab.expect(3, &["NodeUnmeasured"]);
    lab.set_vitals(
        "n1",
        Vitals {
            notifies: true,
            ..well()
        },
    );
    lab.expect_well();
}

#[test]
fn a_nearly_full_disk_names_what_takes_its_room() {
    use kagero_records::vitals::DiskContent::{Files, Images, Pod, Volume};
    use kagero_records::vitals::{DiskPart, DiskUse};

    let mut lab = Lab::new();
    lab.set_conditions("n1", &[("Ready", "True"), ("DiskPressure", "True")]);
    let mut problem = |top: &str, parts: &[(_, &str, u64)]| {
        let part = |&(content, name, mib): &(_, &str, u64)| DiskPart {
            content,
            name: name.to_owned(),
            bytes: mib << 20,
        };
        let vitals = Vitals {
            disk: Some(Supply {
                available: 1 << 30,
                capacity: 20 << 30,
            }),
            disk_use: Some(DiskUse {
                top: top.to_owned(),
                largest: parts.iter().map(part).collect(),
            }),
            ..Vitals::default()
        };
        lab.set_vitals("n1", vitals);
        let problem = lab.expect(1, &["DiskFilling", "NodePressure"]);
        (problem.cause, problem.remedy)
    };
    let (dump, images) = ((Files, "/srv/dump", 10_240), (Images, "/i", 2_048));
    let (cause, remedy) = problem("/srv", &[dump, images, (Pod, "shop/web", 1)]);
    assert_eq!(
        cause,
        "1.0 GiB of 20.0 GiB are free. The room is taken by /srv/dump (10.0 GiB), \
         other files of the machine (7.0 GiB), images (2.0 GiB)"
    );
    assert_has(&remedy, "du -xah /srv |");
    assert_has(&problem("/; reboot", &[dump]).1, "du -xah / |");
    let (cause, remedy) = problem("/", &[(Volume, "db", 19_400)]);
    assert!(cause.ends_with("by the volume folder db (18.9 GiB)"));
    assert_has(&remedy, "kubectl exec");
}

#[test]
fn one_failed_call_to_the_cloud_does_not_make_a_short_pool_a_problem() {
    let mut lab = Lab::new();
    let fleet = &mut lab.facts.fleet;
    fleet
        .options
        .pools
        .insert("main".into(), PoolSize { min: 1, max: 1 });
    fleet.machines = Some(Vec::new());
    lab.expect_pending(35);
    lab.facts.fleet.failure = Some("503".into());
    lab.expect_pending(0);
    lab.facts.fleet.failure = None;
    lab.expect_pending(20);
    lab.expect(5, &["PoolShort"]);
}
