//! Whether the controller of another IngressClass has taken up an Ingress. A restore or an uninstall may leave the class
//! without it.
//!
//! Nothing ties a class to its controller's pods, which may even run outside the cluster. The only sign is an address in
//! the Ingress' status. Some controllers serve without one, so its absence is a warning and no outage.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kagero_records::problems::{Object, Reason};
use kagero_resource::ObjectKey;
use kagero_resource::cache::addresses::asks_for_address;
use kagero_resource::cache::ingresses::{class_of, status_addresses};
use kagero_resource::cache::nodes::outside_addresses;
use kagero_resource::cache::ports::{Holder, INGRESS_PORTS, holder, is_load_balancer};
use serde::Deserialize;

use crate::facts::Facts;
use crate::finding::{Finding, minutes, object_of};

/// ingress-nginx writes statuses once a minute, and a cloud's load balancer takes several to come up.
const ADDRESS_PATIENCE: SignedDuration = minutes(5);

/// The checks of one judgement.
pub(super) struct Controllers<'a> {
    facts: &'a Facts,
    idle_addresses: OnceCell<BTreeSet<&'a str>>,
}

impl<'a> Controllers<'a> {
    pub(super) fn of(facts: &'a Facts) -> Self {
        let idle_addresses = OnceCell::new();
        Self {
            facts,
            idle_addresses,
        }
    }

    /// For an Ingress that Kagero leaves to another controller. `what` names the site.
    pub(super) fn check(&self, ingress: &Ingress, what: &str) -> Option<Finding> {
        let name = class_of(ingress)?;
        let class = self
            .facts
            .cache
            .get::<IngressClass>(&ObjectKey::new("", name))?;
        let controller = class.spec.as_ref()?.controller.as_deref()?;
        let object = object_of(ingress);
        if self.has_controllers_address(ingress, &object) {
            return None;
        }
        let summary = format!("{what} may be down: its controller has published no address");
        let finding = Finding::new(object, Reason::SiteWithoutAddress, summary)
            .cause(format!(
                "the IngressClass {name} leaves it to {controller}, which has written no address into its status"
            ))
            .remedy(format!(
                "install that controller, or let Kagero serve the class: `kubectl delete ingressclass {name}`. \
                 If the site works, let the controller publish its address, or silence this problem"
            ));
        Some(finding.patience(ADDRESS_PATIENCE))
    }

    /// The status keeps Kagero's addresses if Kagero has served the Ingress before its class was created.
    fn has_controllers_address(&self, ingress: &Ingress, object: &Object) -> bool {
        let may_be_kageros = |address: &str| {
            asks_for_address(&ingress.metadata) || self.idle_addresses().contains(address)
        };
        let mut addresses = status_addresses(ingress).peekable();
        addresses.peek().is_some()
            && (!addresses.all(may_be_kageros) || self.has_client_written_status(object))
    }

    /// The addresses of the nodes at which no LoadBalancer or pod has port 80 or 443. A controller that takes these ports
    /// over from Kagero finds its addresses in the status, and writes nothing.
    fn idle_addresses(&self) -> &BTreeSet<&'a str> {
        self.idle_addresses.get_or_init(|| {
            let cache = &self.facts.cache;
            let services = cache.list::<Service>().map(|(key, it)| (key, &**it));
            let balancers: Vec<_> = services
                .filter(|(_, it)| it.spec.as_ref().is_some_and(is_load_balancer))
                .collect();
            let is_idle = |name: &str, node: &Node| {
                INGRESS_PORTS.into_iter().all(|port| {
                    let (balancers, pods) =
                        (balancers.iter().copied(), cache.host_port_pods_on(name));
                    holder(port, &node.metadata, balancers, pods)
                        .is_none_or(|it| it == Holder::Ingress)
                })
            };
            let nodes = cache.list::<Node>();
            nodes
                .filter(|(key, node)| is_idle(&key.name, node))
                .flat_map(|(_, node)| outside_addresses(node))
                .collect()
        })
    }

    /// Kagero's own writes of a status get no entry in `managedFields`, which the cache leaves out.
    fn has_client_written_status(&self, ingress: &Object) -> bool {
        let Object {
            namespace, name, ..
        } = ingress;
        let key = format!("ingresses.networking.k8s.io/{namespace}/{name}");
        let record = self.facts.view.get(&key);
        let stored = record.and_then(|it| serde_json::from_slice::<Stored>(&it.value).ok());
        let mut owners = stored.into_iter().flat_map(|it| it.metadata.managed_fields);
        owners.any(|it| it.subresource == "status")
    }
}

/// Only the owners of an object, without their fields, which may be many.
#[derive(Deserialize)]
struct Stored {
    metadata: Owners,
}

#[derive(Deserialize)]
struct Owners {
    #[serde(default, rename = "managedFields")]
    managed_fields: Vec<Owner>,
}

#[derive(Deserialize)]
struct Owner {
    #[serde(default)]
    subresource: String,
}
