//! [`Addresses`] gives the API, LoadBalancers and Ingresses addresses of their own, and names the nodes that may hold
//! each. It does not choose the holder, but records whom those nodes have elected (`node/local_pods/addresses`).

mod allocation;
mod hosts;
#[cfg(test)]
mod tests;
pub(crate) mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_resource::cache::addresses::{
    Assignment, LEASE_NAME_PREFIX, NAMESPACE, Offer, Purpose, RECORD, Settings, asks_for_address,
    holder_of, lease_key, may_change_range, record_of, settings_key,
};
use kagero_resource::cache::storage::annotation;
use kagero_resource::cache::{Cached, Change};
use kagero_resource::{Cache, ObjectKey, Request, ResourceName, Writer};
use rand::RngCore;
use serde::{Deserialize, Serialize};
use serde_json::json;

use self::hosts::Hosts;
use self::users::User;
use super::endpoints::services_of_slice;
use super::{Controller, EventSource, Level, Outcome, ReconcileError, Write, event};

const NAME: &str = "address-controller";
const WRITER: Writer = Writer {
    user: "system:kagero:address-controller",
};
/// Annotation of a Service, an Ingress, a Node or a Lease: what is wrong. An Event is written when it changes.
const PROBLEM: &str = "kagero.dev/address-problem";
const NO_RANGE: &str = "no node has load-balancer-range, so this Service gets the nodes' addresses, and not the one that it names: set that, or name none";
/// How long a setting stays in force after the last node has dropped it. A restarted node takes a moment to offer it again.
const SETTINGS_GRACE: Duration = Duration::from_secs(60);
/// No warning is given this soon for what may still be starting, such as a pod or a node.
const PATIENCE: Duration = Duration::from_secs(15);

/// The controller. Its only key is [`settings_key`]: with one reconciliation at a time, no address is given twice.
#[derive(Debug, Default)]
pub struct Addresses;

impl Controller for Addresses {
    fn name(&self) -> &'static str {
        NAME
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        let key = &change.key;
        let is_in_use = || cache.get::<Lease>(&settings_key()).is_some();
        let is_local = |key: &_| {
            cache
                .get::<Service>(key)
                .is_some_and(|s| users::is_local(s))
        };
        let is_marked = |meta| asks_for_address(meta) || annotation(meta, PROBLEM).is_some();
        let matters = match change.kind_prefix.as_str() {
            IngressClass::KIND_PREFIX => is_in_use(),
            Service::KIND_PREFIX => {
                let service = cache.get::<Service>(key);
                is_in_use()
                    || service.is_some_and(|it| {
                        is_marked(&it.metadata) || users::named_address(it).is_some()
                    })
            }
            EndpointSlice::KIND_PREFIX if is_in_use() => {
                services_of_slice(change, cache).iter().any(is_local)
            }
            Ingress::KIND_PREFIX => {
                let ingress = cache.get::<Ingress>(key);
                is_in_use() || ingress.is_some_and(|ingress| is_marked(&ingress.metadata))
            }
            Node::KIND_PREFIX => {
                let node = cache.get::<Node>(key);
                is_in_use() || node.is_some_and(|node| Offer::of(&node.metadata).is_some())
            }
            Lease::KIND_PREFIX => may_change_range(change) || is_of_address(key),
            _ => false,
        };
        Vec::from_iter(matters.then(settings_key))
    }

    fn kind_prefix(&self) -> &'static str {
        Lease::KIND_PREFIX
    }

    fn initial_keys(&self) -> Vec<ObjectKey> {
        vec![settings_key()]
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut round = Round {
            cache,
            now,
            entropy,
            outcome: Outcome::default(),
            problems: BTreeMap::new(),
        };
        if *key == settings_key() {
            round.run();
        }
        Ok(round.outcome)
    }
}

fn is_of_address(lease: &ObjectKey) -> bool {
    lease.namespace == NAMESPACE && lease.name.starts_with(LEASE_NAME_PREFIX)
}

fn source<T: Cached>(meta: &ObjectMeta) -> EventSource<'_> {
    EventSource {
        component: NAME,
        api_version: T::API_VERSION,
        kind: T::KIND,
        meta,
    }
}

/// The record in the Lease [`settings_key`].
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct InForce {
    #[serde(flatten)]
    settings: Settings,
    /// Since when a part of them is offered by no node.
    unoffered_since: Option<Timestamp>,
}

/// One reconciliation.
struct Round<'a> {
    cache: &'a Cache,
    now: Timestamp,
    entropy: &'a mut dyn RngCore,
    outcome: Outcome,
    /// The first problem of each object, by its UID.
    problems: BTreeMap<Option<String>, String>,
}

impl Round<'_> {
    fn run(&mut self) {
        let (cache, hosts) = (self.cache, Hosts::of(self.cache));
        let Some(settings) = self.settings_in_force(hosts.settings.clone()) else {
            return;
        };
        let leases = cache.in_namespace::<Lease>(NAMESPACE);
        let mut unused: BTreeMap<_, _> = leases.filter(|(key, _)| is_of_address(key)).collect();
        let before: Vec<Assignment> = unused.values().filter_map(|one| record_of(one)).collect();
        let untried = before.iter().filter(|it| !it.was_held).map(|it| it.address);
        let of_strangers: BTreeSet<_> = untried
            .filter(|it| hosts.stranger_at(*it).is_some())
            .collect();
        let mut users = users::all(cache, &settings);
        let owners = allocation::allocate(
            &mut users,
            &before,
            &settings,
            &hosts.addresses,
            &of_strangers,
            &users::of_deleted_tenants(cache),
        );
        for (address, owner) in owners {
            unused.remove(&lease_key(address));
            self.assign(address, &users[owner], &hosts);
        }
        // Their Leases stay, so that the candidates keep asking, and nobody else draws these addresses.
        for address in of_strangers {
            if let Some(lease) = unused.remove(&lease_key(address)) {
                self.note(&lease.metadata, hosts.stranger_at(address));
            }
        }
        for (key, lease) in unused {
            // It needs no patch that ends its problem.
            let problem = annotation(&lease.metadata, PROBLEM);
            self.note(&lease.metadata, problem.map(str::to_owned));
            self.write(WRITER.delete::<Lease>(key, &lease.metadata), None);
        }
        for user in &users {
            self.publish(user, &hosts);
        }
        for (_, service) in cache.list::<Service>() {
            if settings.ranges.is_empty() && users::named_address(service).is_some() {
                self.note(&service.metadata, Some(NO_RANGE.to_owned()));
            }
        }
        // While the members restart, their offers are no measure for the other nodes.
        let is_settled = hosts.settings == settings;
        for (_, node) in cache.list::<Node>().filter(|_| is_settled) {
            let problem = hosts.problem_of(node, || self.has_waited(&node.metadata));
            self.note(&node.metadata, problem);
        }
        self.report::<Service>();
        self.report::<Ingress>();
        self.report::<Node>();
        self.report::<Lease>();
    }

    fn write(&mut self, request: Request, event: Option<Request>) {
        if !self.outcome.is_full() {
            self.outcome.writes.push(Write { request, event });
        }
    }

    /// Whether `period` has passed since `start`. If not, asks to be called then.
    fn has_passed(&mut self, start: Timestamp, period: Duration) -> bool {
        let age = Duration::try_from(self.now.duration_since(start)).unwrap_or_default();
        if age < period {
            self.outcome.requeue_within(period.saturating_sub(age));
        }
        age >= period
    }

    fn has_waited(&mut self, meta: &ObjectMeta) -> bool {
        let created = meta.creation_timestamp.as_ref();
        created.is_none_or(|created| self.has_passed(created.0, PATIENCE))
    }

    /// Returns `None` while their record changes, because the controller of the other LoadBalancers goes by the record.
    fn settings_in_force(&mut self, offered: Settings) -> Option<Settings> {
        let key = settings_key();
        let lease = self.cache.get::<Lease>(&key);
        let old: InForce = lease.and_then(|one| record_of(one)).unwrap_or_default();
        let mut new = old.clone();
        new.settings.include(&offered);
        let since = *new.unoffered_since.get_or_insert(self.now);
        if new.settings == offered || self.has_passed(since, SETTINGS_GRACE) {
            (new.settings, new.unoffered_since) = (offered, None);
        }
        let request = match lease {
            Some(lease) if new.settings.is_empty() => WRITER.delete::<Lease>(&key, &lease.metadata),
            _ if new == old => return Some(new.settings),
            _ => self.put_lease(&key, &new, None),
        };
        self.write(request, None);
        None
    }

    fn put_lease(&self, key: &ObjectKey, record: &impl Serialize, holder: Option<&str>) -> Request {
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {"name": key.name, "annotations": {RECORD: json!(record).to_string()}},
            "spec": {"holderIdentity": holder},
        });
        match self.cache.get::<Lease>(key) {
            Some(_) => WRITER.patch::<Lease>(key, lease),
            None => WRITER.create(ResourceName::of::<Lease>(), NAMESPACE, lease),
        }
    }

    fn assignment(&self, address: IpAddr) -> Option<Assignment> {
        record_of(self.cache.get::<Lease>(&lease_key(address))?)
    }

    /// Brings the Lease of an address up to date.
    fn assign(&mut self, address: IpAddr, user: &User, hosts: &Hosts) {
        let (key, old) = (lease_key(address), self.assignment(address));
        let lease = self.cache.get::<Lease>(&key);
        let old_holder = lease.and_then(|lease| holder_of(lease));
        let holder = old.as_ref().and_then(|old| hosts.holder(old, old_holder));
        let candidates = old.as_ref().map_or(&[][..], |old| &old.candidates);
        let candidates = hosts.candidates(address, user, holder, candidates);
        let vacant_since = old.as_ref().and_then(|old| old.vacant_since);
        let mut new = Assignment {
            address,
            purpose: user.purpose,
            namespace: user.key.namespace.clone(),
            name: user.key.name.clone(),
            vacant_since: candidates
                .is_empty()
                .then_some(vacant_since.unwrap_or(self.now)),
            candidates,
            was_held: holder.is_some() || old.as_ref().is_some_and(|old| old.was_held),
            version: old.as_ref().map_or(0, |old| old.version),
        };
        if old.as_ref() == Some(&new) && holder == old_holder {
            return;
        }
        new.version = new.version.wrapping_add(1);
        let about = user
            .source
            .or(lease.map(|it| source::<Lease>(&it.metadata)));
        let moved = holder.filter(|_| holder != old_holder).zip(about);
        let moved = moved.map(|(holder, about)| {
            let (level, message) = (Level::Normal, format!("Node {holder} holds {address}"));
            event(
                about,
                level,
                "AddressMoved",
                &message,
                self.now,
                self.entropy,
            )
        });
        self.write(self.put_lease(&key, &new, holder), moved);
    }

    /// Writes the status of a Service or an Ingress, and notes its problems.
    fn publish(&mut self, user: &User, hosts: &Hosts) {
        let Some(EventSource { meta, .. }) = user.source else {
            return;
        };
        self.note(meta, user.problem.clone());
        let mut addresses = Vec::new();
        for address in user.wishes.iter().filter_map(|wish| wish.granted) {
            let assignment = self.assignment(address);
            if assignment.as_ref().is_some_and(|it| it.was_held)
                || user.status.contains(&Some(address))
            {
                addresses.push(Some(address));
            }
            self.note(meta, hosts.stranger_at(address));
            let vacant_since = assignment.and_then(|it| it.vacant_since);
            if vacant_since.is_some_and(|since| self.has_passed(since, PATIENCE)) {
                self.note(meta, Some(hosts::why_no_candidate(address, user)));
            }
        }
        if addresses == user.status {
            return;
        }
        let status = |entry: fn(Option<IpAddr>) -> serde_json::Value| {
            let entries: Vec<_> = addresses.iter().copied().map(entry).collect();
            json!({"loadBalancer": {"ingress": entries}})
        };
        let request = if user.purpose == Purpose::Service {
            let status = status(|ip| json!({"ip": ip, "ipMode": "VIP"}));
            WRITER.patch_status::<Service>(&user.key, status)
        } else {
            WRITER.patch_status::<Ingress>(&user.key, status(|ip| json!({ "ip": ip })))
        };
        self.write(request, None);
    }

    fn note(&mut self, meta: &ObjectMeta, problem: Option<String>) {
        if let Some(problem) = problem {
            self.problems.entry(meta.uid.clone()).or_insert(problem);
        }
    }

    /// Writes the problems of one kind's objects that have begun, changed or ended.
    fn report<T: Cached + k8s_openapi::Metadata<Ty = ObjectMeta>>(&mut self) {
        for (key, object) in self.cache.list::<T>() {
            let meta = k8s_openapi::Metadata::metadata(&**object);
            let problem = self.problems.remove(&meta.uid);
            if problem.as_deref() == annotation(meta, PROBLEM) {
                continue;
            }
            let patch = json!({"metadata": {"annotations": {PROBLEM: problem}}});
            let (about, level) = (source::<T>(meta), Level::Warning);
            let warning = problem.map(|text| {
                event(
                    about,
                    level,
                    "AddressProblem",
                    &text,
                    self.now,
                    self.entropy,
                )
            });
            self.write(WRITER.patch::<T>(key, patch), warning);
        }
    }
}
