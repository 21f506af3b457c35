//! `/kagero/v1/recovery`: recovers from the loss of a majority of the voters.
//!
//! Recovery takes two requests. The first returns a recovery plan with a token, and changes nothing. The second sends
//! that token in `confirm`, and executes the plan.

use actix_web::http::header::USER_AGENT;
use actix_web::{HttpRequest, HttpResponse, web};
use kagero_actors::protocol::former_names::for_client;
use kagero_actors::protocol::messages::{Recover, Recovery};
use kagero_resource::Status;

use crate::auth::audit::DisconnectGuard;
use crate::context::{Context, ask};
use crate::request::body;
use crate::response::answer;

/// Handles the POST of a [`Recover`] request. The response holds the recovery plan, or the result of executing the
/// plan.
pub(crate) async fn recover(
    request: HttpRequest,
    context: web::Data<Context>,
    payload: web::Payload,
) -> HttpResponse {
    // The guard writes the audit record if the client disconnects before the response.
    let audit_guard = DisconnectGuard::new(&context, &request);
    let result = try_recover(&context, payload).await;
    audit_guard.disarm();
    let has_user_agent = request.headers().contains_key(USER_AGENT);
    match result {
        Ok(recovery) => HttpResponse::Ok().json(for_client(&recovery, has_user_agent)),
        Err(status) => answer::failure(&status),
    }
}

async fn try_recover(context: &Context, payload: web::Payload) -> Result<Recovery, Status> {
    let body = body::read(payload, &context.budget).await?;
    let message: Recover = serde_json::from_slice(&body)
        .map_err(|error| Status::bad_request(format!("not a valid recovery request: {error}")))?;
    ask(&context.state.recovery, message).await?
}
