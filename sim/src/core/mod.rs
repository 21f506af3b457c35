//! `sim core`, also called the core tier: simulates clusters that consist only of the consensus core and the real
//! store. It uses no async code, and runs thousands of clusters per minute.
//!
//! A run depends only on its seed, which determines the voters, clocks, network, faults and clients (`parameters.rs`).
//! In the first phase, faults are injected. Messages are lost, duplicated or late, and links are cut. Peers
//! die, pause and join. Clocks are wrong, and voters change. Then the faults end, and the cluster must work again
//! within a time limit. The checkers (`checkers/`) run after every step of every peer.
//!
//! This tier does not test recovery from the loss of a majority, or the layers between the core and a client. Those are
//! tested by the simulation of whole clusters (`sim run`).

pub mod batch;
pub mod checkers;
mod clients;
pub mod coverage;
mod faults;
mod history;
mod liveness;
mod membership;
mod network;
mod parameters;
mod peer;
pub mod run;
pub mod trace;
mod world;

pub use run::{Failure, Outcome, describe, play, play_to_end, repeat_command};
