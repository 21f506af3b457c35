//! [`Identity`]: the labels and the name by which Kagero recognises its Docker containers.

use std::collections::BTreeMap;

use kagero_agent::{ContainerSpec, GRACE_DEFAULT, PodRef, SandboxSpec};

/// The label that names the cluster and the node that a container belongs to.
pub(super) const SCOPE: &str = "kagero.dev/scope";
/// Set on images that contain this program's executable. The value identifies the image's name and entry point.
pub(super) const SELF_IMAGE: &str = "kagero.dev/self-image";
/// Set on images that contain this program's executable. The value is a hash of the image's content.
pub(super) const CONTENT_HASH: &str = "kagero.dev/content";
const KIND: &str = "kagero.dev/kind";
const ATTEMPT: &str = "kagero.dev/attempt";
const SANDBOX: &str = "kagero.dev/sandbox";
const SPEC_HASH: &str = "kagero.dev/spec-hash";
const GRACE: &str = "kagero.dev/grace-seconds";
const IMAGE: &str = "kagero.dev/image";
/// If this label is set and the container writes no termination message, its last log lines are used instead.
const MESSAGE_FROM_LOG: &str = "kagero.dev/message-from-log";
/// Only set for unique pods, which may run on only one machine at a time (the pods of a StatefulSet).
const UNIQUE: &str = "kagero.dev/unique";
// The following labels have the same names as under the kubelet, so that other tools understand them.
pub(super) const POD_UID: &str = "io.kubernetes.pod.uid";
const POD_NAMESPACE: &str = "io.kubernetes.pod.namespace";
const POD_NAME: &str = "io.kubernetes.pod.name";
const CONTAINER: &str = "io.kubernetes.container.name";

/// The identity of a container, as stored in its labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) pod: PodRef,
    /// Counts the restarts of this container or sandbox.
    pub(super) attempt: u32,
    pub(super) grace_seconds: u64,
    pub(super) role: Role,
}

/// Whether a Docker container is a pod's sandbox (its pause container) or one of the containers in the pod's spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Sandbox,
    Container {
        name: String,
        sandbox_id: String,
        spec_hash: String,
        image: String,
        message_from_log: bool,
    },
}

impl Identity {
    pub(super) fn of_sandbox(spec: &SandboxSpec) -> Self {
        Self {
            pod: spec.pod.clone(),
            attempt: spec.attempt,
            grace_seconds: spec.grace_seconds,
            role: Role::Sandbox,
        }
    }

    pub(super) fn of_container(spec: &ContainerSpec) -> Self {
        Self {
            pod: spec.pod.clone(),
            attempt: spec.attempt,
            grace_seconds: spec.grace_seconds,
            role: Role::Container {
                name: spec.name.clone(),
                sandbox_id: spec.sandbox_id.clone(),
                spec_hash: spec.spec_hash.clone(),
                image: spec.image.clone(),
                message_from_log: spec.message_from_log,
            },
        }
    }

    /// The labels to set on the container.
    pub(super) fn labels(&self, scope: &str) -> BTreeMap<String, String> {
        let mut labels = BTreeMap::from([
            (SCOPE, scope.to_owned()),
            (POD_UID, self.pod.uid.clone()),
            (POD_NAMESPACE, self.pod.namespace.clone()),
            (POD_NAME, self.pod.name.clone()),
            (ATTEMPT, self.attempt.to_string()),
            (GRACE, self.grace_seconds.to_string()),
        ]);
        if self.pod.unique {
            labels.insert(UNIQUE, "true".to_owned());
        }
        match &self.role {
            Role::Sandbox => labels.extend([(KIND, "sandbox".to_owned())]),
            Role::Container {
                name,
                sandbox_id,
                spec_hash,
                image,
                message_from_log,
            } => {
                labels.extend([
                    (KIND, "container".to_owned()),
                    (CONTAINER, name.clone()),
                    (SANDBOX, sandbox_id.clone()),
                    (SPEC_HASH, spec_hash.clone()),
                    (IMAGE, image.clone()),
                ]);
                if *message_from_log {
                    labels.insert(MESSAGE_FROM_LOG, "true".to_owned());
                }
            }
        }
        let owned = labels
            .into_iter()
            .map(|(key, value)| (key.to_owned(), value));
        owned.collect()
    }

    /// Reads an identity from labels; `label` looks up one label by key. Returns `None` if the labels are incomplete or
    /// were not set by this program.
    pub(super) fn parse<'a>(label: impl Fn(&str) -> Option<&'a String>) -> Option<Self> {
        let text = |key: &str| label(key).cloned();
        let role = match text(KIND)?.as_str() {
            "sandbox" => Role::Sandbox,
            "container" => Role::Container {
                name: text(CONTAINER)?,
                sandbox_id: text(SANDBOX)?,
                spec_hash: text(SPEC_HASH)?,
                image: text(IMAGE)?,
                message_from_log: label(MESSAGE_FROM_LOG).is_some(),
            },
            _ => return None,
        };
        let grace = label(GRACE).and_then(|grace| grace.parse().ok());
        Some(Self {
            pod: PodRef {
                namespace: text(POD_NAMESPACE)?,
                name: text(POD_NAME)?,
                uid: text(POD_UID)?,
                unique: label(UNIQUE).is_some(),
            },
            attempt: label(ATTEMPT)?.parse().ok()?,
            grace_seconds: grace.unwrap_or(GRACE_DEFAULT.as_secs()),
            role,
        })
    }

    /// The container's name in the engine. The name depends only on the scope and the identity. So starting the same
    /// attempt twice causes a name conflict, instead of creating two containers.
    pub(super) fn name(&self, scope: &str) -> String {
        let scope: String = scope
            .chars()
            .map(|c| if c.is_ascii_alphanumeric() { c } else { '-' })
            .collect();
        let container_name = match &self.role {
            Role::Sandbox => "POD",
            Role::Container { name, .. } => name,
        };
        let PodRef {
            namespace,
            name,
            uid,
            ..
        } = &self.pod;
        format!(
            "kagero_{scope}_{container_name}_{name}_{namespace}_{uid}_{}",
            self.attempt
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_is_parsed_back_from_its_labels() {
        let pod = PodRef {
            namespace: "ns".to_owned(),
            name: "web-1".to_owned(),
            uid: "u".to_owned(),
            unique: true,
        };
        let container = Role::Container {
            name: "c".to_owned(),
            sandbox_id: "s".to_owned(),
            spec_hash: "h".to_owned(),
            image: "i:1".to_owned(),
            message_from_log: true,
        };
        for role in [Role::Sandbox, container] {
            let identity = Identity {
                pod: pod.clone(),
                attempt: 4,
                grace_seconds: 7,
                role,
            };
            let labels = identity.labels("s/n");
            assert_eq!(Identity::parse(|key| labels.get(key)), Some(identity));
        }
        assert_eq!(Identity::parse(|_| None), None);
    }
}
