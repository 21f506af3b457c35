//! [`Call`]: a request for a resource, in the form that handlers receive. The module also defines [`Verb`].

use std::rc::Rc;

use actix_web::http::Method;
use actix_web::http::header::{ACCEPT, HeaderMap, HeaderName, USER_AGENT};
use actix_web::{HttpMessage, HttpRequest, web};
use kagero_protocol::messages::Consistency;
use kagero_resource::plan::may_need_webhooks;
use kagero_resource::{self as resource, AuthenticatedRequest, Options, Request, Status};
use kagero_store::View;
use serde_json::Value;

use super::query::Query;
use super::route::ResourcePath;
use crate::auth::identity::Identity;
use crate::context::Context;
use crate::limits::gate::Pass;
use crate::operations::metrics::{RequestLabels, StreamGuard, method_verb};
use crate::streams::upgrade::Upgrade;
use crate::transport::connections::Activity;

/// A request with its parsed path, without its body.
pub(crate) struct Call {
    /// The state that all handlers share.
    pub(crate) context: web::Data<Context>,
    /// The parsed path.
    pub(crate) path: ResourcePath,
    /// The query parameters.
    pub(crate) query: Query,
    /// The head of the request.
    pub(crate) request: HttpRequest,
    /// The user.
    pub(crate) identity: Identity,
    /// The request's priority level and its seat (concurrency slot) in API Priority and Fairness.
    pub(crate) pass: Pass,
    /// The request's labels in the metrics.
    pub(crate) labels: RequestLabels,
}

impl Call {
    /// Lets the handler switch the connection to another protocol after the response.
    pub(crate) fn upgrade(&self) -> Upgrade {
        let connection = self.request.extensions().get::<Rc<Activity>>().cloned();
        connection.map_or_else(Upgrade::default, |connection| connection.upgrade.clone())
    }

    /// Counts a connection to a pod in the metrics.
    pub(crate) fn begin_connect(&self) -> StreamGuard {
        self.context.metrics.begin_stream(RequestLabels {
            verb: "CONNECT",
            ..self.labels
        })
    }

    /// Returns a view (a snapshot of the store) that is as new as the client requires. A client may ask for a revision
    /// that is never reached, so the request releases its seat while it waits for a future revision.
    pub(crate) async fn view(&self, consistency: Consistency) -> Result<View, Status> {
        let view = self.context.view(consistency);
        // The cache of the RBAC policy knows the newest revision that any request has seen. A higher revision may not
        // exist yet.
        match consistency {
            Consistency::AtLeast(revision) if revision > self.context.policy_cache.revision() => {
                self.pass.without_seat(view).await?
            }
            _ => view.await,
        }
    }

    /// Builds the request that the actors plan.
    pub(crate) fn build_request(
        &self,
        verb: resource::Verb,
        options: Options,
    ) -> AuthenticatedRequest {
        let path = &self.path;
        let request = Request {
            resource: path.kind.info().resource_name(),
            namespace: path.namespace.clone(),
            name: path.name.clone(),
            subresource: path.subresource.clone(),
            verb,
            options,
            user: String::new(),
            groups: Vec::new(),
        };
        self.identity.sign(request)
    }

    /// Asks the admission policies and webhooks whether the client may connect to a pod. `kind` is the Kubernetes kind of
    /// `options`, such as `PodExecOptions`.
    pub(crate) async fn admit_connect(&self, kind: &str, mut options: Value) -> Result<(), Status> {
        options["apiVersion"] = "v1".into();
        options["kind"] = kind.into();
        let request = self.build_request(resource::Verb::Connect(options), Options::default());
        let view = self.context.view(Consistency::AtLeast(0)).await?;
        if !may_need_webhooks(&view, &request) {
            return Ok(());
        }
        drop(view); // it keeps replaced objects in memory
        let admission = &self.context.state.admission;
        admission.check_authenticated_connect(request).await
    }

    /// The `Accept` header.
    pub(crate) fn accept(&self) -> &str {
        header(self.request.headers(), ACCEPT)
    }

    /// The `User-Agent` header.
    pub(crate) fn user_agent(&self) -> &str {
        header(self.request.headers(), USER_AGENT)
    }
}

/// The text of a header; "" if it is absent or not ASCII.
pub(crate) fn header(headers: &HeaderMap, name: HeaderName) -> &str {
    let value = headers.get(name).and_then(|value| value.to_str().ok());
    value.unwrap_or_default()
}

/// The verb of a request, in Kubernetes' terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    /// GET of one object.
    Get,
    /// GET of a collection.
    List,
    /// GET of a collection's changes.
    Watch,
    /// POST.
    Create,
    /// PUT.
    Update,
    /// PATCH.
    Patch,
    /// DELETE of one object.
    Delete,
    /// DELETE of a collection.
    DeleteCollection,
}

impl Verb {
    /// The verb that a request's method, path and query mean.
    pub(crate) fn of(method: &Method, path: &ResourcePath, query: &Query) -> Result<Self, Status> {
        let has_name = path.name.is_some();
        let is_proxy = path.subresource.as_deref() == Some("proxy");
        match *method {
            Method::HEAD | Method::OPTIONS if is_proxy => Ok(Self::Get),
            Method::GET if has_name => Ok(Self::Get),
            Method::GET if query.flag("watch") => Ok(Self::Watch),
            Method::GET => Ok(Self::List),
            Method::POST if !has_name || path.subresource.is_some() => Ok(Self::Create),
            Method::PUT if has_name => Ok(Self::Update),
            Method::PATCH if has_name => Ok(Self::Patch),
            Method::DELETE if has_name => Ok(Self::Delete),
            Method::DELETE => Ok(Self::DeleteCollection),
            _ => Err(Status::method_not_allowed()),
        }
    }

    /// The verb's name in discovery and in RBAC rules.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::List => "list",
            Self::Watch => "watch",
            Self::Create => "create",
            Self::Update => "update",
            Self::Patch => "patch",
            Self::Delete => "delete",
            Self::DeleteCollection => "deletecollection",
        }
    }

    /// The verb's label in Kubernetes' metrics.
    pub(crate) fn label(self, method: &Method) -> &'static str {
        match self {
            Self::List => "LIST",
            Self::Watch => "WATCH",
            Self::DeleteCollection => "DELETECOLLECTION",
            _ => method_verb(method.as_str()),
        }
    }

    /// Checks that the kind supports this verb. For a namespaced kind, `create` and `deletecollection` also need a
    /// namespace in the path.
    pub(crate) fn check_supported(self, path: &ResourcePath) -> Result<(), Status> {
        let kind = path.kind.info();
        let verbs = match &path.subresource {
            None => kind.verbs,
            Some(name) => kind.subresource(name).map_or(&[][..], |sub| sub.verbs),
        };
        let lacks_namespace = kind.namespaced && path.namespace.is_none();
        let writes_without_namespace =
            lacks_namespace && matches!(self, Self::Create | Self::DeleteCollection);
        if writes_without_namespace || !verbs.contains(&self.name()) {
            return Err(Status::method_not_allowed());
        }
        Ok(())
    }
}
