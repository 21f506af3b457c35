//! The Kubernetes API as an actix-web application.

pub use kagero_http::{
    LocalNode, Login, LoginRules, State, app, connections_max, serve, serve_on_node, serve_pulls,
    serve_registry,
};

/// The part of SPDY/3.1 that kubectl needs to forward ports.
pub mod spdy {
    pub use kagero_http::spdy::{Frame, Reader};
}

/// The server side of WebSocket framing (RFC 6455), for streaming bytes.
pub mod websocket {
    pub use kagero_http::websocket::{Incoming, Reader};
}
