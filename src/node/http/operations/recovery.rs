//! `/kagero/v1/recovery`: recovers from the loss of a majority of the voters.
//!
//! Recovery takes two requests. The first returns a recovery plan with a token, and changes nothing. The second sends
//! that token in `confirm`, and executes the plan.

use actix_web::http::header::USER_AGENT;
use actix_web::{HttpRequest, HttpResponse, web};
use kagero_protocol::former_names::for_client;
use kagero_protocol::messages::Recover;
use kagero_resource::Status;

use crate::context::{Context, ask};
use crate::request::body;
use crate::response::answer::Answer;

/// Handles the POST of a [`Recover`] request. The response holds the recovery plan, or the result of executing the
/// plan.
pub(crate) async fn recover(
    request: &HttpRequest,
    context: &Context,
    payload: web::Payload,
) -> Answer {
    let body = body::read(payload, &context.budget).await?;
    let message: Recover = serde_json::from_slice(&body)
        .map_err(|error| Status::bad_request(format!("not a valid recovery request: {error}")))?;
    let recovery = ask(&context.state.recovery, message).await??;
    let has_user_agent = request.headers().contains_key(USER_AGENT);
    Ok(HttpResponse::Ok().json(for_client(&recovery, has_user_agent)))
}
