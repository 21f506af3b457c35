//! PodSecurity limits what a pod may do to its node. It has Kubernetes' three levels, with the same labels, versions
//! and messages.
//!
//! The individual rules are in `checks.rs`.

mod checks;

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use serde_json::Value;

use crate::schema::json::{items, non_empty_str};
use crate::validate::Causes;
use crate::version::KUBERNETES_MINOR;

/// What a pod may do. The levels are ordered from the most permissive to the strictest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The pod may do everything, even take over its node.
    #[default]
    Privileged,
    /// The pod may do everything, with a warning about what `Baseline` forbids. This can only be a cluster's default.
    Warn,
    /// The pod may do what ordinary pods need. The known ways to take over a node are forbidden.
    Baseline,
    /// The pod must also be hardened: for example, it must not run as root.
    Restricted,
}

const LEVELS: [(Level, &str); 3] = [
    (Level::Privileged, "privileged"),
    (Level::Baseline, "baseline"),
    (Level::Restricted, "restricted"),
];

impl Level {
    /// Parses a cluster's default: a level of Kubernetes, or `warn`.
    pub fn parse_default(text: &str) -> Result<Self, String> {
        match text {
            "warn" => Ok(Self::Warn),
            _ => text.parse().map_err(|error| format!("{error}, warn")),
        }
    }
}

impl FromStr for Level {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = LEVELS.into_iter().find(|(_, name)| *name == text);
        let error_message = || "must be one of privileged, baseline, restricted".to_owned();
        found.map(|(level, _)| level).ok_or_else(error_message)
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = LEVELS.into_iter().find(|(level, _)| level == self);
        f.write_str(found.map_or("warn", |(_, name)| name))
    }
}

/// The minor version of Kubernetes (1.x) whose rules apply; `None` means `latest`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Version(Option<u32>);

impl FromStr for Version {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "latest" {
            return Ok(Self(None));
        }
        let minor = text.strip_prefix("v1.").filter(|minor| {
            let is_numeric = minor.bytes().all(|byte| byte.is_ascii_digit());
            is_numeric && (*minor == "0" || !minor.starts_with('0'))
        });
        let minor = minor.and_then(|minor| minor.parse().ok());
        minor
            .map(|minor| Self(Some(minor)))
            .ok_or_else(|| "must be \"latest\" or \"v1.x\"".to_owned())
    }
}

/// A level, and the version of Kubernetes whose rules for that level apply. It is written like `baseline:latest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VersionedLevel {
    pub(crate) level: Level,
    version: Version,
}

impl VersionedLevel {
    /// Kubernetes has this rule from 1.34 on. Without it, a pod could make its node call the metadata service.
    pub(crate) fn forbids_probe_hosts(self) -> bool {
        self.level >= Level::Baseline && self.version.0.is_none_or(|minor| minor >= 34)
    }
}

/// Whether a namespace refuses new probes and hooks with a `host`. `default` is the cluster's level.
pub fn forbids_probe_hosts(namespace: &Value, default: Level) -> bool {
    let policy = Policy::of(namespace, default, &mut Causes::default());
    policy.enforce.forbids_probe_hosts()
}

/// The hosts that the probes and hooks of a pod's spec name.
pub(crate) fn probe_hosts(spec: &Value) -> BTreeSet<&str> {
    let containers = ["initContainers", "containers"].into_iter();
    let containers = containers.flat_map(|list| items(&spec[list]));
    let handlers = containers.flat_map(|it| {
        let hooks = &it["lifecycle"];
        [
            &it["livenessProbe"],
            &it["readinessProbe"],
            &it["startupProbe"],
            &hooks["postStart"],
            &hooks["preStop"],
        ]
    });
    let hosts = handlers.flat_map(|it| [&it["httpGet"]["host"], &it["tcpSocket"]["host"]]);
    hosts.filter_map(non_empty_str).collect()
}

impl fmt::Display for VersionedLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.version.0 {
            None => write!(f, "{}:latest", self.level),
            Some(minor) => write!(f, "{}:v1.{minor}", self.level),
        }
    }
}

/// The namespace label that sets the enforced level. A pod that violates this level is refused. This level applies only
/// to pods, not to workloads such as Deployments.
pub const ENFORCE: &str = "pod-security.kubernetes.io/enforce";
/// The namespace label that sets the level for warnings. A pod that violates this level causes a warning.
const WARN: &str = "pod-security.kubernetes.io/warn";
/// The namespace label that sets the level for audits. In Kubernetes, a violation is recorded in the audit log.
const AUDIT: &str = "pod-security.kubernetes.io/audit";

/// The levels that the labels of a namespace set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Policy {
    pub(crate) enforce: VersionedLevel,
    pub(crate) warn: VersionedLevel,
    /// The level that the cluster's default `warn` warns about, if that default applies.
    pub(crate) advised: Option<VersionedLevel>,
    /// Whether the enforced level is the cluster's default, because no label sets one.
    pub(crate) is_default: bool,
}

impl Policy {
    /// Reads the labels of a namespace. An invalid `enforce` label counts as the strictest level. For each invalid
    /// label, a validation error is added to `causes`.
    ///
    /// `default` is the level of a namespace without labels. The exception is `kube-system`, whose default is
    /// `Privileged`. Network plug-ins and other parts of the cluster run in `kube-system`, and a user who may create
    /// pods there can become an administrator anyway.
    pub(crate) fn of(namespace: &Value, default: Level, causes: &mut Causes) -> Self {
        let labels = &namespace["metadata"]["labels"];
        let default = match namespace["metadata"]["name"].as_str() {
            Some("kube-system") => Level::Privileged,
            _ => default,
        };
        let is_default = labels[ENFORCE].is_null();
        let is_advised = default == Level::Warn && is_default;
        let default = if default == Level::Warn {
            Level::Privileged
        } else {
            default
        };
        let at_latest_version = |level: Level| VersionedLevel {
            level,
            version: Version::default(),
        };
        let enforce = read_level(
            labels,
            ENFORCE,
            at_latest_version(default),
            Level::Restricted,
            causes,
        );
        // The audit level has no effect yet. The label is read only to report an invalid value.
        read_level(
            labels,
            AUDIT,
            at_latest_version(default),
            Level::Privileged,
            causes,
        );
        // `warn` defaults to `enforce`. A client that writes a workload, such as a Deployment, is then warned at once
        // that its pods will be refused.
        let default_warn = if labels[WARN].is_null() {
            enforce
        } else {
            at_latest_version(default)
        };
        let warn = read_level(labels, WARN, default_warn, Level::Privileged, causes);
        let advised = is_advised.then(|| at_latest_version(Level::Baseline));
        Self {
            enforce,
            warn,
            advised,
            is_default,
        }
    }
}

/// Reads one label ([`ENFORCE`], [`WARN`] or [`AUDIT`]) and the matching `<label>-version` label.
fn read_level(
    labels: &Value,
    label: &str,
    default: VersionedLevel,
    level_if_invalid: Level,
    causes: &mut Causes,
) -> VersionedLevel {
    let mut versioned_level = default;
    let mut report_invalid = |label: &str, detail: &str| {
        causes.invalid(format!("metadata.labels[{label}]"), &labels[label], detail);
    };
    if let Some(text) = labels[label].as_str() {
        versioned_level.level = text.parse().unwrap_or_else(|detail: String| {
            report_invalid(label, &detail);
            level_if_invalid
        });
    }
    let version = format!("{label}-version");
    if let Some(text) = labels[&version].as_str() {
        versioned_level.version = text.parse().unwrap_or_else(|detail: String| {
            report_invalid(&version, &detail);
            Version::default()
        });
    }
    versioned_level
}

/// The rules that a pod or a pod template violates. Each violation is a pair of a reason and its details, and is
/// displayed like `privileged (container "c" must not set …)`.
#[derive(Debug, Default)]
pub(crate) struct Violations(Vec<(String, String)>);

impl Violations {
    /// Checks a pod's spec and its annotations against the rules of a level.
    pub(crate) fn of(versioned_level: VersionedLevel, spec: &Value, annotations: &Value) -> Self {
        let minor = versioned_level.version.0.unwrap_or(KUBERNETES_MINOR);
        Self(checks::find_violations(
            versioned_level.level,
            minor.min(KUBERNETES_MINOR),
            spec,
            annotations,
        ))
    }

    /// Whether there are no violations.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The reasons without details: `hostPort, privileged`.
    fn reasons(&self) -> String {
        let reasons = self.0.iter().map(|(reason, _)| reason.as_str());
        reasons.collect::<Vec<_>>().join(", ")
    }
}

impl fmt::Display for Violations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (reason, detail)) in self.0.iter().enumerate() {
            let comma = if index > 0 { ", " } else { "" };
            write!(f, "{comma}{reason} ({detail})")?;
        }
        Ok(())
    }
}

/// The level that a pod needs: `Baseline` if that level allows the pod, else `Privileged`.
pub fn required_level(spec: &Value, annotations: &Value) -> Level {
    let versioned_level = VersionedLevel {
        level: Level::Baseline,
        version: Version::default(),
    };
    if Violations::of(versioned_level, spec, annotations).is_empty() {
        Level::Baseline
    } else {
        Level::Privileged
    }
}

/// Returns warnings about the existing `pods` of a namespace that violate the namespace's new `enforce` level.
pub(crate) fn existing_pod_warnings(
    namespace: &str,
    enforce: VersionedLevel,
    pods: impl Iterator<Item = impl Borrow<Value>>,
) -> Vec<String> {
    let mut pods_by_reasons = BTreeMap::<String, Vec<String>>::new();
    for pod in pods {
        let pod: &Value = pod.borrow();
        let violations = Violations::of(enforce, &pod["spec"], &pod["metadata"]["annotations"]);
        if !violations.is_empty() {
            let name = pod["metadata"]["name"].as_str().unwrap_or_default();
            pods_by_reasons
                .entry(violations.reasons())
                .or_default()
                .push(name.to_owned());
        }
    }
    if pods_by_reasons.is_empty() {
        return Vec::new();
    }
    let mut warnings = vec![format!(
        "existing pods in namespace {namespace:?} violate the new PodSecurity enforce level \"{enforce}\""
    )];
    warnings.extend(
        pods_by_reasons
            .iter()
            .map(|(reasons, pods)| match pods.len() - 1 {
                0 => format!("{}: {reasons}", pods[0]),
                1 => format!("{} (and 1 other pod): {reasons}", pods[0]),
                other_count => format!("{} (and {other_count} other pods): {reasons}", pods[0]),
            }),
    );
    warnings
}

#[cfg(test)]
mod tests;
