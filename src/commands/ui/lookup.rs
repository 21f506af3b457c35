//! What the page may ask besides its feed. The list is closed, so that the key does not open Secrets or anything else.

use kagero_client::client::{Client, ClientError};
use kagero_client::status::items;
use kagero_client::yaml;
use serde_json::{Value, json};
use url::form_urlencoded::byte_serialize;

/// The end of a log: as much as a browser shows without delay.
const LOG_BOUNDS: &str = "tailLines=500&limitBytes=2000000";
/// Of a Service with more pods, the page lists only so many. detail.js has the same number.
const SELECTED_MAX: usize = 200;

/// A path in the cluster's API, and the form in which the page gets the answer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Lookup {
    Verbatim(String),
    Yaml(String),
    /// The selector and the ports of a Service, and the UIDs of the pods that it selects.
    Selection {
        service: String,
        pods: String,
    },
}

impl Lookup {
    /// Parses what follows `/api/`. With `only`, other namespaces are not found.
    pub fn parse(route: &str, only: Option<&str>) -> Option<Self> {
        let parts: Vec<_> = route.split('/').collect();
        if !parts.iter().all(|part| is_name(part)) {
            return None;
        }
        let within = |group: &str, namespace: &str, rest: &str| {
            only.is_none_or(|only| only == namespace)
                .then(|| format!("{group}/namespaces/{namespace}/{rest}"))
        };
        let pod = |namespace, name| within("/api/v1", namespace, &format!("pods/{name}"));
        let service = |namespace, name| within("/api/v1", namespace, &format!("services/{name}"));
        Some(match parts[..] {
            ["history", range] => Self::Verbatim(format!("/kagero/v1/history?range={range}")),
            ["nodes", name] => Self::Yaml(format!("/api/v1/nodes/{name}")),
            ["ingresses", namespace, name] => {
                let rest = format!("ingresses/{name}");
                Self::Yaml(within("/apis/networking.k8s.io/v1", namespace, &rest)?)
            }
            ["services", namespace, name] => Self::Yaml(service(namespace, name)?),
            ["services", namespace, name, "pods"] => Self::Selection {
                service: service(namespace, name)?,
                pods: within("/api/v1", namespace, "pods")?,
            },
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
                if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
                    metadata.remove("managedFields"); // as kubectl does
                }
                Ok(yaml::to_text(&object))
            }
            Self::Selection { service, pods } => {
                let spec = &client.get(service).await?["spec"];
                let labels = spec["selector"].as_object().into_iter().flatten();
                let pair = |(key, value): (&String, &Value)| {
                    format!("{key}={}", value.as_str().unwrap_or_default())
                };
                let selector = labels.map(pair).collect::<Vec<_>>().join(",");
                let mut uids = Vec::new();
                if !selector.is_empty() {
                    let query: String = byte_serialize(selector.as_bytes()).collect();
                    let path = format!("{pods}?labelSelector={query}&limit={SELECTED_MAX}");
                    let list = client.get(&path).await?;
                    uids.extend(
                        items(&list)
                            .iter()
                            .map(|pod| pod["metadata"]["uid"].clone()),
                    );
                }
                Ok(json!({"selector": selector, "ports": spec["ports"], "pods": uids}).to_string())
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
        for route in [
            "pods/o/b",
            "services/o/b",
            "services/o/b/pods",
            "ingresses/o/b",
        ] {
            assert!(Lookup::parse(route, None).is_some(), "{route}");
            assert_eq!(Lookup::parse(route, Some("a")), None, "{route}");
        }
        for route in [
            "secrets/a/b",
            "services/a/b/proxy",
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
