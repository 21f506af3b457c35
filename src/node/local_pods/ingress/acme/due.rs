//! Decides which certificates must be ordered.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_records::cert_manager::CertManager;
use kagero_resource::ObjectKey;
use kagero_store::{Revision, View};
use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use serde::Deserialize;

use super::{ACCOUNT_SECRET, FIRST_SERVER_KEY, NAMESPACE, RENEW_AT_ANNOTATION, SERVER_ANNOTATION};
use crate::ingress::certificates::tls_secrets_of;

/// A certificate that must be ordered now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DueCertificate {
    pub secret: ObjectKey,
    pub hosts: BTreeSet<String>,
    /// The Ingress that gets the Events about the order.
    pub ingress: ObjectKey,
    /// The revision of the Secret whose certificate is replaced; `None` if there is no Secret.
    pub replaces: Option<Revision>,
}

/// The Secret of a certificate or of the account.
#[derive(Deserialize)]
struct StoredSecret {
    metadata: ObjectMeta,
    #[serde(default)]
    data: BTreeMap<String, ByteString>,
}

/// The certificates of these Ingresses that are missing, expire soon, lack a host, or are not from `server`. Those of
/// users and of cert-manager are never due.
pub(super) fn due_certificates<'a>(
    ingresses: impl Iterator<Item = (&'a ObjectKey, &'a Ingress)>,
    view: &View,
    cert_manager: &CertManager,
    server: &str,
    now: Timestamp,
) -> Vec<DueCertificate> {
    let mut by_secret = BTreeMap::<ObjectKey, DueCertificate>::new();
    for (ingress_key, ingress) in ingresses {
        for (secret, hosts) in tls_secrets_of(ingress_key, ingress) {
            // A wildcard name needs a DNS challenge, which is not supported.
            let hosts = hosts.into_iter().filter(|host| !host.starts_with('*'));
            let due = by_secret
                .entry(secret.clone())
                .or_insert_with(|| DueCertificate {
                    secret,
                    hosts: BTreeSet::new(),
                    ingress: ingress_key.clone(),
                    replaces: None,
                });
            due.hosts.extend(hosts);
        }
    }
    let first_server = first_server(view);
    let keep_if_due = |mut due: DueCertificate| {
        let key = format!("secrets/{}/{}", due.secret.namespace, due.secret.name);
        if let Some(record) = view.get(&key) {
            due.replaces = Some(record.mod_revision);
            let secret: StoredSecret = serde_json::from_slice(&record.value).ok()?;
            if cert_manager.keeps(&due.secret, Some(&secret.metadata)) {
                return None;
            }
            // A Secret without this annotation is a user's, and is never replaced.
            let annotations = secret.metadata.annotations?;
            let renew_at: Timestamp = annotations.get(RENEW_AT_ANNOTATION)?.parse().ok()?;
            let issuer = annotations.get(SERVER_ANNOTATION).or(first_server.as_ref());
            let chain = secret.data.get("tls.crt");
            if now < renew_at
                && issuer.is_none_or(|issuer| issuer == server)
                && chain.is_some_and(|chain| covers(&chain.0, &due.hosts))
            {
                return None;
            }
        } else if cert_manager.keeps(&due.secret, None) {
            return None;
        }
        (!due.hosts.is_empty()).then_some(due)
    };
    by_secret.into_values().filter_map(keep_if_due).collect()
}

/// Whether the first certificate of a PEM chain is valid for all these hosts. It may have further ones.
pub(super) fn covers(chain: &[u8], hosts: &BTreeSet<String>) -> bool {
    let Ok(certificate) = CertificateDer::from_pem_slice(chain) else {
        return false;
    };
    ParsedCertificate::try_from(&certificate).is_ok_and(|certificate| {
        let mut names = hosts.iter().map(|host| ServerName::try_from(host.as_str()));
        names.all(|name| name.is_ok_and(|name| verify_server_name(&certificate, &name).is_ok()))
    })
}

/// The data of the account's Secret; empty if there is none.
pub(super) fn account_data(view: &View) -> BTreeMap<String, ByteString> {
    let record = view.get(&format!("secrets/{NAMESPACE}/{ACCOUNT_SECRET}"));
    let secret = record.and_then(|it| serde_json::from_slice::<StoredSecret>(&it.value).ok());
    secret.map_or_default(|it| it.data)
}

/// The server that is assumed for a certificate without [`SERVER_ANNOTATION`]: that of the earliest known account.
pub(super) fn first_server(view: &View) -> Option<String> {
    let mut data = account_data(view);
    let server = data
        .remove(FIRST_SERVER_KEY)
        .or_else(|| data.remove("server"))?;
    String::from_utf8(server.0).ok()
}

#[cfg(test)]
mod tests {
    use kagero_replica::testing::store;
    use kagero_store::Store;
    use serde_json::{Value, json};

    use super::*;

    const LATER: &str = "2026-03-01T00:00:00Z";

    /// Stores a certificate for `a.example` and `b.example`.
    fn put(store: &mut Store, name: &str, annotations: &Value) {
        let chain = ByteString(include_bytes!("testdata/a-and-b.pem").into());
        let secret = json!({"metadata": {"annotations": annotations}, "data": {"tls.crt": chain}});
        store::write(
            store,
            &format!("secrets/default/{name}"),
            Some(&secret.to_string()),
        );
    }

    /// What is due for these pairs of Secret and host.
    fn due(store: &Store, server: &str, tls: &[(&str, &str)]) -> Vec<String> {
        due_with(store, server, tls, &json!({}))
    }

    fn due_with(
        store: &Store,
        server: &str,
        tls: &[(&str, &str)],
        annotations: &Value,
    ) -> Vec<String> {
        let tls = tls
            .iter()
            .map(|(secret, host)| json!({"secretName": secret, "hosts": [host]}));
        let ingress = json!({"metadata": {"annotations": annotations}, "spec": {"tls": tls.collect::<Value>()}});
        let mut ingress: Ingress = serde_json::from_value(ingress).unwrap();
        crate::ingress::sources::trim_ingress(&mut ingress);
        let key = ObjectKey::new("default", "web");
        let now = "2026-02-01T00:00:00Z".parse().unwrap();
        let due = due_certificates(
            std::iter::once((&key, &ingress)),
            &store.view(),
            &CertManager::of(&store.view(), std::iter::once((&key, &ingress))),
            server,
            now,
        );
        let describe = |due: DueCertificate| {
            let verb = due.replaces.map_or("create", |_| "replace");
            let hosts = Vec::from_iter(due.hosts).join(" ");
            format!("{verb} {}: {hosts}", due.secret.name)
        };
        due.into_iter().map(describe).collect()
    }

    #[test]
    fn missing_or_expiring_certificates_are_due() {
        let mut store = Store::new();
        put(&mut store, "user-made", &json!({}));
        put(&mut store, "fresh", &json!({RENEW_AT_ANNOTATION: LATER}));
        put(
            &mut store,
            "old",
            &json!({RENEW_AT_ANNOTATION: "2026-01-01T00:00:00Z"}),
        );
        let tls = [
            ("user-made", "c.example"),
            ("fresh", "a.example"),
            ("old", "a.example"),
            ("new", "D"),
            ("new", "e"),
            ("new", "*.e"),
            ("wild", "*.f"),
        ];
        assert_eq!(
            due(&store, "real", &tls),
            ["create new: d e", "replace old: a.example"]
        );
    }

    #[test]
    fn a_certificate_that_lacks_a_host_is_due() {
        let mut store = Store::new();
        put(&mut store, "web", &json!({RENEW_AT_ANNOTATION: LATER}));
        let with = |host| due(&store, "real", &[("web", "a.example"), ("web", host)]);
        assert_eq!(with("B.example"), [""; 0]);
        assert_eq!(with("*.example"), [""; 0]);
        assert_eq!(with("c.example"), ["replace web: a.example c.example"]);
    }

    #[test]
    fn a_certificate_of_another_server_is_due() {
        let mut store = Store::new();
        put(&mut store, "unmarked", &json!({RENEW_AT_ANNOTATION: LATER}));
        put(
            &mut store,
            "marked",
            &json!({RENEW_AT_ANNOTATION: LATER, SERVER_ANNOTATION: "real"}),
        );
        let tls = [("unmarked", "a.example"), ("marked", "a.example")];
        let [staging, real] = ["staging", "real"].map(|server| ByteString(server.into()));
        for account in [
            json!({"server": staging}),
            json!({"server": real, FIRST_SERVER_KEY: staging}),
        ] {
            let secret = json!({"metadata": {}, "data": account}).to_string();
            store::write(
                &mut store,
                &format!("secrets/{NAMESPACE}/{ACCOUNT_SECRET}"),
                Some(&secret),
            );
            assert_eq!(due(&store, "staging", &tls), ["replace marked: a.example"]);
            assert_eq!(due(&store, "real", &tls), ["replace unmarked: a.example"]);
        }
    }

    #[test]
    fn a_secret_of_cert_manager_is_never_due() {
        let mut store = Store::new();
        put(&mut store, "own", &json!({RENEW_AT_ANNOTATION: LATER}));
        let taken_over =
            json!({RENEW_AT_ANNOTATION: LATER, "cert-manager.io/certificate-name": "a"});
        put(&mut store, "written", &taken_over);
        let tls = [("new", "c"), ("own", "c"), ("written", "c")];
        let both = ["create new: c", "replace own: c"];
        let due_by = |store: &Store, name: &str| due_with(store, "real", &tls, &json!({name: "a"}));
        assert_eq!(
            due_by(&store, "cert-manager.io/issuer"),
            both,
            "it is not installed"
        );

        let definition =
            "customresourcedefinitions.apiextensions.k8s.io//certificates.cert-manager.io";
        store::write(&mut store, definition, Some("{}"));
        for name in ["cert-manager.io/issuer", "cert-manager.io/cluster-issuer"] {
            assert_eq!(due_by(&store, name), [""; 0]);
        }
        for (namespace, secret, expected) in [
            ("other", "new", &both[..]),
            ("default", "new", &both[1..]),
            ("default", "own", &both[..1]),
        ] {
            let certificate = json!({"spec": {"secretName": secret}}).to_string();
            let key = format!("certificates.cert-manager.io/{namespace}/a");
            store::write(&mut store, &key, Some(&certificate));
            assert_eq!(due(&store, "real", &tls), expected);
        }
    }
}
