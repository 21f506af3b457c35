//! `/kagero/v1/recovery`: recovers from the loss of a majority of the voters.
//!
//! A request without the `confirm` token returns the plan and changes nothing. A request with the plan's token executes
//! the plan.

use actix_web::{HttpRequest, HttpResponse, web};

use super::audit::Unanswered;
use super::context::{Context, ask};
use super::{answer, body};
use crate::actors::protocol::messages::Recover;
use crate::resource::Status;

/// Answers a POST of a [`Recover`] with the plan, or with the result.
pub(super) async fn recover(
    request: HttpRequest,
    context: web::Data<Context>,
    payload: web::Payload,
) -> HttpResponse {
    let unanswered = Unanswered::new(&context, &request);
    let recovered = try_recover(&context, payload).await;
    unanswered.answered();
    match recovered {
        Ok(response) => response,
        Err(status) => answer::failure(&status),
    }
}

async fn try_recover(context: &Context, payload: web::Payload) -> Result<HttpResponse, Status> {
    let body = body::read(payload, &context.bodies).await?;
    let recover: Recover = serde_json::from_slice(&body)
        .map_err(|error| Status::bad_request(format!("not a valid recovery request: {error}")))?;
    let recovery = ask(&context.state.recovery, recover).await??;
    Ok(HttpResponse::Ok().json(recovery))
}
