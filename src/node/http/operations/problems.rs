//! `/kagero/v1/problems` and `/kagero/v1/notifications`: the leader's list of problems, and a trial message.

use actix_web::http::header::ContentType;
use actix_web::{HttpRequest, HttpResponse, web};
use bytes::Bytes;
use kagero_problems::restrict_to;
use kagero_protocol::inquiry::{AskLeader, Inquiry, Question};
use kagero_protocol::messages::Consistency;
use kagero_records::problems::{Overview, PATH};
use kagero_resource::Status;
use kagero_resource::rbac::{Access, Target, User};

use crate::auth::identity::Identity;
use crate::context::{Context, ask};
use crate::response::answer::Answer;

/// Whoever is logged in may ask, and gets the problems of the objects that they may list.
pub(crate) async fn list(request: HttpRequest, context: web::Data<Context>) -> Answer {
    let identity = Identity::of(&request)?;
    let access = Access {
        verb: "get",
        target: Target::Path(PATH),
    };
    let gate = &context.policy_cache.gate;
    let _seat = gate
        .admit(&request, &context.flow, &identity.user, &access)
        .await?;
    let user: &User = &identity.user;
    let question = Question {
        inquiry: Inquiry::Problems,
        reader: (!user.is_superuser()).then(|| user.clone()),
    };
    let mut answer = ask_leader(&request, &context, question).await?.to_vec();
    // The leader restricts only a list that it must cut.
    if !user.is_superuser() {
        let policy = context.policy().await?;
        let mut overview: Overview = serde_json::from_slice(&answer).map_err(|error| {
            Status::internal(format!("the leader's list cannot be read: {error}"))
        })?;
        restrict_to(&mut overview, &policy, user);
        answer = serde_json::to_vec(&overview).expect("it was JSON");
    }
    Ok(HttpResponse::Ok()
        .content_type(ContentType::json())
        .body(context.budget.hold_text(answer)?))
}

/// Handles the POST that asks for a trial message.
pub(crate) async fn try_out(request: &HttpRequest, context: &Context, _: web::Payload) -> Answer {
    let trial = ask_leader(request, context, Inquiry::Trial.into()).await?;
    Ok(HttpResponse::Ok()
        .content_type(ContentType::json())
        .body(trial))
}

async fn ask_leader(
    request: &HttpRequest,
    context: &Context,
    question: Question,
) -> Result<Bytes, Status> {
    let monitor = context
        .extras
        .monitor
        .as_ref()
        .ok_or_else(|| Status::unknown_path(request.path()))?;
    // A leader that has lost its majority may not know that yet.
    drop(context.view(Consistency::Linearizable).await?);
    ask(monitor, AskLeader(question)).await?
}
