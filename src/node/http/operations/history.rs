//! `/kagero/v1/history`: the series behind the charts of `kagero ui`, from this node's memory.

use actix_web::{HttpRequest, HttpResponse, web};
use kagero_distribution::history::Range;
use kagero_resource::Status;

use crate::context::Context;
use crate::request::query::Query;
use crate::response::answer::Answer;

/// The query may name a `range`.
pub(crate) async fn show(request: HttpRequest, context: web::Data<Context>) -> Answer {
    let range = match Query::parse(request.query_string())?.get("range") {
        None | Some("1h") => Range::Hour,
        Some("24h") => Range::Day,
        Some("90d") => Range::Quarter,
        Some(_) => return Err(Status::bad_request("range must be 1h, 24h or 90d")),
    };
    let node = context.local_node.as_ref();
    let history = node.and_then(|node| node.history.as_ref());
    let history = history.ok_or_else(|| Status::unknown_path(request.path()))?;
    let charts = history.call(async move |history| history.charts(range));
    Ok(HttpResponse::Ok().json(charts.await?))
}
