//! [`ServiceLinks`] builds the environment variables that tell a pod where Services are, such as `WEB_SERVICE_HOST`.
//!
//! Names and values are the same as the kubelet's (`pkg/kubelet/envvars`), including the Docker link variables. A pod
//! sees the Services that exist when its container starts.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use kagero_resource::ObjectKey;
use serde::{Deserialize, Serialize};

/// The namespace and name of the Service for the Kubernetes API. Every pod gets the variables of this Service.
const API_SERVICE: (&str, &str) = ("default", "kubernetes");

/// All Services that have a cluster IP. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceLinks(OrdMap<ObjectKey, Arc<ServiceLink>>);

/// The data of a Service that appears in a pod's variables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceLink {
    /// The Service's `clusterIP`.
    pub address: String,
    /// The Service's ports, in the order of its spec.
    pub ports: Vec<LinkedPort>,
}

/// A port of a Service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkedPort {
    /// The port's name; "" if it has none.
    pub name: String,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: String,
    /// The port number, from 1 to 65535.
    pub port: i32,
}

impl ServiceLinks {
    /// Stores a Service; pass `None` if it was deleted or has no address. Returns whether anything changed.
    pub fn set(&mut self, key: &ObjectKey, link: Option<ServiceLink>) -> bool {
        if self.0.get(key).map(|link| &**link) == link.as_ref() {
            return false;
        }
        match link {
            Some(link) => self.0.insert(key.clone(), Arc::new(link)),
            None => self.0.remove(key),
        };
        true
    }

    /// The Services that pods of these namespaces may see.
    pub(super) fn seen_from(&self, namespaces: &BTreeSet<&str>) -> Vec<(ObjectKey, ServiceLink)> {
        let seen = self.0.iter().filter(|(key, _)| {
            let (namespace, name) = (key.namespace.as_str(), key.name.as_str());
            namespaces.contains(namespace) || (namespace, name) == API_SERVICE
        });
        seen.map(|(key, link)| (key.clone(), ServiceLink::clone(link)))
            .collect()
    }

    /// The variables for a pod of this namespace. If `links_enabled` (`enableServiceLinks`) is false, the pod gets only
    /// the variables of [`API_SERVICE`]. The variables are built lazily, one Service at a time, because the variables
    /// of all Services may need more memory than the node has.
    pub(super) fn variables(
        &self,
        namespace: &str,
        links_enabled: bool,
    ) -> impl Iterator<Item = (String, String)> {
        let first_key = ObjectKey::new(namespace, "");
        let namespace_links = self.0.range(first_key..);
        let namespace_links =
            namespace_links.take_while(move |(key, _)| links_enabled && key.namespace == namespace);
        let (api_namespace, api_name) = API_SERVICE;
        // Add the API's Service, unless `namespace_links` already contains it.
        let is_not_in_namespace_links =
            |key: &ObjectKey| !links_enabled || namespace != api_namespace || key.name != api_name;
        let api_key = ObjectKey::new(api_namespace, api_name);
        let api_link = self.0.get_key_value(&api_key);
        let api_link = api_link.filter(|(key, _)| is_not_in_namespace_links(key));
        let links = api_link.into_iter().chain(namespace_links);
        links.flat_map(|(key, link)| link.env_variables(&key.name))
    }
}

impl ServiceLink {
    fn env_variables(&self, service: &str) -> Vec<(String, String)> {
        let mut variables = Vec::new();
        let to_env_name = |name: &str| name.replace('-', "_").to_uppercase();
        let (prefix, address) = (to_env_name(service), &self.address);
        let Some(first_port) = self.ports.first() else {
            return variables;
        };
        let mut set = |name: String, value: String| variables.push((name, value));
        set(format!("{prefix}_SERVICE_HOST"), address.clone());
        set(
            format!("{prefix}_SERVICE_PORT"),
            first_port.port.to_string(),
        );
        for port in self.ports.iter().filter(|port| !port.name.is_empty()) {
            let name = format!("{prefix}_SERVICE_PORT_{}", to_env_name(&port.name));
            set(name, port.port.to_string());
        }
        let host = if address.contains(':') {
            format!("[{address}]")
        } else {
            address.clone()
        };
        for (index, port) in self.ports.iter().enumerate() {
            let (protocol, port) = (port.protocol.to_lowercase(), port.port);
            let url = format!("{protocol}://{host}:{port}");
            if index == 0 {
                set(format!("{prefix}_PORT"), url.clone());
            }
            let port_prefix = format!("{prefix}_PORT_{port}_{}", protocol.to_uppercase());
            set(format!("{port_prefix}_PROTO"), protocol);
            set(format!("{port_prefix}_PORT"), port.to_string());
            set(format!("{port_prefix}_ADDR"), address.clone());
            set(port_prefix, url);
        }
        variables
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn links() -> ServiceLinks {
        let mut links = ServiceLinks::default();
        let port = |name: &str, protocol: &str, port| LinkedPort {
            name: name.to_owned(),
            protocol: protocol.to_owned(),
            port,
        };
        let mut set = |namespace: &str, name: &str, address: &str, ports| {
            let address = address.to_owned();
            let key = ObjectKey::new(namespace, name);
            links.set(&key, Some(ServiceLink { address, ports }));
        };
        set(
            "default",
            "kubernetes",
            "10.43.0.1",
            vec![port("https", "TCP", 443)],
        );
        let ports = vec![port("", "TCP", 6379), port("gossip-a", "UDP", 7)];
        set("shop", "redis-main", "10.43.0.11", ports);
        set("zoo", "web", "10.43.0.12", vec![port("", "TCP", 80)]);
        links
    }

    /// A pod gets the variables of the Services in its namespace, and of the API's Service.
    ///
    /// Conformance: `pod-service-env`.
    #[test]
    fn a_pod_gets_variables_for_services() {
        let variable_lines = |namespace, links_enabled| {
            let links = links();
            let variables = links.variables(namespace, links_enabled);
            let texts = variables.map(|(name, value)| format!("{name}={value}"));
            texts.collect::<Vec<_>>()
        };
        let api = [
            "KUBERNETES_SERVICE_HOST=10.43.0.1",
            "KUBERNETES_SERVICE_PORT=443",
            "KUBERNETES_SERVICE_PORT_HTTPS=443",
            "KUBERNETES_PORT=tcp://10.43.0.1:443",
            "KUBERNETES_PORT_443_TCP_PROTO=tcp",
            "KUBERNETES_PORT_443_TCP_PORT=443",
            "KUBERNETES_PORT_443_TCP_ADDR=10.43.0.1",
            "KUBERNETES_PORT_443_TCP=tcp://10.43.0.1:443",
        ];
        let redis = [
            "REDIS_MAIN_SERVICE_HOST=10.43.0.11",
            "REDIS_MAIN_SERVICE_PORT=6379",
            "REDIS_MAIN_SERVICE_PORT_GOSSIP_A=7",
            "REDIS_MAIN_PORT=tcp://10.43.0.11:6379",
            "REDIS_MAIN_PORT_6379_TCP_PROTO=tcp",
            "REDIS_MAIN_PORT_6379_TCP_PORT=6379",
            "REDIS_MAIN_PORT_6379_TCP_ADDR=10.43.0.11",
            "REDIS_MAIN_PORT_6379_TCP=tcp://10.43.0.11:6379",
            "REDIS_MAIN_PORT_7_UDP_PROTO=udp",
            "REDIS_MAIN_PORT_7_UDP_PORT=7",
            "REDIS_MAIN_PORT_7_UDP_ADDR=10.43.0.11",
            "REDIS_MAIN_PORT_7_UDP=udp://10.43.0.11:7",
        ];
        assert_eq!(
            variable_lines("shop", true),
            [&api[..], &redis[..]].concat()
        );
        assert_eq!(
            variable_lines("shop", false),
            api,
            "enableServiceLinks: false"
        );
        assert_eq!(
            variable_lines("default", true),
            api,
            "the API's variables should appear once"
        );
    }
}
