//! [`Finding`]: one difference between what is wanted and what is there, before it is known how long it has lasted.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kagero_records::problems::{Object, Problem, Reason, Severity};
use kagero_resource::ObjectKey;
use kagero_resource::cache::Cached;
use kagero_resource::cache::nodes::is_ready;
use kagero_resource::limits::without_middle;

use crate::facts::Facts;
use crate::silence::{self, Silence};

/// Causes quote users' texts.
const TEXT_BYTES_MAX: usize = 700;
/// A summary is one line on a phone.
const SUMMARY_BYTES_MAX: usize = 160;

pub(crate) const fn minutes(count: i64) -> SignedDuration {
    SignedDuration::from_mins(count)
}

/// The id of a problem.
pub(crate) fn id_of(object: &Object, reason: Reason) -> String {
    let Object {
        kind,
        namespace,
        name,
    } = object;
    format!("{kind}/{namespace}/{name}/{}", reason.topic())
}

pub(crate) fn object_of<T: Cached>(object: &T) -> Object {
    let meta = object.meta();
    let [namespace, name] =
        [&meta.namespace, &meta.name].map(|it| it.as_deref().unwrap_or_default());
    Object::new(T::KIND, namespace, name)
}

pub(crate) fn time_of(time: Option<&Time>) -> Option<Timestamp> {
    time.map(|time| time.0)
}

#[derive(Clone, Debug)]
pub(crate) struct Finding {
    pub object: Object,
    pub reason: Reason,
    pub severity: Severity,
    pub summary: String,
    pub cause: String,
    pub remedy: String,
    pub pod: Option<String>,
    /// `None` if no object tells.
    pub since: Option<Timestamp>,
    /// It is no problem until it has lasted so long.
    pub patience: SignedDuration,
    /// The id of the finding that explains it.
    pub because: Option<String>,
    /// Whether it is listed only as the cause of other findings.
    pub is_background: bool,
    pub is_silenced: bool,
    /// For a machine's orderly stop that is within its time: when that was due. Nothing that it causes is critical.
    pub orderly_stop: Option<Timestamp>,
}

impl Finding {
    /// A warning without patience. Give it a cause and a remedy.
    pub fn new(object: Object, reason: Reason, summary: String) -> Self {
        Self {
            object,
            reason,
            severity: Severity::Warning,
            summary,
            cause: String::new(),
            remedy: String::new(),
            pod: None,
            since: None,
            patience: SignedDuration::ZERO,
            because: None,
            is_background: false,
            is_silenced: false,
            orderly_stop: None,
        }
    }

    pub fn id(&self) -> String {
        id_of(&self.object, self.reason)
    }

    pub fn critical(self) -> Self {
        self.critical_if(true)
    }

    pub fn critical_if(mut self, is_critical: bool) -> Self {
        if is_critical {
            self.severity = Severity::Critical;
        }
        self
    }

    /// The text may be an Event's or a node's, and so empty.
    pub fn cause(self, cause: impl Into<String>) -> Self {
        let cause = Some(cause.into()).filter(|it| !it.is_empty());
        let cause = cause.unwrap_or_else(|| "no cause was given".to_owned());
        Self { cause, ..self }
    }

    pub fn remedy(self, remedy: impl Into<String>) -> Self {
        let remedy = remedy.into();
        Self { remedy, ..self }
    }

    pub fn since(self, since: Option<Timestamp>) -> Self {
        Self { since, ..self }
    }

    pub fn patience(self, patience: SignedDuration) -> Self {
        Self { patience, ..self }
    }

    pub fn because(self, because: Option<String>) -> Self {
        Self { because, ..self }
    }

    pub fn background(mut self) -> Self {
        self.is_background = true;
        self
    }

    pub fn to_problem(&self, since: Timestamp) -> Problem {
        let line = |text: &str, bytes_max| {
            without_middle(text.trim().replace(char::is_control, " "), bytes_max)
        };
        Problem {
            id: self.id(),
            object: self.object.clone(),
            reason: self.reason.name().to_owned(),
            severity: self.severity,
            since,
            summary: line(&self.summary, SUMMARY_BYTES_MAX),
            cause: line(&self.cause, TEXT_BYTES_MAX),
            remedy: line(&self.remedy, TEXT_BYTES_MAX),
            pod: self.pod.clone(),
            effects: Vec::new(),
            effects_omitted: 0,
        }
    }
}

/// The findings of one judgement, by their ids.
pub(crate) struct Findings<'a> {
    pub facts: &'a Facts,
    pub by_id: BTreeMap<String, Finding>,
    /// The ids of told problems that cannot be checked now.
    pub unrefuted: BTreeSet<String>,
}

impl<'a> Findings<'a> {
    pub fn new(facts: &'a Facts) -> Self {
        Self {
            facts,
            by_id: BTreeMap::new(),
            unrefuted: BTreeSet::new(),
        }
    }

    /// There is no evidence about this part of the object, so no message may say that it is fixed.
    pub fn cannot_check(&mut self, object: &Object, reason: Reason) {
        if !self.facts.told.is_empty() {
            let id = self.facts.told.get(&id_of(object, reason));
            self.unrefuted.extend(id.cloned());
        }
    }

    /// Of two findings with one id, the worse stays, or else the first. `meta` is that of the finding's object.
    pub fn add(&mut self, meta: Option<&ObjectMeta>, mut finding: Finding) {
        assert!(!finding.cause.is_empty(), "{finding:?} has no cause");
        assert!(!finding.remedy.is_empty(), "{finding:?} has no remedy");
        match silence::of(self.facts, meta, &finding) {
            Silence::Off => {}
            Silence::On => finding.is_silenced = true,
            Silence::Invalid(complaint) => drop(self.by_id.insert(complaint.id(), *complaint)),
        }
        let known = self.by_id.get(&finding.id());
        if known.is_none_or(|known| known.severity < finding.severity) {
            self.by_id.insert(finding.id(), finding);
        }
    }

    /// The id of the object's finding with the topic of `reason`, if it has one.
    pub fn find(&self, object: &Object, reason: Reason) -> Option<String> {
        Some(id_of(object, reason)).filter(|id| self.by_id.contains_key(id))
    }

    /// The id of the finding that says that this node is away.
    pub fn node_away(&self, node: &str) -> Option<String> {
        let id = self.find(&Object::new("Node", "", node), Reason::NodeDown)?;
        let object = self.facts.cache.get::<Node>(&ObjectKey::new("", node));
        object.is_none_or(|it| !is_ready(it)).then_some(id)
    }

    /// The findings about machines, with their ids.
    pub fn of_nodes(&self) -> impl Iterator<Item = (&String, &Finding)> {
        self.by_id.range("Node/".to_owned().."Node0".to_owned())
    }

    /// The id, the node and the time of each [`Finding::orderly_stop`].
    pub fn orderly_stops(&self) -> impl Iterator<Item = (&String, &str, Timestamp)> {
        let all = self.of_nodes();
        all.filter_map(|(id, it)| Some((id, &*it.object.name, it.orderly_stop?)))
    }

    /// A machine that answers has no problem of its own, so its orderly stop ends with the last effect.
    pub fn drop_idle_stops(&mut self) {
        let causes = self.by_id.values().filter_map(|it| it.because.as_ref());
        let causes: BTreeSet<_> = causes.collect();
        let idle: Vec<_> = self
            .orderly_stops()
            .filter(|(id, node, _)| !causes.contains(id) && self.node_away(node).is_none())
            .map(|it| it.0.clone())
            .collect();
        for id in idle {
            self.by_id.remove(&id);
        }
    }

    /// The ids of all findings about an object.
    pub fn ids_of(&self, object: &Object) -> Vec<String> {
        let start = format!("{}/{}/{}/", object.kind, object.namespace, object.name);
        let ids = self.by_id.range(start.clone()..).map(|(id, _)| id);
        ids.take_while(|id| id.starts_with(&start))
            .cloned()
            .collect()
    }
}
