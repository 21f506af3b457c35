//! `/kagero/v1/gate?node=NAME&stop=process|machine`: whether the cluster can spare a node now.

use actix_web::{HttpRequest, web};
use kagero_epochs::membership::gate::Gate;
use kagero_protocol::gate::Stop;
use kagero_resource::Status;

use crate::context::Context;
use crate::request::query::Query;
use crate::response::answer::{self, Answer};

/// Answers `ok`, or a Status with the reason.
pub(crate) async fn ask(request: HttpRequest, context: web::Data<Context>) -> Answer {
    let query = Query::parse(request.query_string())?;
    // No default: a node without a replica passes its connections on, so another than the called one may answer.
    let node = query.text("node");
    if node.is_empty() {
        return Err(Status::bad_request("name the node: ?node=NAME"));
    }
    let stop = match query.get("stop") {
        Some("process") => Stop::Process,
        None | Some("machine") => Stop::Machine,
        Some(_) => return Err(Status::bad_request("stop: expected process or machine")),
    };
    let state = &context.state;
    let gate = Gate {
        cluster: state.cluster.clone(),
        get_view: state.get_view.clone(),
        workers: state.workers.for_flow(&context.flow),
    };
    gate.ask(node, stop).await?;
    Ok(answer::text("ok"))
}
