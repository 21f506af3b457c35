//! [`compare`]: in which settings the nodes differ, and on which the members agree. No I/O.

use k8s_openapi::api::core::v1::Node;
use kagero_problems::{Disagreement, Facts, Fixed, SettingValue};
use kagero_records::settings::{Report, Saved};
use kagero_resource::cache::nodes::is_ready;
use kagero_settings::{Row, Scope, TABLE};

use super::super::polling::contact_of;
use super::{is_reported, ranges};

/// Each further value would be compared with all others, and a problem has no room for it.
const VALUES_MAX: usize = 8;

pub(super) struct Comparison {
    pub disagreements: Vec<Disagreement>,
    /// Empty while a member that runs has not answered.
    pub agreements: Vec<Agreement>,
}

/// What is to be saved of a setting.
pub(super) struct Agreement {
    pub row: &'static Row,
    /// `None` if no member gives it.
    pub text: Option<String>,
}

/// The nodes whose values of a setting mean the same, although their texts may differ.
struct Party<'a> {
    /// The first text that one of them gives.
    text: Option<&'a str>,
    nodes: Vec<&'a str>,
}

/// The reports of the nodes that run. A node of an earlier release has none.
#[derive(Default)]
struct Reports<'a> {
    members: Vec<(&'a str, &'a Report)>,
    workers: Vec<(&'a str, &'a Report)>,
    lacks_member: bool,
}

pub(super) fn compare(facts: &Facts, saved: &Saved) -> Comparison {
    let reports = Reports::of(facts);
    let (mut disagreements, mut agreements) = (Vec::new(), Vec::new());
    for row in TABLE.iter().filter(|row| is_reported(row, false)) {
        let mut parties = Vec::new();
        join(&mut parties, row, &reports.members);
        let agreed = match &parties[..] {
            [all] => Some(all.text),
            _ => None,
        };
        if is_reported(row, true) {
            join(&mut parties, row, &reports.workers);
        }
        let fixed = fixed(row, facts, saved);
        let text = match &fixed {
            Some(fixed) => Some(Some(&*fixed.value)),
            // Whoever restores the cluster must not choose it anew.
            None if row.fixed.is_some() => agreed.map(|text| text.or(row.default)),
            None => agreed,
        };
        agreements.extend(text.map(|text| Agreement {
            row,
            text: text.map(str::to_owned),
        }));
        let is_wrong = match &fixed {
            Some(fixed) => {
                parties.retain(|party| !row.same(party.text, &*fixed.value));
                !parties.is_empty()
            }
            None => row.scope == Scope::Cluster && parties.len() > 1,
        };
        if is_wrong {
            disagreements.push(Disagreement {
                setting: row.name,
                values: parties.iter().map(|party| party.shown(row)).collect(),
                fixed,
            });
        }
    }
    if reports.lacks_member || reports.members.is_empty() {
        agreements.clear();
    }
    Comparison {
        disagreements,
        agreements,
    }
}

/// `None` while nothing in the cluster depends on the setting.
fn fixed(row: &Row, facts: &Facts, saved: &Saved) -> Option<Fixed> {
    let (reason, saved) = (row.fixed?, saved.plain.get(row.name));
    let value = match row.name {
        "service-cidr" => ranges::of_services(&facts.cache)?.to_string(),
        "pod-cidr" => ranges::of_pods(&facts.cache, saved, row.default)?,
        _ => saved?.clone(),
    };
    Some(Fixed { value, reason })
}

/// Adds each node to the party that has its value.
fn join<'a>(parties: &mut Vec<Party<'a>>, row: &Row, reports: &[(&'a str, &'a Report)]) {
    for (node, report) in reports {
        let text = report.given.get(row.name).map(String::as_str);
        let known = parties.iter().position(|party| row.same(party.text, text));
        if let Some(index) = known {
            let party = &mut parties[index];
            party.text = party.text.or(text);
            party.nodes.push(node);
        } else if parties.len() < VALUES_MAX {
            let nodes = vec![*node];
            parties.push(Party { text, nodes });
        }
    }
}

impl Party<'_> {
    fn shown(&self, row: &Row) -> (SettingValue, Vec<String>) {
        let value = match self.text.or(row.default) {
            None => SettingValue::Unset,
            Some(_) if row.is_secret => SettingValue::Secret,
            Some(text) => SettingValue::Text(text.to_owned()),
        };
        (value, self.nodes.iter().map(ToString::to_string).collect())
    }
}

impl<'a> Reports<'a> {
    fn of(facts: &'a Facts) -> Self {
        let mut reports = Self::default();
        let ready = facts.cache.list::<Node>().filter(|(_, it)| is_ready(it));
        for (key, contact) in ready.filter_map(|(key, node)| Some((key, contact_of(node)?))) {
            let is_member = contact.token.is_none();
            let Some(Ok(vitals)) = facts.nodes.get(&key.name) else {
                reports.lacks_member |= is_member;
                continue;
            };
            let list = if is_member {
                &mut reports.members
            } else {
                &mut reports.workers
            };
            list.extend(vitals.settings.as_ref().map(|it| (&*key.name, it)));
        }
        reports
    }
}
