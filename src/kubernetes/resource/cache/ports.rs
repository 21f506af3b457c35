//! Who has a port at the nodes' addresses: the node itself, a pod, a LoadBalancer Service or the built-in Ingress.
//!
//! Whoever has a port keeps it. The objects record that: a Service in its condition [`PORTS_ASSIGNED`], the Ingress in
//! each Node's annotation [`SERVES_INGRESS`]. So the leader and the nodes agree, also after a restart.

use std::collections::BTreeSet;
use std::fmt;

use k8s_openapi::api::core::v1::{Pod, Service, ServiceSpec, ServiceStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};

use super::ingresses::SERVES_INGRESS;
use super::pods::is_terminated;
use crate::{Cache, ObjectKey};

/// The condition of a LoadBalancer that says whether it has its ports at the nodes' addresses. If it is true, its
/// message begins with them: `80/TCP, 443/TCP`.
pub const PORTS_ASSIGNED: &str = "kagero.dev/PortsAssigned";
/// In that message, this parts the ports from a remark for people. Up to here the message is a stored format.
const REMARK_START: &str = ", but ";
/// As in Kubernetes, a node with this label gets no traffic from outside the cluster.
pub const EXCLUDED_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// A Service with this label uses only the nodes that have the same label with the same value.
pub const POOL_LABEL: &str = "kagero.dev/load-balancer-pool";
/// Annotation of a LoadBalancer: `all` addresses of each machine (the default), or only those of its `node`.
pub const LISTEN_ON: &str = "kagero.dev/listen-on";
/// Annotation of a LoadBalancer: ranges with commas between them. It counts if `loadBalancerSourceRanges` is empty.
pub const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
/// The ports of the built-in Ingress.
pub const INGRESS_PORTS: [Port<'static>; 2] = [Port::tcp(80), Port::tcp(443)];

/// A port number with its protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Port<'a> {
    /// 1 to 65535.
    pub number: u16,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: &'a str,
}

impl<'a> Port<'a> {
    /// A TCP port.
    pub const fn tcp(number: u16) -> Self {
        let protocol = "TCP";
        Self { number, protocol }
    }

    /// A port as objects name it; `None` if the number is not that of a port.
    pub fn new(number: i32, protocol: Option<&'a str>) -> Option<Self> {
        Some(Self {
            number: u16::try_from(number).ok().filter(|number| *number != 0)?,
            protocol: protocol.unwrap_or("TCP"),
        })
    }
}

impl fmt::Display for Port<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.protocol)
    }
}

/// Who has a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holder {
    /// The node's own process, or its SSH server.
    Node,
    /// The built-in Ingress.
    Ingress,
    /// A pod, by a `hostPort`.
    Pod(ObjectKey),
    /// A Service.
    Service(ObjectKey),
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node => f.write_str("the node itself"),
            Self::Ingress => f.write_str("the built-in Ingress"),
            Self::Pod(key) => write!(f, "the pod {key}"),
            Self::Service(key) => write!(f, "the Service {key}"),
        }
    }
}

/// Who has `port` on a node; `None` if it is free. `pods` are those of that node, and `services` leaves out the
/// LoadBalancers that have addresses of their own.
///
/// A LoadBalancer about which the leader has not decided yet counts last. So the Ingress does not get ahead of an
/// ingress controller that is installed together with its Ingresses.
pub fn holder<'a>(
    port: Port<'_>,
    node: &ObjectMeta,
    services: impl IntoIterator<Item = (&'a ObjectKey, &'a Service)>,
    pods: impl IntoIterator<Item = (&'a ObjectKey, &'a Pod)>,
) -> Option<Holder> {
    let mut undecided = None;
    for (key, service) in services {
        let spec = service.spec.as_ref().filter(|spec| is_load_balancer(spec));
        let wants_port = spec.is_some_and(|spec| service_ports(spec).any(|own| own == port));
        if !wants_port || !is_in_pool(node, pool(&service.metadata)) {
            continue;
        }
        match service.status.as_ref().and_then(assigned_ports) {
            Some(ports) if ports.contains(&port) => return Some(Holder::Service(key.clone())),
            Some(_) => {}
            None => undecided = undecided.or(Some(key)),
        }
    }
    let mut pods = pods.into_iter();
    if let Some((key, _)) = pods.find(|(_, pod)| host_ports(pod).any(|own| own == port)) {
        return Some(Holder::Pod(key.clone()));
    }
    // The annotation of an earlier process counts too, or each restart would give the ports away.
    let annotations = node.annotations.as_ref();
    let has_ingress = annotations.is_some_and(|all| all.contains_key(SERVES_INGRESS));
    if has_ingress && INGRESS_PORTS.contains(&port) {
        return Some(Holder::Ingress);
    }
    undecided.cloned().map(Holder::Service)
}

/// Whether a Service is a LoadBalancer that is not left to another controller.
pub fn is_load_balancer(spec: &ServiceSpec) -> bool {
    spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none()
}

/// The [`POOL_LABEL`] of a Service or a Node.
pub fn pool(meta: &ObjectMeta) -> Option<&str> {
    meta.labels.as_ref()?.get(POOL_LABEL).map(String::as_str)
}

/// Whether a node's labels let it serve the LoadBalancers of this pool, or those without a pool.
pub fn is_in_pool(node: &ObjectMeta, wanted: Option<&str>) -> bool {
    let labels = node.labels.as_ref();
    labels.is_none_or(|labels| !labels.contains_key(EXCLUDED_LABEL))
        && (wanted.is_none() || pool(node) == wanted)
}

/// The ports at which clients reach a Service.
pub fn service_ports(spec: &ServiceSpec) -> impl Iterator<Item = Port<'_>> {
    let ports = spec.ports.iter().flatten();
    ports.filter_map(|port| Port::new(port.port, port.protocol.as_deref()))
}

/// The condition [`PORTS_ASSIGNED`].
pub fn assignment(status: &ServiceStatus) -> Option<&Condition> {
    let mut conditions = status.conditions.iter().flatten();
    conditions.find(|condition| condition.type_ == PORTS_ASSIGNED)
}

/// The message from which [`assigned_ports`] reads `ports`, whatever the remark says.
#[doc(hidden)]
pub fn assignment_message<'a>(
    ports: impl IntoIterator<Item = &'a Port<'a>>,
    remark: Option<&str>,
) -> String {
    let entry = |port: &Port<'_>| format!("{}/{}", port.number, port.protocol);
    let list = ports.into_iter().map(entry).collect::<Vec<_>>().join(", ");
    match remark {
        Some(remark) => format!("{list}{REMARK_START}{remark}"),
        None => list,
    }
}

/// The ports that a Service has at the nodes' addresses; `None` if no leader has decided that.
pub fn assigned_ports(status: &ServiceStatus) -> Option<BTreeSet<Port<'_>>> {
    let condition = assignment(status)?;
    let texts = condition.message.split(REMARK_START).next()?.split(", ");
    let ports = texts
        .filter(|_| condition.status == "True")
        .filter_map(|text| {
            let (number, protocol) = text.split_once('/')?;
            Port::new(number.parse().ok()?, Some(protocol))
        });
    Some(ports.collect())
}

/// The ports that a pod has at its node's addresses, apart from loopback.
pub fn host_ports(pod: &Pod) -> impl Iterator<Item = Port<'_>> {
    let spec = pod.spec.as_ref().filter(|_| !is_terminated(pod));
    let containers = spec.into_iter().flat_map(|spec| {
        let init = spec.init_containers.iter().flatten();
        let sidecars = init.filter(|init| init.restart_policy.as_deref() == Some("Always"));
        spec.containers.iter().chain(sidecars)
    });
    containers
        .flat_map(|container| container.ports.iter().flatten())
        .filter(|port| !matches!(port.host_ip.as_deref(), Some("127.0.0.1" | "::1")))
        .filter_map(|port| Port::new(port.host_port?, port.protocol.as_deref()))
}

impl Cache {
    /// The pods of a node that have [`host_ports`].
    pub fn host_port_pods_on(&self, node: &str) -> impl Iterator<Item = (&ObjectKey, &Pod)> {
        let keys = self.host_port_pods_by_node.keys_after(node, None);
        keys.filter_map(|key| Some((key, &**self.get::<Pod>(key)?)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn the_ingress_and_a_load_balancer_each_keep_a_port_that_they_have() {
        let key = ObjectKey::new("default", "traefik");
        let holder_with = |node: &Value, status: Option<&str>| {
            let condition = status.map(|status| {
                json!([{"type": PORTS_ASSIGNED, "status": status, "reason": "Any",
                "message": "53/UDP, 80/TCP", "lastTransitionTime": "2026-01-01T00:00:00Z"}])
            });
            let spec = json!({"type": "LoadBalancer", "ports": [{"port": 80}]});
            let service =
                from_value(json!({"spec": spec, "status": {"conditions": condition}})).unwrap();
            holder(
                Port::tcp(80),
                &from_value(node.clone()).unwrap(),
                [(&key, &service)],
                [],
            )
        };
        let (idle, serving) = (json!({}), json!({"annotations": {SERVES_INGRESS: "0a"}}));
        let service = Some(Holder::Service(key.clone()));
        assert_eq!(holder_with(&idle, None), service);
        assert_eq!(holder_with(&idle, Some("False")), None);
        assert_eq!(holder_with(&serving, None), Some(Holder::Ingress));
        assert_eq!(holder_with(&serving, Some("True")), service);
        let excluded = json!({"labels": {EXCLUDED_LABEL: ""}});
        assert_eq!(holder_with(&excluded, Some("True")), None);
    }

    #[test]
    fn no_remark_changes_the_assigned_ports() {
        let stored = "80/TCP, 443/TCP, but not 22/TCP: it is used by the node itself";
        assert_eq!(assignment_message(&INGRESS_PORTS, None), "80/TCP, 443/TCP");
        for message in [
            stored,
            &assignment_message(&INGRESS_PORTS, Some("alas, 22/TCP")),
        ] {
            let condition = json!({"type": PORTS_ASSIGNED, "status": "True", "reason": "Any",
                "message": message, "lastTransitionTime": "2026-01-01T00:00:00Z"});
            let status = from_value(json!({"conditions": [condition]})).unwrap();
            assert_eq!(assigned_ports(&status), Some(INGRESS_PORTS.into()));
        }
    }
}
