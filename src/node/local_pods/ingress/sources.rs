//! [`Sources`] holds the Ingresses and the objects that they refer to. From these objects, it builds the state of the
//! Ingress proxy: its routing table, its certificates, and its responses to ACME challenges.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kagero_ingress::{AddressRanges, CertificateError, Pods, State, Table, WaitingRoom};
use kagero_records::cert_manager::ISSUER_ANNOTATIONS;
use kagero_replica::replica::{Objects, StateUpdate};
use kagero_resource::ObjectKey;
use kagero_resource::cache::addresses::{ADDRESS, LEASE_KEY_PREFIX, asks_for_address};
use kagero_resource::cache::crossings::LOGIN_NAMESPACE;
use kagero_resource::cache::ingress_hosts::{
    HOST_PLACES, HTTPS_REDIRECT, HostOwners, SHARE_HOSTS_WITH,
};
use kagero_resource::cache::ingresses::{class_of, is_served_by_kagero};
use kagero_resource::cache::sleep::HEALTH_PATHS;
use kagero_resource::limits::{CAUSE_BYTES_MAX, without_middle};
use kagero_resource::validate::ingress::{
    CLASS_ANNOTATION, NGINX_PREFIX, access_rule_of_service, is_unenforced_access_rule,
    suggests_restriction,
};
use kagero_store::{Revision, View};

use super::certificates::{Loaded, TlsSecretCache};
use super::doors::{self, Door};
use super::global_rules::GlobalRules;
use super::login_paths::{self, Paths};
use super::passwords::{UserLists, UsersResult};
use super::picked::Picked;
use super::routes::{self, Problem, RulesBuilder, Service};
use super::sites::Sites;
use super::waiting_rooms::{PortKey, WaitingRooms};
use super::{acme, annotations, hosts, problems, rule_limit, secrets};
use crate::services::slices::{Slice, SliceIndex};

pub(super) const INGRESSES_PREFIX: &str = "ingresses.networking.k8s.io/";
/// How many invalid regular expressions [`Sources::build`] logs at most. There may be thousands, and each call finds
/// them again.
const LOGGED_PATTERNS_MAX: usize = 10;

/// An Ingress with its key.
pub(super) type Keyed<'a> = (&'a ObjectKey, &'a Arc<Ingress>);

/// The result of [`Sources::build`].
#[derive(Default)]
pub(super) struct Built {
    pub(super) states: BTreeMap<Door, State>,
    /// The Ingresses at [`Door::Nodes`].
    pub(super) at_nodes: Vec<ObjectKey>,
    /// Whether an Ingress asks for an address of its own, even if it has none yet.
    pub(super) wants_own_addresses: bool,
    pub(super) problems: BTreeSet<Problem>,
    pub(super) sites: Arc<Sites>,
}

/// The Ingresses, and the objects that they refer to.
pub(super) struct Sources {
    ingresses: Objects<Ingress>,
    classes: Objects<IngressClass>,
    services: Objects<Service>,
    slices: Objects<Slice>,
    /// Records which EndpointSlices belong to which Service.
    slice_index: SliceIndex,
    /// The Services that the served Ingresses route to.
    used_services: BTreeSet<ObjectKey>,
    /// The Services with an access rule, each with the name of that annotation.
    guarded_services: Picked<String>,
    global_rules: GlobalRules,
    /// The addresses of Ingresses, each with its namespace.
    addresses: Picked<(IpAddr, String)>,
    tls_secrets: BTreeMap<Door, TlsSecretCache>,
    /// The users for basic authentication.
    users: UserLists,
    /// The revision of the ACME challenge responses that the proxy has.
    challenges_revision: Revision,
    trusted_proxies: AddressRanges,
    /// The ranges of pods and of Services.
    pub(super) inside: AddressRanges,
    /// Those of the last build.
    sites: Arc<Sites>,
    waiting_rooms: WaitingRooms,
}

/// Removes the parts of an Ingress that neither the proxy nor the ACME client reads.
pub(super) fn trim_ingress(ingress: &mut Ingress) {
    if let Some(annotations) = &mut ingress.metadata.annotations {
        annotations.retain(|name, value| {
            name.starts_with(NGINX_PREFIX)
                || ISSUER_ANNOTATIONS.contains(&name.as_str())
                || [
                    CLASS_ANNOTATION,
                    ADDRESS,
                    HEALTH_PATHS,
                    HOST_PLACES,
                    HTTPS_REDIRECT,
                    SHARE_HOSTS_WITH,
                    LOGIN_NAMESPACE,
                ]
                .contains(&name.as_str())
                || is_unenforced_access_rule(name, value, |_| None)
        });
    }
    // An empty item has no effect, but takes 16 times more memory when decoded.
    if let Some(spec) = &mut ingress.spec {
        if let Some(rules) = &mut spec.rules {
            rules.retain(|rule| rule.host.is_some() || rule.http.is_some());
            rules.shrink_to_fit();
        }
        if let Some(items) = &mut spec.tls {
            items.retain(|tls| tls.hosts.is_some() || tls.secret_name.is_some());
            items.shrink_to_fit();
        }
    }
    ingress.metadata.labels = None;
    ingress.metadata.resource_version = None;
    if !asks_for_address(&ingress.metadata) {
        ingress.status = None;
    }
}

impl Sources {
    pub(super) fn new(trusted_proxies: AddressRanges) -> Self {
        Self {
            ingresses: Objects::new("ingresses.networking.k8s.io")
                .trimmed_by(trim_ingress)
                .ignoring_other_fields(),
            classes: Objects::new("ingressclasses.networking.k8s.io"),
            services: Objects::new("services"),
            slices: Objects::new("endpointslices.discovery.k8s.io"),
            slice_index: SliceIndex::default(),
            used_services: BTreeSet::new(),
            guarded_services: Picked::new("services/"),
            global_rules: GlobalRules::new(),
            addresses: Picked::new(LEASE_KEY_PREFIX),
            tls_secrets: BTreeMap::new(),
            users: UserLists::default(),
            challenges_revision: 0,
            trusted_proxies,
            inside: AddressRanges::default(),
            sites: Arc::default(),
            waiting_rooms: WaitingRooms::default(),
        }
    }

    pub(super) fn ingress(&self, key: &ObjectKey) -> Option<Arc<Ingress>> {
        self.ingresses.get(key).cloned()
    }

    /// Applies changes of the cluster's state. Returns whether the proxy's state must be built again.
    pub(super) async fn apply_changes(&mut self, state_update: &StateUpdate) -> bool {
        let mut affects_proxy = !self.ingresses.update(state_update).await.is_empty();
        if self.ingresses.iter().next().is_none() {
            // Nothing is built without an Ingress.
            self.sites = Arc::default();
            self.waiting_rooms.close_unused();
        }
        affects_proxy |= !self.classes.update(state_update).await.is_empty();
        affects_proxy |= self.global_rules.update(state_update).await;
        let mut changed_services = self.services.update(state_update).await;
        changed_services.extend(
            self.guarded_services
                .update(state_update, access_rule_of_service)
                .await,
        );
        let changed_addresses = self.addresses.update(state_update, doors::assigned_address);
        affects_proxy |= !changed_addresses.await.is_empty();
        for key in self.slices.update(state_update).await {
            let slice = self.slices.get(&key);
            let service = slice.and_then(|slice| slice.service.as_deref());
            changed_services.extend(self.slice_index.assign(&key, service));
        }
        // Ingresses may name a million Secrets, so only the changed Secrets are looked up. `None` means that any Secret
        // may have changed.
        let Some(changed_secrets) = secrets::changed_secrets(state_update) else {
            return true;
        };
        affects_proxy
            || self
                .tls_secrets
                .values()
                .any(|cache| cache.has_stale_entry(&state_update.view, &changed_secrets))
            || self
                .users
                .has_stale_entry(&state_update.view, &changed_secrets)
            || acme::challenges_revision(&state_update.view) != self.challenges_revision
            || !self.used_services.is_disjoint(&changed_services)
    }

    /// Builds the state of each door, and lists the problems. This may take seconds, so it must not run on a lane.
    pub(super) fn build(&mut self, view: &View) -> Result<Built, CertificateError> {
        let mut built = Built::default();
        let served = served_ingresses(&self.ingresses, &self.classes);
        let owners = HostOwners::new(served.values().map(AsRef::as_ref));
        let mut permitted = BTreeMap::new();
        for (key, ingress) in &served {
            let (part, refusal) = hosts::permitted_part(&owners, (key, ingress));
            built
                .problems
                .extend(refusal.map(|refusal| problems::of(key, "HostTaken", refusal)));
            built.wants_own_addresses |= asks_for_address(&ingress.metadata);
            permitted.insert(key.clone(), part);
        }
        let ingresses = routes::oldest_first(permitted.iter().collect());
        let left_out = rule_limit::left_out(&ingresses, rule_limit::ALL_RULES_BYTES_MAX);
        built
            .problems
            .extend(left_out.iter().map(problems::left_out));
        let fits = |(key, _): &Keyed<'_>| !left_out.contains(*key);
        let basic_auth_settings =
            ingresses
                .iter()
                .copied()
                .filter(fits)
                .filter_map(|(key, ingress)| {
                    let settings = annotations::read(ingress.metadata.annotations.as_ref());
                    Some((key.namespace.clone(), settings.basic_auth?))
                });
        self.users.read(view, basic_auth_settings);
        let (revision, challenges) = acme::challenges(view);
        self.challenges_revision = revision;
        self.used_services.clear();
        let by_door = doors::assign(
            &ingresses,
            &self.addresses.by_key.values().cloned().collect(),
        );
        self.tls_secrets
            .retain(|door, _| by_door.contains_key(door));
        let at_nodes = by_door.get(&Door::Nodes).into_iter().flatten();
        built.at_nodes = at_nodes.map(|&(key, _)| key.clone()).collect();
        let written = Paths::of(served.values().map(Arc::as_ref));
        let mut sites = Sites::default();
        for (door, ingresses) in by_door {
            let (added, too_large): (Vec<_>, Vec<_>) = ingresses.into_iter().partition(fits);
            let loaded = self.certificates(
                view,
                door,
                &hosts::for_certificates(&owners, &added),
                &mut built.problems,
            )?;
            let mut table = self.table(
                &added,
                &too_large,
                &written,
                &loaded,
                &mut built.problems,
                &mut sites,
            );
            hosts::reserve(&mut table, &owners, &added);
            let challenges = challenges.clone();
            built.states.insert(
                door,
                State {
                    table,
                    certificates: loaded.certificates,
                    challenges,
                },
            );
        }
        self.waiting_rooms.close_unused();
        self.sites = Arc::new(sites);
        built.sites = self.sites.clone();
        Ok(built)
    }

    fn certificates(
        &mut self,
        view: &View,
        door: Door,
        ingresses: &[(&ObjectKey, Arc<Ingress>)],
        found: &mut BTreeSet<Problem>,
    ) -> Result<Loaded, CertificateError> {
        let cache = match self.tls_secrets.entry(door) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(TlsSecretCache::new()?),
        };
        let ingresses = ingresses.iter().map(|(key, ingress)| (*key, ingress));
        let (loaded, unusable) = cache.certificates(view, ingresses);
        found.extend(unusable.iter().map(problems::unusable_secret));
        Ok(loaded)
    }

    fn table(
        &mut self,
        added: &[Keyed<'_>],
        left_out: &[Keyed<'_>],
        written: &Paths<'_>,
        certificates: &Loaded,
        found: &mut BTreeSet<Problem>,
        sites: &mut Sites,
    ) -> Table {
        let (mut rules, mut used_services) = (RulesBuilder::new(&*self), BTreeSet::new());
        rules.certificates = Some(certificates);
        let served = Paths::of(added.iter().map(|&(_, ingress)| &**ingress));
        for &(key, ingress) in added {
            let services = routes::used_services(key, ingress, &*self);
            if let Some(reason) = self.closed_reason((key, ingress), &services, written, &served) {
                found.insert(problems::closed(key, &reason));
                rules.add_closed(key, ingress, &reason);
            } else {
                rules.add(key, ingress);
            }
            used_services.extend(services);
        }
        let (mut rules, rule_problems) = rules.finish();
        sites.adopt(&mut rules, &self.sites);
        found.extend(rule_problems);
        self.used_services.extend(used_services);
        let (mut table, invalid_patterns) = Table::new(rules);
        table.trust_proxies(self.trusted_proxies.clone());
        // Otherwise another Ingress would get the requests, and would not ask for the same authentication.
        for (_, ingress) in left_out {
            for (host, _) in rule_limit::hosts_and_paths(ingress) {
                table.close_host(&host.to_ascii_lowercase());
            }
        }
        for pattern in invalid_patterns.into_iter().take(LOGGED_PATTERNS_MAX) {
            let pattern = without_middle(pattern, CAUSE_BYTES_MAX);
            tracing::warn!(
                pattern,
                "an Ingress has a path that cannot be used as a regular expression"
            );
        }
        table
    }

    /// Why an Ingress is closed: because of its annotations, its controller's configuration or, if the annotations enforce
    /// nothing, its `services` or its class.
    fn closed_reason(
        &self,
        (key, ingress): Keyed<'_>,
        services: &BTreeSet<ObjectKey>,
        written: &Paths<'_>,
        served: &Paths<'_>,
    ) -> Option<String> {
        let settings = annotations::read(ingress.metadata.annotations.as_ref());
        if settings.closed_reason.is_some() {
            return settings.closed_reason;
        }
        let global_rules = &self.global_rules;
        if let Some(reason) = global_rules.closed_reason((key, ingress), &settings, &self.classes) {
            return Some(without_middle(reason, annotations::REASON_BYTES_MAX));
        }
        if let Some(auth) = &settings.external_auth {
            return login_paths::closed_reason(ingress, &auth.url, written, served);
        }
        // An Ingress that is written for ingress-nginx relies on no rule of a Service.
        if settings.basic_auth.is_some()
            || settings.allowed_from.is_some()
            || class_of(ingress) == Some(routes::NGINX_CLASS)
        {
            return None;
        }
        let of_service = || {
            let guarded = &self.guarded_services.by_key;
            let (service, name) = services.iter().find_map(|key| guarded.get_key_value(key))?;
            Some(format!(
                "closed: the Service {service} has the annotation {name}, which may restrict access and which Kagero does not enforce"
            ))
        };
        let of_class = || {
            let class = class_of(ingress).filter(|class| suggests_restriction(class))?;
            let is_missing = self.classes.get(&ObjectKey::new("", class)).is_none();
            let reason = format!(
                "closed: the class {class} is not installed, and its name suggests a private site; the class kagero is public"
            );
            is_missing.then(|| without_middle(reason, annotations::REASON_BYTES_MAX))
        };
        of_service().or_else(of_class)
    }
}

/// The Ingresses that are not for another controller.
pub(super) fn served_ingresses(
    ingresses: &Objects<Ingress>,
    classes: &Objects<IngressClass>,
) -> BTreeMap<ObjectKey, Arc<Ingress>> {
    let find_class = |class: &str| classes.get(&ObjectKey::new("", class)).map(AsRef::as_ref);
    let served = ingresses
        .iter()
        .filter(|(_, ingress)| is_served_by_kagero(ingress, find_class));
    served
        .map(|(key, ingress)| (key.clone(), ingress.clone()))
        .collect()
}

impl routes::ObjectLookup for Sources {
    fn service(&self, key: &ObjectKey) -> Option<Arc<Service>> {
        self.services.get(key).cloned()
    }

    fn slices(&self, key: &ObjectKey) -> Vec<Arc<Slice>> {
        let slices = self.slice_index.slices_for(key);
        slices
            .filter_map(|slice| self.slices.get(slice).cloned())
            .collect()
    }

    fn users(&self, namespace: &str, basic_auth: &annotations::BasicAuthSettings) -> UsersResult {
        self.users.get(namespace, basic_auth)
    }

    fn waiting_room(&self, port: &PortKey, pods: Pods) -> Arc<WaitingRoom> {
        self.waiting_rooms.update(port, pods)
    }

    fn is_inside(&self, address: IpAddr) -> bool {
        self.inside.contains(address)
    }
}
