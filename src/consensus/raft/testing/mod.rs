//! Tests of the whole Raft core on a small in-memory cluster. `scripts` runs test scripts. `recovery` measures how fast
//! dead members are replaced, with the timeouts used in production.
//!
//! Random faults are tested in the simulation (`sim/src/core`).

mod cluster;
mod recovery;
mod scripts;
mod show;
