//! The cluster as a whole: its votes, its state, the object store, the repository, and its own messages.

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kagero_records::problems::{CLUSTER_KIND, Object, Reason};
use kagero_resource::cache::nodes::{is_ready, join_token};

use crate::facts::Facts;
use crate::finding::{Finding, Findings, minutes, object_of, time_of};
use crate::words::{bytes, count, kubectl};

const STATE_FILLING_PERCENT: u64 = 85;
/// From here on, writes are refused or soon will be.
const STATE_FULL_PERCENT: u64 = 95;

pub(super) fn check(findings: &mut Findings<'_>) {
    let facts = findings.facts;
    let store = store(facts);
    let backups = state_backups(facts).map(|it| it.because(store.as_ref().map(Finding::id)));
    let found = [
        votes(findings),
        state(facts),
        store,
        backups,
        manifests(facts),
    ];
    for finding in found
        .into_iter()
        .flatten()
        .chain(folders(facts))
        .chain(receivers(facts))
    {
        findings.add(None, finding);
    }
    for (_, service) in facts.cache.list::<APIService>() {
        if let Some(finding) = api_service(service) {
            findings.add(Some(&service.metadata), finding);
        }
    }
}

fn about(reason: Reason, summary: &str) -> Finding {
    Finding::new(Object::cluster(), reason, summary.to_owned())
}

fn votes(findings: &Findings<'_>) -> Option<Finding> {
    let votes = &findings.facts.votes;
    let there = votes.answering.len();
    let wanted = votes.wanted.max(there + votes.silent.len());
    if there >= wanted {
        return None;
    }
    let nodes = findings.facts.cache.list::<Node>();
    let absent = nodes.filter(|(_, node)| !is_ready(node) && join_token(node).is_none());
    let mut missing = votes.silent.iter().chain(absent.map(|(key, _)| &key.name));
    let cause = match votes.silent.first() {
        Some(name) => format!("{name} does not answer, and no other machine has taken its vote"),
        None => "no other machine has taken the missing vote".to_owned(),
    };
    let finding = about(
        Reason::VotesMissing,
        &format!("{there} of {} answer", count(wanted, "voter")),
    )
    .cause(cause)
    .remedy("bring that machine back, or add one. Without a majority the cluster takes no changes")
    .patience(minutes(2))
    .because(missing.find_map(|name| findings.node_away(name)));
    Some(finding)
}

fn state(facts: &Facts) -> Option<Finding> {
    let (used, quota) = facts.state_bytes?;
    let is_above = |percent| used * 100 >= quota * percent;
    let is_full = is_above(STATE_FULL_PERCENT);
    let summary = if is_full {
        "The cluster's state is full"
    } else {
        "The cluster's state is nearly full"
    };
    is_above(STATE_FILLING_PERCENT).then(|| {
        about(Reason::StateFilling, summary)
            .cause(format!("it takes {} of {}; beyond that, writes are refused", bytes(used), bytes(quota)))
            .remedy("delete objects that nobody needs, or give the nodes more memory or a larger --state-quota")
            .critical_if(is_full)
    })
}

fn store(facts: &Facts) -> Option<Finding> {
    let finding = match facts.store.as_ref()? {
        Ok(true) => return None,
        Ok(false) => about(
            Reason::StoreFailing,
            "The state is not in the object store yet",
        )
        .cause("this leader has not completed a snapshot")
        .patience(minutes(10)),
        Err(why) => about(Reason::StoreFailing, "The state is not backed up")
            .cause(why)
            .patience(minutes(1)),
    };
    Some(finding.remedy("run `kagero doctor` on the leader, which tries the object store"))
}

/// The copies of the state that are kept for hours and days, and the backups of pushed images.
fn state_backups(facts: &Facts) -> Option<Finding> {
    let cause = facts
        .vitals()
        .find_map(|(_, it)| it.backup_failure.as_ref())?;
    let finding = about(Reason::BackupFailing, "A backup of the cluster has failed")
        .cause(cause)
        .remedy("run `kagero doctor` on the leader, and then `kagero backup save`");
    Some(finding)
}

fn manifests(facts: &Facts) -> Option<Finding> {
    if facts.are_manifests_paused {
        let finding = about(Reason::ManifestsPaused, "The repository is not followed")
            .cause("somebody has paused it")
            .remedy(
                "`kubectl -n kube-system annotate configmap kagero-manifests kagero.dev/paused-`",
            )
            .patience(minutes(60));
        return Some(finding);
    }
    let finding = about(
        Reason::ManifestsFailing,
        "The repository's newest commit is not applied",
    )
    .cause(facts.manifests_failure.as_ref()?)
    .remedy("fix the repository or the way to it; the leader fetches it again by itself");
    Some(finding)
}

fn folders(facts: &Facts) -> impl Iterator<Item = Finding> {
    let failing = facts.failing_folders.iter();
    failing.filter(|_| !facts.are_manifests_paused).map(|(path, cause)| {
        let summary = format!("The repository's folder {path} is not applied");
        Finding::new(Object::new(CLUSTER_KIND, "", path), Reason::ManifestsFailing, summary)
            .cause(cause)
            .remedy("fix the folder, or give the cluster what it lacks; `kagero diff FOLDER` tries the repository before a push")
            .patience(minutes(1))
    })
}

fn receivers(facts: &Facts) -> impl Iterator<Item = Finding> {
    let failures = [
        (
            &facts.notify_failure,
            Reason::NotifyFailing,
            "Messages are not delivered",
            "notify",
        ),
        (
            &facts.heartbeat_failure,
            Reason::HeartbeatFailing,
            "Heartbeats are not delivered",
            "heartbeat",
        ),
    ];
    failures
        .into_iter()
        .filter_map(|(failure, reason, summary, setting)| {
            let finding = about(reason, summary)
                .cause(failure.as_ref()?)
                .remedy(format!(
                    "check the URL of the setting `{setting}`, and try it with `kagero notify`"
                ))
                .patience(minutes(3));
            Some(finding)
        })
}

fn api_service(service: &APIService) -> Option<Finding> {
    let mut conditions = service.status.as_ref()?.conditions.iter().flatten();
    let down = conditions.find(|it| it.type_ == "Available" && it.status == "False")?;
    let object = object_of(service);
    let remedy = format!("fix its pods, or remove it: {}", kubectl("delete", &object));
    let summary = format!("The API {} does not answer", object.name);
    let finding = Finding::new(object, Reason::ApiServiceDown, summary)
        .cause(format!(
            "it is not available: {}",
            down.message.as_deref().unwrap_or_default()
        ))
        .remedy(remedy)
        .since(time_of(down.last_transition_time.as_ref()))
        .patience(minutes(5));
    Some(finding)
}
