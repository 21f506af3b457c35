//! Parses a URL path into the resource's kind, the object's name and the subresource.
//!
//! Resource paths are not registered with the router, because custom resources are added and removed at run time.
//! Instead, each request's path is looked up among the kinds that currently exist.

use actix_web::http::Uri;
use kagero_resource::Status;
use kagero_resource::discovery::{extensions, metrics_api};
use kagero_resource::kinds::registry::{AnyKind, find_served};
use kagero_resource::limits::{PATH_BYTES_MAX, truncated};
use kagero_store::View;

use crate::operations::usage::{self, UsageTarget};

/// A request's URI as the client sent it. Requests that are proxied to a pod use this URI, because the server in the
/// pod may treat `/a` and `/a/` differently.
#[derive(Clone)]
pub(crate) struct OriginalUri(pub(crate) Uri);

/// A path below `/api/<version>` or `/apis/<group>/<version>`.
#[derive(Clone, Debug)]
pub(crate) struct ResourcePath {
    /// The kind of the resource.
    pub(crate) kind: AnyKind,
    /// The namespace; `None` for a cluster-scoped resource, and for a request across all namespaces.
    pub(crate) namespace: Option<String>,
    /// The object's name; `None` for the collection.
    pub(crate) name: Option<String>,
    /// The subresource, such as `status` or `scale`.
    pub(crate) subresource: Option<String>,
}

/// A path below `/api` or `/apis`.
#[derive(Debug)]
pub(crate) enum Route<'a> {
    /// `/apis/<group>`, `/api/v1` or `/apis/<group>/<version>`. Holds the group and the version.
    Group(&'a str, Option<&'a str>),
    /// The resource usage of nodes or pods, in a version of `metrics.k8s.io`.
    Usage(&'a str, UsageTarget),
    /// A collection, an object or a subresource.
    ResourcePath(ResourcePath),
}

/// Splits a path into its segments. Leading and trailing slashes are ignored.
fn segments(path: &str) -> Vec<&str> {
    let mut segments = Vec::with_capacity(8);
    segments.extend(path.trim_matches('/').split('/'));
    segments
}

/// Whether [`parse`] is for this path.
pub(crate) fn is_below_api(path: &str) -> bool {
    path.starts_with("/api/") || path.starts_with("/apis/")
}

/// Refuses a path longer than [`PATH_BYTES_MAX`].
pub(crate) fn check_length(path: &str) -> Result<(), Status> {
    if path.len() <= PATH_BYTES_MAX {
        return Ok(());
    }
    Err(Status::bad_request(format!(
        "path: Too long: may have at most {PATH_BYTES_MAX} bytes: {}",
        truncated(path)
    )))
}

/// Whether a path is in a built-in API group. Other paths may belong to custom resources or extension API servers.
pub(crate) fn is_built_in(path: &str) -> bool {
    let group = path
        .strip_prefix("/apis/")
        .and_then(|rest| rest.split('/').next());
    group.is_none_or(extensions::is_built_in)
}

/// Removes `watch/` from a path of the deprecated form `/api/v1/watch/…`. Returns `None` for other paths. The deprecated
/// form means `?watch=true`. Ruby's `kubeclient` still uses it, for example in Fluentd's Kubernetes filter.
pub(crate) fn strip_watch_segment(path: &str) -> Option<String> {
    let mut parts = path.contains("/watch/").then(|| segments(path))?;
    let index = match parts[..] {
        ["api", _, "watch", _, ..] => 2,
        ["apis", _, _, "watch", _, ..] => 3,
        _ => return None,
    };
    parts.remove(index);
    Some(format!("/{}", parts.join("/")))
}

/// Parses a path that starts with `/api/` or `/apis/`. Custom resources are looked up in `view`, a snapshot of the
/// store. The view may be `None` if [`is_built_in`] is true for the path.
pub(crate) fn parse<'a>(path: &'a str, view: Option<&View>) -> Result<Route<'a>, Status> {
    check_length(path)?;
    match segments(path)[..] {
        ["apis", group] => Ok(Route::Group(group, None)),
        ["api", version] => Ok(Route::Group("", Some(version))),
        ["apis", group, version] => Ok(Route::Group(group, Some(version))),
        ["apis", metrics_api::GROUP, version, ref rest @ ..]
            if metrics_api::VERSIONS.contains(&version) =>
        {
            let route = usage::route(rest).map(|target| Route::Usage(version, target));
            route.ok_or_else(|| Status::unknown_path(path))
        }
        ["api", version, ref rest @ ..] => {
            parse_resource_path("", version, rest, None).map(Route::ResourcePath)
        }
        ["apis", group, version, ref rest @ ..] => {
            parse_resource_path(group, version, rest, view).map(Route::ResourcePath)
        }
        _ => Err(Status::unknown_path(path)),
    }
}

/// Parses `rest`, the segments that follow the group and the version.
fn parse_resource_path(
    group: &str,
    version: &str,
    rest: &[&str],
    view: Option<&View>,
) -> Result<ResourcePath, Status> {
    let (namespace, rest) = match *rest {
        // `status` and `finalize` are subresources of the Namespace. Any other segment after `namespaces/<name>/` names
        // a resource in that namespace.
        ["namespaces", _, "status" | "finalize"] => (None, rest),
        ["namespaces", namespace, ref inner @ ..] if !inner.is_empty() => (Some(namespace), inner),
        _ => (None, rest),
    };
    let (plural, name, subresource) = match *rest {
        [plural] => (plural, None, None),
        [plural, name] => (plural, Some(name), None),
        [plural, name, subresource] => (plural, Some(name), Some(subresource)),
        // The segments after `proxy` are the path that is requested from the server in the pod.
        [plural, name, "proxy", ..] => (plural, Some(name), Some("proxy")),
        [plural, ref extra_segments @ ..] => {
            // The first extra segment is the object's name.
            let subresource = extra_segments[1..].join("/");
            return Err(Status::not_served(group, plural, Some(&subresource)));
        }
        [] => return Err(Status::unknown_path(&format!("{group}/{version}"))),
    };
    let any_kind = match view {
        Some(view) => AnyKind::find(view, group, version, plural),
        None => find_served(group, version, plural).map(AnyKind::BuiltIn),
    };
    let any_kind = any_kind.ok_or_else(|| Status::not_served(group, plural, subresource))?;
    let kind = any_kind.info();
    let has_wrong_scope = match namespace {
        Some(_) => !kind.namespaced,
        None => kind.namespaced && name.is_some(),
    };
    let has_unknown_subresource = subresource.is_some_and(|part| kind.subresource(part).is_none());
    let has_empty_segment = namespace == Some("") || name == Some("");
    if has_unknown_subresource {
        return Err(Status::not_served(group, plural, subresource));
    }
    if has_wrong_scope || has_empty_segment {
        return Err(Status::unknown_path(&format!("{plural} at this path")));
    }
    Ok(ResourcePath {
        kind: any_kind,
        namespace: namespace.map(str::to_owned),
        name: name.map(str::to_owned),
        subresource: subresource.map(str::to_owned),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Formats a path as `resource namespace name subresource`, with "-" for missing parts.
    fn summarize(path: &str) -> String {
        let Ok(Route::ResourcePath(resource_path)) = parse(path, None) else {
            return "not a resource path".to_owned();
        };
        let parts = [
            resource_path.namespace,
            resource_path.name,
            resource_path.subresource,
        ];
        let parts = parts.map(|part| part.unwrap_or_else(|| "-".to_owned()));
        format!(
            "{} {}",
            resource_path.kind.info().qualified_plural(),
            parts.join(" ")
        )
    }

    #[test]
    fn objects_and_collections_are_found() {
        let cases = [
            ("/api/v1/pods", "pods - - -"),
            ("/api/v1/namespaces/a/pods", "pods a - -"),
            ("/api/v1/namespaces/a/pods/b/", "pods a b -"),
            ("/api/v1/namespaces/a/pods/b/log", "pods a b log"),
            (
                "/apis/apps/v1/namespaces/a/deployments/d/scale",
                "deployments.apps a d scale",
            ),
            (
                "/api/v1/namespaces/a/services/https:b:443/proxy/c/d",
                "services a https:b:443 proxy",
            ),
            ("/api/v1/namespaces", "namespaces - - -"),
            ("/api/v1/namespaces/a", "namespaces - a -"),
            ("/api/v1/namespaces/a/finalize", "namespaces - a finalize"),
            ("/api/v1/nodes/n/status", "nodes - n status"),
        ];
        for (path, expected) in cases {
            assert_eq!(summarize(path), expected, "{path}");
        }
    }

    #[test]
    fn a_path_is_refused_if_its_scope_or_kind_or_subresource_is_wrong() {
        let paths = [
            "/api/v1/pods/b",
            "/api/v1/namespaces/a/nodes",
            "/api/v1/namespaces/a/pods/b/nonsense",
            "/api/v1/namespaces/a/pods/b/log/c",
            "/api/v1/namespaces/a/configmaps/b/proxy/c",
            "/api/v1/frogs",
            "/api/v2/pods",
            "/apis/apps/v1/pods",
            "/apis/apps/v1/namespaces//deployments",
        ];
        for path in paths {
            assert!(parse(path, None).is_err(), "{path}");
        }
    }

    #[test]
    fn the_deprecated_watch_segment_is_stripped() {
        let strip = |path| strip_watch_segment(path).unwrap_or_default();
        assert_eq!(strip("/api/v1/watch/nodes"), "/api/v1/nodes");
        assert_eq!(
            strip("/apis/apps/v1/watch/namespaces/a/deployments/b"),
            "/apis/apps/v1/namespaces/a/deployments/b"
        );
        assert_eq!(strip("/api/v1/namespaces/watch/pods"), "");
        assert_eq!(strip("/api/v1/watch"), "");
    }

    #[test]
    fn groups_and_versions_are_distinguished_from_resources() {
        assert!(matches!(
            parse("/apis/apps", None),
            Ok(Route::Group("apps", None))
        ));
        assert!(matches!(
            parse("/api/v1/", None),
            Ok(Route::Group("", Some("v1")))
        ));
        assert!(matches!(
            parse("/apis/apps/v1", None),
            Ok(Route::Group("apps", Some("v1")))
        ));
    }
}
