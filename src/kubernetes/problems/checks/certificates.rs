//! The certificates that Ingresses ask for.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::{Ingress, IngressTLS};
use kagero_records::cert_manager::CertManager;
use kagero_records::problems::{Object, Reason, Site};
use kagero_records::traffic::RENEW_AT_ANNOTATION;
use kagero_records::vitals::IngressEffect;
use kagero_resource::ObjectKey;
use kagero_resource::cache::Partial;
use kagero_resource::cache::ingress_hosts::wildcard_of;
use kagero_resource::cache::storage::annotation;
use serde::Deserialize;

use super::sites::{Reports, title};
use crate::facts::Facts;
use crate::finding::{Finding, minutes, object_of};
use crate::words::{kubectl, span};

/// A certificate is a problem for the last quarter of its life, and at most this long. Renewals begin at a third.
const WARNING_TIME_MAX: SignedDuration = SignedDuration::from_hours(14 * 24);
/// An order takes seconds, and times out after three minutes.
const ORDER_PATIENCE: SignedDuration = minutes(5);
/// Another program may be issuing a missing certificate.
const ISSUER_PATIENCE: SignedDuration = minutes(2);

/// The first certificate of a Secret.
struct Leaf {
    begins: Timestamp,
    ends: Timestamp,
    names: BTreeSet<String>,
}

impl Leaf {
    fn of(secret: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Stored {
            data: BTreeMap<String, ByteString>,
        }
        let stored: Stored = serde_json::from_slice(secret).ok()?;
        let certificate = kagero_trust::first_certificate(&stored.data.get("tls.crt")?.0)?;
        let content = certificate.tbs_certificate();
        let time = |time: x509_cert::time::Time| {
            Timestamp::from_second(time.to_unix_duration().as_secs() as i64).ok()
        };
        Some(Self {
            begins: time(content.validity().not_before)?,
            ends: time(content.validity().not_after)?,
            names: kagero_trust::dns_names(&certificate),
        })
    }

    fn covers(&self, host: &str) -> bool {
        self.names.contains(host) || wildcard_of(host).is_some_and(|it| self.names.contains(&it))
    }
}

/// The worst finding about the Ingress' certificates. Also writes their ends into the `rows` of its hosts.
pub(super) fn check(
    facts: &Facts,
    cert_manager: &CertManager,
    ingress: &Ingress,
    reports: &Reports<'_>,
    is_ours: bool,
    rows: &mut [Site],
) -> Option<Finding> {
    let entries = ingress
        .spec
        .iter()
        .flat_map(|spec| spec.tls.iter().flatten());
    let found = entries.filter_map(|tls| {
        let mut hosts: Vec<String> = tls
            .hosts
            .iter()
            .flatten()
            .map(|it| it.to_ascii_lowercase())
            .collect();
        if hosts.is_empty() {
            hosts.extend(
                rows.iter()
                    .map(|row| row.host.clone())
                    .filter(|host| !host.is_empty()),
            );
        }
        let object = object_of(ingress);
        let entry = Entry {
            facts,
            cert_manager,
            reports,
            what: title(&object, hosts.first().map_or("", String::as_str)),
            object,
            hosts,
        };
        let (leaf, finding) = entry.check(tls, is_ours);
        for row in &mut *rows {
            let is_other_name =
                !row.has_tls && leaf.as_ref().is_some_and(|leaf| leaf.covers(&row.host));
            if is_other_name || entry.hosts.contains(&row.host) {
                (row.has_tls, row.certificate_ends) = (true, leaf.as_ref().map(|leaf| leaf.ends));
            }
        }
        finding
    });
    found.max_by_key(|finding| (finding.severity, -finding.patience))
}

/// One item of `spec.tls`.
struct Entry<'a> {
    facts: &'a Facts,
    cert_manager: &'a CertManager,
    reports: &'a Reports<'a>,
    object: Object,
    hosts: Vec<String>,
    what: String,
}

impl Entry<'_> {
    fn about(&self, reason: Reason, summary: String) -> Finding {
        Finding::new(self.object.clone(), reason, summary)
    }

    fn check(&self, tls: &IngressTLS, is_ours: bool) -> (Option<Leaf>, Option<Finding>) {
        let missing = self.about(
            Reason::CertificateMissing,
            format!("{} has no certificate", self.what),
        );
        let Some(name) = tls.secret_name.as_deref().filter(|name| !name.is_empty()) else {
            let finding = missing
                .cause("its `tls` has no secretName, so visitors get a self-signed certificate")
                .remedy(format!(
                    "give it one, where Kagero keeps the certificate: {}",
                    kubectl("edit", &self.object)
                ));
            // Another controller may have a default certificate.
            return (None, is_ours.then_some(finding));
        };
        let key = ObjectKey::new(&self.object.namespace, name);
        let Some(secret) = self.facts.cache.get::<Partial<Secret>>(&key) else {
            return (None, Some(self.without_secret(missing.critical(), &key)));
        };
        let is_theirs = self.cert_manager.keeps(&key, Some(&secret.metadata));
        let remedy_of_owner = |finding: Finding| {
            if is_theirs {
                self.by_cert_manager(finding)
            } else {
                finding
            }
        };
        let invalid = |cause: String| {
            self.about(
                Reason::CertificateInvalid,
                format!("{} has an invalid certificate", self.what),
            )
            .cause(cause)
            .remedy(format!(
                "put a valid one into Secret {key}, or delete that Secret to have one ordered"
            ))
            .critical()
        };
        let unusable = self
            .reports
            .trouble(IngressEffect::BadCertificate)
            .map(str::to_owned);
        let (None, Some(leaf)) = (&unusable, Leaf::of(secret.json())) else {
            return (
                None,
                Some(remedy_of_owner(invalid(
                    unusable.unwrap_or(format!("Secret {key} has no readable tls.crt")),
                ))),
            );
        };
        let renew_at: Option<Timestamp> = annotation(&secret.metadata, RENEW_AT_ANNOTATION)
            .filter(|_| !is_theirs)
            .and_then(|it| it.parse().ok());
        let uncovered = self
            .hosts
            .iter()
            .find(|host| !leaf.covers(host))
            .map(|host| {
                let finding = invalid(format!("the certificate in Secret {key} is not for {host}"));
                if renew_at.is_some() {
                    self.while_ordered(finding)
                } else {
                    finding
                }
            });
        let found = self
            .expiring(&key, &leaf, renew_at)
            .into_iter()
            .chain(uncovered);
        let worst = found.max_by_key(|it| it.severity);
        (Some(leaf), worst.map(remedy_of_owner))
    }

    fn by_cert_manager(&self, finding: Finding) -> Finding {
        finding.remedy(format!(
            "Kagero leaves this Secret to cert-manager: see `kubectl -n {} describe certificates`",
            self.object.namespace
        ))
    }

    /// For a certificate that Kagero orders. It is a problem when an order has failed, or none has come for long.
    fn while_ordered(&self, finding: Finding) -> Finding {
        if let Some(why) = self.reports.trouble(IngressEffect::OrderBraked) {
            return finding
                .cause(why)
                .remedy("find what deletes or overwrites its Secret. Ingresses with the same hosts can share one");
        }
        let remedy = "check that the host's DNS name leads to the cluster, and that port 80 is open; Kagero keeps trying";
        match self.reports.trouble(IngressEffect::OrderFailed) {
            Some(why) => finding.cause(why).remedy(remedy),
            None => finding.remedy(remedy).patience(ORDER_PATIENCE),
        }
    }

    fn without_secret(&self, finding: Finding, key: &ObjectKey) -> Finding {
        let absent = format!("there is no Secret {key}, so browsers warn their users");
        if self.cert_manager.keeps(key, None) {
            return self.by_cert_manager(finding.cause(absent).patience(ISSUER_PATIENCE));
        }
        let is_ordered = self
            .facts
            .vitals()
            .any(|(_, vitals)| vitals.orders_certificates);
        if is_ordered && self.hosts.iter().any(|host| !host.starts_with('*')) {
            let held = [IngressEffect::OrderFailed, IngressEffect::OrderBraked];
            let reason = match held.into_iter().find_map(|it| self.reports.trouble(it)) {
                Some(_) => finding.reason,
                None => Reason::CertificatePending,
            };
            let finding = Finding { reason, ..finding };
            return self.while_ordered(
                finding.cause(format!("the order for Secret {key} is not complete")),
            );
        }
        finding
            .cause(absent)
            .remedy("create it with `kubectl create secret tls`, or set `acme-email` to have it ordered (not for wildcards)")
            .patience(ISSUER_PATIENCE)
    }

    fn expiring(
        &self,
        key: &ObjectKey,
        leaf: &Leaf,
        renew_at: Option<Timestamp>,
    ) -> Option<Finding> {
        let now = self.facts.now;
        let (left, life) = (
            leaf.ends.duration_since(now),
            leaf.ends.duration_since(leaf.begins),
        );
        let is_renewal_due = renew_at.is_some_and(|time| time <= now);
        if left > WARNING_TIME_MAX.min(life / 4) && !is_renewal_due {
            return None;
        }
        let summary = if left.is_positive() {
            format!("The certificate of {} ends in {}", self.what, span(left))
        } else {
            format!("The certificate of {} has ended", self.what)
        };
        let finding = self
            .about(Reason::CertificateExpiring, summary)
            .cause(format!(
                "the one in Secret {key} is valid until {:.0}, and is not renewed",
                leaf.ends
            ))
            .remedy("put a new one into that Secret")
            .critical_if(left < SignedDuration::from_hours(48).min(life / 8));
        Some(if is_renewal_due && left.is_positive() {
            self.while_ordered(finding)
        } else {
            finding
        })
    }
}
