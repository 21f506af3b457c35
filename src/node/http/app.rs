//! The actix-web application: its one middleware, and the routes beside those of resources.

use std::rc::Rc;
use std::time::Duration;

use actix_router::Quoter;
use actix_web::body::BoxBody;
use actix_web::dev::{Extensions, ServiceFactory, ServiceRequest, ServiceResponse};
use actix_web::http::{Method, Uri};
use actix_web::middleware::{Next, from_fn};
use actix_web::{App, Error, FromRequest, Handler, HttpMessage, HttpRequest, Resource, Route, web};
use futures::FutureExt;
use kagero_protocol::push;
use kagero_protocol::streams::NodeReport;
use kagero_records::backup_tasks;
use kagero_resource::Status;

use super::context::Context;
use super::state::State;
use crate::auth::identity::Identity;
use crate::auth::{access_control, audit, tokens};
use crate::catalog::{discovery, openapi};
use crate::limits::gate;
use crate::objects::{paths, resources};
use crate::operations::metrics::RequestLabels;
use crate::operations::{
    backups, eviction, health, history, images, node_reports, problems, recovery,
};
use crate::request::route::{self, OriginalUri};
use crate::response::answer::{self, Answer};
use crate::streams::upgrade;

/// Creates the application. `state` connects the handlers to the node's actors.
pub fn app(
    state: State,
) -> App<
    impl ServiceFactory<
        ServiceRequest,
        Config = (),
        Response = ServiceResponse<BoxBody>,
        Error = Error,
        InitError = (),
    >,
> {
    app_with_context(web::Data::new(Context::new(
        state,
        None,
        crate::Extras::default(),
    )))
}

/// Like [`app`], but takes an existing context, which the caller may also use.
pub(crate) fn app_with_context(
    context: web::Data<Context>,
) -> App<
    impl ServiceFactory<
        ServiceRequest,
        Config = (),
        Response = ServiceResponse<BoxBody>,
        Error = Error,
        InitError = (),
    >,
> {
    App::new()
        .configure(routes)
        .default_service(to(web::route(), other_path))
        .wrap(from_fn(move |request, next| {
            handle(context.clone(), request, next)
        }))
}

/// Answers a request, and records it in the metrics, the log and the audit log.
async fn handle(
    server: web::Data<Context>,
    mut request: ServiceRequest,
    next: Next<BoxBody>,
) -> Result<ServiceResponse, Error> {
    let started = server.now();
    normalize_path(&mut request);
    upgrade::move_token_from_protocols(request.headers_mut());
    let mut response = match access_control::admit(&server, &request).await {
        Ok(context) if route::is_below_api(request.match_info().as_str()) => {
            let (request, payload) = request.into_parts();
            let response = resources::handle(&request, payload, context).await;
            ServiceResponse::new(request, response)
        }
        Ok(context) => {
            let mut data = Extensions::new();
            data.insert(context);
            request.add_data_container(Rc::new(data));
            next.call(request).await?
        }
        Err(status) => request.into_response(answer::failure(&status)),
    };
    access_control::close_if_stranger(&server, &mut response);
    let elapsed = server.now().saturating_sub(started);
    let labels = RequestLabels::of(response.request());
    let code = response.status().as_u16();
    server.metrics.record(labels, code, elapsed);
    log(response.request(), code, elapsed);
    gate::add_headers(&mut response);
    audit::record(&server, &mut response, labels, elapsed);
    Ok(response)
}

/// Removes repeated and trailing slashes, and decodes the `%` escapes of the path that the handlers see.
fn normalize_path(request: &mut ServiceRequest) {
    let path = request.uri().path();
    if path.contains("//") || path.ends_with('/') {
        let segments: Vec<_> = path.split('/').filter(|part| !part.is_empty()).collect();
        let query = request.uri().query().map(|query| format!("?{query}"));
        let uri = Uri::try_from(format!(
            "/{}{}",
            segments.join("/"),
            query.unwrap_or_default()
        ));
        let uri = uri.expect("a URI stays valid without some of its slashes");
        let original = std::mem::replace(&mut request.head_mut().uri, uri);
        request.extensions_mut().insert(OriginalUri(original));
    } else if !path.contains('%') {
        return;
    }
    // By default `%2B` is not decoded, but the name of a role may contain `+`. No name may contain `/` or `%`.
    let (uri, quoter) = (request.uri().clone(), Quoter::new(b"", b"/%"));
    let path = request.match_info_mut().get_mut();
    path.update_with_quoter(&uri, &quoter);
}

fn routes(config: &mut web::ServiceConfig) {
    for report in NodeReport::ALL {
        config.service(route_get(report.path(), node_reports::at_node_port));
    }
    config
        .service(route_get("/version", discovery::version))
        // Load balancers and monitors may send HEAD requests.
        .service(route_get("/healthz", health::live).route(to(web::head(), health::live)))
        .service(route_get("/livez", health::live).route(to(web::head(), health::live)))
        .service(route_get("/readyz", health::ready).route(to(web::head(), health::ready)))
        .service(resource("/").route(web::get().to(paths::index)))
        .service(route_get("/kagero/v1/status", health::cluster_status))
        .service(route_get(
            kagero_protocol::gate::PATH,
            crate::operations::gate::ask,
        ))
        .service(route_get("/kagero/v1/history", history::show))
        .service(route_get(kagero_records::problems::PATH, problems::list))
        .service(route_post(
            kagero_records::problems::TRIAL_PATH,
            problems::try_out,
        ))
        .service(route_post("/kagero/v1/recovery", recovery::recover))
        .service(route_get("/kagero/v1/backups", backups::list))
        .service(route_get("/kagero/v1/backups/content", backups::show))
        .service(route_get(
            kagero_records::claim_requests::STORE_PATH,
            backups::store,
        ))
        .service(route_post("/kagero/v1/restores", backups::restore))
        .service(route_post(backup_tasks::TASKS_PATH, backups::task))
        .service(route_get(backup_tasks::CLAIMS_PATH, backups::claims))
        .service(route_post("/kagero/v1/evictions", eviction::evict))
        .service(resource(push::PATH).route(to(web::post(), images::push)))
        .service(resource(push::PROGRAM_PATH).route(to(web::post(), images::store_program)))
        .service(route_get(
            "/.well-known/openid-configuration",
            tokens::discovery,
        ))
        .service(route_get("/openid/v1/jwks", tokens::keys))
        .service(route_get("/openapi/v2", openapi::v2))
        .service(route_get("/openapi/v3", openapi::index))
        .service(route_get("/api", discovery::core))
        .service(route_get("/apis", discovery::groups));
}

/// A path whose methods get 405, unless the caller adds routes for them.
fn resource(path: &str) -> Resource {
    let refuse = || async { answer::failure(&Status::method_not_allowed()) };
    web::resource(path).default_service(web::to(refuse))
}

/// Like [`Route::to`], for a handler that may fail.
fn to<A: FromRequest + 'static>(route: Route, handler: impl Handler<A, Output = Answer>) -> Route {
    route.to(move |arguments: A| handler.call(arguments).map(answer::or_failure))
}

fn route_get<A: FromRequest + 'static>(
    path: &str,
    handler: impl Handler<A, Output = Answer>,
) -> Resource {
    resource(path).route(to(web::get(), handler))
}

fn route_post(
    path: &str,
    handler: impl AsyncFn(&HttpRequest, &Context, web::Payload) -> Answer + Copy + 'static,
) -> Resource {
    let audited = move |request: HttpRequest,
                        context: web::Data<Context>,
                        payload: web::Payload| async move {
        // The guard writes the audit record if the client disconnects before the response.
        let audit_guard = audit::DisconnectGuard::new(&context, &request);
        let response = handler(&request, &context, payload).await;
        audit_guard.disarm();
        answer::or_failure(response)
    };
    resource(path).route(web::post().to(audited))
}

/// Answers the paths that have a variable part, for which the router would need regular expressions.
async fn other_path(request: HttpRequest, context: web::Data<Context>) -> Answer {
    let segments: Vec<_> = request.match_info().as_str().splitn(4, '/').collect();
    match segments[..] {
        ["", "healthz" | "livez" | "readyz", _] | ["", "openapi", "v3", _]
            if request.method() != Method::GET =>
        {
            Err(Status::method_not_allowed())
        }
        ["", "healthz" | "livez" | "readyz", check] => {
            Ok(paths::single_check(&request, check, &context))
        }
        ["", "openapi", "v3", path] => openapi::document(&request, path, context).await,
        _ => Err(Status::unknown_path(request.path())),
    }
}

/// Logs the user and the action of a request, but never the request or response body.
fn log(request: &HttpRequest, code: u16, elapsed: Duration) {
    let extensions = request.extensions();
    let identity = extensions.get::<Identity>();
    tracing::debug!(
        user = identity.map(|identity| &*identity.user.name),
        sender = identity.and_then(|identity| Some(&*identity.impersonator.as_ref()?.name)),
        method = %request.method(),
        uri = %request.uri(),
        code,
        took_us = elapsed.as_micros(),
        peer = ?request.peer_addr(),
        "request"
    );
}
