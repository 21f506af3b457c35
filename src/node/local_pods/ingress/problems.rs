//! The problems of Ingresses that [`Sources`](super::sources::Sources) finds, as their Events say them.

use kagero_resource::ObjectKey;
use kagero_resource::validate::ingress::NGINX_PREFIX;

use super::certificates::UnusableSecret;
use super::routes::Problem;

pub(super) fn of(ingress: &ObjectKey, reason: &'static str, message: String) -> Problem {
    Problem {
        ingress: ingress.clone(),
        reason,
        message,
    }
}

pub(super) fn unusable_secret(unusable: &UnusableSecret) -> Problem {
    let UnusableSecret {
        secret,
        ingress,
        reason,
    } = unusable;
    let message = format!("Secret {secret} has no certificate that Kagero can use: {reason}");
    of(ingress, "BadCertificate", message)
}

pub(super) fn closed(ingress: &ObjectKey, reason: &str) -> Problem {
    let message = format!(
        "{reason}. All requests get 503. Correct or remove it (Kagero enforces {NGINX_PREFIX}auth-secret, \
         auth-url, allowlist-source-range and force-ssl-redirect), or install its controller and name that IngressClass in the Ingress"
    );
    of(ingress, "IngressClosed", message)
}

pub(super) fn left_out(ingress: &ObjectKey) -> Problem {
    let message = "this Ingress is not served, and its hosts respond with 503: all Ingresses together have too many \
        rules, and this namespace has more than its part";
    of(ingress, "TooManyRules", message.to_owned())
}
