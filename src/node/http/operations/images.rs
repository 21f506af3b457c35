//! `/kagero/v1/images`: the route behind `kagero image push`. It authorizes the client, and passes its connection to
//! `node/distribution/registry`. `/kagero/v1/images/program` stores the node's own program instead.
//!
//! Whoever may create pods in a namespace already chooses what runs there, and so may push images for it.

use std::rc::Rc;
use std::sync::Arc;

use actix_web::http::header::UPGRADE;
use actix_web::{HttpMessage, HttpRequest, HttpResponse, web};
use kagero_interfaces::memory::Class;
use kagero_protocol::errors::stopping;
use kagero_protocol::push::{PROGRAM_NAME, PROTOCOL};
use kagero_resource::Status;
use kagero_resource::limits::truncated;
use kagero_resource::rbac::Access;
use tokio::io::{copy_bidirectional_with_sizes, duplex};
use tokio::sync::Semaphore;

use crate::auth::access_control::until_permission_lost;
use crate::auth::identity::Identity;
use crate::context::Context;
use crate::request::query::Query;
use crate::response::answer::{Answer, AuditAnnotations};
use crate::transport::connections::Activity;

/// The size of each buffer between the client and the registry.
const BUFFER_BYTES: usize = 64 << 10;
/// About what a push takes, whatever the size of its image: these buffers, the offer, and a few chunks.
const PUSH_BYTES: usize = 1 << 20;

pub(crate) async fn push(request: HttpRequest, context: web::Data<Context>) -> Answer {
    let query = Query::parse(request.query_string())?;
    let [namespace, name] = ["namespace", "name"].map(|key| query.text(key).to_owned());
    let (identity, access) = (Identity::of(&request)?, permission(&namespace));
    let _seat = context
        .authorize_and_take_seat(&identity, &request, &access)
        .await?;
    let connection = request.extensions().get::<Rc<Activity>>().cloned();
    let protocol = request.headers().get(UPGRADE);
    let Some(connection) = connection.filter(|_| protocol.is_some_and(|it| it == PROTOCOL)) else {
        return Err(Status::bad_request(format!(
            "the header `Upgrade: {PROTOCOL}` is missing: use `kagero image push`, and let any proxy pass that header on"
        )));
    };
    let node = context.local_node.as_ref();
    let registry = node.and_then(|node| node.registry.clone());
    let registry = registry.ok_or_else(|| Status::unknown_path(request.path()))?;
    let memory = Arc::new(context.budget.memory.reserve(Class::Streams, PUSH_BYTES)?);
    let audited = audited(&namespace, &name);
    let relay = async move |mut client| {
        let (mut near_end, far_end) = duplex(BUFFER_BYTES);
        let (owner, registrys_share) = (namespace.clone(), Arc::clone(&memory));
        let bytes_max = context.extras.image_bytes_max;
        // The registry's task outlives the connection, so that it removes an unfinished blob.
        let started = registry.call(async move |registry| {
            kagero_interfaces::task::spawn(async move {
                registry
                    .receive_within(bytes_max, owner, name, far_end)
                    .await;
                drop(registrys_share);
            });
        });
        if started.await.is_err() {
            return; // the node is stopping
        }
        let access = permission(&namespace);
        tokio::select! {
            // Both ends notice a broken connection.
            _ = copy_bidirectional_with_sizes(&mut client, &mut near_end, BUFFER_BYTES, BUFFER_BYTES) => {}
            () = until_permission_lost(&context, &identity, &access) => {}
        }
    };
    let mut response = connection.upgrade.switch_to(PROTOCOL, relay);
    response.extensions_mut().insert(audited);
    Ok(response)
}

pub(crate) async fn store_program(request: HttpRequest, context: web::Data<Context>) -> Answer {
    // Each package is a temporary file as large as the program. Who waits keeps a seat, which bounds the queue.
    static PACKING: Semaphore = Semaphore::const_new(1);
    let query = Query::parse(request.query_string())?;
    let namespace = query.text("namespace");
    let (identity, access) = (Identity::of(&request)?, permission(namespace));
    let _seat = context
        .authorize_and_take_seat(&identity, &request, &access)
        .await?;
    let node = context.local_node.as_ref();
    let registry = node.and_then(|node| node.registry.clone());
    let (registry, pack) = registry
        .zip(context.extras.program)
        .ok_or_else(|| Status::unknown_path(request.path()))?;
    let (bytes_max, owner) = (context.extras.image_bytes_max, namespace.to_owned());
    let packing = PACKING.acquire().await;
    // The registry's task outlives the request, so that it leaves no unfinished blob.
    let stored = registry.call(async move |registry| {
        let task = kagero_interfaces::task::spawn(async move {
            let _packing = packing;
            registry.store_program(bytes_max, owner, pack).await
        });
        task.await.unwrap_or_else(|_| Err(stopping()))
    });
    let mut response = HttpResponse::Ok().json(stored.await.map_err(|_| stopping())??);
    response
        .extensions_mut()
        .insert(audited(namespace, PROGRAM_NAME));
    Ok(response)
}

fn audited(namespace: &str, name: &str) -> AuditAnnotations {
    let image = truncated(&format!("{namespace}/{name}"));
    AuditAnnotations([("kagero.dev/image".to_owned(), image)].into())
}

fn permission(namespace: &str) -> Access<'_> {
    Access::to("create", "", "pods", namespace)
}
