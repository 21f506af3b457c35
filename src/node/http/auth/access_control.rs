//! [`admit`]: authenticates the sender of each request, and refuses the request if RBAC does not allow it.
//!
//! Non-resource paths are checked here, before their handlers run. Requests below `/api/` and `/apis/` are checked in
//! `resources.rs` after they are parsed, so that the check matches what the handler will do. So are a node's reports,
//! in `node_reports.rs`, pushes, in `images.rs`, and problems, in `problems.rs`. Kagero's own components write through actors and are never checked here.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{self, Poll};
use std::time::Duration;

use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::{CONNECTION, HeaderValue};
use actix_web::{HttpMessage, HttpRequest, web};
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use kagero_interfaces::network::Certificate;
use kagero_protocol::messages::Consistency;
use kagero_protocol::push;
use kagero_resource::rbac::{Access, Policy, Target};
use kagero_resource::{ObjectKey, Status};

use super::identity::{self, Identity};
use crate::context::Context;
use crate::limits::gate::Pass;
use crate::operations::node_reports;
use crate::request::call::{Call, Verb};
use crate::request::route::{self, ResourcePath};
use crate::request::selection;
use crate::transport::connections::Activity;

/// Paths that need no authentication. Load balancers use them to find a healthy node, and clients use them to read the
/// server's version.
const PUBLIC_PATHS: [&str; 4] = ["/healthz", "/livez", "/readyz", "/version"];

/// The public keys of ServiceAccount tokens. They need no authentication if RBAC gives them to `system:unauthenticated`.
const PUBLISHABLE_PATHS: [&str; 2] = ["/.well-known/openid-configuration", "/openid/v1/jwks"];

/// Reads this node's newest state, without waiting for a particular revision.
const ANY_REVISION: Consistency = Consistency::AtLeast(0);

/// How often permissions are checked again during a long request (a watch, log, exec or port forwarding).
const RECHECK_INTERVAL: Duration = Duration::from_secs(4);

impl Context {
    /// The newest RBAC policy that this node knows.
    pub(crate) async fn policy(&self) -> Result<Rc<Policy>, Status> {
        let view = self.view(ANY_REVISION).await?;
        Ok(self.policy_cache.update_to(view))
    }

    /// Fails with 403 unless the client has the permission `access`.
    pub(crate) async fn authorize(
        &self,
        identity: &Identity,
        access: &Access<'_>,
    ) -> Result<(), Status> {
        if identity.user.is_superuser() {
            return Ok(());
        }
        let policy = self.policy().await?;
        if policy.allows_cached(&identity.user, access, &mut self.last_binding.borrow_mut()) {
            return Ok(());
        }
        Err(policy.refusal(&identity.user, access))
    }

    /// Whether the client still has the permission `access`, and the client's identity is still valid. `bindings` is a
    /// cache: for each needed permission, it holds the RBAC binding that granted the permission at the previous check.
    async fn is_still_allowed(
        &self,
        identity: &Identity,
        access: &Access<'_>,
        bindings: &mut Vec<Option<ObjectKey>>,
    ) -> bool {
        let Ok(view) = self.view(ANY_REVISION).await else {
            return identity.user.is_superuser();
        };
        if let Some(token) = &identity.token
            && token
                .claims
                .check_bound_objects(&view, &self.bound_metadata, self.wall_time())
                .is_err()
        {
            return false;
        }
        let user = &*identity.user;
        let real_user = identity.impersonator.as_deref().unwrap_or(user);
        let mut needed_permissions = vec![(user, *access)];
        if identity.impersonator.is_some() && !real_user.is_superuser() {
            let permissions = identity::impersonation_permissions(user).into_iter();
            needed_permissions.extend(permissions.map(|permission| (real_user, permission)));
        }
        bindings.resize(needed_permissions.len(), None);
        let mut policy = self.policy_cache.update_to(view);
        for (index, (user, access)) in needed_permissions.iter().enumerate() {
            if index > 0 {
                // Each check may read many roles, so yield to other tasks. Drop the policy first: an update of a role
                // must copy the whole policy if anyone still holds it.
                drop(policy);
                tokio::task::yield_now().await;
                let Ok(newest_policy) = self.policy().await else {
                    return false;
                };
                policy = newest_policy;
            }
            if !policy.allows_cached(user, access, &mut bindings[index]) {
                return false;
            }
        }
        !policy.is_revoked(&real_user.name)
    }

    /// Fails with 403 unless the client has the permission `access`. Then waits for a seat, which is a concurrency slot
    /// (see `gate.rs`). Dropping the returned `Pass` frees the seat.
    pub(crate) async fn authorize_and_take_seat(
        &self,
        identity: &Identity,
        request: &HttpRequest,
        access: &Access<'_>,
    ) -> Result<Pass, Status> {
        self.authorize(identity, access).await?;
        self.policy_cache
            .gate
            .admit(request, &self.flow, &identity.user, access)
            .await
    }

    /// Like [`Self::authorize_and_take_seat`], for a non-resource path. The seat is released at once. Otherwise
    /// requests that wait for an extension API server would hold their seats for a long time.
    pub(crate) async fn authorize_path(
        &self,
        identity: &Identity,
        request: &HttpRequest,
        path: &str,
    ) -> Result<(), Status> {
        let access = Access {
            verb: &request.method().as_str().to_ascii_lowercase(),
            target: Target::Path(path),
        };
        self.authorize_and_take_seat(identity, request, &access)
            .await
            .map(drop)
    }
}

/// Authenticates a request, stores its [`Identity`] in it, and returns the context for its handler. Also authorizes a
/// request for a non-resource path.
pub(crate) async fn admit(
    server: &web::Data<Context>,
    request: &ServiceRequest,
) -> Result<web::Data<Context>, Status> {
    let path = request.path();
    if PUBLIC_PATHS.contains(&path) || is_published(server, path).await {
        request.extensions_mut().insert(Identity::anonymous());
        return Ok(server.clone());
    }
    let mut identity = Identity::authenticate(server, request).await?;
    let connection = request.extensions().get::<Rc<Activity>>().cloned();
    if connection
        .as_ref()
        .is_some_and(|connection| connection.set_user(&identity.user.name))
    {
        // The rest is charged to the user, not to all who have not authenticated yet.
        tokio::task::yield_now().await;
    }
    if let Some(user) = identity::impersonated_user(request.headers())? {
        for access in identity::impersonation_permissions(&user) {
            server.authorize(&identity, &access).await?;
            if !identity.user.is_superuser() {
                // A request may have dozens of impersonation headers, and each check may read many roles.
                tokio::task::yield_now().await;
            }
        }
        identity.impersonator = Some(std::mem::replace(&mut identity.user, Rc::new(user)));
    }
    let controls = connection.map(|connection| connection.controls.clone());
    let context = server.for_request(identity.flow_name(), controls.unwrap_or_default());
    if !route::is_below_api(path)
        && !node_reports::is_report(request.method(), path)
        && ![
            push::PATH,
            push::PROGRAM_PATH,
            kagero_records::claim_requests::STORE_PATH,
            kagero_records::problems::PATH,
        ]
        .contains(&path)
    {
        context
            .authorize_path(&identity, request.request(), path)
            .await?;
    }
    request.extensions_mut().insert(identity);
    Ok(web::Data::new(context))
}

/// Whether `path` is among the [`PUBLISHABLE_PATHS`], and an administrator has opened it to everybody.
async fn is_published(server: &Context, path: &str) -> bool {
    let access = Access {
        verb: "get",
        target: Target::Path(path),
    };
    let is_open = |policy: Rc<Policy>| policy.allows(&Identity::anonymous().user, &access);
    PUBLISHABLE_PATHS.contains(&path) && server.policy().await.is_ok_and(is_open)
}

/// Ends the connection after a response to a client without credentials, which could otherwise pipeline thousands of
/// requests. A node without signing keys checks no credentials.
pub(crate) fn close_if_stranger(server: &Context, response: &mut ServiceResponse) {
    let request = response.request();
    let is_unauthenticated = request
        .extensions()
        .get()
        .map_or(response.status() == 401, Identity::is_anonymous);
    if is_unauthenticated && server.state.signer.keys().is_some() && !has_valid_certificate(request)
    {
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(CONNECTION, close);
    }
}

/// Whether the client has shown a certificate of this cluster.
fn has_valid_certificate(request: &HttpRequest) -> bool {
    let extensions = request.extensions();
    let certificate = extensions.get::<Rc<Certificate>>();
    certificate.is_some_and(|certificate| certificate.problem.is_none())
}

/// Returns a future that completes when the client loses the permission for its request, or its user is revoked.
pub(crate) fn permission_loss(call: &Call, verb: Verb) -> LocalBoxFuture<'static, ()> {
    let (context, identity, path) = (
        call.context.clone(),
        call.identity.clone(),
        call.path.clone(),
    );
    let field_selector = call.query.text("fieldSelector").to_owned();
    Box::pin(async move {
        let access = required_access(verb, &path, &field_selector);
        until_permission_lost(&context, &identity, &access).await;
    })
}

/// Completes when the client loses this permission, or when the cluster secret that signed the client's token is
/// removed.
pub(crate) async fn until_permission_lost(
    context: &Context,
    identity: &Identity,
    access: &Access<'_>,
) {
    // The RBAC bindings that last granted the permissions make the repeated checks cheap.
    let mut cached_bindings = Vec::new();
    while context
        .is_still_allowed(identity, access, &mut cached_bindings)
        .await
    {
        if let Some(token) = &identity.token
            && !context
                .state
                .signer
                .keys()
                .is_some_and(|keys| token.is_signed_by(&keys))
        {
            return;
        }
        tokio::time::sleep(RECHECK_INTERVAL).await;
    }
}

/// A response body that ends when the client loses its permission.
pub(crate) struct WhileAllowed {
    pub(crate) body: BoxBody,
    pub(crate) permission_lost: LocalBoxFuture<'static, ()>,
}

impl MessageBody for WhileAllowed {
    type Error = Box<dyn std::error::Error>;

    fn size(&self) -> BodySize {
        self.body.size()
    }

    fn poll_next(
        mut self: Pin<&mut Self>,
        cx: &mut task::Context<'_>,
    ) -> Poll<Option<Result<Bytes, Self::Error>>> {
        if self.permission_lost.as_mut().poll(cx).is_ready() {
            return Poll::Ready(None);
        }
        Pin::new(&mut self.body).poll_next(cx)
    }
}

/// Returns the permission that a resource request needs, in the terms of RBAC rules.
pub(crate) fn required_access<'a>(
    verb: Verb,
    path: &'a ResourcePath,
    field_selector: &'a str,
) -> Access<'a> {
    let subresource = path.subresource.as_deref().unwrap_or_default();
    let verb = match (verb, subresource) {
        // With WebSocket these requests are GETs, but the permission to read must not be enough to run commands.
        (_, "exec" | "attach" | "portforward") => Verb::Create,
        (verb, _) => verb,
    };
    let name = match verb {
        // A client that may access only one named object may list and watch that object with a field selector.
        Verb::List | Verb::Watch => selection::required_name(field_selector),
        _ => path.name.as_deref(),
    };
    let name = name.unwrap_or_default();
    // A Namespace object counts as being inside that namespace, so a RoleBinding there can allow reading the object.
    let kind = path.kind.info();
    let is_namespace = kind.group.is_empty() && kind.plural == "namespaces";
    let own_namespace = path.name.as_deref().filter(|_| is_namespace);
    Access {
        verb: verb.name(),
        target: Target::Resource {
            group: kind.group,
            resource: kind.plural,
            subresource,
            namespace: own_namespace
                .or(path.namespace.as_deref())
                .unwrap_or_default(),
            name,
        },
    }
}
