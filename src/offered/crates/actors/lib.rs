//! The released name of `kagero_peer_port`, under which users get the fakes of its feature `testing`.

pub use kagero_peer_port::*;
