//! [`SelectorBudget`] limits the work that one namespace's NetworkPolicies cause on a machine. This module does no I/O.

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::{NetworkPolicyPeer, NetworkPolicyPort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

/// The maximum number of selectors that are evaluated for one namespace's pods on a machine. Each selector is compared
/// with all pods of the cluster. During that time, the new pods of all namespaces wait for their rules.
pub(super) const SELECTORS_MAX: usize = 1_000;

/// A large selector counts as several selectors: one more for every this many requirements (labels and expressions).
const REQUIREMENTS_PER_SELECTOR: usize = 8;

/// The number of selectors that were evaluated so far, by namespace.
#[derive(Default)]
pub(super) struct SelectorBudget<'a>(BTreeMap<&'a str, usize>);

impl<'a> SelectorBudget<'a> {
    /// Adds a rule's selectors to the namespace's total. Returns false, and adds nothing, if the total would exceed
    /// [`SELECTORS_MAX`]. A named port of an egress rule counts as a selector, because the name is looked up in every
    /// pod that the rule selects.
    pub(super) fn try_spend(
        &mut self,
        namespace: &'a str,
        peers: Option<&[NetworkPolicyPeer]>,
        egress_ports: Option<&[NetworkPolicyPort]>,
    ) -> bool {
        let peers = peers.unwrap_or_default().iter();
        let selectors = peers.filter(|peer| peer.ip_block.is_none());
        let ports = egress_ports.unwrap_or_default().iter();
        let named_ports = ports.filter(|port| matches!(port.port, Some(IntOrString::String(_))));
        let needed = selectors.map(cost).sum::<usize>() + named_ports.count();
        let spent = self.0.entry(namespace).or_default();
        let fits = *spent + needed <= SELECTORS_MAX;
        if fits {
            *spent += needed;
        }
        fits
    }
}

/// The cost of a rule's peer, as a number of selectors.
fn cost(peer: &NetworkPolicyPeer) -> usize {
    let selectors = peer.pod_selector.iter().chain(&peer.namespace_selector);
    let requirements = selectors.map(|selector| {
        let labels = selector.match_labels.as_ref().map_or(0, BTreeMap::len);
        labels + selector.match_expressions.as_ref().map_or(0, Vec::len)
    });
    1 + requirements.sum::<usize>() / REQUIREMENTS_PER_SELECTOR
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn one_huge_selector_exceeds_the_budget() {
        let fits = |expressions: usize| {
            let all = vec![json!({"key": "a", "operator": "DoesNotExist"}); expressions];
            let peer = serde_json::from_value(json!({"podSelector": {"matchExpressions": all}}));
            SelectorBudget::default().try_spend("default", Some(&[peer.unwrap()]), None)
        };
        assert!(fits(100));
        assert!(!fits(20_000));
    }
}
