//! Some objects lie in one namespace and act on the whole cluster. Rights in that namespace alone do not suffice for them.

use serde_json::Value;

use super::{Context, codec, verb_name};
use crate::cache::events::is_alarm;
use crate::rbac::{Access, Policy, User};
use crate::request::Status;
use crate::validate::ingress::global::{CONFIGURATIONS, global_rules, is_controllers_namespace};

/// Refuses a new access rule for all sites of an Ingress controller, unless the user could close each site by hand.
pub(super) fn check_global_rules(
    ctx: &Context<'_>,
    object: &Value,
    stored: Option<&Value>,
) -> Result<(), Status> {
    let kind = ctx.kind.built_in_kind();
    let may_count = CONFIGURATIONS.iter().any(|(it, _)| *it == kind)
        && ctx.namespace().is_some_and(is_controllers_namespace);
    let Some(user) = may_count.then(|| ctx.unprivileged_user()).flatten() else {
        return Ok(());
    };
    let rules = |object: &Value| global_rules(&codec::encode(object)).unwrap_or_default();
    let old = stored.map_or_default(rules);
    let added = rules(object).into_iter().find(|it| !old.contains(it));
    let may_close = || may_everywhere(ctx, &user, ("patch", "networking.k8s.io", "ingresses"));
    added.filter(|_| !may_close()).map_or(Ok(()), |rule| {
        let why = format!(
            "it has {} for all sites of an Ingress controller, which would close the sites of other namespaces: put the \
             rule on your own Ingresses, or ask somebody who may patch those of all namespaces",
            rule.name
        );
        Err(Status::forbidden(ctx.kind, name_of(object), &why))
    })
}

/// Refuses to change or delete an Event that a node's problem may rest on, unless the user may do that in all namespaces.
pub(super) fn spare_alarm(ctx: &Context<'_>, stored: &Value) -> Result<(), Status> {
    let is_event = ctx.kind.built_in_kind() == "Event";
    let Some(user) = is_event.then(|| ctx.unprivileged_user()).flatten() else {
        return Ok(());
    };
    let (name, verb) = (name_of(stored), verb_name(&ctx.request.verb));
    let record = ctx.view.get(&ctx.kind.key(ctx.namespace(), name));
    let may = |group| may_everywhere(ctx, &user, (verb, group, "events"));
    if !record.is_some_and(is_alarm) || may("") || may("events.k8s.io") {
        return Ok(());
    }
    let why = format!(
        "it is the cluster's warning about an object outside namespaces, and goes after an hour: until then, only who may \
         {verb} the Events of all namespaces can do that"
    );
    Err(Status::forbidden(ctx.kind, name, &why))
}

/// Whether the user has this right in all namespaces.
pub(super) fn may_everywhere(
    ctx: &Context<'_>,
    user: &User,
    (verb, group, resource): (&str, &str, &str),
) -> bool {
    Policy::in_namespace(ctx.view, "").allows(user, &Access::to(verb, group, resource, ""))
}

fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}
