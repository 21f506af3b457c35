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
use kagero_store::View;
use serde_json::{Value, json};

use super::{descriptions, documents};
use crate::auth::identity::Identity;
use crate::context::Context;
use crate::extension;
use crate::request::accept;
use crate::request::body::CompleteBody;
use crate::request::call::header;
use crate::response::answer::{self, Answer};

/// `/openapi/v2`, in JSON, or in protobuf for clients that are written in Go.
pub(crate) async fn v2(request: HttpRequest, context: web::Data<Context>) -> Answer {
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
    if is_cached_by_client(&request, &hash) {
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
pub(crate) async fn index(context: web::Data<Context>) -> Answer {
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
    let view = context.definitions_view().await?;
    let (servers, _lock) = context.all_extensions(&view).await;
    let paths = servers
        .iter()
        .map(|server| format!("apis/{}", server.group_version()));
    let paths = paths.map(Value::from).collect();
    let index = context.cached_discovery_response(view, "openapi", paths, build);
    Ok(answer::json(context.budget.hold_shared_text(index.await?)?))
}

/// `/openapi/v3/<path>`: the document of one group version.
pub(crate) async fn document(
    request: &HttpRequest,
    path: &str,
    context: web::Data<Context>,
) -> Answer {
    let built_in_hash = context.openapi_documents.index().hashes.get(path).cloned();
    let is_built_in = built_in_hash.is_some();
    let (body, hash) = if let Some(hash) = built_in_hash {
        (built_in_document(&context, path).await?, hash)
    } else {
        let view = context.definitions_view().await?;
        if let Some(server) = Extension::for_path(&view, path) {
            drop(view);
            let (identity, body) = (Identity::of(request)?, CompleteBody::default());
            return extension::forward(context, identity, request, body, server).await;
        }
        custom_document(&context, view, path).await?
    };
    if is_cached_by_client(request, &hash) {
        return Ok(not_modified(quoted(&hash)));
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
        return Ok(builder.body(body));
    }
    answer::with_large_body(&mut builder, body, &context.budget)
}

fn quoted(hash: &str) -> String {
    format!("\"{hash}\"")
}

/// Whether the client has the document with this hash already.
fn is_cached_by_client(request: &HttpRequest, hash: &str) -> bool {
    header(request.headers(), IF_NONE_MATCH).contains(&quoted(hash))
}

/// The document of a group and version of built-in kinds.
async fn built_in_document(context: &Context, path: &str) -> Result<Bytes, Status> {
    if let Some(document) = context.openapi_documents.get(path) {
        return Ok(document);
    }
    let not_found = Status::unknown_path(&format!("/openapi/v3/{path}"));
    let owned_path = path.to_owned();
    let build = move || documents::build(&owned_path);
    let document = context.compute(build).await?.ok_or(not_found)?;
    Ok(context.openapi_documents.insert(path, document))
}

/// The document of a group and version of custom resources. Also returns its hash. The server does not cache the
/// document, because it may have megabytes, and clients keep their copy until the hash changes.
async fn custom_document(
    context: &Context,
    view: View,
    path: &str,
) -> Result<(Bytes, String), Status> {
    let not_found = || Status::unknown_path(&format!("/openapi/v3/{path}"));
    let ["apis", group, version] = path.split('/').collect::<Vec<_>>()[..] else {
        return Err(not_found());
    };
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
