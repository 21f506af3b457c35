//! Implements the CEL variable `authorizer`, which admission rules use to check the permissions of a user. It works like
//! Kubernetes' library `authz` (`k8s.io/apiserver/pkg/cel/library/authz.go`).
//!
//! `fieldSelector` and `labelSelector` are accepted but have no effect, because RBAC does not support selectors.
//! `errored()` is always false: a check reads only roles in this node's memory. If it would read too many, the whole
//! expression fails.

use std::rc::Rc;

use serde_json::Value;

use super::authz_value::{AuthzValue, Principal, Resource};
use super::steps::Steps;
use super::text::Text;
use super::value::Val;
use crate::rbac::{Access, Authorizer, Target, User};
use crate::request::names;

/// The cost in evaluation steps of one permission check. A check takes up to a millisecond if hundreds of role bindings
/// apply to the user.
const CHECK_STEPS: usize = 20_000;
/// The cost in evaluation steps of creating one [`AuthzValue`], based on its size in memory.
const VALUE_STEPS: usize = 32;

/// Creates the value of the variable `authorizer`. `rbac` decides the permission checks. `request` has the fields of an
/// `AdmissionRequest`.
pub fn authorizer<'a>(rbac: &'a Authorizer<'a>, request: &'a Value) -> Val<'a> {
    let sender = Principal {
        rbac,
        service_account_user: None,
    };
    Val::AuthzValue(Rc::new(AuthzValue::Authorizer(sender, Some(request))))
}

impl Principal<'_> {
    /// Checks whether this user or ServiceAccount has the access. Returns the reason if it is allowed, and `None` if it
    /// is denied.
    fn check(&self, access: &Access<'_>) -> Result<Option<String>, String> {
        let service_account = self.service_account_user.as_deref();
        let user = service_account.unwrap_or(self.rbac.sender());
        self.rbac.reason_if_allowed(user, access)
    }
}

impl<'a> AuthzValue<'a> {
    /// Calls the method `name`; `None` if no such method exists for this value and these argument types.
    pub(super) fn call(
        &self,
        name: &str,
        arguments: &[Val<'a>],
        steps: &mut Steps<'_>,
    ) -> Option<Result<Val<'a>, String>> {
        if let (Self::Decision(reason), []) = (self, arguments) {
            return Some(Ok(match name {
                "allowed" => Val::Bool(reason.is_some()),
                "reason" => Val::text(reason.clone().unwrap_or_default()),
                "errored" => Val::Bool(false),
                "error" => Val::text(""),
                _ => return None,
            }));
        }
        let text = |argument: &Val<'a>| match argument {
            Val::Text(text) => Some(text.clone()),
            _ => None,
        };
        let texts: Option<Vec<_>> = arguments.iter().map(text).collect();
        let cost = if name == "check" {
            CHECK_STEPS
        } else {
            VALUE_STEPS
        };
        if let Err(why) = steps.spend(cost) {
            return Some(Err(why));
        }
        let result = self.call_with_texts(name, &texts?)?;
        Some(result.map(|value| Val::AuthzValue(Rc::new(value))))
    }

    /// Calls a method that takes only strings and returns another [`AuthzValue`], such as `group` or `check`.
    fn call_with_texts(&self, name: &str, texts: &[Text<'a>]) -> Option<Result<Self, String>> {
        let empty_error = || Some(Err(format!("{name} must not be empty")));
        Some(Ok(match (self, name, texts) {
            (Self::Authorizer(..), "path", [text]) | (Self::Group(..), "resource", [text])
                if text.trim().is_empty() =>
            {
                return empty_error();
            }
            (Self::Authorizer(principal, _), "path", [path]) => {
                Self::Path(principal.clone(), path.clone())
            }
            (Self::Authorizer(principal, _), "group", [group]) => {
                Self::Group(principal.clone(), group.clone())
            }
            (Self::Authorizer(principal, _), "serviceAccount", [namespace, name]) => {
                return Some(service_account(principal, namespace, name));
            }
            (Self::Group(principal, group), "resource", [resource]) => {
                let unset = || Text::Borrowed("");
                let resource = Resource {
                    group: group.clone(),
                    plural: resource.clone(),
                    subresource: unset(),
                    namespace: unset(),
                    name: unset(),
                };
                Self::Resource(principal.clone(), resource)
            }
            (Self::Resource(principal, resource), "check", [verb]) => {
                let target = Target::Resource {
                    group: &resource.group,
                    resource: &resource.plural,
                    subresource: &resource.subresource,
                    namespace: &resource.namespace,
                    name: &resource.name,
                };
                return Some(
                    principal
                        .check(&Access { verb, target })
                        .map(Self::Decision),
                );
            }
            (Self::Path(principal, path), "check", [verb]) => {
                let target = Target::Path(path);
                return Some(
                    principal
                        .check(&Access { verb, target })
                        .map(Self::Decision),
                );
            }
            (Self::Resource(principal, resource), _, [text]) => {
                let mut resource = resource.clone();
                match name {
                    "subresource" => resource.subresource = text.clone(),
                    "namespace" => resource.namespace = text.clone(),
                    "name" => resource.name = text.clone(),
                    "fieldSelector" | "labelSelector" => {}
                    _ => return None,
                }
                Self::Resource(principal.clone(), resource)
            }
            _ => return None,
        }))
    }
}

/// Implements `authorizer.serviceAccount(namespace, name)`.
fn service_account<'a>(
    principal: &Principal<'a>,
    namespace: &str,
    name: &str,
) -> Result<AuthzValue<'a>, String> {
    let name_error = names::dns_subdomain_error(name);
    if name_error.is_some() {
        return Err("Invalid service account name".to_owned());
    }
    let namespace_error = names::dns_label_error(namespace);
    if namespace_error.is_some() {
        return Err("Invalid service account namespace".to_owned());
    }
    let account = Principal {
        service_account_user: Some(Rc::new(User::service_account(namespace, name))),
        ..principal.clone()
    };
    Ok(AuthzValue::Authorizer(account, None))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use kagero_store::View;
    use serde_json::json;

    use super::super::Program;
    use super::*;

    fn run(sender: User, text: &str) -> Result<String, String> {
        let view = View::default();
        let rbac = Authorizer::new(&view, sender);
        let request = json!({"requestResource": {"group": "apps", "resource": "deployments"}, "namespace": "x", "name": "a"});
        let program = Program::parse_standalone(text).unwrap();
        let variables = BTreeMap::from([("authorizer", authorizer(&rbac, &request))]);
        let mut step_budget = 10 * CHECK_STEPS;
        let value = program.run(variables, &mut step_budget)?;
        Ok(format!("{value:?}"))
    }

    #[test]
    fn rules_check_the_permissions_of_the_sender() {
        let admin = || User::new("root", &["system:masters"]);
        for text in [
            "authorizer.group('').resource('pods').namespace('x').check('create').allowed()",
            "authorizer.path('/healthz').check('get').reason().contains('everything')",
            "authorizer.requestResource.check('update').allowed()",
            "authorizer.requestResource.subresource('scale').name('').fieldSelector('a=b').check('get').allowed()",
            "!authorizer.serviceAccount('x', 'robot').group('apps').resource('deployments').check('update').allowed()",
            "!authorizer.path('/').check('get').errored() && authorizer.path('/').check('get').error() == ''",
        ] {
            assert_eq!(run(admin(), text), Ok("Bool(true)".to_owned()), "{text}");
        }
        let denied = run(
            User::default(),
            "authorizer.path('/').check('get').allowed()",
        );
        assert_eq!(denied, Ok("Bool(false)".to_owned()));
    }

    #[test]
    fn invalid_checks_are_errors() {
        for (text, why) in [
            ("authorizer.path(' ')", "path must not be empty"),
            (
                "authorizer.group('').resource('')",
                "resource must not be empty",
            ),
            (
                "authorizer.serviceAccount('a.b', 'c')",
                "Invalid service account namespace",
            ),
            (
                "authorizer.serviceAccount('a', '@')",
                "Invalid service account name",
            ),
            (
                "authorizer.serviceAccount('a', 'b').requestResource",
                "no such key: requestResource",
            ),
            (
                "authorizer.check('get')",
                "no such overload: check for (kubernetes.authorization.Authorizer, string)",
            ),
            (
                "[0,1,2,3,4,5,6,7,8,9].all(x, authorizer.path('/').check('get').allowed() || true)",
                "the expression takes too many steps for this object",
            ),
        ] {
            assert_eq!(run(User::default(), text), Err(why.to_owned()), "{text}");
        }
    }
}
