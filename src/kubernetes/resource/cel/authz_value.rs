//! [`AuthzValue`]: the values of the CEL variable `authorizer`. Their methods are in `authorizer.rs`.

use std::rc::Rc;

use serde_json::Value;

use super::text::Text;
use crate::rbac::{Authorizer, User};

/// The user whose permissions are checked: the sender of the request, or a ServiceAccount.
#[derive(Clone, Debug)]
pub struct Principal<'a> {
    /// Decides the permission checks, and knows the sender of the request.
    pub(super) rbac: &'a Authorizer<'a>,
    /// The ServiceAccount to check; `None` to check the sender.
    pub(super) service_account_user: Option<Rc<User>>,
}

/// The resource that a check is about.
#[derive(Clone, Debug)]
pub struct Resource<'a> {
    pub(super) group: Text<'a>,
    pub(super) plural: Text<'a>,
    pub(super) subresource: Text<'a>,
    pub(super) namespace: Text<'a>,
    pub(super) name: Text<'a>,
}

/// The value of `authorizer`, or the result of one of the methods in a chain such as `authorizer.path('/').check('get')`.
#[derive(Clone, Debug)]
pub enum AuthzValue<'a> {
    /// `authorizer`. The second field is the admission request. It is `None` in the result of `serviceAccount(…)`.
    Authorizer(Principal<'a>, Option<&'a Value>),
    /// `authorizer.path('/healthz')`.
    Path(Principal<'a>, Text<'a>),
    /// `authorizer.group('apps')`.
    Group(Principal<'a>, Text<'a>),
    /// `authorizer.group('apps').resource('deployments')`.
    Resource(Principal<'a>, Resource<'a>),
    /// The result of a check: the reason why it is allowed, or `None` if it is denied.
    Decision(Option<String>),
}

impl<'a> AuthzValue<'a> {
    /// The name of the value's CEL type.
    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::Authorizer(..) => "kubernetes.authorization.Authorizer",
            Self::Path(..) => "kubernetes.authorization.PathCheck",
            Self::Group(..) => "kubernetes.authorization.GroupCheck",
            Self::Resource(..) => "kubernetes.authorization.ResourceCheck",
            Self::Decision(_) => "kubernetes.authorization.Decision",
        }
    }

    /// Reads the CEL field `name` of this value. Only `authorizer.requestResource` exists: the resource that the
    /// admission request is about.
    pub(super) fn field(&self, name: &str) -> Option<Self> {
        let Self::Authorizer(principal, Some(request)) = self else {
            return None;
        };
        let text = |value: &'a Value| Text::Borrowed(value.as_str().unwrap_or_default());
        let request_resource = &request["requestResource"];
        let resource = Resource {
            group: text(&request_resource["group"]),
            plural: text(&request_resource["resource"]),
            subresource: text(&request["requestSubResource"]),
            namespace: text(&request["namespace"]),
            name: text(&request["name"]),
        };
        (name == "requestResource").then(|| Self::Resource(principal.clone(), resource))
    }
}
