//! [`RequestInfo`]: the verb and resource of a request for an extension API server. The path is parsed by the same rules
//! that such servers use (`k8s.io/apiserver/pkg/endpoints/request/requestinfo.go`).

use actix_web::http::Method;
use kagero_resource::Status;
use kagero_resource::rbac::{Access, Target};

use crate::operations::metrics::method_verb;
use crate::request::query::Query;
use crate::request::selection::required_name;

/// The parsed verb and target of a request.
#[derive(Debug, Default)]
pub(super) struct RequestInfo {
    verb: String,
    /// The path of a non-resource request.
    path: String,
    group: String,
    /// The plural name of the resource; "" for a non-resource request.
    resource: String,
    subresource: String,
    namespace: String,
    name: String,
}

impl RequestInfo {
    /// Parses a path. The path of a resource starts with `/apis/GROUP/VERSION`.
    pub(super) fn of(method: &Method, path: &str, query: &Query) -> Result<Self, Status> {
        let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
        // The extension server might normalise such parts or decode `%` escapes. It would then see a different path
        // from the one that is authorized here.
        let is_ambiguous =
            |part: &&str| part.is_empty() || part.contains('%') || [".", ".."].contains(part);
        if parts.iter().any(is_ambiguous) {
            let why = "path: Invalid value: may have no empty parts, and no \".\", \"..\", \"%\" or encoded \"/\"";
            return Err(Status::bad_request(why));
        }
        let (group, parts) = match &*parts {
            ["apis", group, _, parts @ ..] if !parts.is_empty() => (*group, parts),
            _ => {
                return Ok(Self {
                    verb: method.as_str().to_ascii_lowercase(),
                    path: path.to_owned(),
                    ..Self::default()
                });
            }
        };
        // In deprecated paths, the verb comes before the resource.
        let (path_verb, parts) = match parts {
            [verb @ ("watch" | "proxy"), parts @ ..] if !parts.is_empty() => (Some(*verb), parts),
            _ => (None, parts),
        };
        // In the first arm, the namespace is itself the requested object.
        let (namespace, parts) = match parts {
            ["namespaces", name, "status" | "finalize", ..] | ["namespaces", name] => {
                (*name, parts)
            }
            ["namespaces", namespace, parts @ ..] if !parts.is_empty() => (*namespace, parts),
            _ => ("", parts),
        };
        // `parts` is now `[resource, name, subresource, …]`.
        let part = |index: usize| parts.get(index).copied().unwrap_or_default().to_owned();
        let has_name = parts.len() > 1;
        let verb = match *method {
            Method::POST => "create",
            Method::PUT => "update",
            Method::PATCH => "patch",
            Method::DELETE if has_name => "delete",
            Method::DELETE => "deletecollection",
            Method::GET | Method::HEAD if has_name => "get",
            Method::GET | Method::HEAD if query.flag("watch") => "watch",
            Method::GET | Method::HEAD => "list",
            _ => return Err(Status::method_not_allowed()),
        };
        let name = match verb {
            // A `fieldSelector` can restrict a list or a watch to one name, so a permission for that name is enough.
            // Other verbs must take the name from the path, or a permission for one object would extend to others.
            "list" | "watch" => required_name(query.text("fieldSelector"))
                .unwrap_or_default()
                .to_owned(),
            _ => part(1),
        };
        Ok(Self {
            verb: path_verb.unwrap_or(verb).to_owned(),
            path: String::new(),
            group: group.to_owned(),
            resource: part(0),
            subresource: part(2),
            namespace: namespace.to_owned(),
            name,
        })
    }

    /// The permission that the request needs.
    pub(super) fn access(&self) -> Access<'_> {
        let target = if self.resource.is_empty() {
            Target::Path(&self.path)
        } else {
            Target::Resource {
                group: &self.group,
                resource: &self.resource,
                subresource: &self.subresource,
                namespace: &self.namespace,
                name: &self.name,
            }
        };
        Access {
            verb: &self.verb,
            target,
        }
    }

    /// Whether this is a long-running request, which has no timeout. Kubernetes exempts the same requests.
    pub(super) fn is_long_running(&self) -> bool {
        const STREAMING_SUBRESOURCES: [&str; 5] = ["attach", "exec", "log", "portforward", "proxy"];
        ["watch", "proxy"].contains(&self.verb.as_str())
            || STREAMING_SUBRESOURCES.contains(&self.subresource.as_str())
    }

    /// The `verb` label of the request's metrics.
    pub(super) fn label(&self, method: &Method) -> &'static str {
        match &*self.verb {
            "watch" => "WATCH",
            "list" => "LIST",
            _ => method_verb(method.as_str()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Formats a request as `verb resource/subresource namespace/name`, or as `verb path` if it names no resource.
    fn summarize(method: &Method, path: &str) -> Result<String, Status> {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let query = Query::parse(query).unwrap();
        let info = RequestInfo::of(method, &format!("/apis/g/v1{path}"), &query)?;
        Ok(match info.access().target {
            Target::Path(path) => format!("{} {path}", info.verb),
            Target::Resource {
                resource,
                subresource,
                namespace,
                name,
                ..
            } => format!("{} {resource}/{subresource} {namespace}/{name}", info.verb),
        })
    }

    #[test]
    fn verb_and_resource_are_parsed_from_the_path() {
        let cases = [
            (Method::GET, "", "get /apis/g/v1"),
            (Method::GET, "/frogs", "list frogs/ /"),
            (Method::GET, "/frogs?watch=0", "list frogs/ /"),
            (Method::GET, "/frogs?%77atch=yes", "watch frogs/ /"),
            (Method::GET, "/watch/frogs", "watch frogs/ /"),
            (
                Method::GET,
                "/frogs?fieldSelector=metadata.name%3Db",
                "list frogs/ /b",
            ),
            (
                Method::POST,
                "/frogs?fieldSelector=metadata.name%3Db",
                "create frogs/ /",
            ),
            (
                Method::DELETE,
                "/frogs?fieldSelector=metadata.name%3Db",
                "deletecollection frogs/ /",
            ),
            (Method::HEAD, "/namespaces/a/frogs/b", "get frogs/ a/b"),
            (Method::POST, "/namespaces/a/frogs", "create frogs/ a/"),
            (
                Method::PATCH,
                "/namespaces/a/frogs/b/status",
                "patch frogs/status a/b",
            ),
            (
                Method::GET,
                "/namespaces/a/frogs/b/proxy/c/d",
                "get frogs/proxy a/b",
            ),
            (Method::DELETE, "/frogs", "deletecollection frogs/ /"),
            (Method::DELETE, "/frogs/b", "delete frogs/ /b"),
            (Method::GET, "/namespaces/a", "get namespaces/ a/a"),
            (
                Method::PUT,
                "/namespaces/a/status",
                "update namespaces/status a/a",
            ),
        ];
        for (method, path, expected) in cases {
            assert_eq!(summarize(&method, path).unwrap(), expected, "{path}");
        }
    }

    #[test]
    fn a_log_request_is_long_running() {
        let is_long_running = |path: &str| {
            let info = RequestInfo::of(&Method::GET, path, &Query::default());
            info.unwrap().is_long_running()
        };
        assert!(is_long_running("/apis/g/v1/namespaces/a/frogs/b/log"));
        assert!(!is_long_running("/apis/g/v1/namespaces/a/frogs/b"));
    }

    #[test]
    fn an_ambiguous_path_is_refused() {
        for path in [
            "/namespaces/a/../b/frogs",
            "/frogs/./b",
            "/frogs/b%2fstatus",
            "/frogs//b",
        ] {
            assert_eq!(
                summarize(&Method::GET, path).unwrap_err().code,
                400,
                "{path}"
            );
        }
        let error = summarize(&Method::OPTIONS, "/frogs").unwrap_err();
        assert_eq!(error.code, 405);
    }
}
