//! The released name of `kagero_interfaces`, under which users get the fakes of its feature `testing`.

pub use kagero_interfaces::*;
