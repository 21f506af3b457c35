//! Endpoints for operators and their tools: liveness, readiness, metrics, the cluster's status.

use actix_web::http::header::USER_AGENT;
use actix_web::{HttpRequest, HttpResponse, web};
use kagero_protocol::former_names::for_client;
use kagero_protocol::messages::DescribeCluster;
use kagero_resource::Status;
use prometheus::TextEncoder;

use crate::context::{Context, ask};
use crate::request::query::Query;
use crate::response::answer::{self, Answer};

/// `/healthz`, `/livez`: whether the process answers.
pub(crate) async fn live(request: HttpRequest) -> Answer {
    Ok(report(&request, &[("ping", Ok(()))]))
}

/// `/readyz`: whether the node can serve requests.
pub(crate) async fn ready(request: HttpRequest, context: web::Data<Context>) -> Answer {
    let readiness = (context.state.readiness)();
    Ok(report(&request, &[("ping", Ok(())), ("node", readiness)]))
}

/// Reports the results of named checks, in the format of Kubernetes. If a check failed or the query has `verbose`, the
/// body has one line for each check. Otherwise the body is just `ok`.
fn report(request: &HttpRequest, checks: &[(&str, Result<(), String>)]) -> HttpResponse {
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
pub(crate) fn metrics(context: &Context) -> Answer {
    let text = TextEncoder::new().encode_to_string(&context.state.registry.gather());
    let text = text.map_err(|error| Status::internal(error.to_string()))?;
    Ok(HttpResponse::Ok()
        .content_type(prometheus::TEXT_FORMAT)
        .body(text))
}

/// `/kagero/v1/status`: the cluster's status according to its leader.
pub(crate) async fn cluster_status(request: HttpRequest, context: web::Data<Context>) -> Answer {
    let has_user_agent = request.headers().contains_key(USER_AGENT);
    let description = ask(&context.state.cluster, DescribeCluster).await??;
    Ok(HttpResponse::Ok().json(for_client(&description, has_user_agent)))
}
