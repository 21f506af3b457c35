//! The actix-web application: routes and middleware.

use std::time::Duration;

use actix_web::body::{BoxBody, MessageBody};
use actix_web::dev::{ServiceFactory, ServiceRequest, ServiceResponse};
use actix_web::middleware::{Next, NormalizePath, TrailingSlash, from_fn};
use actix_web::{
    App, Error, FromRequest, Handler, HttpMessage, HttpRequest, HttpResponse, Responder, web,
};

use super::context::Context;
use super::identity::Identity;
use super::metrics::Label;
use super::route::OriginalUri;
use super::state::State;
use super::{
    answer, audit, discovery, eviction, flow, health, openapi, recovery, resources, rights, tokens,
};
use crate::resource::Status;

/// Creates the application for a node's actors.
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
    application(web::Data::new(Context::new(state)))
}

/// Like [`app`], with a context that the caller shares.
pub(super) fn application(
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
        .wrap(from_fn(rights::admit))
        .wrap(from_fn(observe))
        .wrap(NormalizePath::new(TrailingSlash::Trim))
        .wrap(from_fn(save_original_uri))
}

async fn save_original_uri<B: MessageBody>(
    request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<B>, Error> {
    let target = OriginalUri(request.uri().clone());
    request.extensions_mut().insert(target);
    next.call(request).await
}

fn routes(config: &mut web::ServiceConfig) {
    config
        .service(get("/version", discovery::version))
        // Load balancers and monitors may send HEAD requests.
        .service(get("/healthz", health::live).route(web::head().to(health::live)))
        .service(get("/livez", health::live).route(web::head().to(health::live)))
        .service(get("/readyz", health::ready).route(web::head().to(health::ready)))
        .service(get("/metrics", health::metrics))
        .service(get("/kagero/v1/status", health::cluster))
        .service(
            web::resource("/kagero/v1/recovery")
                .route(web::post().to(recovery::recover))
                .default_service(web::to(not_allowed)),
        )
        .service(
            web::resource("/kagero/v1/evictions")
                .route(web::post().to(eviction::evict))
                .default_service(web::to(not_allowed)),
        )
        .service(get("/.well-known/openid-configuration", tokens::discovery))
        .service(get("/openid/v1/jwks", tokens::keys))
        .service(get("/openapi/v2", openapi::v2))
        .service(get("/openapi/v3", openapi::index))
        .service(get("/openapi/v3/{path:.*}", openapi::document))
        .service(get("/api", discovery::core))
        .service(get("/apis", discovery::groups))
        .route("/api/{path:.*}", web::to(resources::handle))
        .route("/apis/{path:.*}", web::to(resources::handle));
}

/// A resource that only supports GET; other methods get 405.
fn get<F, Args>(path: &str, handler: F) -> actix_web::Resource
where
    F: Handler<Args>,
    Args: FromRequest + 'static,
    F::Output: Responder + 'static,
{
    web::resource(path)
        .route(web::get().to(handler))
        .default_service(web::to(not_allowed))
}

async fn not_allowed() -> HttpResponse {
    answer::failure(&Status::method_not_allowed())
}

async fn not_found(request: HttpRequest) -> HttpResponse {
    answer::failure(&Status::unknown_resource(request.path()))
}

/// Counts, measures and logs each request.
async fn observe<B: MessageBody>(
    context: web::Data<Context>,
    request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<B>, Error> {
    let started = context.now();
    let mut response = next.call(request).await?;
    let took = context.now().saturating_sub(started);
    let request = response.request();
    let label = Label::of(request);
    let code = response.status().as_u16();
    context.metrics.count(label, code, took);
    log(request, code, took);
    flow::add_headers(&mut response);
    audit::record(&context, &mut response, label, took);
    Ok(response)
}

/// Logs the user and the action of a request, but never the request or response body.
fn log(request: &HttpRequest, code: u16, took: Duration) {
    let extensions = request.extensions();
    let identity = extensions.get::<Identity>();
    tracing::debug!(
        user = identity.map(|identity| &*identity.user.name),
        sender = identity.and_then(|identity| Some(&*identity.sender.as_ref()?.name)),
        method = %request.method(),
        uri = %request.uri(),
        code,
        took_us = took.as_micros(),
        peer = ?request.peer_addr(),
        "request"
    );
}
