//! Two pods can never connect if a NetworkPolicy denies it. This must also hold while a pod starts, just after a
//! machine has booted, and while a node's process is replaced.
//!
//! In runs that simulate a pod network, one NetworkPolicy denies all connections between pods. That policy is created
//! before any pod.

use std::collections::BTreeSet;
use std::net::IpAddr;

use kagero_interfaces::data_plane::{AllowRule, PodPolicies};

use crate::world::World;

/// One pod can connect to another, although a NetworkPolicy denies it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("pod {from} can connect to pod {to} on {machine}, although a NetworkPolicy denies it")]
pub struct NotIsolated {
    /// The address of the client pod.
    pub from: IpAddr,
    /// The address of the server pod.
    pub to: IpAddr,
    /// The server's machine.
    pub machine: String,
}

/// Checks all pairs of pods against the rules on the server's machine. Returns the number of pairs.
pub fn check(world: &World) -> Result<u64, NotIsolated> {
    if !world.plan().pod_network {
        return Ok(0);
    }
    let pods_on = |name| {
        world
            .machine(name)
            .addresses()
            .into_iter()
            .map(move |pod| (name, pod))
    };
    let pods: Vec<_> = world.machines().flat_map(pods_on).collect();
    let mut pair_count = 0;
    for &(machine, to) in &pods {
        for &(_, from) in pods.iter().filter(|(_, from)| *from != to) {
            if world
                .machine(machine)
                .with(|contents| is_allowed(contents.policies.as_ref(), from, to))
            {
                let machine = machine.to_owned();
                return Err(NotIsolated { from, to, machine });
            }
            pair_count += 1;
        }
    }
    Ok(pair_count)
}

/// Whether the rules allow `from` to connect to at least one port of `to`. This imitates the kernel rules of
/// `pods/pod_network/policies.rs`. If the machine has no rules (`None`), every connection is allowed. If it has rules but
/// none for `to`, no connection is allowed.
fn is_allowed(rules: Option<&PodPolicies>, from: IpAddr, to: IpAddr) -> bool {
    let matches_client = |rule: &AllowRule| rule.peers.contains(from);
    let allows_client = |ingress: &BTreeSet<AllowRule>| ingress.iter().any(matches_client);
    rules.is_none_or(|rules| {
        let policy = rules.get(&to);
        policy.is_some_and(|policy| policy.ingress.as_ref().is_none_or(allows_client))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kagero_interfaces::data_plane::{Peers, PodPolicy};

    use super::*;

    #[test]
    fn a_pod_accepts_all_clients_unless_rules_list_the_allowed_clients() {
        let [server, allowed_client, other_client] =
            [2, 3, 4].map(|last_octet| IpAddr::from([10, 42, 0, last_octet]));
        assert!(is_allowed(None, other_client, server));
        assert!(!is_allowed(Some(&PodPolicies::new()), other_client, server));
        let mut rules = PodPolicies::from([(server, PodPolicy::default())]);
        assert!(is_allowed(Some(&rules), other_client, server));
        let ingress_rule = AllowRule {
            peers: Peers::Pods(Arc::new([allowed_client].into())),
            ports: BTreeSet::new(),
        };
        rules.entry(server).or_default().ingress = Some([ingress_rule].into());
        assert!(is_allowed(Some(&rules), allowed_client, server));
        assert!(!is_allowed(Some(&rules), other_client, server));
    }
}
