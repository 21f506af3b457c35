//! Two kinds of paths that people and monitors try on any API server: the index at `/`, and single health checks.

use actix_web::{HttpRequest, HttpResponse};
use kagero_resource::schema::json::items;
use kagero_resource::{Status, discovery};
use serde_json::json;

use crate::context::Context;
use crate::response::answer;

/// The paths that belong to no API group.
const OTHER_PATHS: [&str; 12] = [
    "/.well-known/openid-configuration",
    "/api",
    "/api/v1",
    "/apis",
    "/healthz",
    "/livez",
    "/metrics",
    "/openapi/v2",
    "/openapi/v3",
    "/openid/v1/jwks",
    "/readyz",
    "/version",
];

/// `/`: the paths that every cluster serves.
pub(crate) async fn index() -> HttpResponse {
    let mut paths = OTHER_PATHS.map(str::to_owned).to_vec();
    for group in items(&discovery::api_group_list(&[])["groups"]) {
        let versions = items(&group["versions"]).iter();
        let versions = versions.map(|version| &version["groupVersion"]);
        let names = versions
            .chain([&group["name"]])
            .filter_map(|name| name.as_str());
        paths.extend(names.map(|name| format!("/apis/{name}")));
    }
    paths.sort();
    answer::value(&json!({ "paths": paths }))
}

/// `/healthz/CHECK`, `/livez/CHECK` and `/readyz/CHECK`. Monitors for Kubernetes ask for `etcd`, whose part the node
/// plays itself.
pub(crate) fn single_check(request: &HttpRequest, check: &str, context: &Context) -> HttpResponse {
    let outcome = match check {
        "ping" => Ok(()),
        "node" | "etcd" => (context.state.readiness)(),
        _ => return answer::failure(&Status::unknown_path(request.path())),
    };
    match outcome {
        Ok(()) => answer::text("ok"),
        Err(why) => answer::failure(&Status::internal(why)),
    }
}
