//! Warns of a role binding for clients without a login, whom the API refuses before it looks at their roles.

use serde_json::Value;

use super::Context;
use crate::rbac::{ANONYMOUS, GROUP, UNAUTHENTICATED};
use crate::schema::json::items;

/// The roles whose paths such a client can reach.
const SERVED_ROLES: [&str; 2] = [
    "system:public-info-viewer",
    "system:service-account-issuer-discovery",
];

pub(super) fn warn_of_binding(ctx: &Context<'_>, object: &Value) {
    if ctx.kind.group != GROUP
        || SERVED_ROLES
            .iter()
            .any(|role| object["roleRef"]["name"] == *role)
    {
        return;
    }
    for (kind, name) in [("Group", UNAUTHENTICATED), ("User", ANONYMOUS)] {
        let mut subjects = items(&object["subjects"]).iter();
        if subjects.any(|subject| subject["kind"] == kind && subject["name"] == name) {
            ctx.warn(format!(
                "subjects: a binding can give {name} only /.well-known/openid-configuration and /openid/v1/jwks; \
                 other requests need a login, such as the token of a ServiceAccount"
            ));
        }
    }
}
