//! Endpoints for operators and their tools: liveness, readiness, metrics, the cluster's status.

use actix_web::http::header::USER_AGENT;
use actix_web::{HttpResponse, web};
use kagero_actors::protocol::former_names::for_client;
use kagero_actors::protocol::messages::DescribeCluster;
use kagero_resource::Status;
use prometheus::TextEncoder;

use crate::context::{Context, ask};
use crate::request::query::Query;
use crate::response::answer;

/// `/healthz`, `/livez`: whether the process answers.
pub(crate) async fn live(request: actix_web::HttpRequest) -> HttpResponse {
    report(&request, &[("ping", Ok(()))])
}

/// `/readyz`: whether the node can serve requests.
pub(crate) async fn ready(
    request: actix_web::HttpRequest,
    context: web::Data<Context>,
) -> HttpResponse {
    let readiness = (context.state.readiness)();
    report(&request, &[("ping", Ok(())), ("node", readiness)])
}

/// Reports the results of named checks, in the format of Kubernetes. If a check failed or the query has `verbose`, the
/// body has one line for each check. Otherwise the body is just `ok`.
fn report(request: &actix_web::HttpRequest, checks: &[(&str, Result<(), String>)]) -> HttpResponse {
    let has_failure = checks.iter().any(|(_, outcome)| outcome.is_err());
    let verbose = Query::parse(request.query_string()).is_ok_and(|query| query.flag("verbose"));
    if !has_failure && !verbose {
        return answer::text("ok");
    }
    let line = |(name, outcome): &(&str, Result<(), String>)| match outcome {
        Ok(()) => format!("[+]{name} ok\n"),
        Err(why) => format!("[-]{name} failed: {why}\n"),
    };
    let lines: String = checks.iter().map(line).collect();
    let path = request.path().trim_matches('/');
    if has_failure {
        return HttpResponse::InternalServerError()
            .content_type("text/plain; charset=utf-8")
            .body(format!("{lines}{path} check failed\n"));
    }
    answer::text(format!("{lines}{path} check passed\n"))
}

/// `/metrics` without the kubelet's series, for a client that has not called a Node's address.
pub(crate) fn metrics(context: &Context) -> HttpResponse {
    let text = TextEncoder::new().encode_to_string(&context.state.registry.gather());
    match text {
        Ok(text) => HttpResponse::Ok()
            .content_type(prometheus::TEXT_FORMAT)
            .body(text),
        Err(error) => answer::failure(&Status::internal(error.to_string())),
    }
}

/// `/kagero/v1/status`: the cluster's status according to its leader.
pub(crate) async fn cluster_status(
    request: actix_web::HttpRequest,
    context: web::Data<Context>,
) -> HttpResponse {
    let has_user_agent = request.headers().contains_key(USER_AGENT);
    let result = ask(&context.state.cluster, DescribeCluster).await;
    match result.and_then(|result| result) {
        Ok(description) => HttpResponse::Ok().json(for_client(&description, has_user_agent)),
        Err(status) => answer::failure(&status),
    }
}
