//! [`serve`]: accepts connections and passes their requests to the actix-web application.
//!
//! Each connection, and each stream of HTTP/2, is a task in its user's flow on the caller's thread. Dropping the future of [`serve`]
//! ends all tasks. A panic ends only the connection in which it happens.

use std::io;
use std::rc::{Rc, Weak};
use std::time::Duration;

use actix_service::{ServiceFactory, map_config};
use actix_web::dev::AppConfig;
use actix_web::web;
use kagero_ingress::{PREFACE, read_preface};
use kagero_interfaces::connection_limiter::ConnectionLimiter;
use kagero_interfaces::fair_tasks::{FairTasks, TaskFlow};
use kagero_interfaces::memory::{Class, Reservation};
use kagero_interfaces::network::{BoxStream, Listener};
use kagero_interfaces::timers;
use kagero_protocol::messages::Consistency;
use kagero_resource::request::INTERNAL_USER_PREFIX;

use super::adapter::Application;
use super::connection::Connection;
use super::connections::{ConnectionSlot, Connections};
use super::session::{Session, run_until_closed};
use super::{http1, http2};
use crate::app::app_with_context;
use crate::context::Context;
use crate::operations::node_reports::LocalNode;
use crate::state::State;

/// The maximum number of open connections. [`connections_max`] returns a lower limit if the process may open only a few
/// files. Each watch needs a connection or a stream, and the design allows for 1,000 watches. A connection takes about 20 KB.
const CONNECTIONS_MAX: usize = 4_096;
/// The maximum number of unauthenticated connections. A connection is unauthenticated if its client has shown no
/// certificate of this cluster and has made no successful request yet. Such a connection can take 120 KB, if the client
/// sends a large certificate and an incomplete TLS message.
const UNAUTHENTICATED_MAX: usize = 1_024;
/// How long the server waits for the next request's headers after a response. Go's clients close idle connections after
/// 90 s, and the server must not close them first.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(120);
/// The delay after `accept` has failed, for example because too many files are open. The delay avoids a busy loop.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// How often the server frees memory. It drops cached views (snapshots of the store) that have expired or hold too much
/// memory. It also closes the connections whose waiting requests keep too much old state.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);

/// Returns how many connections to serve if the process may open `open_files` files. The API gets at most half of the
/// files, because connections to peers, pods and the container engine need files too.
pub fn connections_max(open_files: Option<u64>) -> usize {
    let half = open_files.map_or(CONNECTIONS_MAX, |files| (files / 2) as usize);
    if half < CONNECTIONS_MAX {
        tracing::warn!(
            "the API serves {half} connections at once, not {CONNECTIONS_MAX}: this process may have {} files open; \
             raise that limit (`ulimit -n`, or LimitNOFILE= of its systemd unit)",
            half * 2
        );
    }
    half.min(CONNECTIONS_MAX)
}

/// Serves the API until dropped. Must run inside a `LocalSet` (any actix system, or a simulated host).
pub async fn serve(listener: Box<dyn Listener>, state: State) {
    serve_on_node(listener, state, None).await;
}

/// Like [`serve`]. The API gets the reports of `local_node`, such as its metrics, without a connection.
pub async fn serve_on_node(
    listener: Box<dyn Listener>,
    state: State,
    local_node: Option<LocalNode>,
) {
    serve_with_extras(listener, state, local_node, crate::Extras::default()).await;
}

/// Like [`serve_on_node`], with the list of problems and a quota of images.
pub async fn serve_with_extras(
    listener: Box<dyn Listener>,
    state: State,
    local_node: Option<LocalNode>,
    extras: crate::Extras,
) {
    let connections = Connections::new(state.connections_max, state.memory_shortage.clone());
    let context = web::Data::new(Context::new(state, local_node, extras));
    let tasks = Rc::new(FairTasks::start());
    let accepting = accept(
        listener,
        context.clone(),
        connections.clone(),
        Rc::downgrade(&tasks),
    );
    // All TLS handshakes together are one flow, under a name that no user may have.
    tasks.spawn(TaskFlow::new(INTERNAL_USER_PREFIX), accepting);
    loop {
        timers::sleep(CLEANUP_INTERVAL).await;
        context.selectables.clear();
        context
            .isolation
            .update((context.state.readiness)().is_ok());
        connections.close_idle(KEEP_ALIVE_TIMEOUT);
        if context.policy_cache.has_view()
            || !context.list_views.is_empty()
            || connections.is_any_stalled()
        {
            // An error means that the node is stopping, or that it is no longer a member.
            let newest_view = context
                .view(Consistency::AtLeast(0))
                .await
                .unwrap_or_default();
            context.list_views.expire(&newest_view, context.now());
            connections.close_outdated(&newest_view);
            context.policy_cache.update_to(newest_view);
        }
    }
}

/// Starts a task for each new connection.
async fn accept(
    mut listener: Box<dyn Listener>,
    context: web::Data<Context>,
    connections: Connections,
    tasks: Weak<FairTasks>,
) {
    let unauthenticated_limiter = ConnectionLimiter::new(UNAUTHENTICATED_MAX);
    let memory = &context.state.memory_shortage;
    let streams = Rc::new(http2::Streams::new(
        connections.clone(),
        tasks.clone(),
        memory,
    ));
    let factory = map_config(app_with_context(context.clone()), |()| AppConfig::default());
    let Ok(application) = factory.new_service(()).await.map(Rc::new) else {
        unreachable!("the application has no part that can fail to start");
    };
    loop {
        let (stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept connections");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let Some(tasks) = tasks.upgrade() else { return };
        let address = peer.address;
        let (slot, registration) = connections.add(address.ip());
        let certificate = peer
            .certificate
            .as_ref()
            .filter(|certificate| certificate.problem.is_none());
        let needs_token = certificate.is_none() && context.state.signer.keys().is_some();
        let unauthenticated_slot = needs_token
            .then(|| unauthenticated_limiter.register(address.ip(), registration.handle()));
        let user = certificate.map_or("", |certificate| &certificate.user);
        slot.activity().set_user(user);
        let head = context
            .budget
            .memory
            .for_flow(user)
            .empty_reservation(Class::Bodies);
        let flow = slot.activity().flow.clone();
        let session = Session::new(application.clone(), peer, unauthenticated_slot);
        let serving = Box::pin(serve_connection(
            stream,
            session,
            slot,
            head,
            streams.clone(),
        ));
        tasks.spawn(flow, run_until_closed(serving, registration, address));
    }
}

/// Answers the requests of one connection, in the version of HTTP that its first bytes show.
///
/// `slot` counts the connection as open. `head` counts the memory of an HTTP/1 request's head while it arrives.
async fn serve_connection(
    mut stream: BoxStream,
    session: Session<impl Application + 'static>,
    slot: ConnectionSlot,
    head: Reservation,
    streams: Rc<http2::Streams>,
) -> io::Result<()> {
    let first_bytes = read_preface(&mut stream).await?;
    if first_bytes == PREFACE {
        return Box::pin(streams.serve(stream, session, slot)).await;
    }
    let stream = Connection::new(stream, slot.activity(), head).beginning_with(first_bytes);
    let serving = Box::pin(http1::serve(stream, session, slot));
    serving.await.map_err(io::Error::other)
}
