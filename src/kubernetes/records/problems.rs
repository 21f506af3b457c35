//! The list of problems, as the leader gives it to `kagero status`, the page and notifications.

mod reason;

use jiff::Timestamp;
pub use reason::Reason;
use serde::{Deserialize, Serialize};

/// The API path of the [`Overview`].
pub const PATH: &str = "/kagero/v1/problems";
/// The API path at which a POST sends a trial message. The answer is a [`Trial`].
pub const TRIAL_PATH: &str = "/kagero/v1/notifications";
/// Annotation of an object or of its Namespace: `true`, a time until which, or reasons with commas between them.
pub const SILENCE: &str = "kagero.dev/silence";
/// The kind of [`Object::cluster`].
pub const CLUSTER_KIND: &str = "Cluster";

/// How bad a problem is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Severity {
    /// It still works, but less well or less safely than asked.
    Warning,
    /// Something is down, or data is in danger.
    Critical,
}

impl Severity {
    /// As in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// What a problem is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Object {
    /// Such as `Deployment`.
    pub kind: String,
    /// "" outside namespaces.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// "" for the cluster, or the path of a folder in its repository.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
}

impl Object {
    /// Names an object.
    pub fn new(kind: &str, namespace: &str, name: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }

    /// The cluster as a whole.
    pub fn cluster() -> Self {
        Self::new(CLUSTER_KIND, "", "")
    }
}

impl std::fmt::Display for Object {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (&*self.namespace, &*self.name) {
            (_, "") => write!(f, "{}", self.kind),
            ("", name) => write!(f, "{} {name}", self.kind),
            (namespace, name) => write!(f, "{} {namespace}/{name}", self.kind),
        }
    }
}

/// A difference between what is wanted and what is there. Its texts have no control characters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    /// Stays the same while the same part of the object is wrong, also if the reason changes.
    pub id: String,
    /// What is wrong.
    pub object: Object,
    /// The name of a [`Reason`], or a word of a later release.
    pub reason: String,
    /// Its own, or that of its worst effect.
    pub severity: Severity,
    /// When it began, or when the leader first saw it.
    pub since: Timestamp,
    /// What is wrong, in a few words that name the object.
    pub summary: String,
    /// Why.
    pub cause: String,
    /// What to do.
    pub remedy: String,
    /// A pod whose log may tell more, in the object's namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<String>,
    /// The problems that follow from it, the worst first. They have no effects of their own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<Problem>,
    /// How many more effects there are, which have no room.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub effects_omitted: usize,
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
fn is_zero(count: &usize) -> bool {
    *count == 0
}

impl Problem {
    /// The problem, and then its effects.
    pub fn with_effects(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.effects)
    }
}

/// Problems of one namespace that are alike.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Group {
    /// "" outside namespaces.
    pub namespace: String,
    /// That of their objects.
    pub kind: String,
    /// As in a [`Problem`].
    pub reason: String,
    /// That of each.
    pub severity: Severity,
    /// How many they are.
    pub count: usize,
    /// How many of them have no room in the list.
    pub omitted: usize,
    /// Such as "220 Jobs have failed in contest".
    pub summary: String,
}

impl Group {
    /// Whether `problem` is one of them.
    pub fn has(&self, problem: &Problem) -> bool {
        let Object {
            kind, namespace, ..
        } = &problem.object;
        (namespace, kind, &problem.reason, problem.severity)
            == (&self.namespace, &self.kind, &self.reason, self.severity)
    }
}

/// The answer at [`PATH`]. All is well exactly if it has no `problems`, and none was `omitted`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Overview {
    /// The leader's time.
    pub time: Timestamp,
    /// The worst first. Among equally bad ones, the namespaces take turns.
    pub problems: Vec<Problem>,
    /// What becomes a problem unless it ends soon, such as a pod that starts or an evicted machine.
    pub pending: Vec<Problem>,
    /// What has the annotation [`SILENCE`].
    pub silenced: Vec<Problem>,
    /// How many problems are left out, because there are too many.
    pub omitted: usize,
    /// The same for `pending`.
    pub pending_omitted: usize,
    /// The same for `silenced`.
    pub silenced_omitted: usize,
    /// The same for `sites`.
    pub sites_omitted: usize,
    /// The same for `volumes`.
    pub volumes_omitted: usize,
    /// Sums up the problems of which many are alike, or some are left out.
    pub groups: Vec<Group>,
    /// Whether the reader's rights cover only a part of the cluster.
    pub is_partial: bool,
    /// Each host of each Ingress.
    pub sites: Vec<Site>,
    /// The PersistentVolumeClaims.
    pub volumes: Vec<Volume>,
    /// What would go with each machine, the worst first.
    pub risks: Vec<Risk>,
    /// How many risks are left out, because there are too many.
    pub risks_omitted: usize,
}

impl Overview {
    /// All problems, also pending and silenced ones, and their effects. Reasons of later releases are left out.
    pub fn entries(&self) -> impl Iterator<Item = (Reason, &Problem)> {
        let lists = [&self.problems, &self.pending, &self.silenced];
        let all = lists.into_iter().flatten().flat_map(Problem::with_effects);
        all.filter_map(|it| Some((Reason::of_name(&it.reason)?, it)))
    }

    /// Keeps what is about objects of the wanted kind and namespace. An effect whose cause goes stands by itself.
    pub fn retain(&mut self, mut is_wanted: impl FnMut(&str, &str) -> bool) {
        self.sites.retain(|it| is_wanted("Ingress", &it.namespace));
        self.volumes
            .retain(|it| is_wanted("PersistentVolumeClaim", &it.namespace));
        self.risks
            .retain(|it| is_wanted(&it.object.kind, &it.object.namespace));
        for group in self
            .groups
            .extract_if(.., |it| !is_wanted(&it.kind, &it.namespace))
        {
            self.omitted = self.omitted.saturating_sub(group.omitted);
        }
        let mut is_kept = |it: &Problem| is_wanted(&it.object.kind, &it.object.namespace);
        for list in [&mut self.problems, &mut self.pending, &mut self.silenced] {
            let kept = |mut problem: Problem| {
                problem.effects.retain(&mut is_kept);
                if is_kept(&problem) {
                    vec![problem]
                } else {
                    problem.effects
                }
            };
            *list = std::mem::take(list).into_iter().flat_map(kept).collect();
        }
    }
}

/// One host of an Ingress.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Site {
    /// The Ingress' namespace.
    pub namespace: String,
    /// Its name.
    pub ingress: String,
    /// "" for any host.
    pub host: String,
    /// Where its requests go.
    pub services: Vec<Backend>,
    /// The responses of all nodes within `site_traffic::WINDOW_SECONDS`; `None` if another controller serves it.
    pub requests: Option<u64>,
    /// Those of them with a code from 500 on.
    pub errors: u64,
    /// The mean time to their first byte.
    pub latency_ms: Option<f64>,
    /// Whether the Ingress asks for TLS with this host.
    pub has_tls: bool,
    /// When its certificate ends.
    pub certificate_ends: Option<Timestamp>,
    /// The ids of its problems, also pending and silenced ones.
    pub problems: Vec<String>,
}

/// A Service behind a site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Backend {
    /// Its name.
    pub name: String,
    /// Its endpoints that are ready; `None` if it is an `ExternalName`.
    pub ready: Option<usize>,
    /// All its endpoints.
    pub endpoints: usize,
}

/// A PersistentVolumeClaim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Volume {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub claim: String,
    /// The node that has its folder.
    pub node: Option<String>,
    /// What it asks for.
    pub size_bytes: u64,
    /// The size of its file system, which for a plain folder is the node's disk; `None` while no pod uses it.
    pub capacity_bytes: Option<u64>,
    /// What is free there.
    pub free_bytes: Option<u64>,
    /// The time between its backups; `None` if it gets none.
    pub backup_interval: Option<String>,
    /// The moment that its newest usable backup holds.
    pub backup_time: Option<Timestamp>,
    /// The ids of its problems, also pending and silenced ones.
    pub problems: Vec<String>,
}

/// What a claim or a writable host path would lose if its machine vanished now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Risk {
    /// The claim, or the workload that writes to `path`.
    pub object: Object,
    /// `None` for a claim.
    pub path: Option<String>,
    /// The machine. `None` if none is known to have the data, or if each has its own.
    pub node: Option<String>,
    /// How much.
    pub loses: Extent,
    /// With [`Extent::RecentWrites`]: the store has the writes until this moment.
    pub saved_until: Option<Timestamp>,
    /// How much and why. It continues "you would lose".
    pub text: String,
}

impl Risk {
    /// Such as `shop/db`, or `/srv/photos of Deployment shop/web`.
    pub fn subject(&self) -> String {
        match &self.path {
            Some(path) => format!("{path} of {}", self.object),
            None => format!("{}/{}", self.object.namespace, self.object.name),
        }
    }
}

/// How much of some data would be lost. The worst is first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Extent {
    /// No usable backup has it.
    Everything,
    /// What its newest usable backup lacks.
    RecentWrites,
    /// It is on no machine's disk.
    Nothing,
    /// Another program keeps it. Also the words of later releases.
    #[serde(other)]
    Unknown,
}

/// The answer at [`TRIAL_PATH`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    /// The leader, which has made the calls.
    pub node: String,
    /// `None` without the setting `notify`.
    pub notify: Option<Delivery>,
    /// `None` without the setting `heartbeat`.
    pub heartbeat: Option<Delivery>,
}

/// What became of one call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// The receiver's host, and the format. The rest of its URL is a secret.
    pub receiver: String,
    /// `None` if the receiver has accepted it.
    pub failure: Option<String>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_entries_are_those_of_all_lists_with_their_effects() {
        let entry = |reason: &str, effects| {
            json!({"id": "1", "object": {"kind": "Node"}, "reason": reason, "severity": "warning",
                "since": "2027-01-01T00:00:00Z", "summary": "", "cause": "", "remedy": "", "effects": effects})
        };
        let alone = |reason| json!([entry(reason, json!([]))]);
        let overview = json!({"problems": [entry("OfALaterRelease", alone("SiteDown"))],
            "pending": alone("NodeDown"), "silenced": alone("BackupOverdue")});
        let overview: Overview = serde_json::from_value(overview).unwrap();
        let reasons: Vec<_> = overview.entries().map(|(reason, _)| reason).collect();
        assert_eq!(
            reasons,
            [Reason::SiteDown, Reason::NodeDown, Reason::BackupOverdue]
        );
    }
}
