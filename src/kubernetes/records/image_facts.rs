//! What a node tells about one of its images.
//!
//! A container whose command is [`DESCRIBE_COMMAND`] is not started. It ends with a `StartError` whose message is the
//! [`ImageFacts`] as JSON. So the right to create a pod is enough to ask, and nothing of the image runs. A node that
//! cannot tell fails to find that command.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The command that asks.
pub const DESCRIBE_COMMAND: &str = "/kagero.dev/describe-image";

/// An image's identity, and what its configuration says about its containers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImageFacts {
    /// The digest of the configuration.
    pub id: String,
    /// By which its registry serves it; `None` for an imported image.
    pub digest: Option<String>,
    /// `VOLUME`
    pub volumes: BTreeSet<String>,
    /// `EXPOSE`, as `80/tcp`.
    pub ports: BTreeSet<String>,
    /// The names in `ENV`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub variables: BTreeSet<String>,
    /// `HEALTHCHECK`, in the image's own form.
    pub health_check: Value,
    /// `ENTRYPOINT` and `CMD`; `None` if they are too long to tell.
    pub command: Option<(Vec<String>, Vec<String>)>,
}

impl ImageFacts {
    /// `config` is the object of that name in an image's configuration.
    pub fn of(id: String, digest: Option<String>, config: &Value) -> Self {
        let keys = |name: &str| {
            let entries = config[name].as_object().into_iter().flatten();
            entries.map(|(key, _)| key.clone()).collect()
        };
        let words = |name: &str| Vec::<String>::deserialize(&config[name]).unwrap_or_default();
        let name_of = |entry: &String| Some(entry.split_once('=')?.0.to_owned());
        Self {
            id,
            digest,
            volumes: keys("Volumes"),
            ports: keys("ExposedPorts"),
            variables: words("Env").iter().filter_map(name_of).collect(),
            health_check: config["Healthcheck"].clone(),
            command: Some((words("Entrypoint"), words("Cmd"))),
        }
    }

    /// The JSON. If it would have more than `bytes_max`, it lacks the variables, and then the command and the ports.
    pub fn encode(mut self, bytes_max: usize) -> String {
        let text = |facts: &Self| serde_json::to_string(facts).expect("all keys are texts");
        if text(&self).len() > bytes_max {
            self.variables.clear();
        }
        if text(&self).len() > bytes_max {
            (self.command, self.ports) = (None, BTreeSet::new());
        }
        text(&self)
    }
}
