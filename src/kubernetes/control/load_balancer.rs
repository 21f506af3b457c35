//! [`LoadBalancers`] assigns node addresses to Services of type LoadBalancer. Every node accepts traffic on the ports
//! of these Services.
//!
//! A Service with a `loadBalancerClass` is left to other controllers. [`LoadBalancers`] never creates a load balancer
//! in a cloud.

mod assignment;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kagero_resource::cache::addresses::{has_range, may_change_range};
use kagero_resource::cache::ports::{self, Holder, LISTEN_ON, PORTS_ASSIGNED, is_load_balancer};
use kagero_resource::cache::storage::annotation;
use kagero_resource::cache::{Cached, Change};
use kagero_resource::{Cache, ObjectKey, Writer};
use rand::RngCore;
use serde_json::json;

use self::assignment::{Claim, assign};
use super::addresses::users::is_local;
use super::endpoints::services_of_slice;
use super::{Controller, EventSource, Level, OUTCOME_WRITES_MAX, Outcome, ReconcileError, event};

const NAME: &str = "load-balancer-controller";
const WRITER: Writer = Writer {
    user: "system:kagero:load-balancer-controller",
};
/// How often a Service that waits for a port is looked at. That is cheaper than to follow all pods and Services.
const CONFLICT_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The controller that writes the status of LoadBalancer Services. They compete for ports, so one reconciliation decides
/// about all of them.
#[derive(Debug, Default)]
pub struct LoadBalancers;

/// The only key that is reconciled.
fn all_services() -> ObjectKey {
    ObjectKey::new("", "load-balancers")
}

impl Controller for LoadBalancers {
    fn name(&self) -> &'static str {
        NAME
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        let is_local = |key: &ObjectKey| cache.get::<Service>(key).is_some_and(|it| is_local(it));
        let is_relevant = match change.kind_prefix.as_str() {
            Service::KIND_PREFIX => cache.get::<Service>(&change.key).is_none_or(|service| {
                is_managed_load_balancer(service) || condition(service).is_some()
            }),
            Node::KIND_PREFIX => true,
            EndpointSlice::KIND_PREFIX => services_of_slice(change, cache).iter().any(is_local),
            _ => may_change_range(change),
        };
        is_relevant.then(all_services).into_iter().collect()
    }

    fn kind_prefix(&self) -> &'static str {
        Service::KIND_PREFIX
    }

    fn initial_keys(&self) -> Vec<ObjectKey> {
        vec![all_services()]
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        if *key != all_services() {
            return Ok(outcome);
        }
        let mut claims = if has_range(cache) {
            Vec::new()
        } else {
            assign(cache)
        };
        let claimants: BTreeSet<_> = claims.iter().map(|claim| claim.key).collect();
        for (key, service) in cache.list::<Service>() {
            if condition(service).is_some() && !claimants.contains(key) {
                let status = json!({"conditions": [{"type": PORTS_ASSIGNED, "$patch": "delete"}]});
                outcome.write(WRITER.merge_status::<Service>(key, status));
            }
        }
        // A Service gives up its addresses before the next one shows them.
        claims.sort_by_key(|claim| claim.refusal().is_none());
        for claim in &claims {
            if claim
                .conflict
                .iter()
                .chain(&claim.skipped)
                .any(|(_, holder)| *holder != Holder::Node)
            {
                outcome.requeue_within(CONFLICT_RETRY_DELAY);
            }
            if !outcome.is_full() {
                write_status(claim, now, entropy, &mut outcome);
            }
        }
        outcome.writes.truncate(OUTCOME_WRITES_MAX);
        Ok(outcome)
    }
}

pub(crate) fn is_managed_load_balancer(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(is_load_balancer)
        && service.metadata.deletion_timestamp.is_none()
}

fn condition(service: &Service) -> Option<&Condition> {
    ports::assignment(service.status.as_ref()?)
}

/// The address of each entry in the Service's status.
fn shown_addresses(service: &Service) -> impl Iterator<Item = Option<IpAddr>> {
    let status = service.status.as_ref();
    let entries = status.and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    entries
        .into_iter()
        .flatten()
        .map(|entry| entry.ip.as_ref()?.parse().ok())
}

fn write_status(
    claim: &Claim<'_>,
    now: Timestamp,
    entropy: &mut dyn RngCore,
    outcome: &mut Outcome,
) {
    let Claim { key, service, .. } = claim;
    let (state, reason, message) = if let Some((port, holder)) = claim.refusal() {
        let message = format!(
            "port {port} is used by {holder}, so this Service has no external address until the port is free: \
             choose another port, or set load-balancer-range to give each Service an address of its own"
        );
        ("False", "PortInUse", message)
    } else {
        let remark = claim.skipped.as_ref().map(|(port, holder)| {
            format!("not {port}: it is used by {holder}; choose another port, or set load-balancer-range")
        });
        let reason = remark.as_ref().map_or("Assigned", |_| "PortInUse");
        let message = ports::assignment_message(&claim.ports, remark.as_deref());
        ("True", reason, message)
    };
    let old = condition(service).filter(|old| old.status == state);
    let mut is_news = old.is_none_or(|old| old.message != message);
    // An upgrade must not open a Service at more addresses. The condition would, so it waits for the annotation.
    if claim.is_inherited() && annotation(&service.metadata, LISTEN_ON).is_none() {
        let patch = json!({"metadata": {"annotations": {LISTEN_ON: "node"}}});
        outcome.write(WRITER.patch::<Service>(key, patch));
        is_news = false;
    }
    if !is_news && shown_addresses(service).eq(claim.addresses.iter().copied().map(Some)) {
        return;
    }
    let entries = claim
        .addresses
        .iter()
        .map(|ip| json!({"ip": ip, "ipMode": "VIP"}));
    let mut status = json!({"loadBalancer": {"ingress": entries.collect::<Vec<_>>()}});
    if is_news {
        let since = old.map_or(Time(now), |old| old.last_transition_time.clone());
        status["conditions"] = json!([{
            "type": PORTS_ASSIGNED, "status": state, "reason": reason, "message": message, "lastTransitionTime": since,
        }]);
    }
    let request = WRITER.merge_status::<Service>(key, status);
    if is_news && (claim.refusal().is_some() || claim.skipped.is_some()) {
        let source = EventSource::core(NAME, "Service", &service.metadata);
        outcome.write_with_event(
            request,
            event(source, Level::Warning, reason, &message, now, entropy),
        );
    } else {
        outcome.write(request);
    }
}

pub(crate) fn nodes_with_ready_endpoints(cache: &Cache, service: &Service) -> BTreeSet<String> {
    let name = service.metadata.name.as_deref().unwrap_or_default();
    let namespace = service.metadata.namespace.as_deref().unwrap_or_default();
    let key = ObjectKey::new(namespace, name);
    let slices = cache.slices_of(&key);
    let endpoints = slices.flat_map(|(_, slice)| slice.endpoints.clone());
    let ready = endpoints.filter(|endpoint| {
        let conditions = endpoint.conditions.as_ref();
        conditions.and_then(|conditions| conditions.ready) != Some(false)
    });
    ready.filter_map(|endpoint| endpoint.node_name).collect()
}
