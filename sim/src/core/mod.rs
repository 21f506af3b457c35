//! The core tier: tests clusters that consist only of the consensus core and the real store, without async code,
//! thousands per minute.
//!
//! A run is a function of its seed, which determines the voters, clocks, network, faults and clients (`weather.rs`).
//! First comes the storm: messages are lost, doubled, late or cut in one direction, peers die, pause and join, clocks
//! are wrong, and voters change. Then faults end, and the cluster must work again within a time limit. The checkers run
//! after every step of every peer, one property per file. This tier does not test recovery from the loss of a majority,
//! nor anything between the core and a client; the simulation of whole clusters does.

pub mod batch;
mod calm;
pub mod checkers;
mod clients;
pub mod coverage;
mod faults;
mod history;
mod membership;
mod network;
mod peer;
pub mod run;
pub mod trace;
mod weather;
mod world;

pub use run::{Failure, Outcome, command, describe, play, play_to_end};
