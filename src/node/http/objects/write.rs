//! Handles writes: converts the body and the query into a `resource::Request`, submits that request, and converts the
//! reply into an HTTP response.
//!
//! The actor that receives `Submit` decides whether the write is allowed and what it changes.

use actix_web::HttpResponse;
use bytes::Bytes;
use kagero_resource::rbac::Access;
use kagero_resource::schema::document::Document;
use kagero_resource::schema::{self, always, strict};
use kagero_resource::{self as resource, Deletion, Options, PatchType, Status};
use serde_json::Value;

use crate::auth::audit::CreatedName;
use crate::context::WriteNeeds;
use crate::limits::gate::Heavy;
use crate::request::accept::{self, Form};
use crate::request::body;
use crate::request::body::CompleteBody;
use crate::request::call::{Call, Verb};
use crate::request::route::ResourcePath;
use crate::response::answer;
use crate::response::render::to_partial_metadata;

/// A body with at least this many bytes is heavy work: 3 MB may become 100 MB in memory.
const LARGE_BODY_BYTES: usize = 256 << 10;

/// Answers a write.
pub(crate) async fn write(
    mut call: Call,
    verb: Verb,
    body: CompleteBody,
) -> Result<HttpResponse, Status> {
    let format = accept::form(call.accept())?;
    let mut options = call.query.write_options(verb, call.user_agent())?;
    let context = call.context.clone();
    let needs = take_write_needs(&mut call, verb, &body);
    let seat = context.seat_for(&needs).await?;
    // Reserves memory for the decoded body until the response is built.
    let mut reservation = None;
    let mut warnings = Vec::new();
    let is_full_object = !matches!(verb, Verb::Patch);
    let mut check_document = |document: Document, options: &Options| {
        warnings = check_duplicates(&call.path, &document, is_full_object, options)?;
        Ok::<_, Status>(document.value)
    };
    let verb = match verb {
        Verb::Create => {
            let object = body::object(&call, &body, &mut reservation).await?;
            resource::Verb::Create(check_document(object, &options)?)
        }
        Verb::Update => {
            let object = body::object(&call, &body, &mut reservation).await?;
            resource::Verb::Update(check_document(object, &options)?)
        }
        Verb::Patch => {
            let (patch_type, document) = body::patch(&call, &body, &mut reservation).await?;
            call.query.check_patch(patch_type)?;
            resource::Verb::Patch(patch_type, check_document(document, &options)?)
        }
        Verb::Delete | Verb::DeleteCollection => {
            let (mut deletion, dry_run) = body::deletion(&call, &body).await?;
            body::fill_from_query(&mut deletion, &call.query)?;
            options.dry_run |= dry_run;
            match verb {
                Verb::Delete => resource::Verb::Delete(deletion),
                _ => delete_collection_verb(&call, deletion)?,
            }
        }
        Verb::Get | Verb::List | Verb::Watch => unreachable!("reads are dispatched elsewhere"),
    };
    if matches!(
        verb,
        resource::Verb::Update(_) | resource::Verb::Patch(PatchType::Apply, _)
    ) {
        options.may_create = may_create(&call).await?;
    }
    let translation = call.path.kind.info().translation();
    let is_audited = context.state.audit.is_some();
    let request = call.build_request(verb, options);
    drop(call); // its query may be large, and the write may wait
    let mut reply = context.submit(request, seat, &needs).await?;
    if let Some(translate) = translation {
        // From the stored API version to the requested one. The planner has converted the items of a list.
        reply.body = change_object(reply.body, translate);
    }
    if let Some(completed) = always::complete(&reply.body) {
        reply.body = completed.into();
    }
    if format.form == Form::PartialMetadata {
        let reduce = move |object: &mut Value| {
            *object = to_partial_metadata(object.take(), format.meta_version);
        };
        let full = reply.body;
        reply.body = context
            .run(full.len(), move || change_object(full, reduce))
            .await?;
    }
    drop(reservation);
    let is_audited_creation = is_audited && reply.code == 201;
    let created_name = is_audited_creation.then(|| CreatedName::of(&reply.body));
    let mut response = answer::reply(reply, warnings, &context.budget);
    if let Some(created_name) = created_name.flatten() {
        response.extensions_mut().insert(created_name);
    }
    Ok(response)
}

/// Whether the user may create the object. The planner would have to decode all ClusterRoles to find that out.
async fn may_create(call: &Call) -> Result<bool, Status> {
    let policy = call.context.policy().await?;
    let kind = call.path.kind.info();
    let [namespace, name] =
        [&call.path.namespace, &call.path.name].map(|part| part.as_deref().unwrap_or_default());
    let access = Access::to("create", kind.group, kind.plural, namespace).named(name);
    let mut last_binding = call.context.last_binding.borrow_mut();
    Ok(policy.allows_cached(&call.identity.user, &access, &mut last_binding))
}

/// Describes what a write needs in order to run. Takes the pass out of `call`.
fn take_write_needs(call: &mut Call, verb: Verb, body: &CompleteBody) -> WriteNeeds {
    let (namespace, name) = (call.path.namespace.as_deref(), call.path.name.as_deref());
    WriteNeeds {
        key: name.map(|name| call.path.kind.info().key(namespace, name)),
        pass: std::mem::take(&mut call.pass),
        heavy: match verb {
            Verb::DeleteCollection => Some(Heavy::CollectionDeletion),
            _ => (body.len() >= LARGE_BODY_BYTES).then_some(Heavy::LargeWrite),
        },
    }
}

/// Changes the object in a response body. A body without a name, such as a `Status` or a list, is left unchanged.
fn change_object(body: Bytes, change: impl FnOnce(&mut Value)) -> Bytes {
    match serde_json::from_slice::<Value>(&body) {
        Ok(mut object) if object["metadata"]["name"].is_string() => {
            change(&mut object);
            object.to_string().into()
        }
        _ => body,
    }
}

/// Builds the verb that deletes all objects that the query selects.
fn delete_collection_verb(call: &Call, deletion: Deletion) -> Result<resource::Verb, Status> {
    if call.query.number("limit")?.is_some_and(|limit| limit > 0) {
        return Err(Status::bad_request(
            "limit: not supported when deleting a collection; narrow the selectors, or delete objects by their names",
        ));
    }
    Ok(resource::Verb::DeleteCollection {
        label_selector: call.query.text("labelSelector").to_owned(),
        field_selector: call.query.text("fieldSelector").to_owned(),
        deletion,
    })
}

/// Handles duplicate keys in the body according to `fieldValidation`: returns an error, warnings, or nothing.
///
/// For a full object (not a patch), the error also lists unknown fields. A later check normally reports unknown fields,
/// but a request that fails here never reaches that check.
fn check_duplicates(
    path: &ResourcePath,
    document: &Document,
    is_full_object: bool,
    options: &Options,
) -> Result<Vec<String>, Status> {
    let messages = document.duplicate_messages();
    match options.field_validation.as_str() {
        "Ignore" => Ok(Vec::new()),
        "Strict" if !messages.is_empty() => {
            let kind_info = path.kind.info();
            let (kind, version) = (kind_info.kind, kind_info.version);
            let schema = schema::root(&kind_info.api_version(), kind).filter(|_| is_full_object);
            let problems = schema.map(|schema| strict::check(&document.value, schema));
            let unknown_fields = problems
                .into_iter()
                .flatten()
                .map(|problem| problem.message);
            let messages: Vec<String> = unknown_fields.chain(messages).collect();
            Err(Status::bad_request(format!(
                "{kind} in version {version:?} cannot be handled as a {kind}: strict decoding error: {}",
                messages.join(", ")
            )))
        }
        _ => Ok(messages),
    }
}
