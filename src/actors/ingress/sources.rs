//! [`Sources`] holds the Ingresses and the objects that they refer to. From these objects, it builds the state of the
//! Ingress proxy: its routing table, its certificates, and its responses to ACME challenges.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kagero_ingress::{CertificateError, State, Table};
use kagero_resource::ObjectKey;
use kagero_resource::cache::ingresses::is_served_by_kagero;
use kagero_resource::limits::{CAUSE_BYTES_MAX, without_middle};
use kagero_resource::validate::ingress::{
    CLASS_ANNOTATION, NGINX_PREFIX, is_unenforced_access_rule,
};
use kagero_store::{Revision, View};

use super::certificates::{TlsSecretCache, UnusableSecret};
use super::passwords::{UserLists, UsersResult};
use super::routes::{self, RulesBuilder, Service};
use super::{acme, annotations, rule_limit, secrets};
use crate::replica::{Objects, StateUpdate};
use crate::services::slices::{Slice, SliceIndex};

/// How many invalid regular expressions [`Sources::build`] logs at most. There may be thousands, and each call finds
/// them again.
const LOGGED_PATTERNS_MAX: usize = 10;

/// How many Ingresses that are not served get an Event from one call of [`Sources::build`]. There may be thousands.
const LEFT_OUT_WARNINGS_MAX: usize = 100;

/// A problem of an Ingress, for an Event.
pub(super) struct Warning {
    pub(super) ingress: ObjectKey,
    pub(super) reason: &'static str,
    pub(super) message: String,
}

impl Warning {
    fn unusable_secret(unusable: UnusableSecret) -> Self {
        let UnusableSecret {
            secret,
            ingress,
            reason,
        } = unusable;
        Self {
            ingress,
            reason: "BadCertificate",
            message: format!(
                "Secret {secret} does not contain a certificate and its key: {reason}"
            ),
        }
    }

    fn closed(ingress: ObjectKey, reason: &str) -> Self {
        Self {
            ingress,
            reason: "IngressClosed",
            message: format!(
                "{reason}. All requests get 503. Correct or remove the annotation (Kagero enforces {NGINX_PREFIX}auth-secret, \
                 auth-url and allowlist-source-range), or install its controller and name that IngressClass in the Ingress"
            ),
        }
    }

    fn left_out(ingress: ObjectKey) -> Self {
        let message = "this Ingress is not served, and its hosts respond with 503: all Ingresses together have too many \
            rules, and this namespace has more than its part";
        Self {
            ingress,
            reason: "TooManyRules",
            message: message.to_owned(),
        }
    }
}

/// An Ingress that is closed because of an annotation.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ClosedIngress {
    key: ObjectKey,
    uid: Option<String>,
    reason: String,
}

impl ClosedIngress {
    fn of(key: &ObjectKey, ingress: &Ingress) -> Option<Self> {
        let reason = annotations::read(ingress.metadata.annotations.as_ref()).closed_reason?;
        Some(Self {
            key: key.clone(),
            uid: ingress.metadata.uid.clone(),
            reason,
        })
    }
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
    tls_secrets: TlsSecretCache,
    /// The users for basic authentication.
    users: UserLists,
    /// The revision of the ACME challenge responses that the proxy has.
    challenges_revision: Revision,
    /// The Ingresses that are not served, and for which [`Self::build`] has returned a warning.
    reported_left_out: BTreeSet<ObjectKey>,
    /// The closed Ingresses for which [`Self::build`] has returned a warning.
    reported_closed: BTreeSet<ClosedIngress>,
}

/// Removes the parts of an Ingress that neither the proxy nor the ACME client reads.
pub(super) fn trim_ingress(ingress: &mut Ingress) {
    if let Some(annotations) = &mut ingress.metadata.annotations {
        annotations.retain(|name, value| {
            name.starts_with(NGINX_PREFIX)
                || name == CLASS_ANNOTATION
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
            reported_left_out: BTreeSet::new(),
            reported_closed: BTreeSet::new(),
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
        let mut affects_proxy = !self.ingresses.update(state_update).await.is_empty();
        affects_proxy |= !self.classes.update(state_update).await.is_empty();
        let mut changed_services = self.services.update(state_update).await;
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
                .has_stale_entry(&state_update.view, &changed_secrets)
            || self
                .users
                .has_stale_entry(&state_update.view, &changed_secrets)
            || acme::challenges_revision(&state_update.view) != self.challenges_revision
            || !self.used_services.is_disjoint(&changed_services)
    }

    /// Builds the proxy's state, and lists the problems that were newly found. `None` if Kagero serves no Ingress.
    /// This may take seconds, so it must not run on a lane.
    pub(super) fn build(&mut self, view: &View) -> Option<(State, Vec<Warning>)> {
        let classes = &self.classes;
        let find_class = |class: &str| classes.get(&ObjectKey::new("", class)).map(AsRef::as_ref);
        let served_ingresses = self
            .ingresses
            .iter()
            .filter(|(_, ingress)| is_served_by_kagero(ingress, find_class));
        let served_ingresses = routes::oldest_first(served_ingresses.collect());
        let left_out = rule_limit::left_out(&served_ingresses, rule_limit::ALL_RULES_BYTES_MAX);
        let mut added_ingresses = served_ingresses.clone();
        added_ingresses.retain(|(key, _)| !left_out.contains(*key));
        let basic_auth_settings = added_ingresses.iter().filter_map(|(key, ingress)| {
            let settings = annotations::read(ingress.metadata.annotations.as_ref());
            Some((key.namespace.clone(), settings.basic_auth?))
        });
        self.users.read(view, basic_auth_settings);
        let (mut rules, mut used_services) = (RulesBuilder::new(&*self), BTreeSet::new());
        let mut closed = BTreeSet::<ClosedIngress>::new();
        for &(key, ingress) in &added_ingresses {
            closed.extend(ClosedIngress::of(key, ingress));
            used_services.extend(routes::used_services(key, ingress, &*self));
            rules.add(key, ingress);
        }
        let (mut table, invalid_patterns) = Table::new(rules.into_rules());
        // Otherwise another Ingress would get the requests, and would not ask for the same authentication.
        for ingress in left_out.iter().filter_map(|key| self.ingresses.get(key)) {
            for (host, _) in rule_limit::hosts_and_paths(ingress) {
                table.close_host(&host.to_ascii_lowercase());
            }
        }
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
        let has_ingresses = !served_ingresses.is_empty();
        let mut warnings = self.warn_about_left_out(&left_out);
        warnings.extend(self.warn_about_closed(&closed));
        warnings.extend(unusable.into_iter().map(Warning::unusable_secret));
        has_ingresses.then_some((state, warnings))
    }

    /// Returns warnings for the closed Ingresses that have not had one yet.
    fn warn_about_closed(&mut self, closed: &BTreeSet<ClosedIngress>) -> Vec<Warning> {
        self.reported_closed
            .retain(|ingress| closed.contains(ingress));
        let new = closed.difference(&self.reported_closed);
        let new: Vec<_> = new.take(LEFT_OUT_WARNINGS_MAX).cloned().collect();
        self.reported_closed.extend(new.iter().cloned());
        new.into_iter()
            .map(|ingress| Warning::closed(ingress.key, &ingress.reason))
            .collect()
    }

    /// Logs how many Ingresses are not served. Returns warnings for those that have not had one yet.
    fn warn_about_left_out(&mut self, left_out: &BTreeSet<ObjectKey>) -> Vec<Warning> {
        if let Some(first) = left_out.first() {
            let count = left_out.len();
            tracing::warn!(count, %first, "the Ingresses have too many rules, so some are not served");
        }
        self.reported_left_out.retain(|key| left_out.contains(key));
        let new_keys = left_out.difference(&self.reported_left_out);
        let new_keys: Vec<_> = new_keys.take(LEFT_OUT_WARNINGS_MAX).cloned().collect();
        self.reported_left_out.extend(new_keys.iter().cloned());
        new_keys.into_iter().map(Warning::left_out).collect()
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
