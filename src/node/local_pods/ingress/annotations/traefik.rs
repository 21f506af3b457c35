//! Reads the annotations of a Service, which are mostly Traefik's.

use std::collections::BTreeMap;

use kagero_ingress::{Affinity, Protocol};
use kagero_resource::cache::crossings::{NEEDS_SHARE, SHARE_WITH};
use kagero_resource::validate::ingress::served::{BadValue, TRAEFIK_SERVICE};
use serde::Deserialize;

use super::{cookie_attributes, values_of};

/// What a Service's annotations ask of the Ingresses that lead to it. It is decoded from the Service's metadata.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "Metadata")]
pub(in crate::ingress) struct ServiceSettings {
    pub(in crate::ingress) protocol: Option<Protocol>,
    /// The cookie's name may be empty.
    pub(in crate::ingress) affinity: Option<Affinity>,
    pub(in crate::ingress) bad_values: Vec<BadValue>,
    /// Whether it has [`NEEDS_SHARE`].
    pub(in crate::ingress) needs_share: bool,
    /// The value of [`SHARE_WITH`].
    pub(in crate::ingress) guests: String,
}

#[derive(Deserialize)]
struct Metadata {
    annotations: Option<BTreeMap<String, String>>,
}

impl From<Metadata> for ServiceSettings {
    fn from(metadata: Metadata) -> Self {
        let values = values_of(&TRAEFIK_SERVICE, metadata.annotations.as_ref());
        let is_sticky = values
            .flag("sticky.cookie")
            .unwrap_or_else(|| values.has_any("sticky.cookie."));
        let affinity = is_sticky.then(|| Affinity {
            name: values.text("sticky.cookie.name").unwrap_or_default().into(),
            path: values.text("sticky.cookie.path").unwrap_or_default().into(),
            attributes: cookie_attributes(
                &[
                    ("Domain", values.text("sticky.cookie.domain")),
                    (
                        "Max-Age",
                        values
                            .text("sticky.cookie.maxage")
                            .filter(|age| *age != "0"),
                    ),
                    ("SameSite", values.text("sticky.cookie.samesite")),
                ],
                values.is_true("sticky.cookie.httponly"),
            ),
            expires_seconds: None,
            is_secure: values.flag("sticky.cookie.secure"),
            is_persistent: true,
            changes_on_failure: true,
        });
        let protocol = values.text("serversscheme").map(|scheme| match scheme {
            "https" => Protocol::Https,
            "h2c" => Protocol::Grpc,
            _ => Protocol::Http,
        });
        let own = |name: &str| metadata.annotations.as_ref()?.get(name);
        Self {
            needs_share: own(NEEDS_SHARE).is_some(),
            guests: own(SHARE_WITH).cloned().unwrap_or_default(),
            protocol,
            affinity,
            bad_values: values.bad,
        }
    }
}
