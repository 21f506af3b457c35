//! What the page may ask besides its feed. The list is closed, so that the key does not open Secrets or anything else.

use kagero_client::client::{Client, ClientError};
use kagero_client::yaml;

/// The end of a log: as much as a browser shows without delay.
const LOG_BOUNDS: &str = "tailLines=500&limitBytes=2000000";

/// A path in the cluster's API, and the form in which the page gets the answer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Lookup {
    Verbatim(String),
    Yaml(String),
}

impl Lookup {
    /// Parses what follows `/api/`. With `only`, other namespaces are not found.
    pub fn parse(route: &str, only: Option<&str>) -> Option<Self> {
        let parts: Vec<_> = route.split('/').collect();
        if !parts.iter().all(|part| is_name(part)) {
            return None;
        }
        let pod = |namespace: &str, name: &str| {
            only.is_none_or(|only| only == namespace)
                .then(|| format!("/api/v1/namespaces/{namespace}/pods/{name}"))
        };
        Some(match parts[..] {
            ["history", range] => Self::Verbatim(format!("/kagero/v1/history?range={range}")),
            ["nodes", name] => Self::Yaml(format!("/api/v1/nodes/{name}")),
            ["pods", namespace, name] => Self::Yaml(pod(namespace, name)?),
            [
                "pods",
                namespace,
                name,
                run @ ("log" | "previous-log"),
                container,
            ] => {
                let (pod, previous) = (pod(namespace, name)?, run != "log");
                Self::Verbatim(format!(
                    "{pod}/log?container={container}&previous={previous}&{LOG_BOUNDS}"
                ))
            }
            _ => return None,
        })
    }

    pub async fn fetch(&self, client: &Client) -> Result<String, ClientError> {
        match self {
            Self::Verbatim(path) => client.text(path).await,
            Self::Yaml(path) => {
                let mut object = client.get(path).await?;
                if let Some(serde_json::Value::Object(metadata)) = object.get_mut("metadata") {
                    metadata.remove("managedFields"); // as kubectl does
                }
                Ok(yaml::to_text(&object))
            }
        }
    }
}

/// Whether the text may be an object's name. Such a text cannot leave its place in a URL.
pub(crate) fn is_name(text: &str) -> bool {
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
    !text.is_empty() && !text.starts_with('.') && text.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_listed_routes_reach_the_cluster() {
        let pod = Lookup::Yaml("/api/v1/namespaces/a/pods/b.c".into());
        assert_eq!(Lookup::parse("pods/a/b.c", Some("a")), Some(pod));
        assert_eq!(Lookup::parse("pods/other/b", Some("a")), None);
        for route in [
            "secrets/a/b",
            "nodes/",
            "nodes/..",
            "nodes/n1%2fproxy",
            "pods/a/b/exec/c",
            "pods/a/b/log/c&follow=true",
        ] {
            assert_eq!(Lookup::parse(route, None), None, "{route}");
        }
    }
}
