//! Containers that stay ended in a pod that lives on, as Docker's do. `kagero compose` asks for that.
//!
//! | what | who writes it | who reads it |
//! |---|---|---|
//! | [`RESTART`] on the pod | the client | the node (`kubernetes/agent/pod/endings.rs`) |
//! | [`ENDED`] in the pod's status | the node | everybody |
//! | [`COMPLETED`] on a ReplicaSet and its next pods | `kubernetes/control/completions.rs` | their nodes |
//!
//! A node of c41cf81e restarts such containers, and never reports [`ENDED`].

use std::fmt;

use k8s_openapi::api::core::v1::{Container, Pod};

use super::pods::condition;
use super::storage::annotation;

/// Annotation of a pod: a [`Rule`] for each main container that may stay ended, with spaces between them.
pub const RESTART: &str = "kagero.dev/restart";
/// The type of the condition that may have the reason [`ENDED`].
pub const CONDITION: &str = "ContainersReady";
/// With this reason, the condition's message lists the containers that stay ended, with spaces between them.
pub const ENDED: &str = "ContainersEnded";
/// Annotation of a pod: the containers that have completed in the pod that it replaces, and so do not start.
pub const COMPLETED: &str = "kagero.dev/completed";
/// Annotation of a workload that `kagero compose stop` has stopped: the replicas that it had. A stopped DaemonSet also
/// selects nodes by this label.
pub const STOPPED: &str = "compose.kagero.dev/stopped";
/// With the value `true`, a Service lists each pod whose containers have all started, whatever became of them.
pub const PUBLISH_STARTED: &str = "kagero.dev/publish-started";

/// When a container that has ended by itself starts again. None does after the exit code 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// `no`.
    No,
    /// `on-failure`, or `on-failure:N` for at most N restarts.
    OnFailure(Option<u32>),
}

impl Policy {
    /// Reads Docker's words, in which `on-failure:0` has no limit.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "no" => Some(Self::No),
            "on-failure" => Some(Self::OnFailure(None)),
            _ => {
                let limit = text.strip_prefix("on-failure:")?.parse().ok()?;
                Some(Self::OnFailure((limit > 0).then_some(limit)))
            }
        }
    }

    /// `restarts` counts those after earlier failures.
    pub fn restarts_after(self, code: i32, restarts: u32) -> bool {
        match self {
            Self::No => false,
            Self::OnFailure(limit) => code != 0 && limit.is_none_or(|limit| restarts < limit),
        }
    }
}

/// `NAME=POLICY`, or `NAME=POLICY,serves`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rule<'a> {
    /// The container's name.
    pub container: &'a str,
    /// When it starts again.
    pub policy: Policy,
    /// Whether visitors need it, so that even the exit code 0 is a failure.
    pub serves: bool,
}

impl<'a> Rule<'a> {
    /// `None` if the text is no rule.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (container, rest) = text.split_once('=')?;
        let policy = rest.strip_suffix(",serves");
        Some(Self {
            container,
            policy: Policy::parse(policy.unwrap_or(rest))?,
            serves: policy.is_some(),
        })
    }

    /// Whether a container that stays ended with this exit code has done its work.
    pub fn is_completed_by(&self, code: i32) -> bool {
        code == 0 && !self.serves
    }
}

impl fmt::Display for Rule<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.container;
        match self.policy {
            Policy::No => write!(f, "{name}=no"),
            Policy::OnFailure(None) => write!(f, "{name}=on-failure"),
            Policy::OnFailure(Some(limit)) => write!(f, "{name}=on-failure:{limit}"),
        }?;
        f.write_str(if self.serves { ",serves" } else { "" })
    }
}

/// The pod's rules.
pub fn rules(pod: &Pod) -> impl Iterator<Item = Rule<'_>> {
    let text = annotation(&pod.metadata, RESTART).unwrap_or_default();
    text.split_whitespace().filter_map(Rule::parse)
}

/// The names of the containers that stay ended.
pub fn ended(pod: &Pod) -> impl Iterator<Item = &str> {
    let condition = condition(pod, CONDITION).filter(|it| it.reason.as_deref() == Some(ENDED));
    let names = condition.and_then(|it| it.message.as_deref());
    names.unwrap_or_default().split_whitespace()
}

/// The names of those that have done their work.
pub fn completed(pod: &Pod) -> impl Iterator<Item = &str> {
    ended(pod).filter(|name| {
        let statuses = pod.status.iter().flat_map(|it| &it.container_statuses);
        let status = statuses.flatten().find(|it| it.name == *name);
        let exit = status.and_then(|it| it.state.as_ref()?.terminated.as_ref());
        let rule = rules(pod).find(|rule| rule.container == *name);
        exit.zip(rule)
            .is_some_and(|(exit, rule)| rule.is_completed_by(exit.exit_code))
    })
}

/// Whether all containers stay ended. A sidecar never does.
pub fn has_ended(pod: &Pod) -> bool {
    are_all(pod, ended(pod).count())
}

/// Whether all containers have done their work. Such a pod is not ready, and yet its workload lacks nothing.
pub fn is_complete(pod: &Pod) -> bool {
    are_all(pod, completed(pod).count())
}

fn are_all(pod: &Pod, count: usize) -> bool {
    let is_sidecar = |it: &Container| it.restart_policy.as_deref() == Some("Always");
    pod.spec.as_ref().is_some_and(|spec| {
        count > 0
            && count == spec.containers.len()
            && !spec.init_containers.iter().flatten().any(is_sidecar)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rule_reads_as_it_is_written() {
        for text in ["a=no", "a=on-failure,serves", "a=on-failure:2"] {
            assert_eq!(Rule::parse(text).unwrap().to_string(), text);
        }
        for text in ["a", "a=always", "a=on-failure:-1", "a=no,"] {
            assert_eq!(Rule::parse(text), None);
        }
    }

    #[test]
    fn only_a_reported_end_with_0_of_what_serves_nobody_is_complete() {
        for (rule, reason, code, expected) in [
            ("a=no", ENDED, 0, (true, true)),
            ("a=no", ENDED, 1, (true, false)),
            ("a=no,serves", ENDED, 0, (true, false)),
            ("a=no", "ContainersNotReady", 0, (false, false)),
        ] {
            let pod = json!({
                "metadata": {"annotations": {RESTART: rule}},
                "spec": {"containers": [{"name": "a"}]},
                "status": {
                    "conditions": [{"type": CONDITION, "status": "False", "reason": reason, "message": "a"}],
                    "containerStatuses": [{"name": "a", "state": {"terminated": {"exitCode": code}}}],
                },
            });
            let pod = serde_json::from_value(pod).unwrap();
            assert_eq!((has_ended(&pod), is_complete(&pod)), expected);
        }
    }
}
