//! Simulates whole Kagero clusters. The product's own `kagero_assembly::start` runs inside `turmoil` (a simulation
//! library), with a simulated network, clocks, random numbers and container runtimes. The simulation injects faults,
//! and checks what clients and replicas saw.
//!
//! A run depends only on its scenario and its seed. Repeating the run gives the same trace (log), byte for byte (`sim
//! repeat` and a test check this). The module `core` runs only the consensus core and the store. The module `chaos`
//! uses the same clients and checkers with real processes.

#[cfg(not(tokio_unstable))]
compile_error!(
    "the simulation needs `--cfg tokio_unstable` (see .cargo/config.toml): without it an actor's panic is swallowed \
     and select! differs from run to run. A RUSTFLAGS variable overrides the file; unset it."
);

pub mod chaos;
pub mod checkers;
pub mod clients;
pub mod core;
pub mod history;
pub mod measure;
pub mod mutants;
pub mod run;
pub mod world;
