//! The messages between nodes and between actors, their format on the wire, their errors, and the connections that
//! carry them.

pub mod client;
pub mod commit;
pub mod dial;
pub mod errors;
pub mod former_names;
pub mod images;
pub(crate) mod lease;
pub(crate) mod machine;
pub mod messages;
pub mod node_messages;
pub(crate) mod parts;
pub mod push;
pub mod recovery;
pub mod registration;
pub mod roles;
pub mod standing;
pub mod streams;
pub mod wire;
pub mod workers;
