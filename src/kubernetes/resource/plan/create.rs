//! Plans POST requests, which create an object.

use std::cmp::Reverse;

use kagero_store::{Compare, Operation, Transaction};
use serde_json::{Value, json};

use super::super::cache::events;
use super::super::kinds::registry;
use super::super::rbac::{Access, Policy};
use super::super::request::names;
use super::super::request::time;
use super::super::request::{MANIFESTS_USER, Plan, PlanInputs, ReplyRevision, Status, Verb};
use super::super::schema;
use super::super::schema::json::{copy_field, find, is_non_empty_list, non_empty_str, remove};
use super::super::validate::ingress::CLASS_ANNOTATION;
use super::super::validate::{self, Causes, mistakes};
use super::codec;
use super::decode::Decoded;
use super::escalation;
use super::managed_fields::FirstOwners;
use super::tolerations;
use super::unsupported_fields;
use super::{
    Context, account, admission, allocation, certificates, claims, conversion, definitions,
    pod_range, priority, registration, runtime_class, webhooks,
};

/// How many random names are tried for `generateName`, as in Kubernetes. If all are taken, the client must try again.
const GENERATE_ATTEMPTS_MAX: usize = 8;

pub(super) fn plan(
    ctx: &Context<'_>,
    body: &Value,
    inputs: &mut PlanInputs<'_>,
) -> Result<Plan, Status> {
    let mut decoded = ctx.decode(body.clone())?;
    ctx.check_or_fill_namespace(&mut decoded.object)?;
    tolerations::Defaults::of(ctx, body).mark(&mut decoded.object);
    create(ctx, decoded, inputs)
}

/// Checks that the user may create the object. Permission to patch or to update is not enough if the object does not exist yet.
pub(super) fn check_permission(ctx: &Context<'_>, name: &str) -> Result<(), Status> {
    if ctx.request.options.may_create {
        return Ok(());
    }
    let Some(user) = ctx.unprivileged_user() else {
        return Ok(());
    };
    let namespace = ctx.namespace().unwrap_or_default();
    let access = Access::to("create", ctx.kind.group, ctx.kind.plural, namespace).named(name);
    let policy = Policy::in_namespace(ctx.view, namespace);
    if policy.allows(&user, &access) {
        return Ok(());
    }
    Err(policy.refusal(&user, &access))
}

/// Plans the creation of an object that is already decoded.
pub(super) fn create(
    ctx: &Context<'_>,
    decoded: Decoded,
    inputs: &mut PlanInputs<'_>,
) -> Result<Plan, Status> {
    let mut object = decoded.object;
    let refusal_at_storing = refuse_resource_version(ctx, &object);
    let is_named = non_empty_str(&object["metadata"]["name"]).is_some();
    if !is_named {
        generate_name(ctx, &mut object, inputs);
    }
    let mut comparisons = require_active_namespace(ctx, &object)?;
    comparisons.extend(definitions::require_active_definition(ctx)?);
    comparisons.extend(super::service_endpoints::require_service(ctx, &object)?);
    set_server_metadata(ctx, &mut object, inputs);
    let field_warnings = apply_defaults(ctx, &mut object);
    let owners = FirstOwners::of(ctx, &object, decoded.managed_fields, inputs.now);
    let toleration_warning = tolerations::remove_copied_defaults(ctx, &mut object);
    run_admission_plugins(ctx, &mut object, inputs)?;
    let mut object = run_mutating_webhooks(ctx, object, is_named, inputs)?;
    super::host_places::record(ctx, &mut object, None);
    super::alias_places::record(ctx, &mut object, None);
    super::crossings::mark(ctx, &mut object, None);
    require_account(ctx, &object)?;
    let mut causes = Causes::default();
    ctx.check_object(&object, None, &mut causes);
    check_create_rules(ctx, &object, &mut causes);
    let unsupported_warnings = unsupported_fields::check(ctx.kind, &object, None, &mut causes);
    let mistake_warnings = mistakes::check(ctx.kind, ctx.request, &object, None, &mut causes);
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    if !causes.is_empty() {
        return Err(Status::invalid(ctx.kind, name, &causes));
    }
    escalation::check(ctx, &object, None)?;
    refusal_at_storing?;
    let service_allocations = allocation::allocate(ctx, &mut object, None, inputs)?;
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    comparisons.extend(account_unchanged_guard(ctx, &object));
    let key = ctx.kind.key(ctx.namespace(), name);
    if ctx.view.get(&key).is_some() {
        return Err(Status::already_exists(ctx.kind, name));
    }
    let admission_effects = admission::admit(ctx, &object, None, inputs)?;
    webhooks::validate(ctx, &object, &Value::Null)?;
    let pod_range_changes = pod_range::allocate(ctx, &mut object);
    definitions::fill_status(ctx, &mut object, inputs.now);
    super::strangers::warn_of_binding(ctx, &object);
    let value = owners.encode(ctx, &mut object);
    super::check_size(value.len(), super::OBJECT_BYTES_MAX)?;
    require_owners_of_warning(ctx, &object, &value)?;
    // The reply gets this form too, so that it need not be searched again.
    let value = schema::always::for_store(&value);
    comparisons.push(Compare {
        key: key.clone(),
        mod_revision: 0, // The key must be absent.
    });
    let put = Operation::Put {
        key,
        value: conversion::encode_for_store(ctx, &object, &value)?,
    };
    let mut transactions = vec![Transaction {
        compare: comparisons,
        operations: vec![put],
    }];
    super::add_changes(&mut transactions, pod_range_changes);
    service_allocations.add_to(&mut transactions);
    let mut reply = super::reply(201, value, Some(ReplyRevision::Committed));
    reply.warnings = decoded.warnings;
    reply.warnings.extend(field_warnings);
    reply.warnings.extend(toleration_warning);
    reply.warnings.extend(unsupported_warnings);
    reply.warnings.extend(mistake_warnings);
    reply
        .warnings
        .extend(admission_effects.add_to(ctx, &mut transactions));
    reply.warnings.extend(missing_account_warning(ctx, &object));
    // A retry is safe: if the name is taken or the namespace is gone by then, the new plan reports the error.
    let retry_on_conflict = true;
    Ok(ctx.build_plan(transactions, reply, None, retry_on_conflict))
}

/// Refuses a POST of an object that names a revision. Kubernetes does so only when it stores the object: after the
/// validation, and not in a dry run.
fn refuse_resource_version(ctx: &Context<'_>, sent: &Value) -> Result<(), Status> {
    let text = sent["metadata"]["resourceVersion"].as_str();
    let has_revision = text.is_some_and(|text| text.parse::<u64>().is_ok_and(|number| number > 0));
    if has_revision && matches!(ctx.request.verb, Verb::Create(_)) && !ctx.request.options.dry_run {
        let message = "resourceVersion should not be set on objects to be created";
        return Err(Status::bad_request(message));
    }
    Ok(())
}

/// Without its owners, a client's Event would pass for one of Kagero's own (`cache/events.rs`).
fn require_owners_of_warning(ctx: &Context<'_>, object: &Value, json: &[u8]) -> Result<(), Status> {
    let is_warning = ctx.kind.built_in_kind() == "Event" && object["type"] == "Warning";
    if is_warning && !ctx.request.passes_on_stored_objects() && !events::has_owners(json) {
        let why = "the Event is too large to record who has written it: give it fewer labels and annotations";
        return Err(Status::too_large(why));
    }
    Ok(())
}

/// Fills in what the client has left out. Returns warnings about fields that the client may not set.
fn apply_defaults(ctx: &Context<'_>, object: &mut Value) -> Vec<String> {
    let field_warnings = registration::reset_protected_fields(ctx, object, None);
    let rules = &ctx.kind.rules;
    if !rules.allows_status_on_create {
        remove(object, "status");
    }
    set_defaults(ctx, object, &Value::Null);
    field_warnings
}

/// Sets the defaults of the object's kind. `stored` is null for a new object.
pub(super) fn set_defaults(ctx: &Context<'_>, object: &mut Value, stored: &Value) {
    (ctx.kind.rules.set_defaults)(object);
    if ctx.kind.built_in_kind() == "StatefulSet" {
        crate::defaults::max_unavailable(object, stored);
    }
}

/// Sets the initial values of a new object. As in Kubernetes, missing status fields get zero values, such as 0 or "".
fn prepare(ctx: &Context<'_>, object: &mut Value) {
    (ctx.kind.rules.prepare_for_create)(object);
    // If the control plane creates an object with a status, that status is kept as it is.
    if object["status"].is_null() || !ctx.request.is_internal() {
        complete_status(ctx, object);
    }
}

/// Adds the missing status fields that Kubernetes always returns.
pub(super) fn complete_status(ctx: &Context<'_>, object: &mut Value) {
    let ty = schema::root(&ctx.kind.api_version(), ctx.kind.kind);
    let Some(ty) = ty.and_then(|ty| ty.field("status")?.shape.object()) else {
        return;
    };
    let zero_status = schema::prune::zero_value(ty);
    match &mut object["status"] {
        Value::Object(status) => {
            for (name, value) in zero_status.as_object().into_iter().flatten() {
                status.entry(name).or_insert_with(|| value.clone());
            }
        }
        status => *status = zero_status,
    }
}

/// Adds the fields that no manager owns: initial values, and those that depend on other objects or on the sender.
fn run_admission_plugins(
    ctx: &Context<'_>,
    object: &mut Value,
    inputs: &mut PlanInputs<'_>,
) -> Result<(), Status> {
    admission::set_defaults(ctx, object)?;
    prepare(ctx, object);
    tolerations::add_defaults(ctx, object);
    tolerations::taint_new_node(ctx, object);
    set_default_ingress_class(ctx, object);
    account::apply_service_account(ctx, object, inputs);
    claims::set_default_storage_class(ctx, object);
    priority::admit(ctx, object)?;
    runtime_class::admit(ctx, object)?;
    certificates::admit(ctx, object)
}

/// Lets webhooks change the object, and applies defaults to the fields that they add. As in Kubernetes, they see none of
/// the metadata that the server assigns, and may name an object that the client has not named.
fn run_mutating_webhooks(
    ctx: &Context<'_>,
    mut object: Value,
    is_named: bool,
    inputs: &mut PlanInputs<'_>,
) -> Result<Value, Status> {
    if !webhooks::may_mutate(ctx, &object, &Value::Null) {
        return Ok(object);
    }
    let mut assigned = json!({});
    let hidden = ["uid", "creationTimestamp", "generation"];
    for field in hidden.into_iter().chain(["name", "namespace"]) {
        copy_field(&mut assigned, &object["metadata"], field);
    }
    let hide = |metadata: &mut Value| {
        let has_generated_name = !is_named && metadata["name"] == assigned["name"];
        for field in hidden
            .into_iter()
            .chain(has_generated_name.then_some("name"))
        {
            remove(metadata, field);
        }
    };
    let restore = |metadata: &mut Value| {
        let keeps_name = is_named || non_empty_str(&metadata["name"]).is_none();
        let fields = hidden.into_iter().chain(["namespace"]);
        for field in fields.chain(keeps_name.then_some("name")) {
            copy_field(metadata, &assigned, field);
        }
    };
    let default_tolerations = tolerations::Defaults::of(ctx, &object);
    hide(&mut object["metadata"]);
    let mut object = webhooks::mutate(ctx, object, &Value::Null, &mut |patched| {
        let mut object = ctx.decode_patched(patched)?;
        restore(&mut object["metadata"]);
        default_tolerations.mark(&mut object);
        apply_defaults(ctx, &mut object);
        run_admission_plugins(ctx, &mut object, inputs)?;
        hide(&mut object["metadata"]);
        Ok(object)
    })?;
    restore(&mut object["metadata"]);
    Ok(object)
}

/// Checks the rules that apply only to new objects.
fn check_create_rules(ctx: &Context<'_>, object: &Value, causes: &mut Causes) {
    if ctx.kind.built_in_kind() == "Pod"
        && is_non_empty_list(&object["spec"]["ephemeralContainers"])
    {
        causes.forbidden("spec.ephemeralContainers", "cannot be set on create");
    }
    if ctx.kind.built_in_kind() == "Ingress" {
        validate::ingress::check_create(object, causes);
    }
    if ctx.kind.group == "events.k8s.io" {
        validate::event::check_create(object, causes);
    }
}

/// Generates a name from `generateName`. Tries several times to find an unused name.
fn generate_name(ctx: &Context<'_>, object: &mut Value, inputs: &mut PlanInputs<'_>) {
    let metadata = &mut object["metadata"];
    let Some(name_prefix) = non_empty_str(&metadata["generateName"]).map(str::to_owned) else {
        // Kubernetes names a nameless LimitRange too.
        if ctx.kind.built_in_kind() == "LimitRange" {
            metadata["name"] = names::uid(inputs.entropy).into();
        }
        return;
    };
    let mut candidate = names::generate(&name_prefix, inputs.entropy);
    for _ in 1..GENERATE_ATTEMPTS_MAX {
        if ctx
            .view
            .get(&ctx.kind.key(ctx.namespace(), &candidate))
            .is_none()
        {
            break;
        }
        candidate = names::generate(&name_prefix, inputs.entropy);
    }
    metadata["name"] = candidate.into();
}

/// Checks that the namespace exists and is not terminating. The returned comparison makes the commit fail if the
/// namespace changes in the meantime.
fn require_active_namespace(ctx: &Context<'_>, object: &Value) -> Result<Vec<Compare>, Status> {
    let Some(namespace) = ctx.namespace() else {
        return Ok(Vec::new());
    };
    let kind = registry::find("", "v1", "namespaces").expect("namespaces are in the registry");
    let key = kind.key(None, namespace);
    let record = ctx.view.get(&key);
    let record = record.ok_or_else(|| Status::not_found(kind, namespace))?;
    let is_terminating = |summary: &Value| {
        summary["status"]["phase"] == "Terminating"
            || !summary["metadata"]["deletionTimestamp"].is_null()
    };
    let mentions = |word| codec::mentions(&record.value, word);
    if (mentions("Terminating") || mentions("deletionTimestamp"))
        && ctx.namespace_summary()?.is_some_and(is_terminating)
    {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        return Err(Status::namespace_terminating(ctx.kind, name, namespace));
    }
    Ok(vec![Compare {
        key,
        mod_revision: record.mod_revision,
    }])
}

/// Returns the name of the ServiceAccount that the object's pods use, if that account does not exist.
///
/// The account `default` always counts as existing. A controller creates `default` in every new namespace, and a pod
/// that is created before the controller has run must not fail.
fn missing_account<'a>(ctx: &Context<'_>, object: &'a Value) -> Option<&'a str> {
    let spec = find(object, ctx.kind.rules.pod_spec_pointer?)?;
    let account = non_empty_str(&spec["serviceAccountName"])?;
    let kind = registry::find("", "v1", "serviceaccounts")?;
    let exists =
        account == "default" || ctx.view.get(&kind.key(ctx.namespace(), account)).is_some();
    (!exists).then_some(account)
}

/// A comparison that makes the commit fail if the ServiceAccount of the object's pods is created, changed or deleted in
/// the meantime.
fn account_unchanged_guard(ctx: &Context<'_>, object: &Value) -> Option<Compare> {
    let spec = find(object, ctx.kind.rules.pod_spec_pointer?)?;
    let account = non_empty_str(&spec["serviceAccountName"]).filter(|name| *name != "default")?;
    let key = registry::find("", "v1", "serviceaccounts")?.key(ctx.namespace(), account);
    let mod_revision = ctx.view.get(&key).map_or(0, |record| record.mod_revision);
    Some(Compare { key, mod_revision })
}

/// Requires that a pod's ServiceAccount exists, like Kubernetes' admission.
fn require_account(ctx: &Context<'_>, object: &Value) -> Result<(), Status> {
    let Some(account) = missing_account(ctx, object).filter(|_| ctx.kind.built_in_kind() == "Pod")
    else {
        return Ok(());
    };
    let namespace = ctx.namespace().unwrap_or_default();
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let why = format!(
        "error looking up service account {namespace}/{account}: serviceaccount {account:?} not found"
    );
    Err(Status::forbidden(ctx.kind, name, &why))
}

/// Returns a warning if the ServiceAccount of a workload's pods does not exist. A workload, such as a Deployment, may
/// be created before that account, but its pods are refused until the account exists.
fn missing_account_warning(ctx: &Context<'_>, object: &Value) -> Option<String> {
    let account = missing_account(ctx, object)?;
    let path = ctx.kind.rules.pod_spec_pointer?.trim_start_matches('/');
    let path = path.replace('/', ".");
    Some(format!(
        "{path}.serviceAccountName: serviceaccount {account:?} not found; pods are refused until it exists"
    ))
}

/// Sets the cluster's default IngressClass on an Ingress that has no class, like Kubernetes' admission. If several
/// classes are marked as default, the newest class is used. If they were created at the same time, the class whose name
/// sorts first is used.
fn set_default_ingress_class(ctx: &Context<'_>, object: &mut Value) {
    const IS_DEFAULT_CLASS: &str = "ingressclass.kubernetes.io/is-default-class";
    let has_class = !object["spec"]["ingressClassName"].is_null()
        || !object["metadata"]["annotations"][CLASS_ANNOTATION].is_null();
    if ctx.kind.built_in_kind() != "Ingress" || has_class {
        return;
    }
    let class_kind = registry::find("networking.k8s.io", "v1", "ingressclasses");
    let key_prefix = class_kind
        .expect("IngressClass is a built-in kind")
        .key_prefix(None);
    let default_classes = ctx.view.range(&key_prefix).filter_map(|(_, record)| {
        let class: Value = serde_json::from_slice(&record.value).ok()?;
        let meta = &class["metadata"];
        let is_default = meta["annotations"][IS_DEFAULT_CLASS] == "true";
        let text = |field: &str| meta[field].as_str().unwrap_or_default().to_owned();
        is_default.then(|| (text("creationTimestamp"), Reverse(text("name"))))
    });
    if let Some((_, Reverse(name))) = default_classes.max() {
        object["spec"]["ingressClassName"] = name.into();
    }
}

/// Sets the metadata that only the server may set. Only [`MANIFESTS_USER`], which applies the administrator's manifest
/// files, may choose the UID.
fn set_server_metadata(ctx: &Context<'_>, object: &mut Value, inputs: &mut PlanInputs<'_>) {
    let metadata = &mut object["metadata"];
    for field in [
        "deletionGracePeriodSeconds",
        "deletionTimestamp",
        "generation",
        "resourceVersion",
    ] {
        remove(metadata, field);
    }
    let keeps_uid = non_empty_str(&metadata["uid"]).is_some() && ctx.request.user == MANIFESTS_USER;
    if !keeps_uid {
        metadata["uid"] = names::uid(inputs.entropy).into();
    }
    metadata["creationTimestamp"] = time::text(inputs.now).into();
    if ctx.kind.rules.has_generation {
        metadata["generation"] = json!(1);
    }
}
