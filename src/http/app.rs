//! The actix-web application: routes and middleware.

use std::time::Duration;

use actix_router::Quoter;
use actix_web::body::{BoxBody, MessageBody};
use actix_web::dev::{ServiceFactory, ServiceRequest, ServiceResponse};
use actix_web::middleware::{Next, NormalizePath, TrailingSlash, from_fn};
use actix_web::{
    App, Error, FromRequest, Handler, HttpMessage, HttpRequest, HttpResponse, Responder, web,
};
use kagero_actors::protocol::streams::NodeReport;
use kagero_resource::Status;

use super::context::Context;
use super::state::State;
use crate::auth::identity::Identity;
use crate::auth::{access_control, audit, tokens};
use crate::catalog::{discovery, openapi};
use crate::limits::flow;
use crate::objects::{paths, resources};
use crate::operations::metrics::RequestLabels;
use crate::operations::{backups, eviction, health, history, node_reports, recovery};
use crate::request::route::OriginalUri;
use crate::response::answer;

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
    app_with_context(web::Data::new(Context::new(state)))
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
        .app_data(context)
        .configure(routes)
        .default_service(web::to(not_found))
        .wrap(from_fn(access_control::admit))
        .wrap(from_fn(record_request))
        .wrap(from_fn(decode_path))
        .wrap(NormalizePath::new(TrailingSlash::Trim))
        .wrap(from_fn(save_original_uri))
}

/// Stores the URI in the request before `NormalizePath` changes the URI.
async fn save_original_uri<B: MessageBody>(
    request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<B>, Error> {
    let original_uri = OriginalUri(request.uri().clone());
    request.extensions_mut().insert(original_uri);
    next.call(request).await
}

/// Decodes the `%` escapes of the path that the handlers see. By default the router does not decode `%2B`, but the name
/// of a role may contain `+`. No name may contain `/` or `%`, so their escapes are kept.
async fn decode_path<B: MessageBody>(
    mut request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<B>, Error> {
    let (uri, quoter) = (request.uri().clone(), Quoter::new(b"", b"/%"));
    let path = request.match_info_mut().get_mut();
    path.update_with_quoter(&uri, &quoter);
    next.call(request).await
}

fn routes(config: &mut web::ServiceConfig) {
    for report in NodeReport::ALL {
        config.service(route_get(report.path(), node_reports::at_node_port));
    }
    config
        .service(route_get("/version", discovery::version))
        // Load balancers and monitors may send HEAD requests.
        .service(route_get("/healthz", health::live).route(web::head().to(health::live)))
        .service(route_get("/livez", health::live).route(web::head().to(health::live)))
        .service(route_get("/readyz", health::ready).route(web::head().to(health::ready)))
        .service(route_get(
            "/{probe:healthz|livez|readyz}/{check}",
            paths::single_check,
        ))
        .service(route_get("/", paths::index))
        .service(route_get("/kagero/v1/status", health::cluster_status))
        .service(route_get("/kagero/v1/history", history::show))
        .service(
            web::resource("/kagero/v1/recovery")
                .route(web::post().to(recovery::recover))
                .default_service(web::to(method_not_allowed)),
        )
        .service(route_get("/kagero/v1/backups", backups::list))
        .service(route_get("/kagero/v1/backups/content", backups::show))
        .service(
            web::resource("/kagero/v1/restores")
                .route(web::post().to(backups::restore))
                .default_service(web::to(method_not_allowed)),
        )
        .service(
            web::resource("/kagero/v1/evictions")
                .route(web::post().to(eviction::evict))
                .default_service(web::to(method_not_allowed)),
        )
        .service(route_get(
            "/.well-known/openid-configuration",
            tokens::discovery,
        ))
        .service(route_get("/openid/v1/jwks", tokens::keys))
        .service(route_get("/openapi/v2", openapi::v2))
        .service(route_get("/openapi/v3", openapi::index))
        .service(route_get("/openapi/v3/{path:.*}", openapi::document))
        .service(route_get("/api", discovery::core))
        .service(route_get("/apis", discovery::groups))
        .route("/api/{path:.*}", web::to(resources::handle))
        .route("/apis/{path:.*}", web::to(resources::handle));
}

/// Routes GET requests for `path` to `handler`. Other methods get 405, unless the caller adds routes for them.
fn route_get<F, Args>(path: &str, handler: F) -> actix_web::Resource
where
    F: Handler<Args>,
    Args: FromRequest + 'static,
    F::Output: Responder + 'static,
{
    web::resource(path)
        .route(web::get().to(handler))
        .default_service(web::to(method_not_allowed))
}

async fn method_not_allowed() -> HttpResponse {
    answer::failure(&Status::method_not_allowed())
}

async fn not_found(request: HttpRequest) -> HttpResponse {
    answer::failure(&Status::unknown_path(request.path()))
}

/// Records each request in the metrics, the log and the audit log. Also adds the flow control headers to the response.
async fn record_request<B: MessageBody>(
    context: web::Data<Context>,
    request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<B>, Error> {
    let started = context.now();
    let mut response = next.call(request).await?;
    let elapsed = context.now().saturating_sub(started);
    let request = response.request();
    let labels = RequestLabels::of(request);
    let code = response.status().as_u16();
    context.metrics.record(labels, code, elapsed);
    log(request, code, elapsed);
    flow::add_headers(&mut response);
    audit::record(&context, &mut response, labels, elapsed);
    Ok(response)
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
