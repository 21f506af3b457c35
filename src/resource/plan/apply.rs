//! Server-side apply requests. The rules are in `resource/apply`.

use serde_json::Value;

use super::super::apply::{self, Conflict, Form, Managers, Set};
use super::super::request::{Plan, Stamp, Status};
use super::super::schema::document;
use super::super::schema::json::{non_empty_str, remove};
use super::super::validate::Causes;
use super::decode::{Decoded, Managed, schema_mismatch};
use super::managed_fields::writer;
use super::update::{check_preconditions, replace};
use super::{Context, Stored, create};
use crate::resource::rbac::{Access, Policy};

pub(super) fn plan(ctx: &Context<'_>, body: &Value, stamp: &mut Stamp<'_>) -> Result<Plan, Status> {
    if ctx.kind.rules.translate_stored.is_some() {
        let why = "apply the configuration in the version in which objects are stored";
        return Err(Status::unsupported_media_type(why));
    }
    let name = ctx.name()?;
    let key = ctx.kind.key(ctx.namespace(), name);
    if ctx.view.get(&key).is_some() {
        let stored = ctx.load()?;
        let decoded = merge_config(ctx, &stored, body, stamp.now)?;
        let is_conditional = non_empty_str(&body["metadata"]["resourceVersion"]).is_some();
        return replace(ctx, stored, decoded, is_conditional, stamp);
    }
    check_create_permission(ctx, name)?;
    let config = validated_config(ctx, body)?;
    if non_empty_str(&config["metadata"]["uid"]).is_some() {
        return Err(Status::not_found(ctx.kind, name));
    }
    if non_empty_str(&body["metadata"]["name"]).is_none() {
        let mut causes = Causes::default();
        causes.required("metadata.name", "name or generateName is required");
        return Err(Status::invalid(ctx.kind, "", &causes));
    }
    let mut managers = Managers::default();
    let form = Form::of(ctx.kind);
    let api_version = ctx.kind.api_version();
    let writer = writer(ctx, &api_version, stamp.now);
    let object = managers.apply(&Value::Null, &config, form, writer, true);
    let decoded = Decoded {
        object: ctx.decode_patched(&object.map_err(|conflicts| conflict_status(&conflicts))?)?,
        warnings: Vec::new(),
        managed: Managed::Applied(managers.to_json()),
    };
    create::create(ctx, decoded, stamp)
}

/// Checks that the user may create the object. Permission to patch is not enough if the object does not exist yet.
fn check_create_permission(ctx: &Context<'_>, name: &str) -> Result<(), Status> {
    let Some(user) = ctx.limited_user() else {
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

/// The stored object with a configuration merged into it.
pub(super) fn merge_config(
    ctx: &Context<'_>,
    stored: &Stored,
    body: &Value,
    now: jiff::Timestamp,
) -> Result<Decoded, Status> {
    let mut config = validated_config(ctx, body)?;
    check_preconditions(ctx, stored, &config)?;
    remove(&mut config["metadata"], "resourceVersion");
    let (form, current) = (Form::of(ctx.kind), &stored.object);
    let api_version = ctx.kind.api_version();
    let writer = writer(ctx, &api_version, now);
    let mut managers = Managers::read(&current["metadata"]["managedFields"]);
    if managers.is_empty() {
        // Fields that client-side `kubectl apply` has set count as owned by the server-side manager `kubectl`.
        let last_applied = if writer.manager == "kubectl" {
            apply::last_applied(current, form)
        } else {
            Set::default()
        };
        let created = as_created(ctx, current);
        managers = Managers::before_first_apply(
            current,
            created.as_ref(),
            &last_applied,
            form,
            &api_version,
        );
    }
    let force = ctx.request.options.force;
    let object = managers.apply(current, &config, form, writer, force);
    let object = object.map_err(|conflicts| conflict_status(&conflicts))?;
    document::check(&object).map_err(|exceeded| Status::too_large(exceeded.to_string()))?;
    Ok(Decoded {
        object: ctx.decode_patched(&object)?,
        warnings: Vec::new(),
        managed: Managed::Applied(managers.to_json()),
    })
}

/// The object with the status that it had at creation. `None` if its kind has no `status` subresource.
fn as_created(ctx: &Context<'_>, object: &Value) -> Option<Value> {
    ctx.kind.subresource("status")?;
    let mut created = object.clone();
    remove(&mut created, "status");
    create::prepare(ctx, &mut created);
    Some(created)
}

/// Checks the applied configuration and returns it. No defaults are added and no zero values are removed, because the
/// field manager must own exactly the fields that the client sent.
fn validated_config(ctx: &Context<'_>, body: &Value) -> Result<Value, Status> {
    if ctx.request.options.field_manager.is_empty() {
        return Err(Status::bad_request(
            "fieldManager: Required value: is required for apply patch",
        ));
    }
    if body["metadata"]["managedFields"]
        .as_array()
        .is_some_and(|fields| !fields.is_empty())
    {
        return Err(Status::bad_request("metadata.managedFields must be nil"));
    }
    let mut config = ctx.decode_config(body)?;
    ctx.match_path(&mut config)?;
    if let Some((path, key)) = apply::find_duplicate_key(&config, Form::of(ctx.kind)) {
        let why = format!("{path}: duplicate entries for key {key}");
        return Err(schema_mismatch(ctx, &why));
    }
    let is_status = ctx.request.subresource.as_deref() == Some("status");
    if let Some(members) = config.as_object_mut() {
        if is_status {
            members.retain(|name, _| {
                ["apiVersion", "kind", "metadata", "status"].contains(&name.as_str())
            });
        } else if ctx.kind.subresource("status").is_some() {
            members.remove("status");
        }
    }
    Ok(config)
}

fn conflict_status(conflicts: &[Conflict]) -> Status {
    let message = match conflicts {
        [single] => format!(
            "Apply failed with 1 conflict: conflict with {}: {}",
            single.owner, single.field
        ),
        all => {
            let mut message = format!("Apply failed with {} conflicts:", all.len());
            let mut owner = "";
            for conflict in all {
                if conflict.owner != owner {
                    owner = &conflict.owner;
                    message += " conflicts with ";
                    message += owner;
                    message += ":";
                }
                message += "\n- ";
                message += &conflict.field;
            }
            message
        }
    };
    let causes = conflicts.iter().map(|conflict| {
        (
            format!("conflict with {}", conflict.owner),
            conflict.field.clone(),
        )
    });
    Status::apply_conflict(message, causes)
}
