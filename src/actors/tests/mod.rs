//! Tests of the actors together.

mod answers;
mod claims;
mod cloud;
mod cluster;
mod pod_certificates;
mod pools;
mod recovery;
mod restore;
mod workers;
