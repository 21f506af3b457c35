//! Two deprecated resources that clients still use: `bindings` and `componentstatuses`. Their objects are never stored.

use actix_web::HttpResponse;
use kagero_protocol::messages::Consistency;
use kagero_resource::Status;
use kagero_resource::kinds::registry::{self, AnyKind};
use kagero_resource::plan::codec;
use serde_json::json;

use super::write;
use crate::request::body::CompleteBody;
use crate::request::call::{Call, Verb};
use crate::request::selection::parse_selector;
use crate::request::{accept, body};
use crate::response::answer;
use crate::response::render::Renderer;
use crate::response::text::Text;

/// The names in `componentstatuses`. Both components run in the leader, so they are healthy if the leader responds.
const COMPONENTS: [&str; 2] = ["controller-manager", "scheduler"];

/// Answers a POST to `bindings`. It is handled as a POST to `pods/NAME/binding`, where NAME comes from the body.
pub(crate) async fn bind(mut call: Call, body: CompleteBody) -> Result<HttpResponse, Status> {
    let name = {
        let binding = body::object(&call, &body, &mut None).await?.value;
        binding["metadata"]["name"].as_str().map(str::to_owned)
    };
    let missing_name_error =
        || Status::bad_request("metadata.name: Required value: the name of the pod");
    let pods = registry::find("", "v1", "pods").expect("the registry has pods");
    call.path.name = Some(name.ok_or_else(missing_name_error)?);
    call.path.kind = AnyKind::BuiltIn(pods);
    call.path.subresource = Some("binding".to_owned());
    write::write(call, Verb::Create, body).await
}

/// Answers `kubectl get componentstatuses`, for all components or for the named one.
pub(crate) async fn component_statuses(call: &Call) -> Result<HttpResponse, Status> {
    let (kind, query, now) = (call.path.kind.info(), &call.query, call.context.wall_time());
    let renderer = Renderer::new(&call.path.kind, accept::form(call.accept())?, query)?;
    let (status, message) = match call.view(Consistency::Linearizable).await {
        Ok(_) => ("True", "ok"),
        Err(_) => ("False", "the leader does not answer: see `kagero status`"),
    };
    let component = |name: &str| {
        json!({"apiVersion": "v1", "kind": kind.kind, "metadata": {"name": name},
            "conditions": [{"type": "Healthy", "status": status, "message": message}]})
    };
    // These objects are not stored, so they have no real revision.
    let revision = 0;
    let mut out = Text::default();
    if let Some(name) = call.path.name.as_deref() {
        if !COMPONENTS.contains(&name) {
            return Err(Status::not_found(&kind, name));
        }
        let (value, has_column_definitions) = (codec::encode(&component(name)), true);
        renderer.put_single(&mut out, &value, revision, now, has_column_definitions);
    } else {
        let selector = parse_selector(call).await?;
        let selected = COMPONENTS
            .into_iter()
            .map(component)
            .filter(|item| selector.matches(item));
        let items: Vec<_> = selected
            .map(|item| (revision, codec::encode(&item)))
            .collect();
        let (head, tail) = renderer.list_envelope(&json!({}));
        out.put(head.as_bytes());
        let has_earlier_items = false;
        out = renderer.put_items(out, &items, has_earlier_items, now);
        out.put(tail.as_bytes());
    }
    Ok(answer::in_pieces(out.finish(&call.context.budget)?))
}
