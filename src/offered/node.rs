//! Assembles one node from its actors and servers, on top of the given `Env` (network, clock, container runtime
//! and other external dependencies).

pub use kagero_assembly::{
    FinalSave, Node, Options, RegistryOptions, Setup, StartError, start, start_with,
};
