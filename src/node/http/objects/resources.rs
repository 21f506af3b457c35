//! Handles all requests below `/api/` and `/apis/`: parses the path, finds the verb, and calls its handler.

use actix_web::body::MessageBody;
use actix_web::dev::Payload;
use actix_web::http::Method;
use actix_web::{HttpMessage, HttpRequest, HttpResponse, web};
use kagero_resource::Status;
use kagero_resource::custom::SCHEMAS_BYTES_MAX;
use kagero_resource::discovery::extensions::Extension;
use kagero_resource::kinds::registry::{self, AnyKind};
use kagero_store::View;

use super::{list, old_kinds, read, watch, write};
use crate::auth::access_control::WhileAllowed;
use crate::auth::audit::DisconnectGuard;
use crate::auth::identity::Identity;
use crate::auth::{access_control, reviews, tokens};
use crate::catalog::discovery;
use crate::context::Context;
use crate::extension;
use crate::operations::metrics::RequestLabels;
use crate::operations::usage;
use crate::request::body::CompleteBody;
use crate::request::call::{Call, Verb};
use crate::request::query::Query;
use crate::request::route::{self, ResourcePath, Route};
use crate::request::{accept, body};
use crate::response::{answer, yaml};
use crate::streams::{exec, logs, port_forward, proxy};

/// Answers a request below `/api/` or `/apis/`. If the client disconnects first, `audit_guard` writes the request to
/// the audit log.
pub(crate) async fn handle(
    request: &HttpRequest,
    payload: Payload,
    context: web::Data<Context>,
) -> HttpResponse {
    let audit_guard = DisconnectGuard::new(&context, request);
    let response = dispatch(request, payload, context.clone()).await;
    audit_guard.disarm();
    answer::or_failure(response)
}

/// Parses and authorizes a request, and calls its handler. The request first waits for a seat, which is one of the
/// limited slots for concurrent requests (see `gate.rs`).
async fn dispatch(
    request: &HttpRequest,
    payload: Payload,
    context: web::Data<Context>,
) -> Result<HttpResponse, Status> {
    // Even if the request is refused, its body must be read to the end, or the connection could not be reused.
    let body = match payload {
        Payload::None => CompleteBody::default(),
        payload => body::read(payload, &context.budget).await?,
    };
    let identity = Identity::of(request)?;
    let path = request.match_info().as_str();
    let path_without_watch = route::strip_watch_segment(path);
    let path = path_without_watch.as_deref().unwrap_or(path);
    let view = if route::is_built_in(path) {
        None
    } else {
        Some(context.definitions_view().await?)
    };
    if let Some(server) = find_extension(path, view.as_ref())? {
        drop(view);
        return Box::pin(extension::forward(context, identity, request, body, server)).await;
    }
    let mut resource_path = match route::parse(path, view.as_ref())? {
        Route::ResourcePath(resource_path) => resource_path,
        Route::Group(group, version) => {
            context.authorize_path(&identity, request, path).await?;
            let document = discovery::group(&context, request.method(), view, group, version);
            return Box::pin(document).await;
        }
        Route::Usage(version, target) => {
            return Box::pin(usage::get(&context, &identity, request, version, target)).await;
        }
    };
    drop(view); // it keeps replaced objects in memory, and the request may wait for a webhook
    let mut query = match resource_path.subresource.as_deref() {
        // The query string is meant for the server in the pod, so it is not parsed here.
        Some("proxy") => Query::default(),
        _ => Query::parse(request.query_string())?,
    };
    if path_without_watch.is_some() {
        convert_watch_path(request, &mut resource_path, &mut query)?;
    }
    let verb = Verb::of(request.method(), &resource_path, &query)?;
    let labels = RequestLabels {
        verb: verb.label(request.method()),
        resource: match &resource_path.kind {
            AnyKind::BuiltIn(kind) => kind.plural,
            AnyKind::Custom(_) => "customresources",
        },
    };
    request.extensions_mut().insert(labels);
    verb.check_supported(&resource_path)?;
    let access = access_control::required_access(verb, &resource_path, query.text("fieldSelector"));
    let pass = context
        .authorize_and_take_seat(&identity, request, &access)
        .await?;
    load_schema(&context, &resource_path.kind).await?;
    let call = Call {
        context,
        path: resource_path,
        query,
        request: request.clone(),
        identity,
        pass,
        labels,
    };
    respond_while_allowed(call, verb, body).await
}

/// Converts a deprecated `/watch/` path to the equivalent request with `?watch=true`.
fn convert_watch_path(
    request: &HttpRequest,
    resource_path: &mut ResourcePath,
    query: &mut Query,
) -> Result<(), Status> {
    if resource_path.subresource.is_some() {
        return Err(Status::unknown_path(request.path()));
    }
    if request.method() != Method::GET {
        return Err(Status::method_not_allowed());
    }
    query.set("watch", "true".to_owned());
    if let Some(name) = resource_path.name.take() {
        query.set("fieldSelector", format!("metadata.name={name}"));
    }
    Ok(())
}

/// Returns the extension API server that serves `path`, if there is one.
fn find_extension(path: &str, view: Option<&View>) -> Result<Option<Extension>, Status> {
    route::check_length(path)?;
    Ok(view.and_then(|view| Extension::for_path(view, path)))
}

/// Parses a custom resource's schema on another thread, unless the schema is already cached. Fails if the schemas in
/// use take too much memory.
async fn load_schema(context: &Context, kind: &AnyKind) -> Result<(), Status> {
    if let AnyKind::Custom(resource) = kind
        && !resource.is_schema_loaded()
    {
        let resource = resource.clone();
        let bytes_max = context
            .state
            .memory_shortage
            .current_limit(SCHEMAS_BYTES_MAX);
        let load = move || resource.load_schema(bytes_max);
        let is_loaded = context.compute(load).await?;
        if !is_loaded {
            let message = "the schemas of the custom resources that clients of this node watch take too much memory";
            return Err(Status::too_many_requests(message, 1));
        }
    }
    Ok(())
}

/// Answers an authorized request. A long-running request, such as a watch or `exec`, is ended when the client loses
/// the permission for the request.
async fn respond_while_allowed(
    call: Call,
    verb: Verb,
    body: CompleteBody,
) -> Result<HttpResponse, Status> {
    let is_long_running = match call.path.subresource.as_deref() {
        Some(subresource) => {
            ["attach", "exec", "log", "portforward", "proxy"].contains(&subresource)
        }
        None => matches!(verb, Verb::Watch),
    };
    if !is_long_running {
        // The handler reports an `Accept` header that cannot be served.
        let wants_yaml = accept::form(call.accept()).is_ok_and(|format| format.is_yaml);
        let context = call.context.clone();
        let response = respond(call, verb, body).await?;
        if wants_yaml {
            return Box::pin(yaml::rewrite(&context, response)).await;
        }
        return Ok(response);
    }
    if verb != Verb::Watch {
        // Release the request's concurrency slot, because the request now only waits for a pod.
        call.pass.release_seat();
    }
    let (permission_lost, upgrade) = (access_control::permission_loss(&call, verb), call.upgrade());
    let response = respond(call, verb, body).await?;
    // `permission_lost` is a future. An upgraded connection (WebSocket or SPDY) keeps the future, and closes when it
    // completes. For any other connection, `close_when` returns the future, and the response body polls it.
    Ok(match upgrade.close_when(permission_lost) {
        None => response,
        Some(permission_lost) => response.map_body(|_, body| {
            WhileAllowed {
                body,
                permission_lost,
            }
            .boxed()
        }),
    })
}

/// Calls the handler for the request's kind, subresource and verb. Kinds that are never stored have their own handlers.
/// The futures are boxed, or each get would allocate and copy the largest of them.
async fn respond(call: Call, verb: Verb, body: CompleteBody) -> Result<HttpResponse, Status> {
    if matches!(&call.path.kind, AnyKind::BuiltIn(kind) if registry::is_unstored(kind)) {
        return match call.path.kind.info().plural {
            "bindings" => Box::pin(old_kinds::bind(call, body)).await,
            "componentstatuses" => Box::pin(old_kinds::component_statuses(&call)).await,
            _ => Box::pin(reviews::review(&call, &body)).await,
        };
    }
    match call.path.subresource.as_deref() {
        Some("exec" | "attach") => return Box::pin(exec::connect(call)).await,
        Some("portforward") => return Box::pin(port_forward::connect(call)).await,
        Some("proxy") => return Box::pin(proxy::forward(call, body)).await,
        Some("token") => return Box::pin(tokens::issue(&call, &body)).await,
        _ => {}
    }
    match verb {
        Verb::Get => match call.path.subresource.as_deref() {
            Some("log") => Box::pin(logs::logs(call)).await,
            _ => read::get(&call).await,
        },
        Verb::List => Box::pin(list::list(&call)).await,
        Verb::Watch => Box::pin(watch::watch(call)).await,
        write_verb => Box::pin(write::write(call, write_verb, body)).await,
    }
}
