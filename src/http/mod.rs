//! The Kubernetes API as an actix-web application.
//!
//! [`serve`] runs the application over the streams that a [`Listener`] accepts, so the same application works over TCP
//! and in the simulator. The crate `hyper` reads and writes HTTP, and handles the requests of a connection one after
//! the other. Handlers decode a request, call an actor, and encode the response; the module `crate::resource` decides
//! what a write changes. The module `identity` authenticates requests, `access_control` authorizes them, and `flow`
//! prioritizes them. Protobuf responses and HTTP/2 are not supported.

mod accept;
mod access_control;
mod adapter;
mod answer;
mod app;
mod audit;
mod body;
mod budget;
mod call;
mod connection;
mod connections;
mod context;
mod continuation;
mod convert;
mod definition_change;
mod descriptions;
mod discovery;
mod discovery_cache;
mod documents;
mod eviction;
mod exec;
mod extension;
mod extension_calls;
mod failure;
mod flow;
mod health;
mod identity;
mod list;
mod login;
mod logs;
mod metrics;
mod old_kinds;
mod openapi;
mod policy_cache;
mod port_forward;
mod proxy;
mod query;
mod read;
mod recovery;
mod registry;
mod render;
mod resources;
mod reviews;
mod route;
mod selection;
mod server;
pub mod spdy;
mod state;
mod text;
mod tokens;
mod upgrade;
mod usage;
mod watch;
pub mod websocket;
mod write;

#[cfg(doc)]
use crate::env::network::Listener;

pub use app::app;
pub use login::{Login, LoginRules};
pub use registry::serve_registry;
pub use server::{connections_max, serve};
pub use state::State;
