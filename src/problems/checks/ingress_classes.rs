//! Whether the controller of another IngressClass is there. A restore or an uninstall may leave the class without it.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kagero_resource::cache::ingresses::class_of;
use kagero_resource::cache::nodes::outside_addresses;
use kagero_resource::{Cache, ObjectKey};

use super::services::Outage;

/// The words in the names of controllers that tell none from another.
const COMMON_WORDS: &str = "k8s io org com net dev github ingress controller controllers";

/// Looks for each controller once.
pub(super) struct Controllers<'a> {
    cache: &'a Cache,
    has_pod: RefCell<BTreeMap<&'a str, bool>>,
    node_addresses: OnceCell<BTreeSet<&'a str>>,
}

impl<'a> Controllers<'a> {
    pub(super) fn of(cache: &'a Cache) -> Self {
        Self {
            cache,
            has_pod: RefCell::default(),
            node_addresses: OnceCell::new(),
        }
    }

    /// For an Ingress that Kagero leaves to another controller. Nothing ties a class to its controller, so each sign of
    /// one counts.
    pub(super) fn absence(&self, ingress: &Ingress) -> Option<Outage> {
        let name = class_of(ingress)?;
        let class = self.cache.get::<IngressClass>(&ObjectKey::new("", name))?;
        let controller = class.spec.as_ref()?.controller.as_deref()?;
        let mut has_pod = self.has_pod.borrow_mut();
        if self.has_foreign_address(ingress)
            || *has_pod
                .entry(controller)
                .or_insert_with(|| self.find_pod(controller))
        {
            return None;
        }
        Some(Outage::new(
            "its class has no controller",
            format!(
                "the IngressClass {name} leaves it to {controller}, and no ready pod is named or labelled like that"
            ),
            format!(
                "install that controller, or let Kagero serve the class: `kubectl delete ingressclass {name}`"
            ),
        ))
    }

    /// A controller may run outside the cluster. A node's address may be left from the time when Kagero served the Ingress.
    fn has_foreign_address(&self, ingress: &Ingress) -> bool {
        let of_nodes = self.node_addresses.get_or_init(|| {
            let nodes = self.cache.list::<Node>();
            nodes
                .flat_map(|(_, node)| outside_addresses(node))
                .collect()
        });
        let balancers = ingress.status.iter().flat_map(|it| &it.load_balancer);
        let mut entries = balancers.flat_map(|it| it.ingress.iter().flatten());
        entries.any(|entry| entry.ip.as_deref().is_none_or(|ip| !of_nodes.contains(ip)))
    }

    fn find_pod(&self, controller: &str) -> bool {
        let words = controller.split(['.', '/', '-']);
        let words: Vec<_> = words
            .filter(|word| !COMMON_WORDS.split(' ').any(|it| it == *word))
            .collect();
        let is_named = |name: &str| {
            // Most pods with the name nginx are web servers, and k3s names its port forwarders after their Service.
            let is_meant = |word: &&str| {
                *word != "nginx" || name.contains("ingress") || name.contains("controller")
            };
            !name.starts_with("svclb-")
                && name
                    .split('-')
                    .any(|part| words.contains(&part) && is_meant(&part))
        };
        let mut pods = self.cache.pod_summaries_after(None);
        pods.any(|(key, pod)| {
            let label = pod.labels().and_then(|it| it.get("app.kubernetes.io/name"));
            pod.is_ready() && (is_named(&key.name) || label.is_some_and(|it| is_named(it)))
        })
    }
}
