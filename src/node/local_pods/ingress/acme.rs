//! Orders certificates from an ACME server (RFC 8555), e.g. Let's Encrypt, for Ingresses whose Secret is missing.
//!
//! Only the leader places orders, so a cluster orders each certificate once. The ACME server then checks each host: it
//! sends a token by plain HTTP and expects the matching response (the HTTP-01 challenge). The request may reach any
//! node, so the response is stored in a ConfigMap that all nodes read. The certificate is stored in the Secret that the
//! Ingress names. A Secret that this module did not create, or that is cert-manager's, is never changed.

mod brake;
mod due;
mod order;
mod repeats;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use actix::Recipient;
use brake::Brake;
pub(super) use brake::Held;
use due::{DueCertificate, due_certificates};
use jiff::Timestamp;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kagero_control::{EventSource, Level, event};
use kagero_protocol::messages::Submit;
use kagero_records::cert_manager::CertManager;
use kagero_records::traffic::{
    ACME_NAMESPACE as NAMESPACE, CHALLENGES_CONFIG_MAP, RENEW_AT_ANNOTATION, challenges_key,
};
use kagero_records::vitals::IngressEffect;
use kagero_replica::replica::{Objects, Replica, StoreHandle};
use kagero_resource::cache::ingress_hosts::HostOwners;
use kagero_resource::limits::shorten_message;
use kagero_resource::{ObjectKey, PatchType, Request, ResourceName, Status, Verb, Writer};
use kagero_store::{Record, Revision, View};
use order::{IssuedCertificate, OrderError};
use repeats::Repeats;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::hosts::permitted_part;
use super::sources::{served_ingresses, trim_ingress};
use super::troubles::Troubles;
use super::validity::validity;
use super::{COMPONENT, Dependencies};

/// How often the leader looks for certificates that must be ordered or renewed.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The timeout for one order. ACME servers normally need only seconds.
const ORDER_TIMEOUT: Duration = Duration::from_secs(180);
/// A certificate is renewed when the remaining time is less than `lifetime / RENEWAL_DIVISOR`. That time is stored with
/// the certificate, so a change here affects only later ones.
const RENEWAL_DIVISOR: i32 = 3;
/// The annotation with the directory URL of the server that issued a Secret's certificate. Some releases do not write it.
const SERVER_ANNOTATION: &str = "kagero.dev/acme-server";
/// The key in [`ACCOUNT_SECRET`] that keeps [`due::first_server`] when the account is replaced.
const FIRST_SERVER_KEY: &str = "first-server";
const ACCOUNT_SECRET: &str = "kagero-acme-account";
const WRITER: Writer = Writer {
    user: "system:kagero:acme",
};

/// Where certificates are ordered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcmeOptions {
    /// The email address that the server notifies if a certificate is about to expire.
    pub email: String,
    /// The URL of the server's directory.
    pub server: String,
}

fn challenges_record(view: &View) -> Option<&Record> {
    view.get(&challenges_key())
}

/// The revision at which the challenge responses were written. This function is cheaper than [`challenges`], which also
/// parses the responses.
pub(super) fn challenges_revision(view: &View) -> Revision {
    challenges_record(view).map_or(0, |record| record.mod_revision)
}

/// The responses to the ACME server's challenges, by token, and the revision at which they were written.
pub(super) fn challenges(view: &View) -> (Revision, BTreeMap<String, String>) {
    #[derive(Deserialize)]
    struct ChallengesConfigMap {
        #[serde(default)]
        data: BTreeMap<String, String>,
    }
    let Some(record) = challenges_record(view) else {
        return (0, BTreeMap::new());
    };
    let config_map = serde_json::from_slice(&record.value).unwrap_or(ChallengesConfigMap {
        data: BTreeMap::new(),
    });
    (record.mod_revision, config_map.data)
}

/// Orders certificates while this node leads.
pub(super) struct AcmeClient {
    options: AcmeOptions,
    deps: Dependencies,
    ingresses: Objects<Ingress>,
    classes: Objects<IngressClass>,
    brake: Brake,
    /// What the last search has found held back.
    held: BTreeSet<Held>,
    troubles: Troubles,
}

impl AcmeClient {
    /// Creates the client. It does nothing until [`Self::run`] is called.
    pub(super) fn new(options: AcmeOptions, deps: Dependencies, troubles: Troubles) -> Self {
        Self {
            options,
            deps,
            ingresses: Objects::new("ingresses.networking.k8s.io").trimmed_by(trim_ingress),
            classes: Objects::new("ingressclasses.networking.k8s.io"),
            brake: Brake::default(),
            held: BTreeSet::new(),
            troubles,
        }
    }

    /// Runs until the node stops.
    pub(super) async fn run(mut self) {
        let mut replica = Replica::new(self.deps.cluster_view.clone(), self.deps.workers.clone());
        let mut newest_view = None;
        loop {
            // Even without changes, a certificate may need a renewal.
            match timeout(CHECK_INTERVAL, replica.next()).await {
                Ok(None) => return,
                Ok(Some(state_update)) => {
                    self.ingresses.update(&state_update).await;
                    self.classes.update(&state_update).await;
                    newest_view = Some(state_update.view);
                }
                // The timeout means that the periodic check is due.
                Err(_) => {}
            }
            let is_leader = self.deps.cluster_view.is_leading();
            let Some(view) = newest_view.as_ref().filter(|_| is_leader) else {
                self.set_held(BTreeSet::new());
                continue;
            };
            if let Some(next_due) = self.next_due_certificate(view).await {
                self.order(next_due, view).await;
            }
            // Give the replica time to apply the writes before the next check.
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Finds the next certificate to order. Ingresses may name a million hosts, so the search runs on another thread.
    async fn next_due_certificate(&mut self, view: &View) -> Option<DueCertificate> {
        let served = served_ingresses(&self.ingresses, &self.classes);
        let (view, wall_time, now) = (view.clone(), self.deps.clock.wall_time(), Instant::now());
        let mut brake = self.brake.clone();
        let server = self.options.server.clone();
        let search = move || {
            let owners = HostOwners::new(served.values().map(AsRef::as_ref));
            let parts: Vec<_> = served
                .iter()
                .map(|keyed| permitted_part(&owners, keyed).0)
                .collect();
            let ingresses = served.keys().zip(parts.iter().map(AsRef::as_ref));
            let cert_manager = CertManager::of(&view, ingresses.clone());
            let due = due_certificates(ingresses, &view, &cert_manager, &server, wall_time);
            if due.is_empty() {
                return Default::default();
            }
            let repeats = Repeats::read(&view, &server, wall_time);
            (
                brake.admit(due, &repeats, cert_manager.is_installed, now),
                brake,
            )
        };
        #[expect(
            clippy::disallowed_methods,
            reason = "no simulation orders certificates"
        )]
        let found = tokio::task::spawn_blocking(search).await;
        let ((next_due, held), brake) = found.ok()?;
        self.brake = brake;
        self.set_held(held);
        next_due
    }

    fn set_held(&mut self, held: BTreeSet<Held>) {
        let earlier = std::mem::take(&mut self.held);
        // A failure has its Event already.
        for new in held
            .difference(&earlier)
            .filter(|it| it.effect == IngressEffect::OrderBraked)
        {
            let message = format!("No new certificate yet: {}", new.cause);
            self.write_event(&new.ingress, Level::Warning, "CertificateDelayed", &message);
        }
        self.troubles.set_held_orders(&held);
        self.held = held;
    }

    async fn order(&mut self, due: DueCertificate, view: &View) {
        let hosts = due.hosts.iter().cloned().collect::<Vec<_>>().join(", ");
        tracing::info!(secret = %due.secret, hosts, "ordering a certificate");
        let submit = self.deps.submit.clone();
        let ordering = order::order_on_other_thread(
            self.options.clone(),
            due.hosts.clone(),
            view.clone(),
            submit.clone(),
        );
        let timed_out = |_| Err(OrderError::Timeout(ORDER_TIMEOUT));
        let issued = timeout(ORDER_TIMEOUT, ordering)
            .await
            .unwrap_or_else(timed_out);
        let stored = match issued {
            Ok(issued) => {
                let now = self.deps.clock.wall_time();
                store_certificate(&due, &issued, &self.options.server, view, &submit, now).await
            }
            Err(error) => Err(error),
        };
        match stored {
            Ok(counted) => {
                self.brake.note_success(&due.hosts);
                let message = format!(
                    "Got a certificate for {hosts}; it is in Secret {}",
                    due.secret
                );
                self.write_event(&due.ingress, Level::Normal, "CertificateIssued", &message);
                if let Err(status) = counted {
                    let message = format!(
                        "The certificate for {hosts} does not count for the brake on repeats, because \
                         Secret {NAMESPACE}/{ACCOUNT_SECRET} cannot be written: {status}"
                    );
                    self.write_event(
                        &due.ingress,
                        Level::Warning,
                        "CertificateUncounted",
                        &message,
                    );
                }
            }
            Err(error) => {
                let error = shorten_message(error.to_string());
                let delay = self.brake.note_failure(due.hosts, &error, Instant::now());
                let minutes = delay.as_secs() / 60;
                let message = format!(
                    "No certificate for {hosts}: {error}. The next attempt is in {minutes} min"
                );
                self.write_event(&due.ingress, Level::Warning, "CertificateFailed", &message);
            }
        }
    }

    fn write_event(&mut self, ingress: &ObjectKey, level: Level, reason: &str, message: &str) {
        match level {
            Level::Normal => tracing::info!("{message}"),
            Level::Warning => tracing::warn!("{message}"),
        }
        let Some(ingress) = self.ingresses.get(ingress) else {
            return;
        };
        let source = EventSource {
            component: COMPONENT,
            api_version: "networking.k8s.io/v1",
            kind: "Ingress",
            meta: &ingress.metadata,
        };
        let now = self.deps.clock.wall_time();
        let event = event(source, level, reason, message, now, &mut self.deps.entropy);
        self.deps.submit.do_send(Submit(vec![event]));
    }
}

/// Writes a certificate to its Secret, and counts it. The inner result is that of the count.
async fn store_certificate(
    due: &DueCertificate,
    issued: &IssuedCertificate,
    server: &str,
    view: &View,
    submit: &Recipient<Submit>,
    now: Timestamp,
) -> Result<Result<(), Status>, OrderError> {
    let certificate = CertificateDer::from_pem_slice(issued.chain.as_bytes()).ok();
    let validity = certificate
        .as_ref()
        .and_then(|certificate| validity(certificate));
    let (not_before, not_after) = validity.ok_or(OrderError::Unreadable)?;
    let renew_at = not_after - not_after.duration_since(not_before) / RENEWAL_DIVISOR;
    // First, because the authority counts the certificate even if its Secret cannot be written.
    let counts = Repeats::read(view, server, now).with_certificate(&due.hosts, renew_at);
    let account = ObjectKey::new(NAMESPACE, ACCOUNT_SECRET);
    let counted = write(submit, patch("secrets", &account, counts)).await;
    let annotations = json!({RENEW_AT_ANNOTATION: renew_at.to_string(), SERVER_ANNOTATION: server});
    let metadata = json!({"name": due.secret.name, "annotations": annotations});
    let string_data = json!({"tls.crt": issued.chain, "tls.key": issued.key});
    let mut secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": metadata,
        "type": "kubernetes.io/tls", "stringData": string_data,
    });
    let request = if let Some(revision) = due.replaces {
        // Somebody else may have taken the Secret over during the order.
        secret["metadata"]["resourceVersion"] = revision.to_string().into();
        patch("secrets", &due.secret, secret)
    } else {
        let secrets = ResourceName::new("", "v1", "secrets");
        WRITER.create(secrets, &due.secret.namespace, secret)
    };
    write(submit, request).await.map_err(OrderError::Store)?;
    // Without the pause after an error, this certificate would be ordered again and again.
    if renew_at <= now {
        return Err(OrderError::AlreadyDue);
    }
    if !due::covers(issued.chain.as_bytes(), &due.hosts) {
        return Err(OrderError::LacksHost);
    }
    Ok(counted)
}

fn patch(plural: &str, key: &ObjectKey, patch: Value) -> Request {
    let verb = Verb::Patch(PatchType::Merge, patch);
    let resource = ResourceName::new("", "v1", plural);
    WRITER.request(resource, &key.namespace, Some(&key.name), verb)
}

async fn write(submit: &Recipient<Submit>, request: Request) -> Result<(), Status> {
    Submit::one(submit, request).await.map(drop)
}
