//! Settings that must be the same on all nodes, and those that cannot change.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use kagero_records::problems::{CLUSTER_KIND, Object, Reason};
use kagero_resource::cache::nodes::is_ready;
use kagero_resource::limits::without_middle;

use super::machines::away_since;
use crate::facts::{Disagreement, Facts, Fixed, SettingValue};
use crate::finding::{Finding, Findings, id_of, minutes};

/// A rolling restart goes on to its next node within this time.
const PAUSE_MAX: SignedDuration = minutes(1);
/// For so long, a node that is away may be rebooting with new settings.
const REBOOT_TIME_MAX: SignedDuration = minutes(5);
/// With these bounds, the cause has room for several values.
const NODES_NAMED_MAX: usize = 4;
const VALUE_BYTES_MAX: usize = 100;

pub(super) fn check(findings: &mut Findings<'_>) {
    let facts = findings.facts;
    if facts.disagreements.is_empty() {
        return;
    }
    let last_restart = last_restart(facts);
    for disagreement in &facts.disagreements {
        let finding = match &disagreement.fixed {
            Some(fixed) => cannot_change(disagreement, fixed),
            None => differs(disagreement).since(last_restart),
        };
        findings.add(None, finding);
    }
}

/// The id of the finding about a setting.
pub(super) fn id(setting: &str) -> String {
    id_of(&object(setting), Reason::SettingDiffers)
}

fn object(setting: &str) -> Object {
    Object::new(CLUSTER_KIND, "", setting)
}

fn last_restart(facts: &Facts) -> Option<Timestamp> {
    let nodes = facts.cache.list::<Node>();
    let is_under_way = nodes
        .filter(|(_, node)| !is_ready(node))
        .filter_map(|(_, node)| away_since(node))
        .any(|since| facts.now.duration_since(since) < REBOOT_TIME_MAX);
    let starts = facts
        .vitals()
        .filter_map(|(_, vitals)| Some(vitals.settings.as_ref()?.since));
    starts.chain(is_under_way.then_some(facts.now)).max()
}

fn differs(disagreement: &Disagreement) -> Finding {
    let setting = disagreement.setting;
    let summary = format!("The nodes differ in the setting `{setting}`");
    Finding::new(object(setting), Reason::SettingDiffers, summary)
        .cause(who_has_what(disagreement))
        .remedy(remedy(setting, "VALUE"))
        .patience(PAUSE_MAX)
}

fn cannot_change(disagreement: &Disagreement, Fixed { value, reason }: &Fixed) -> Finding {
    let (setting, wrong) = (disagreement.setting, who_has_what(disagreement));
    let summary = format!("The setting `{setting}` cannot change");
    Finding::new(object(setting), Reason::SettingCannotChange, summary)
        .cause(format!(
            "{wrong}, but the cluster keeps `{value}`: {reason}"
        ))
        .remedy(remedy(setting, value))
}

fn remedy(setting: &str, value: &str) -> String {
    format!(
        "`kagero up --set {setting}={value}`; or write `{setting}: {value}` into each node's /etc/kagero/config.yaml, and \
         restart it"
    )
}

/// Such as ``n1 has `restricted`; n2, n3 have `baseline` ``.
fn who_has_what(disagreement: &Disagreement) -> String {
    let mut secrets = 0;
    let describe = |(value, nodes): &(SettingValue, Vec<String>)| {
        let named = nodes[..nodes.len().min(NODES_NAMED_MAX)].join(", ");
        let who = match nodes.len() {
            1 => format!("{named} has"),
            ..=NODES_NAMED_MAX => format!("{named} have"),
            count => format!("{named} and {} more have", count - NODES_NAMED_MAX),
        };
        secrets += usize::from(*value == SettingValue::Secret);
        match value {
            SettingValue::Unset => format!("{who} none"),
            SettingValue::Text(text) => {
                format!("{who} `{}`", without_middle(text.clone(), VALUE_BYTES_MAX))
            }
            SettingValue::Secret if secrets == 1 => format!("{who} a secret value"),
            SettingValue::Secret => format!("{who} another secret value"),
        }
    };
    let parts: Vec<_> = disagreement.values.iter().map(describe).collect();
    parts.join("; ")
}
