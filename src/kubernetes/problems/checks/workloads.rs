//! Workloads that should always have their pods, and pods that no workload has.

use jiff::SignedDuration;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::{Pod, ReplicationController};
use kagero_records::problems::{Object, Reason};
use kagero_resource::ObjectKey;
use kagero_resource::cache::{Cached, controller_of};

use super::pods::{Census, Tally, containers, diagnose, ending, of_claims};
use crate::evidence::last_warning;
use crate::finding::{Finding, Findings, minutes, object_of, time_of};
use crate::words::{count, kubectl};

/// A StatefulSet or a DaemonSet replaces one pod at a time, and has no deadline of its own.
const ROLLOUT_PATIENCE: SignedDuration = minutes(30);
/// A controller sees a change within a second.
const OBSERVE_PATIENCE: SignedDuration = minutes(5);

/// What a workload wants, and what its status says.
#[derive(Default)]
struct Wish {
    pods: usize,
    observed_generation: Option<i64>,
    /// Why its pods are not created.
    refusal: Option<String>,
    /// Why its newest version has not arrived, and how long that may last.
    rollout: Option<(String, SignedDuration)>,
    /// Whether its pods belong to their machines, and so are not missed while those are away.
    follows_machines: bool,
}

fn number(count: Option<i32>) -> usize {
    count.unwrap_or(0).max(0) as usize
}

pub(super) fn check(findings: &mut Findings<'_>, census: &Census<'_>) {
    let cache = &findings.facts.cache;
    let stranded = |set: &DaemonSet| census.of(&object_of(set)).map_or(0, |it| it.stranded);
    check_all(findings, census, of_deployment);
    check_all(findings, census, of_stateful_set);
    check_all(findings, census, |set| of_daemon_set(set, stranded(set)));
    check_all(findings, census, |set: &ReplicaSet| {
        let owner = controller_of(&set.metadata);
        owner
            .is_none_or(|owner| owner.kind != "Deployment")
            .then_some(Wish {
                pods: number(set.spec.as_ref()?.replicas),
                observed_generation: set.metadata.generation,
                ..Wish::default()
            })
    });
    check_all(findings, census, |controller: &ReplicationController| {
        Some(Wish {
            pods: number(controller.spec.as_ref()?.replicas),
            observed_generation: controller.metadata.generation,
            ..Wish::default()
        })
    });
    for (_, set) in cache.list::<DaemonSet>() {
        if let Some(finding) = misplaced(set, stranded(set)) {
            findings.add(Some(&set.metadata), finding);
        }
    }
    for ((namespace, _, name), tally) in census.0.iter().filter(|((_, kind, _), _)| *kind == "Pod")
    {
        let is_well = tally.failed.is_none() && tally.troubled.is_empty() && tally.stranded == 0;
        if !is_well
            && let Some(pod) = cache.get::<Pod>(&ObjectKey::new(*namespace, *name))
            && let Some(finding) = of_single_pod(findings, pod, tally)
        {
            findings.add(Some(&pod.metadata), finding);
        }
    }
}

fn check_all<T: Cached>(
    findings: &mut Findings<'_>,
    census: &Census<'_>,
    wish: impl Fn(&T) -> Option<Wish>,
) {
    for (_, workload) in findings.facts.cache.list::<T>() {
        let (meta, object, none) = (workload.meta(), object_of(&**workload), Tally::default());
        let Some(wish) = wish(workload).filter(|_| meta.deletion_timestamp.is_none()) else {
            continue;
        };
        let tally = census.of(&object).unwrap_or(&none);
        let is_unseen = wish.observed_generation < meta.generation;
        let unseen = is_unseen.then(|| {
            (
                "its controller has not seen its last change".to_owned(),
                OBSERVE_PATIENCE,
            )
        });
        let stuck = || {
            let (cause, patience) = unseen.or(wish.rollout.clone())?;
            let finding = Finding::new(
                object.clone(),
                Reason::RolloutStuck,
                format!("{object} is not updated"),
            )
            .cause(cause)
            .remedy(format!("{} shows more", kubectl("describe", &object)));
            Some(finding.patience(patience))
        };
        if let Some(finding) = shortage(findings, &object, &wish, tally).or_else(stuck) {
            findings.add(Some(meta), finding);
        }
    }
}

fn shortage(
    findings: &Findings<'_>,
    object: &Object,
    wish: &Wish,
    tally: &Tally<'_>,
) -> Option<Finding> {
    let missing = |what: &str| {
        Finding::new(
            object.clone(),
            Reason::PodsMissing,
            format!("{object} {what}"),
        )
    };
    let finding = if let Some(finding) = diagnose(findings, object, &tally.troubled) {
        finding
    } else if tally.ready >= wish.pods {
        return None;
    } else if tally.node_away.is_some() && !wish.follows_machines {
        missing("has lost pods with their machine")
            .cause("their machine is away, and they are not replaced yet")
            .remedy("bring that machine back; pods without a local volume move by themselves")
            .patience(SignedDuration::from_secs(20))
            .because(tally.node_away.clone())
    } else {
        let event = last_warning(findings.facts, object, &["FailedCreate"]);
        let refusal = wish.refusal.clone().or(event.map(|event| event.message));
        let held = tally
            .ending
            .and_then(|key| findings.facts.cache.peek_pod(key));
        missing("lacks pods")
            .because(held.and_then(|pod| of_claims(findings, &pod, Reason::VolumeNotSaved)))
            .patience(if refusal.is_some() {
                SignedDuration::from_secs(20)
            } else {
                minutes(2)
            })
            .cause(refusal.unwrap_or("they are not created".to_owned()))
            .remedy(format!("{} shows more", kubectl("describe", object)))
    };
    let cause = format!(
        "{} of {} ready: {}",
        tally.ready,
        count(wish.pods, "pod"),
        finding.cause
    );
    Some(
        finding
            .cause(cause)
            .critical_if(tally.ready == 0 && wish.pods > 0),
    )
}

fn of_deployment(deployment: &Deployment) -> Option<Wish> {
    let status = deployment.status.as_ref();
    let message_of = |kind: &str, state: &str| {
        let mut conditions = status?.conditions.iter().flatten();
        let condition = conditions.find(|it| it.type_ == kind && it.status == state)?;
        condition
            .message
            .clone()
            .or(condition.reason.clone())
            .filter(|it| !it.is_empty())
    };
    Some(Wish {
        pods: number(deployment.spec.as_ref()?.replicas),
        observed_generation: status.and_then(|status| status.observed_generation),
        refusal: message_of("ReplicaFailure", "True"),
        rollout: (message_of("ReplicaFailure", "True").map(|cause| (cause, minutes(1))))
            .or(message_of("Progressing", "False").map(|cause| (cause, SignedDuration::ZERO))),
        follows_machines: false,
    })
}

fn behind(updated: usize, wanted: usize) -> Option<(String, SignedDuration)> {
    let cause = format!(
        "{updated} of {} have its newest template",
        count(wanted, "pod")
    );
    (updated < wanted).then_some((cause, ROLLOUT_PATIENCE))
}

fn of_stateful_set(set: &StatefulSet) -> Option<Wish> {
    let (spec, status) = (set.spec.as_ref()?, set.status.as_ref());
    let strategy = spec.update_strategy.as_ref();
    let kept = match strategy.and_then(|it| it.type_.as_deref()) {
        Some("OnDelete") => spec.replicas,
        _ => strategy.and_then(|it| it.rolling_update.as_ref()?.partition),
    };
    let updated = number(status.and_then(|status| status.updated_replicas));
    Some(Wish {
        pods: number(spec.replicas),
        observed_generation: status.and_then(|status| status.observed_generation),
        rollout: behind(updated, number(spec.replicas).saturating_sub(number(kept))),
        ..Wish::default()
    })
}

/// `stranded` pods are on machines that are away. The status counts them as misplaced, or as wanted if they tolerate that.
fn of_daemon_set(set: &DaemonSet, stranded: usize) -> Option<Wish> {
    let status = set.status.as_ref();
    let away = stranded.saturating_sub(number(status.map(|it| it.number_misscheduled)));
    let pods = number(status.map(|it| it.desired_number_scheduled)).saturating_sub(away);
    let strategy = set.spec.as_ref()?.update_strategy.as_ref();
    let is_by_hand = strategy.and_then(|it| it.type_.as_deref()) == Some("OnDelete");
    let updated = number(status.and_then(|status| status.updated_number_scheduled));
    Some(Wish {
        pods,
        observed_generation: status.and_then(|status| status.observed_generation),
        refusal: None,
        rollout: behind(updated, pods).filter(|_| !is_by_hand),
        follows_machines: true,
    })
}

fn misplaced(set: &DaemonSet, stranded: usize) -> Option<Finding> {
    let pods = number(Some(set.status.as_ref()?.number_misscheduled));
    let pods = pods.checked_sub(stranded).filter(|pods| *pods > 0)?;
    let object = object_of(set);
    let finding = Finding::new(
        object.clone(),
        Reason::PodsMisplaced,
        format!("{object} runs where it should not"),
    )
    .cause(format!(
        "{} on machines that its selector or tolerations exclude",
        count(pods, "pod")
    ))
    .remedy("delete those pods, or let it tolerate the machines' taints")
    .patience(minutes(15));
    Some(finding)
}

fn of_single_pod(findings: &Findings<'_>, pod: &Pod, tally: &Tally<'_>) -> Option<Finding> {
    let object = object_of(pod);
    if tally.failed.is_none() {
        let wish = Wish {
            pods: 1,
            ..Wish::default()
        };
        return shortage(findings, &object, &wish, tally);
    }
    let exit = containers(pod).find_map(|container| {
        let exit = container
            .state
            .as_ref()?
            .terminated
            .as_ref()
            .filter(|it| it.exit_code != 0)?;
        Some((
            ending(&container.name, exit),
            time_of(exit.finished_at.as_ref()),
        ))
    });
    let (cause, since) = exit.unzip();
    let message = pod
        .status
        .as_ref()?
        .message
        .clone()
        .filter(|it| !it.is_empty());
    let mut finding = Finding::new(
        object.clone(),
        Reason::PodFailed,
        format!("{object} has failed"),
    )
    .cause(
        message
            .or(cause)
            .unwrap_or("its phase is Failed".to_owned()),
    )
    .remedy(format!(
        "read its log, and then {}",
        kubectl("delete", &object)
    ))
    .since(since.flatten())
    // The program that made it may be about to remove it.
    .patience(minutes(1));
    finding.pod = Some(object.name);
    pod.metadata.deletion_timestamp.is_none().then_some(finding)
}
