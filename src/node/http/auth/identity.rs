//! [`Identity`]: the authenticated user of a request.
//!
//! The middleware in `access_control.rs` authenticates each request once, and stores the result in the request. A node
//! without a cluster secret cannot authenticate clients. Such a node listens on loopback only, and treats every client
//! as the same administrator.
//!
//! A user with the permission `impersonate` can send requests on behalf of other users (`kubectl --as`).

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;

use actix_web::dev::ServiceRequest;
use actix_web::http::header::{AUTHORIZATION, HOST, HeaderMap, ORIGIN};
use actix_web::{HttpMessage, HttpRequest, web};
use kagero_interfaces::network::Certificate;
use kagero_resource::rbac::{
    ANONYMOUS, AUTHENTICATED, Access, MASTERS, SERVICE_ACCOUNT_PREFIX, Target, UNAUTHENTICATED,
    User,
};
use kagero_resource::request::{INTERNAL_USER_PREFIX, flow_name};
use kagero_resource::{AuthenticatedRequest, Request, Status, limits};

use super::token_cache::SignedToken;
use crate::context::Context;

/// The prefix of the headers that carry the extra data of an impersonated user.
const EXTRA_HEADER_PREFIX: &str = "impersonate-extra-";

/// The authenticated user of a request.
#[derive(Clone)]
pub(crate) struct Identity {
    /// The user on whose behalf the request is executed.
    pub(crate) user: Rc<User>,
    /// The user who really sent the request, if the request impersonates `user`.
    pub(crate) impersonator: Option<Rc<User>>,
    /// The sender's token, if the sender is a ServiceAccount.
    pub(crate) token: Option<Rc<SignedToken>>,
}

impl Identity {
    /// Authenticates a request: by the client's certificate, otherwise by its token. A request with neither is refused.
    pub(crate) async fn authenticate(
        context: &Context,
        request: &ServiceRequest,
    ) -> Result<Self, Status> {
        let certificate = request.extensions().get::<Rc<Certificate>>().cloned();
        if context.state.signer.is_worker() {
            // A worker (a node that only runs pods) cannot authenticate clients. It forwards their connections to
            // another node, so a request only arrives here while the worker still looks for its cluster.
            return Err(kagero_protocol::errors::no_cluster(
                "this worker has not found it yet",
            ));
        }
        if context.state.signer.keys().is_none() {
            reject_cross_site_request(request.headers())?;
            let user = User::new("system:admin", &[MASTERS, AUTHENTICATED]);
            return Ok(Self::new(user));
        }
        let identity = if let Some(certificate) = certificate {
            if let Some(problem) = &certificate.problem {
                return Err(Self::unauthorized(problem));
            }
            check_not_reserved(&certificate.user)?;
            let mut groups = certificate.groups.clone();
            groups.push(AUTHENTICATED.to_owned());
            Self::new(User {
                name: certificate.user.clone(),
                groups,
                ..User::default()
            })
        } else if let Some(token) = bearer_token(request.headers()) {
            let result = context.authenticate_token(token, &[]).await;
            result.map_err(|why| Self::unauthorized(&why))?
        } else {
            let why = "send a client certificate or a bearer token of this cluster";
            return Err(Self::unauthorized(why));
        };
        let policy = match context.policy().await {
            Ok(policy) => policy,
            // This node has no cluster state yet, so it cannot know which users are revoked. Refuse API requests,
            // because the state may arrive while their handler waits, and a revoked user would then be served.
            Err(status) if request.path().starts_with("/api") => return Err(status),
            // Other paths only concern this node, so they are served with an empty policy.
            Err(_) => Rc::default(),
        };
        if policy.is_revoked(&identity.user.name) {
            let why = "this user was revoked: ask an administrator for another name";
            return Err(Self::unauthorized(why));
        }
        Ok(identity)
    }

    pub(super) fn new(user: User) -> Self {
        Self {
            user: Rc::new(user),
            impersonator: None,
            token: None,
        }
    }

    /// The flow that the request's work and memory are charged to.
    pub(crate) fn flow_name(&self) -> String {
        flow_name(
            &self.user.name,
            self.impersonator.as_ref().map(|user| &*user.name),
        )
    }

    /// Makes this user the sender of a write.
    pub(crate) fn sign(&self, mut request: Request) -> AuthenticatedRequest {
        let user = &*self.user;
        (request.user, request.groups) = (user.name.clone(), user.groups.clone());
        request.options.impersonator = self.impersonator.as_ref().map(|it| it.name.clone());
        let sender = (!user.uid.is_empty() || !user.extra.is_empty()).then(|| user.clone());
        AuthenticatedRequest { request, sender }
    }

    /// Whether this is [`Self::anonymous`].
    pub(crate) fn is_anonymous(&self) -> bool {
        self.user.name == ANONYMOUS
            && self.user.groups == [UNAUTHENTICATED]
            && self.impersonator.is_none()
    }

    /// The identity of requests for public paths, such as `/healthz`, which need no authentication.
    pub(crate) fn anonymous() -> Self {
        Self::new(User::new(ANONYMOUS, &[UNAUTHENTICATED]))
    }

    /// The identity that the middleware in `access_control.rs` has stored in the request.
    pub(crate) fn of(request: &HttpRequest) -> Result<Self, Status> {
        let identity = request.extensions().get::<Self>().cloned();
        identity.ok_or_else(|| Status::internal("the request was not authenticated"))
    }

    /// 401, for a client that must authenticate.
    fn unauthorized(why: &str) -> Status {
        Status::new(401, "Unauthorized", format!("Unauthorized: {why}"))
    }
}

/// Refuses requests that a web page from the internet may have sent. Nodes without a secret listen on loopback only,
/// but a browser on the same machine can reach them. A page that a developer opens could otherwise create a pod that
/// takes over the machine. Browsers name the page in `Origin`. If a page's own host name resolves to loopback (DNS
/// rebinding), that name appears in `Host`.
fn reject_cross_site_request(headers: &HeaderMap) -> Result<(), Status> {
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    let foreign_host = text(HOST).filter(|host| !is_ip_or_private_name(strip_port(host)));
    let foreign_origin = text(ORIGIN).filter(|origin| {
        let host = origin.split_once("://").map(|(_, host)| host);
        !host.is_some_and(|host| is_loopback(strip_port(host)))
    });
    let Some(site) = foreign_host.or(foreign_origin) else {
        return Ok(());
    };
    let why = format!(
        "{:?} is not this machine, and this cluster has no secret to authenticate clients: use localhost",
        limits::truncated(site)
    );
    Err(Status::new(403, "Forbidden", why))
}

/// A host without its port.
fn strip_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    }
}

fn is_loopback(name: &str) -> bool {
    let address = name.trim_start_matches('[').trim_end_matches(']').parse();
    name == "localhost"
        || name.ends_with(".localhost")
        || address.is_ok_and(|address: IpAddr| address.is_loopback())
}

/// Whether a host is an IP address, or a name that cannot be registered on the internet.
fn is_ip_or_private_name(name: &str) -> bool {
    let suffixes = [".localhost", ".svc", ".cluster.local"];
    name.starts_with('[')
        || name.parse::<Ipv4Addr>().is_ok()
        || !name.contains('.')
        || suffixes.iter().any(|suffix| name.ends_with(suffix))
}

/// The token that a client sent.
fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    // `HeaderValue::to_str` is slow for a kilobyte.
    let value = str::from_utf8(headers.get(AUTHORIZATION)?.as_bytes()).ok()?;
    let (scheme, token) = value.split_once(' ')?;
    let is_bearer = scheme.eq_ignore_ascii_case("bearer");
    Some(token.trim_ascii()).filter(|token| is_bearer && !token.is_empty())
}

/// The user named by the impersonation headers, if there are any.
pub(crate) fn impersonated_user(headers: &HeaderMap) -> Result<Option<User>, Status> {
    if !headers
        .keys()
        .any(|name| name.as_str().starts_with("impersonate-"))
    {
        return Ok(None);
    }
    let header_values = |name: &str| {
        let values = headers.get_all(name).map(|value| {
            let text = value.to_str().map(str::to_owned);
            text.map_err(|_| Status::bad_request(format!("{name}: must be printable ASCII")))
        });
        values.collect::<Result<Vec<_>, _>>()
    };
    let name = header_values("impersonate-user")?.into_iter().next();
    let mut groups = header_values("impersonate-group")?;
    let uid = header_values("impersonate-uid")?.into_iter().next();
    let mut extra = BTreeMap::new();
    for header in headers.keys() {
        if let Some(key) = header.as_str().strip_prefix(EXTRA_HEADER_PREFIX) {
            extra.insert(decode_extra_key(key)?, header_values(header.as_str())?);
        }
    }
    let Some(name) = name.filter(|name| !name.is_empty()) else {
        if groups.is_empty() && uid.is_none() && extra.is_empty() {
            return Ok(None);
        }
        let why = "Impersonate-Group, -Uid and -Extra need an Impersonate-User";
        return Err(Status::bad_request(why));
    };
    check_not_reserved(&name)?;
    if let Some((namespace, account)) = service_account(&name)
        && groups.is_empty()
    {
        groups = User::service_account(namespace, account).groups;
    }
    let implicit_group = if name == ANONYMOUS {
        UNAUTHENTICATED
    } else {
        AUTHENTICATED
    };
    if !groups.iter().any(|group| group == implicit_group) {
        groups.push(implicit_group.to_owned());
    }
    Ok(Some(User {
        name,
        uid: uid.unwrap_or_default(),
        groups,
        extra,
    }))
}

/// Decodes the key of extra data. Header names allow few characters, so clients percent-encode the others.
fn decode_extra_key(key: &str) -> Result<String, Status> {
    // The query parser does the decoding. It gives `+` and `&` a special meaning, so they are escaped first.
    let escaped = key.replace('+', "%2b").replace('&', "%26");
    let query = web::Query::<Vec<(String, String)>>::from_query(&escaped);
    let pair = query.ok().and_then(|pairs| pairs.into_inner().pop());
    let key = pair.map(|(key, _)| key.to_lowercase());
    key.ok_or_else(|| {
        Status::bad_request(format!(
            "{EXTRA_HEADER_PREFIX}{}: not a key",
            limits::truncated(&escaped)
        ))
    })
}

/// Refuses the user names of Kagero's own components, which may do more than any client.
fn check_not_reserved(name: &str) -> Result<(), Status> {
    if name.starts_with(INTERNAL_USER_PREFIX) {
        let name = limits::truncated(name);
        let why =
            format!("{name:?} is a part of the control plane, and clients may not use this name");
        return Err(Status::new(403, "Forbidden", why));
    }
    Ok(())
}

/// If `user` is the user name of a ServiceAccount, returns the account's namespace and name.
fn service_account(user: &str) -> Option<(&str, &str)> {
    user.strip_prefix(SERVICE_ACCOUNT_PREFIX)?.split_once(':')
}

/// The permissions that are needed to impersonate this user.
pub(crate) fn impersonation_permissions(user: &User) -> Vec<Access<'_>> {
    const GROUP: &str = "authentication.k8s.io";
    let verb = "impersonate";
    let mut needed = vec![match service_account(&user.name) {
        Some((namespace, name)) => Access::to(verb, "", "serviceaccounts", namespace).named(name),
        None => Access::to(verb, "", "users", "").named(&user.name),
    }];
    // These two groups are added automatically, and need no permission.
    let is_explicit = |group: &&String| ![AUTHENTICATED, UNAUTHENTICATED].contains(&group.as_str());
    // A ServiceAccount's own groups need no permission either.
    let account_groups = service_account(&user.name)
        .map_or_default(|(namespace, name)| User::service_account(namespace, name).groups);
    for group in user.groups.iter().filter(is_explicit) {
        if !account_groups.contains(group) {
            needed.push(Access::to(verb, "", "groups", "").named(group));
        }
    }
    if !user.uid.is_empty() {
        needed.push(Access::to(verb, GROUP, "uids", "").named(&user.uid));
    }
    for (key, values) in &user.extra {
        for value in values {
            let target = Target::Resource {
                group: GROUP,
                resource: "userextras",
                subresource: key,
                namespace: "",
                name: value,
            };
            needed.push(Access { verb, target });
        }
    }
    needed
}

#[cfg(test)]
mod tests {
    use actix_web::http::header::{HeaderName, HeaderValue};

    use super::*;

    #[test]
    fn web_pages_cannot_reach_a_cluster_without_a_secret() {
        let is_refused = |pairs: &[(HeaderName, &str)]| {
            let mut headers = HeaderMap::new();
            for (name, value) in pairs {
                headers.insert(name.clone(), HeaderValue::from_str(value).unwrap());
            }
            reject_cross_site_request(&headers).is_err()
        };
        for host in [
            "127.0.0.1:6443",
            "[::1]:6443",
            "localhost",
            "node-1:6443",
            "kubernetes.default.svc",
        ] {
            assert!(!is_refused(&[(HOST, host)]), "{host}");
        }
        assert!(is_refused(&[(HOST, "rebound.example.com:6443")]));
        for (origin, should_be_refused) in [
            ("http://localhost:8001", false),
            ("http://127.0.0.1:8001", false),
            ("http://[::1]", false),
            ("https://example.com", true),
            ("http://93.184.216.34", true),
            ("null", true),
        ] {
            let headers = [(HOST, "127.0.0.1:6443"), (ORIGIN, origin)];
            assert_eq!(is_refused(&headers), should_be_refused, "{origin}");
        }
    }
}
