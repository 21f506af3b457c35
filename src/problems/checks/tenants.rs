//! Tenants, by the Deployments of their members. What goes on inside a tenant is on that tenant's own list.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Namespace;
use kagero_records::problems::Severity;
use kagero_resource::ObjectKey;

use crate::finding::{Finding, Findings, minutes, object_of};
use crate::reason::Reason;
use crate::words::count;

const TENANT_LABEL: &str = "kagero.dev/tenant";
const MEMBER_LABEL: &str = "kagero.dev/tenant-member";

/// The members of one tenant.
#[derive(Default)]
struct Members {
    count: usize,
    /// The findings about those that have no ready pod.
    down: Vec<String>,
}

pub(super) fn check(findings: &mut Findings<'_>) {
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
        .remedy("mend its members' pods; `kagero tenant list` shows them")
        .critical_if(is_down)
        .since(member.since)
        .patience(member.patience.min(minutes(2)))
        .because(Some(first.clone()));
        findings.add(Some(&namespace.metadata), finding);
    }
}
