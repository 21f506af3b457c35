//! [`Rivals`] finds the LoadBalancer or the pod that has a port of the Ingress server. A failed `bind` cannot tell that:
//! a LoadBalancer has no socket, and a pod has none while it restarts.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_records::traffic::ADDRESS_LEASES_PREFIX;
use kagero_replica::replica::StateUpdate;
use kagero_resource::ObjectKey;
use kagero_resource::cache::addresses::{Settings, settings_key};
use kagero_resource::cache::ingresses::{SERVES_INGRESS, SERVES_OWN_ADDRESSES};
use kagero_resource::cache::pods::node_name;
use kagero_resource::cache::ports::{Holder, Port, holder, host_ports, service_ports};
use kagero_resource::cache::storage::annotation;
use memchr::memmem;
use tokio::time::Instant;

use super::doors::lease_record;
use super::own_node::{host_of, read_node};
use super::picked::Picked;

/// How long the ports stay free after the last pod with them has gone, so that its successor finds them free.
pub(super) const SUCCESSOR_WAIT: Duration = Duration::from_secs(30);

/// The objects that name a port of the Ingress server.
pub(super) struct Rivals {
    ports: [Port<'static>; 2],
    services: Picked<Service>,
    /// Only those on this machine, each with what an Event needs.
    pub(super) pods: Picked<ObjectMeta>,
    /// The Lease of the settings, if they give LoadBalancers addresses of their own.
    range: Picked<()>,
    /// The last pod that had a port, and until when the ports wait for its successor.
    gone_pod: Option<(ObjectKey, Instant)>,
}

impl Rivals {
    pub(super) fn new(ports: [u16; 2]) -> Self {
        Self {
            ports: ports.map(Port::tcp),
            services: Picked::new("services/"),
            pods: Picked::new("pods/"),
            range: Picked::new(ADDRESS_LEASES_PREFIX),
            gone_pod: None,
        }
    }

    /// Applies changes of the cluster's state.
    pub(super) async fn update(&mut self, state_update: &StateUpdate, own_node: &str) {
        let ports = self.ports;
        let pick_service = |json: &[u8]| {
            memmem::find(json, br#""LoadBalancer""#)?;
            let mut service: Service = serde_json::from_slice(json).ok()?;
            (
                service.metadata.annotations,
                service.metadata.managed_fields,
            ) = (None, None);
            let has_port = service_ports(service.spec.as_ref()?).any(|port| ports.contains(&port));
            has_port.then_some(service)
        };
        self.services.update(state_update, pick_service).await;
        let pick_range =
            |json: &[u8]| (!lease_record::<Settings>(json)?.ranges.is_empty()).then_some(());
        self.range.update(state_update, pick_range).await;
        let host = |node: &str| host_of(&read_node(&state_update.view, node)?);
        let pick_pod = |json: &[u8]| {
            memmem::find(json, br#""hostPort""#)?;
            let pod: Pod = serde_json::from_slice(json).ok()?;
            host_ports(&pod).find(|port| ports.contains(port))?;
            let node = node_name(&pod)?;
            (node == own_node || host(node)? == host(own_node)?).then(|| ObjectMeta {
                name: pod.metadata.name.clone(),
                namespace: pod.metadata.namespace.clone(),
                uid: pod.metadata.uid.clone(),
                ..ObjectMeta::default()
            })
        };
        let mut changed = self.pods.update(state_update, pick_pod).await;
        if let Some(pod) = changed.pop_first().filter(|_| self.pods.by_key.is_empty()) {
            self.gone_pod = Some((pod, Instant::now() + SUCCESSOR_WAIT));
        }
    }

    /// Whether the answer of [`Self::holder`] may change without a change of the state.
    pub(super) fn waits_for_successor(&self) -> bool {
        self.gone_pod.is_some()
    }

    /// Who keeps the Ingress server from its ports on this node. A pod comes first, because it has them at every address.
    pub(super) fn holder(&mut self, node: &ObjectMeta) -> Option<Holder> {
        self.gone_pod.take_if(|(_, until)| *until <= Instant::now());
        let gone_pod = self.gone_pod.as_ref().map(|(pod, _)| pod);
        let pod = self.pods.by_key.keys().next().or(gone_pod);
        // The annotations of an earlier process count too. A server that cannot bind the ports removes them.
        let was_first = annotation(node, SERVES_INGRESS).is_some()
            || annotation(node, SERVES_OWN_ADDRESSES).is_some();
        if let Some(pod) = pod.filter(|_| !was_first) {
            return Some(Holder::Pod(pod.clone()));
        }
        if self.range.by_key.contains_key(&settings_key()) {
            return None;
        }
        let ports = self.ports.iter();
        let mut holders = ports.filter_map(|port| holder(*port, node, &self.services.by_key, []));
        holders.find(|holder| *holder != Holder::Ingress)
    }

    /// The message of the Event about a holder.
    pub(super) fn explain(&self, holder: &Holder) -> String {
        let [http, https] = self.ports.map(|port| port.number);
        format!(
            "Kagero serves no Ingresses where {holder} has port {http} or {https}. If that is an ingress controller, name \
             its IngressClass in each Ingress. Otherwise give it other ports, or give Kagero others with `--ingress`"
        )
    }
}
