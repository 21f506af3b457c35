//! Sums problems up by namespace and reason, such as "220 Jobs have failed in contest".

use std::collections::BTreeMap;

use kagero_records::problems::{Group, Object, Problem, Reason, Severity};

use crate::turns::in_turns;
use crate::words::count;

/// So many alike problems are named one by one. More are summed up.
pub(crate) const NAMED_MAX: usize = 3;

/// Problems with the same key are alike.
pub(crate) type Key<'a> = (&'a str, &'a str, &'a str, Severity);

pub(crate) fn key<'a>(object: &'a Object, reason: &'a str, severity: Severity) -> Key<'a> {
    (&object.namespace, &object.kind, reason, severity)
}

pub(crate) fn key_of(problem: &Problem) -> Key<'_> {
    key(&problem.object, &problem.reason, problem.severity)
}

/// Alike items, in their order. There is at least one.
pub(crate) struct Alike<'a, T> {
    pub key: Key<'a>,
    pub members: Vec<&'a T>,
}

/// The namespaces take turns. Within a turn, the one that has least is first.
pub(crate) fn gather<'a, T>(
    items: impl IntoIterator<Item = &'a T>,
    key: impl Fn(&'a T) -> Key<'a>,
) -> Vec<Alike<'a, T>> {
    let (mut groups, mut places) = (Vec::new(), BTreeMap::new());
    let mut totals: BTreeMap<&str, usize> = BTreeMap::new();
    for item in items {
        let key = key(item);
        let place = *places.entry(key).or_insert_with(|| {
            let members = Vec::new();
            groups.push(Alike { key, members });
            groups.len() - 1
        });
        groups[place].members.push(item);
        *totals.entry(key.0).or_default() += 1;
    }
    groups.sort_by_key(|it| totals[it.key.0]);
    in_turns(groups, |it| (it.key.0, it.key.3))
}

impl<T> Alike<'_, T> {
    pub fn is_summed_up(&self) -> bool {
        self.members.len() > NAMED_MAX
    }

    /// Such as "220 Jobs have failed in contest".
    pub fn summary(&self) -> String {
        let ((namespace, kind, reason, _), number) = (self.key, self.members.len());
        let objects = match kind {
            "Ingress" if number > 1 => format!("{number} Ingresses"),
            kind => count(number, kind),
        };
        let what = match Reason::of_name(reason).filter(|_| number > 1) {
            Some(Reason::SiteDown) => format!("{number} sites are down"),
            Some(Reason::SiteWithoutAddress) => format!("{number} sites may be down"),
            Some(Reason::SiteFailing) => format!("{number} sites answer with errors"),
            Some(Reason::JobFailed | Reason::CronJobFailed | Reason::PodFailed) => {
                format!("{objects} have failed")
            }
            Some(Reason::NodeDown | Reason::ServiceDown | Reason::TenantDown) => {
                format!("{objects} are down")
            }
            Some(Reason::PodsCrashing) => format!("{objects} keep crashing"),
            Some(Reason::ImageNotPulled) => format!("{objects} get no image"),
            Some(Reason::PodsMissing) => format!("{objects} lack pods"),
            Some(Reason::PodsNotReady) => format!("{objects} are not ready"),
            Some(Reason::PodsUnschedulable) => format!("{objects} find no machine"),
            _ => format!("{reason} of {objects}"),
        };
        match namespace {
            "" => what,
            namespace => format!("{what} in {namespace}"),
        }
    }

    pub fn to_group(&self, omitted: usize) -> Group {
        let (namespace, kind, reason, severity) = self.key;
        Group {
            namespace: namespace.to_owned(),
            kind: kind.to_owned(),
            reason: reason.to_owned(),
            severity,
            count: self.members.len(),
            omitted,
            summary: self.summary(),
        }
    }
}

/// The groups that are too large to name, or of which some are `omitted`.
pub(crate) fn of(listed: &[Problem], omitted: &[Problem]) -> Vec<Group> {
    let mut omitted_counts: BTreeMap<Key<'_>, usize> = BTreeMap::new();
    for problem in omitted {
        *omitted_counts.entry(key_of(problem)).or_default() += 1;
    }
    let to_group = |alike: &Alike<'_, Problem>| {
        let omitted = omitted_counts.get(&alike.key).copied().unwrap_or_default();
        (alike.is_summed_up() || omitted > 0).then(|| alike.to_group(omitted))
    };
    let all = gather(listed.iter().chain(omitted), key_of);
    all.iter().filter_map(to_group).collect()
}
