//! [`CertManager`]: which Secrets are cert-manager's. Kagero orders no certificate for them.

use std::collections::BTreeSet;

use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_resource::ObjectKey;
use kagero_resource::cache::split_key;
use kagero_resource::cache::storage::annotation;
use kagero_resource::custom::DEFINITIONS;
use kagero_store::View;
use serde::Deserialize;

/// The annotations with which an Ingress asks cert-manager for the certificates of its `tls`.
pub const ISSUER_ANNOTATIONS: [&str; 2] =
    ["cert-manager.io/issuer", "cert-manager.io/cluster-issuer"];
/// cert-manager puts this annotation on each Secret that it writes.
const WRITTEN_FOR: &str = "cert-manager.io/certificate-name";
const CERTIFICATES: &str = "certificates.cert-manager.io";

/// What cert-manager is asked for.
#[derive(Default)]
pub struct CertManager {
    /// Whether the kind Certificate exists. Without it, nobody would answer an Ingress' annotation, so Kagero stands in.
    pub is_installed: bool,
    requested: BTreeSet<ObjectKey>,
}

impl CertManager {
    /// Reads the Certificates of `view`, and the annotations of `ingresses`.
    pub fn of<'a>(
        view: &View,
        ingresses: impl Iterator<Item = (&'a ObjectKey, &'a Ingress)>,
    ) -> Self {
        #[derive(Deserialize)]
        struct Certificate {
            spec: Spec,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Spec {
            secret_name: String,
        }
        if view.get(&format!("{DEFINITIONS}/{CERTIFICATES}")).is_none() {
            return Self::default();
        }
        let prefix = format!("{CERTIFICATES}/");
        let named = view.range(&prefix).filter_map(|(key, record)| {
            let Certificate { spec } = serde_json::from_slice(&record.value).ok()?;
            Some(ObjectKey::new(
                &split_key(key)?.1.namespace,
                spec.secret_name,
            ))
        });
        let mut requested: BTreeSet<_> = named.collect();
        for (key, ingress) in ingresses {
            let has = |name: &&str| annotation(&ingress.metadata, name).is_some();
            if ISSUER_ANNOTATIONS.iter().any(has) {
                let items = ingress.spec.iter().flat_map(|it| it.tls.iter().flatten());
                let names = items.filter_map(|tls| tls.secret_name.as_ref());
                requested.extend(names.map(|name| ObjectKey::new(&key.namespace, name)));
            }
        }
        Self {
            is_installed: true,
            requested,
        }
    }

    /// Whether a Secret is cert-manager's. `stored` is its metadata, if it exists.
    pub fn keeps(&self, secret: &ObjectKey, stored: Option<&ObjectMeta>) -> bool {
        self.requested.contains(secret)
            || stored.is_some_and(|meta| annotation(meta, WRITTEN_FOR).is_some())
    }
}
