//! Plays the simulations with a few seeds of each scenario, and with every seed that has found a bug.

mod core;
mod edge_bugs;
mod pinned;
mod repeat;
mod smoke;
