//! Tenants, by the Deployments of their members and by what they say of themselves. Their workloads are on their own lists.

use std::collections::BTreeMap;

use jiff::SignedDuration;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Namespace;
use kagero_records::problems::{Object, Reason, Severity};
use kagero_records::tenants::{KEY_PREFIX, Phase, State, TenantObject};
use kagero_resource::ObjectKey;
use kagero_resource::kept_tenants::has_deleted;

use crate::finding::{Finding, Findings, minutes, object_of};
use crate::words::count;

const TENANT_LABEL: &str = "kagero.dev/tenant";
const MEMBER_LABEL: &str = "kagero.dev/tenant-member";
/// Most damage is repaired within seconds.
const DAMAGE_PATIENCE: SignedDuration = SignedDuration::from_secs(30);

/// The members of one tenant.
#[derive(Default)]
struct Members {
    count: usize,
    /// The findings about those that have no ready pod.
    down: Vec<String>,
}

pub(super) fn check(findings: &mut Findings<'_>) {
    check_members(findings);
    for (_, record) in findings.facts.view.range(KEY_PREFIX) {
        if let Ok(tenant) = serde_json::from_slice(&record.value) {
            check_status(findings, tenant);
        }
    }
}

fn check_status(
    findings: &mut Findings<'_>,
    TenantObject {
        metadata, status, ..
    }: TenantObject,
) {
    let name = metadata.name.as_deref().unwrap_or_default();
    let (object, namespace) = (
        Object::new("Tenant", "", name),
        Object::new("Namespace", "", &format!("tenant-{name}")),
    );
    let since = status
        .conditions
        .first()
        .map(|it| it.last_transition_time.0);
    if status.phase == Some(Phase::Waiting)
        && status.members == 0
        && has_deleted(&findings.facts.view, name)
    {
        let summary = format!("Tenant {name} was deleted, and waits for a decision");
        let finding = Finding::new(object, Reason::TenantFailing, summary)
            .cause(status.message)
            .remedy(format!(
                "run `kagero tenant restore {name}` to bring it back, or `kagero tenant create {name}` to begin empty"
            ));
        findings.add(Some(&metadata), finding.since(since));
        return;
    }
    if let Some(damage) = status.damage() {
        let summary = format!("Tenant {name} is damaged");
        let finding = Finding::new(namespace.clone(), Reason::TenantFailing, summary)
            .cause(&damage.message)
            .remedy("remove that cause; the host then repairs the tenant by itself")
            .since(Some(damage.last_transition_time.0));
        findings.add(Some(&metadata), finding.patience(DAMAGE_PATIENCE));
    }
    if status.phase == Some(Phase::Failed) && !status.message.is_empty() {
        let finding = Finding::new(
            object.clone(),
            Reason::TenantFailing,
            format!("Tenant {name} is not what its spec says"),
        )
        .cause(status.message)
        .remedy(format!(
            "correct the spec, or fix the cause and run `kagero tenant set {name}`"
        ));
        findings.add(Some(&metadata), finding.since(since).patience(minutes(2)));
    }
    let Some(health) = status.health.filter(|it| !it.detail.is_empty()) else {
        return;
    };
    let (reason, what) = match health.state {
        State::Ready => return,
        State::NoAnswer | State::NoLeader => (Reason::TenantDown, "is down"),
        State::MemberSilent => (Reason::TenantDegraded, "lacks a member"),
        State::StateFull => (Reason::TenantFailing, "refuses writes"),
        State::BackupsFail => (Reason::TenantFailing, "has no new backups"),
    };
    // The pods tell more.
    if reason == Reason::TenantFailing || findings.find(&namespace, reason).is_none() {
        let finding = Finding::new(object, reason, format!("Tenant {name} {what}"))
            .cause(health.detail)
            .remedy(format!(
                "see `kagero status` with its kubeconfig, and the logs of the pods in {}",
                namespace.name
            ))
            .critical_if(reason == Reason::TenantDown || health.state == State::StateFull);
        findings.add(Some(&metadata), finding.since(since).patience(minutes(2)));
    }
}

fn check_members(findings: &mut Findings<'_>) {
    let cache = &findings.facts.cache;
    let mut tenants: BTreeMap<(&str, &str), Members> = BTreeMap::new();
    for (key, deployment) in cache.list::<Deployment>() {
        let selector = deployment
            .spec
            .as_ref()
            .and_then(|spec| spec.selector.match_labels.as_ref());
        let tenant = deployment
            .metadata
            .labels
            .as_ref()
            .and_then(|labels| labels.get(TENANT_LABEL));
        let Some(tenant) =
            tenant.filter(|_| selector.is_some_and(|it| it.contains_key(MEMBER_LABEL)))
        else {
            continue;
        };
        let members = tenants.entry((&key.namespace, tenant)).or_default();
        let found = findings.find(&object_of(&**deployment), Reason::PodsMissing);
        members.count += 1;
        members
            .down
            .extend(found.filter(|id| findings.by_id[id].severity == Severity::Critical));
    }
    for ((namespace, tenant), Members { count: size, down }) in tenants {
        let (Some(first), Some(namespace)) = (
            down.first(),
            cache.get::<Namespace>(&ObjectKey::new("", namespace)),
        ) else {
            continue;
        };
        let is_down = down.len() * 2 >= size;
        let (reason, what) = if is_down {
            (Reason::TenantDown, "is down")
        } else {
            (Reason::TenantDegraded, "lacks a member")
        };
        // The other members stand in for one that is down.
        for id in &down {
            findings
                .by_id
                .get_mut(id)
                .expect("it was found above")
                .severity = Severity::Warning;
        }
        let member = &findings.by_id[first];
        let finding = Finding::new(
            object_of(&**namespace),
            reason,
            format!("Tenant {tenant} {what}"),
        )
        .cause(format!(
            "{} of its {} ready",
            size - down.len(),
            count(size, "member")
        ))
        .remedy("fix its members' pods; `kagero tenant list` shows them")
        .critical_if(is_down)
        .since(member.since)
        .patience(member.patience.min(minutes(2)))
        .because(Some(first.clone()));
        findings.add(Some(&namespace.metadata), finding);
    }
}
