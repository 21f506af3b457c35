//! Which stored objects and labels a node needs to serve Services and Ingresses. A worker is sent no others, and
//! `kagero revoke` names the Secrets among them.

use std::collections::BTreeSet;

use k8s_openapi::api::networking::v1::Ingress;
use kagero_resource::ObjectKey;
use kagero_resource::cache::ports::{EXCLUDED_LABEL, POOL_LABEL};
use kagero_resource::validate::ingress::served::{NGINX, Values};

/// The label with a Node's zone.
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// The labels of Nodes that the routes depend on.
pub const NODE_LABELS: [&str; 3] = [ZONE_LABEL, EXCLUDED_LABEL, POOL_LABEL];
/// The start of the store keys of the Leases for moving addresses, and of the one for their settings.
pub const ADDRESS_LEASES_PREFIX: &str = "leases.coordination.k8s.io/kube-system/kagero-address";
/// The namespace of the ACME account's Secret, and of [`CHALLENGES_CONFIG_MAP`].
pub const ACME_NAMESPACE: &str = "kube-system";
/// The ConfigMap with the responses to the ACME server's challenges.
pub const CHALLENGES_CONFIG_MAP: &str = "kagero-acme-challenges";

/// The annotation on the Secrets of ordered certificates: the time of the next renewal, in RFC 3339.
pub const RENEW_AT_ANNOTATION: &str = "kagero.dev/renew-certificate-at";

/// Where the users and passwords for basic authentication are stored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BasicAuthSettings {
    /// The name of a Secret in the Ingress' namespace.
    pub secret: String,
    /// If true, the Secret has one key per user. If false, the Secret's key `auth` holds an `htpasswd` file.
    pub has_key_per_user: bool,
    /// The text that browsers show when they ask for the password.
    pub realm: String,
}

/// The basic authentication that the annotations of an Ingress ask for.
pub fn basic_auth(values: &Values) -> Option<BasicAuthSettings> {
    // If `auth-type` is set without `auth-secret`, the Secret's name is empty. Loading that Secret fails later, and the
    // failure closes the Ingress.
    let secret = values
        .text("auth-secret")
        .or(values.text("auth-type").map(|_| ""))?;
    Some(BasicAuthSettings {
        secret: secret.to_owned(),
        has_key_per_user: values.text("auth-secret-type") == Some("auth-map"),
        realm: values.parsed("auth-realm").unwrap_or_default(),
    })
}

/// The key of the challenge responses in the store.
pub fn challenges_key() -> String {
    format!("configmaps/{ACME_NAMESPACE}/{CHALLENGES_CONFIG_MAP}")
}

/// The Secrets that a node needs in order to serve an Ingress: those with its certificates, and the one with its users.
pub fn named_secrets(ingress: &Ingress) -> BTreeSet<ObjectKey> {
    let namespace = ingress.metadata.namespace.clone().unwrap_or_default();
    let tls = ingress
        .spec
        .iter()
        .flat_map(|spec| spec.tls.iter().flatten());
    let names = tls.filter_map(|tls| tls.secret_name.as_deref());
    let names = names.filter(|name| !name.is_empty());
    let mut secrets: BTreeSet<_> = names.map(|name| ObjectKey::new(&namespace, name)).collect();
    let entries = ingress.metadata.annotations.iter().flatten();
    let values = NGINX.read(entries.map(|(key, value)| (key.as_str(), value.as_str())));
    if let Some(settings) = basic_auth(&values) {
        secrets.extend(users_secret(&namespace, &settings.secret).ok());
    }
    secrets
}

/// The key of a Secret in the store.
pub fn store_key(secret: &ObjectKey) -> String {
    format!("secrets/{}/{}", secret.namespace, secret.name)
}

/// The namespace and name of the Secret that holds the users. As in ingress-nginx, an Ingress may not use a Secret of
/// another namespace.
pub fn users_secret(namespace: &str, secret: &str) -> Result<ObjectKey, String> {
    let namespace_prefix = format!("{namespace}/");
    let name = secret.strip_prefix(&namespace_prefix).unwrap_or(secret);
    if name.is_empty() {
        return Err("the annotation auth-secret is missing".to_owned());
    }
    if name.contains('/') {
        return Err(format!("Secret {name} is in another namespace"));
    }
    Ok(ObjectKey::new(namespace, name))
}
