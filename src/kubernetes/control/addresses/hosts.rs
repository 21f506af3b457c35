//! [`Hosts`]: the nodes that offer to hold addresses, and what they report.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Node;
use kagero_resource::Cache;
use kagero_resource::cache::addresses::{Assignment, OFFER, Offer, Purpose, Settings, fingerprint};
use kagero_resource::cache::ingresses::serves_own_addresses;
use kagero_resource::cache::nodes::{has_runtime, is_ready, join_token, takes_visitors};
use kagero_resource::cache::ports::{EXCLUDED_LABEL, POOL_LABEL, is_in_pool, pool};
use kagero_resource::cache::storage::annotation;

use super::allocation::list;
use super::users::User;

/// So many machines, less one, may be lost at once without an address waiting for the leader.
const CANDIDATES_MAX: usize = 5;

#[derive(Default)]
pub(super) struct Hosts<'a> {
    by_name: BTreeMap<&'a str, (&'a Node, Offer)>,
    /// The nodes that report to have taken an address, by the address and the version that they saw.
    taken: BTreeMap<(IpAddr, u32), &'a str>,
    strangers: BTreeMap<IpAddr, [u8; 6]>,
    /// All that the nodes with the secret offer. A worker can only help to hold these.
    pub settings: Settings,
    /// The own addresses of all nodes.
    pub addresses: BTreeSet<IpAddr>,
}

impl<'a> Hosts<'a> {
    pub fn of(cache: &'a Cache) -> Self {
        let mut hosts = Self::default();
        for (key, node) in cache.list::<Node>() {
            hosts.addresses.extend(own_addresses(node));
            let Some(mut offer) = Offer::of(&node.metadata) else {
                continue;
            };
            if join_token(node).is_some() {
                offer.settings.api.clear();
            } else {
                hosts.settings.include(&offer.settings);
            }
            if is_ready(node) {
                for (address, version) in &offer.taken {
                    hosts.taken.insert((*address, *version), &key.name);
                }
                hosts.strangers.extend(&offer.strangers);
            }
            hosts.by_name.insert(&key.name, (node, offer));
        }
        hosts
    }

    /// The node to name in the Lease, which names `named` so far.
    pub fn holder(&self, assignment: &Assignment, named: Option<&str>) -> Option<&'a str> {
        let taker = self.taken.get(&(assignment.address, assignment.version));
        let (name, (node, _)) = self.by_name.get_key_value(taker.copied().or(named)?)?;
        is_ready(node).then_some(*name)
    }

    /// The holder and the candidates from `before` stay as long as they can, so that nothing moves without need.
    pub fn candidates(
        &self,
        address: IpAddr,
        user: &User,
        holder: Option<&str>,
        before: &[String],
    ) -> Vec<String> {
        let seed = fingerprint(&address.to_string());
        // Each address has its own order, which spreads the addresses over the nodes.
        let others = std::iter::once_with(|| {
            let mut names: Vec<_> = self.by_name.keys().copied().collect();
            names.retain(|name| self.can_hold(name, address, user));
            names.sort_by_cached_key(|name| fingerprint(name).wrapping_mul(seed | 1));
            names
        });
        let kept = holder.into_iter().chain(before.iter().map(String::as_str));
        let mut seen = BTreeSet::new();
        kept.chain(others.flatten())
            .filter(|name| self.can_hold(name, address, user) && seen.insert(*name))
            .take(CANDIDATES_MAX)
            .map(str::to_owned)
            .collect()
    }

    fn can_hold(&self, name: &str, address: IpAddr, user: &User) -> bool {
        let Some((node, offer)) = self.by_name.get(name) else {
            return false;
        };
        let Some(source) = user.source else {
            return offer.settings.api.contains(&address) && takes_visitors(node);
        };
        let endpoint_nodes = user.endpoint_nodes.as_ref();
        endpoint_nodes.is_none_or(|nodes| nodes.contains(name))
            && has_runtime(node)
            && offer.settings.has_in_range(address)
            && is_in_pool(&node.metadata, pool(source.meta))
            && (user.purpose != Purpose::Ingress || serves_own_addresses(&node.metadata))
            && takes_visitors(node)
    }

    pub fn stranger_at(&self, address: IpAddr) -> Option<String> {
        let machine = self.strangers.get(&address)?;
        let machine = machine.map(|byte| format!("{byte:02x}")).join(":");
        Some(format!(
            "another machine ({machine}) answers at {address}: give that machine another address, and keep the DHCP server \
             away from this one; or choose another one here"
        ))
    }

    /// What is wrong with a node's settings. `has_waited` says whether the node has had the time to make an offer.
    pub fn problem_of(&self, node: &Node, has_waited: impl FnOnce() -> bool) -> Option<String> {
        let all = &self.settings;
        let is_moving = |it: &IpAddr| all.has_in_range(*it) || all.api.contains(it);
        if let Some(address) = own_addresses(node).find(is_moving) {
            return Some(format!(
                "load-balancer-range or api-address overlaps {address}, the address of this node: change that setting"
            ));
        }
        let none = Settings::default();
        let is_member = || join_token(node).is_none() && has_runtime(node);
        let own = match self.by_name.get(node.metadata.name.as_deref()?) {
            Some((_, offer)) => &offer.settings,
            None if all.is_empty() || annotation(&node.metadata, OFFER).is_some() => return None,
            None => (is_member() && has_waited()).then_some(&none)?,
        };
        let (setting, here, there) = if own.ranges != all.ranges {
            ("load-balancer-range", list(&own.ranges), list(&all.ranges))
        } else if own.api != all.api && is_member() {
            ("api-address", list(&own.api), list(&all.api))
        } else {
            return own.api.iter().find_map(|it| self.stranger_at(*it));
        };
        Some(format!(
            "this node's {setting} ({here}) differs from the cluster's ({there}), so it holds only what is in both: give \
             all nodes of a network the same value"
        ))
    }
}

pub(super) fn why_no_candidate(address: IpAddr, user: &User) -> String {
    let more = match user.purpose {
        Purpose::Ingress => ", and serves Ingresses",
        _ if user.endpoint_nodes.is_some() => ", and runs a ready pod of this Service",
        _ => "",
    };
    format!(
        "no node is fit to hold {address}: it takes one that is ready, has no notice, has the address in its \
         load-balancer-range, is not kept out by {POOL_LABEL} or {EXCLUDED_LABEL}{more}"
    )
}

fn own_addresses(node: &Node) -> impl Iterator<Item = IpAddr> {
    let addresses = node.status.iter().flat_map(|status| &status.addresses);
    addresses.flatten().filter_map(|it| it.address.parse().ok())
}
