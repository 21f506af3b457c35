//! The Kubernetes API as an actix-web application.
//!
//! [`serve`] runs the application over the streams that a [`Listener`] accepts, so the same application works over TCP
//! and in the simulator. The crate `hyper` reads and writes HTTP, and handles the requests of a connection one after
//! the other. Handlers decode a request, call an actor, and encode the response; the crate `kagero_resource` decides
//! what a write changes. The module `identity` authenticates requests, `access_control` authorizes them, and `gate`
//! prioritizes them. Protobuf responses and HTTP/2 are not supported.

mod app;
mod auth;
mod catalog;
mod context;
mod extension;
mod limits;
mod objects;
mod operations;
mod registry;
mod request;
mod response;
mod state;
mod streams;
mod transport;

#[cfg(doc)]
use kagero_interfaces::network::Listener;

pub use app::app;
pub use auth::login::{Login, LoginRules};
pub use context::Extras;
pub use operations::node_reports::LocalNode;
pub use registry::{serve_pulls, serve_registry};
pub use state::State;
pub use streams::{spdy, websocket};
pub use transport::server::{connections_max, serve, serve_on_node, serve_with_extras};
