//! Test doubles for actor tests. Those of the environment are in `kagero_env::testing`.

pub mod host;
#[cfg(test)]
pub(crate) mod peer;
#[cfg(test)]
pub(crate) mod secured;
#[cfg(test)]
pub(crate) mod seed;
#[cfg(test)]
pub(crate) mod store;
