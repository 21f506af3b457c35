//! The messages between nodes and between actors, their format on the wire, their errors, and the connections that
//! carry them.

pub mod blob_sharing;
pub mod commit;
pub mod current_leader;
pub mod departure;
pub mod dial;
pub mod errors;
pub mod former_names;
pub mod gate;
pub mod images;
pub mod inquiry;
pub mod lease;
pub mod machine;
pub mod messages;
pub mod node_messages;
pub mod parts;
pub mod push;
pub mod recovery;
pub mod registration;
pub mod retired;
pub mod roles;
pub mod standing;
pub mod streams;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod wire;
pub mod workers;
