//! [`Sources`] holds the Ingresses and the objects that they refer to. From these objects, it builds the state of the
//! Ingress proxy: its routing table, its certificates, and its responses to ACME challenges.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kagero_ingress::{CertificateError, State, Table};

use super::certificates::{TlsSecretCache, UnusableSecret};
use super::passwords::{UserLists, UsersResult};
use super::routes::{self, RulesBuilder, Service};
use super::{acme, annotations, secrets};
use crate::actors::replica::{Objects, StateUpdate};
use crate::actors::services::slices::{Slice, SliceIndex};
use crate::resource::ObjectKey;
use crate::resource::cache::ingresses::is_served_by_kagero;
use crate::resource::limits::{CAUSE_BYTES_MAX, without_middle};
use crate::resource::validate::ingress::{CLASS_ANNOTATION, NGINX_PREFIX};
use crate::store::{Revision, View};

/// How many invalid regular expressions [`Sources::build`] logs at most. There may be thousands, and each call finds
/// them again.
const LOGGED_PATTERNS_MAX: usize = 10;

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
    tls_secrets: TlsSecretCache,
    /// The users for basic authentication.
    users: UserLists,
    /// The revision of the ACME challenge responses that the proxy has.
    challenges_revision: Revision,
}

/// Removes the parts of an Ingress that neither the proxy nor the ACME client reads.
pub(super) fn trim_ingress(ingress: &mut Ingress) {
    if let Some(annotations) = &mut ingress.metadata.annotations {
        annotations.retain(|name, _| name.starts_with(NGINX_PREFIX) || name == CLASS_ANNOTATION);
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
    ingress.status = None;
}

impl Sources {
    pub(super) fn new() -> Result<Self, CertificateError> {
        Ok(Self {
            ingresses: Objects::new("ingresses.networking.k8s.io").trimmed_by(trim_ingress),
            classes: Objects::new("ingressclasses.networking.k8s.io"),
            services: Objects::new("services"),
            slices: Objects::new("endpointslices.discovery.k8s.io"),
            slice_index: SliceIndex::default(),
            used_services: BTreeSet::new(),
            tls_secrets: TlsSecretCache::new()?,
            users: UserLists::default(),
            challenges_revision: 0,
        })
    }

    /// Whether the cluster has no Ingress.
    pub(super) fn has_no_ingress(&self) -> bool {
        self.ingresses.iter().next().is_none()
    }

    pub(super) fn ingress(&self, key: &ObjectKey) -> Option<Arc<Ingress>> {
        self.ingresses.get(key).cloned()
    }

    /// Applies changes of the cluster's state. Returns whether the proxy's state must be built again.
    pub(super) async fn apply_changes(&mut self, state_update: &StateUpdate) -> bool {
        let mut affects_proxy = !self
            .ingresses
            .update_yielding(state_update)
            .await
            .is_empty();
        affects_proxy |= !self.classes.update(state_update).is_empty();
        let mut changed_services = self.services.update_yielding(state_update).await;
        for key in self.slices.update_yielding(state_update).await {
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
                .has_stale_entry(&state_update.view, &changed_secrets)
            || self
                .users
                .has_stale_entry(&state_update.view, &changed_secrets)
            || acme::challenges_revision(&state_update.view) != self.challenges_revision
            || !self.used_services.is_disjoint(&changed_services)
    }

    /// Builds the proxy's state, and lists the Secrets that were newly found to be unusable. `None` if Kagero serves no
    /// Ingress. This may take seconds, so it must not run on the node's main thread.
    pub(super) fn build(&mut self, view: &View) -> Option<(State, Vec<UnusableSecret>)> {
        let classes = &self.classes;
        let find_class = |class: &str| classes.get(&ObjectKey::new("", class)).map(AsRef::as_ref);
        let served_ingresses = self
            .ingresses
            .iter()
            .filter(|(_, ingress)| is_served_by_kagero(ingress, find_class));
        let served_ingresses = routes::oldest_first(served_ingresses.collect());
        let basic_auth_settings = served_ingresses.iter().filter_map(|(key, ingress)| {
            let settings = annotations::read(ingress.metadata.annotations.as_ref());
            Some((key.namespace.clone(), settings.basic_auth?))
        });
        self.users.read(view, basic_auth_settings);
        let (mut rules, mut used_services) = (RulesBuilder::new(&*self), BTreeSet::new());
        let mut added_ingresses = Vec::new();
        for &(key, ingress) in &served_ingresses {
            if rules.is_full() {
                tracing::warn!(ingress = %key, "the Ingresses have too many rules; this Ingress and all newer ones are not served");
                break;
            }
            used_services.extend(routes::used_services(key, ingress, &*self));
            rules.add(key, ingress);
            added_ingresses.push((key, ingress));
        }
        let (table, invalid_patterns) = Table::new(rules.into_rules());
        self.used_services = used_services;
        for pattern in invalid_patterns.into_iter().take(LOGGED_PATTERNS_MAX) {
            let pattern = without_middle(pattern, CAUSE_BYTES_MAX);
            tracing::warn!(
                pattern,
                "an Ingress has a path that cannot be used as a regular expression"
            );
        }
        let (revision, challenges) = acme::challenges(view);
        self.challenges_revision = revision;
        let (certificates, unusable) = self
            .tls_secrets
            .certificates(view, added_ingresses.into_iter());
        let state = State {
            table,
            certificates,
            challenges,
        };
        (!served_ingresses.is_empty()).then_some((state, unusable))
    }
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
}
