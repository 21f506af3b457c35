//! OpenAPI: the v3 documents that kubectl uses for `explain` and validation, and the single v2 document.
//!
//! `documents.rs` builds the v3 documents of built-in kinds.

use actix_web::http::header::{ACCEPT, CACHE_CONTROL, ETAG, IF_NONE_MATCH};
use actix_web::{HttpRequest, HttpResponse, web};
use bytes::Bytes;
use kagero_resource::Status;
use kagero_resource::custom::{self, Resource};
use kagero_resource::discovery::extensions::Extension;
use kagero_resource::discovery::openapi;
use serde_json::{Value, json};

use super::{descriptions, documents};
use crate::auth::identity::Identity;
use crate::context::Context;
use crate::extension;
use crate::request::accept;
use crate::request::body::CompleteBody;
use crate::request::call::header;
use crate::response::answer;

/// `/openapi/v2`, in JSON, or in protobuf for clients that are written in Go.
pub(crate) async fn v2(request: HttpRequest, context: web::Data<Context>) -> HttpResponse {
    respond_v2(&request, &context)
        .await
        .unwrap_or_else(|status| answer::failure(&status))
}

async fn respond_v2(request: &HttpRequest, context: &Context) -> Result<HttpResponse, Status> {
    let is_protobuf = accept::wants_openapi_protobuf(header(request.headers(), ACCEPT))?;
    let (cache_key, content_type) = if is_protobuf {
        (
            "openapi v2 in protobuf",
            "application/com.github.proto-openapi.spec.v2.v1.0+protobuf",
        )
    } else {
        ("openapi v2", "application/json")
    };
    let served_kinds = documents::served_kinds();
    let build = move |custom: &[Resource], _extension_groups| {
        openapi::v2::document_with_hash_prefix(&served_kinds, custom, is_protobuf)
    };
    let view = context.definitions_view().await?;
    let mut hash_and_body = context
        .cached_discovery_response(view, cache_key, Vec::new(), build)
        .await?;
    // The cached bytes are the hash, followed by the document.
    let hash = hash_and_body.split_to(openapi::v2::HASH_BYTES);
    let (hash, body) = (String::from_utf8_lossy(&hash), hash_and_body);
    let etag = quoted(&hash);
    if is_cached_by_client(request, &hash) {
        return Ok(not_modified(etag));
    }
    let mut builder = HttpResponse::Ok();
    builder
        .insert_header((ETAG, etag))
        .content_type(content_type);
    answer::with_large_body(&mut builder, body, &context.budget)
}

fn not_modified(etag: String) -> HttpResponse {
    HttpResponse::NotModified()
        .insert_header((ETAG, etag))
        .finish()
}

/// `/openapi/v3`: the URL of each group version's document. Each URL contains the document's hash, so clients can cache
/// the document.
pub(crate) async fn index(context: web::Data<Context>) -> HttpResponse {
    let built_in_index = context.openapi_documents.index().body.clone();
    let build = move |custom: &[Resource], extension_paths: Vec<Value>| {
        let mut index: Value = serde_json::from_slice(&built_in_index).unwrap_or_default();
        for (path, document) in openapi::custom::index_entries(custom) {
            index["paths"][path] = document;
        }
        for path in extension_paths.iter().filter_map(Value::as_str) {
            index["paths"][path] = json!({"serverRelativeURL": format!("/openapi/v3/{path}")});
        }
        index.to_string().into_bytes()
    };
    let response = async {
        let view = context.definitions_view().await?;
        let (servers, _lock) = context.all_extensions(&view).await;
        let paths = servers
            .iter()
            .map(|server| format!("apis/{}", server.group_version()));
        let paths = paths.map(Value::from).collect();
        let index = context.cached_discovery_response(view, "openapi", paths, build);
        context.budget.hold_shared_text(index.await?)
    };
    match response.await {
        Ok(index) => answer::json(index),
        Err(status) => answer::failure(&status),
    }
}

/// `/openapi/v3/<path>`: the document of one group version.
pub(crate) async fn document(
    request: HttpRequest,
    path: &str,
    context: web::Data<Context>,
) -> HttpResponse {
    let built_in_hash = context.openapi_documents.index().hashes.get(path).cloned();
    let is_built_in = built_in_hash.is_some();
    let body_and_hash = match built_in_hash {
        Some(hash) => built_in_document(&context, path, hash).await,
        None => match extension_document(&context, &request, path).await {
            Some(answer) => return answer.unwrap_or_else(|status| answer::failure(&status)),
            None => custom_document(&context, path).await,
        },
    };
    let (body, hash) = match body_and_hash {
        Ok(document) => document,
        Err(status) => return answer::failure(&status),
    };
    if is_cached_by_client(&request, &hash) {
        return not_modified(quoted(&hash));
    }
    let mut builder = HttpResponse::Ok();
    if request.query_string().contains(&hash) {
        builder.insert_header((CACHE_CONTROL, "public, immutable"));
    }
    builder
        .insert_header((ETAG, quoted(&hash)))
        .content_type("application/json");
    if is_built_in {
        // All clients share the cached bytes, so this response does not count towards the node's memory limit.
        return builder.body(body);
    }
    answer::with_large_body(&mut builder, body, &context.budget)
        .unwrap_or_else(|status| answer::failure(&status))
}

fn quoted(hash: &str) -> String {
    format!("\"{hash}\"")
}

/// Whether the client has the document with this hash already.
fn is_cached_by_client(request: &HttpRequest, hash: &str) -> bool {
    header(request.headers(), IF_NONE_MATCH).contains(&quoted(hash))
}

/// The document of a group and version of built-in kinds, and its hash.
async fn built_in_document(
    context: &Context,
    path: &str,
    hash: String,
) -> Result<(Bytes, String), Status> {
    if let Some(document) = context.openapi_documents.get(path) {
        return Ok((document, hash));
    }
    let not_found = Status::unknown_path(&format!("/openapi/v3/{path}"));
    let owned_path = path.to_owned();
    let build = move || documents::build(&owned_path);
    let document = context.compute(build).await?;
    Ok((
        context
            .openapi_documents
            .insert(path, document.ok_or(not_found)?),
        hash,
    ))
}

/// The document of the extension API server that serves this group and version, if there is one.
async fn extension_document(
    context: &web::Data<Context>,
    request: &HttpRequest,
    path: &str,
) -> Option<Result<HttpResponse, Status>> {
    let view = context.definitions_view().await.ok()?;
    let server = Extension::for_path(&view, path)?;
    drop(view);
    let identity = match Identity::of(request) {
        Ok(identity) => identity,
        Err(status) => return Some(Err(status)),
    };
    let body = CompleteBody::default();
    Some(extension::forward(context.clone(), identity, request, body, server).await)
}

/// The document of a group and version of custom resources. Also returns its hash. The server does not cache the
/// document, because it may have megabytes, and clients keep their copy until the hash changes.
async fn custom_document(context: &Context, path: &str) -> Result<(Bytes, String), Status> {
    let not_found = || Status::unknown_path(&format!("/openapi/v3/{path}"));
    let ["apis", group, version] = path.split('/').collect::<Vec<_>>()[..] else {
        return Err(not_found());
    };
    let view = context.definitions_view().await?;
    // Even a tiny CustomResourceDefinition has a document of 20 KB, so all are built on the pool.
    let (group, version) = (group.to_owned(), version.to_owned());
    let build = move || {
        let mut resources = custom::all(&view, Some(&group));
        resources.retain(|resource| resource.info().version == version);
        let paths = openapi::custom::index_entries(&resources);
        let url = paths.values().next()?["serverRelativeURL"].as_str()?;
        // The URL ends with `?hash=<hash>`.
        let hash = url.rsplit('=').next()?.to_owned();
        Some((
            openapi::custom::described_document(&resources, &descriptions::add_common),
            hash,
        ))
    };
    let document = context.compute(build).await?;
    let (body, hash) = document.ok_or_else(not_found)?;
    Ok((body.into(), hash))
}
