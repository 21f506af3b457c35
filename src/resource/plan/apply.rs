//! Server-side apply requests. The rules are in `resource/apply`.

use serde_json::Value;

use super::super::apply::{self, Conflict, Form, Managers, Set};
use super::super::request::{Plan, Stamp, Status};
use super::super::schema::document;
use super::super::schema::json::{filled_text, remove};
use super::super::validate::Causes;
use super::decode::{Decoded, Managed, unfit};
use super::managed_fields::writer;
use super::update::{expect_current, replace};
use super::{Job, Stored, create};
use crate::resource::rbac::{Access, Policy};

pub(super) fn plan(job: &Job<'_>, body: &Value, stamp: &mut Stamp<'_>) -> Result<Plan, Status> {
    if job.kind.rules.serve.is_some() {
        let why = "apply the configuration in the version in which objects are stored";
        return Err(Status::unsupported_media_type(why));
    }
    let name = job.name()?;
    let key = job.kind.key(job.namespace(), name);
    if job.view.get(&key).is_some() {
        let stored = job.load()?;
        let decoded = merged(job, &stored, body, stamp.now)?;
        let conditional = filled_text(&body["metadata"]["resourceVersion"]).is_some();
        return replace(job, stored, decoded, conditional, stamp);
    }
    may_create(job, name)?;
    let config = config(job, body)?;
    if filled_text(&config["metadata"]["uid"]).is_some() {
        return Err(Status::not_found(job.kind, name));
    }
    if filled_text(&body["metadata"]["name"]).is_none() {
        let mut causes = Causes::default();
        causes.required("metadata.name", "name or generateName is required");
        return Err(Status::invalid(job.kind, "", &causes));
    }
    let mut managers = Managers::default();
    let form = Form::of(job.kind);
    let api_version = job.kind.api_version();
    let writer = writer(job, &api_version, stamp.now);
    let object = managers.apply(&Value::Null, &config, form, writer, true);
    let decoded = Decoded {
        object: job.decode_patched(&object.map_err(|conflicts| conflict(&conflicts))?)?,
        warnings: Vec::new(),
        managed: Managed::Applied(managers.to_json()),
    };
    create::create(job, decoded, stamp)
}

/// Checks that the user may create objects. The right to change them is not enough.
fn may_create(job: &Job<'_>, name: &str) -> Result<(), Status> {
    let Some(user) = job.limited_user() else {
        return Ok(());
    };
    let namespace = job.namespace().unwrap_or_default();
    let access = Access::to("create", job.kind.group, job.kind.plural, namespace).named(name);
    let policy = Policy::of(job.view);
    if policy.allows(&user, &access) {
        return Ok(());
    }
    Err(policy.refusal(&user, &access))
}

/// The stored object with a configuration merged into it.
pub(super) fn merged(
    job: &Job<'_>,
    stored: &Stored,
    body: &Value,
    now: jiff::Timestamp,
) -> Result<Decoded, Status> {
    let mut config = config(job, body)?;
    expect_current(job, stored, &config)?;
    remove(&mut config["metadata"], "resourceVersion");
    let (form, current) = (Form::of(job.kind), &stored.object);
    let api_version = job.kind.api_version();
    let writer = writer(job, &api_version, now);
    let mut managers = Managers::read(&current["metadata"]["managedFields"]);
    if managers.is_empty() {
        // Fields that client-side `kubectl apply` owned now belong to the same manager in server-side apply.
        let own = if writer.manager == "kubectl" {
            apply::last_applied(current, form)
        } else {
            Set::default()
        };
        let created = as_created(job, current);
        managers = Managers::before(current, created.as_ref(), &own, form, &api_version);
    }
    let force = job.request.options.force;
    let object = managers.apply(current, &config, form, writer, force);
    let object = object.map_err(|conflicts| conflict(&conflicts))?;
    document::check(&object).map_err(|exceeded| Status::too_large(exceeded.to_string()))?;
    Ok(Decoded {
        object: job.decode_patched(&object)?,
        warnings: Vec::new(),
        managed: Managed::Applied(managers.to_json()),
    })
}

/// The object with the status that it had at creation. `None` if its kind has no `status` subresource.
fn as_created(job: &Job<'_>, object: &Value) -> Option<Value> {
    job.kind.subresource("status")?;
    let mut created = object.clone();
    remove(&mut created, "status");
    create::prepare(job, &mut created);
    Some(created)
}

/// Checks the applied configuration and returns it as sent. No defaults are added and no zero values are removed,
/// because the manager owns exactly the fields that it wrote.
fn config(job: &Job<'_>, body: &Value) -> Result<Value, Status> {
    if job.request.options.field_manager.is_empty() {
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
    let mut config = job.decode_config(body)?;
    job.match_path(&mut config)?;
    if let Some((path, key)) = apply::repeated(&config, Form::of(job.kind)) {
        let why = format!("{path}: duplicate entries for key {key}");
        return Err(unfit(job, &why));
    }
    let of_status = job.request.subresource.as_deref() == Some("status");
    if let Some(members) = config.as_object_mut() {
        if of_status {
            members.retain(|name, _| {
                ["apiVersion", "kind", "metadata", "status"].contains(&name.as_str())
            });
        } else if job.kind.subresource("status").is_some() {
            members.remove("status");
        }
    }
    Ok(config)
}

fn conflict(conflicts: &[Conflict]) -> Status {
    let message = match conflicts {
        [one] => format!(
            "Apply failed with 1 conflict: conflict with {}: {}",
            one.owner, one.field
        ),
        several => {
            let mut message = format!("Apply failed with {} conflicts:", several.len());
            let mut owner = "";
            for conflict in several {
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
