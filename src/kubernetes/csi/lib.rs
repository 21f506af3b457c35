//! The decisions about the volumes of storage drivers (CSI). This crate is internal. `src/docs/drivers.md` explains
//! why no disk has two writers.
//!
//! | who | says what | to whom | file |
//! |---|---|---|---|
//! | a node | its drivers, and the volumes that it holds or has given up | the state | [`report`] |
//! | the controllers | which node has a volume | the driver's attacher | [`attachment`] |
//! | the leader | what to mount for which pod | a node | [`orders`] |
//! | a node's [`mounter`] | stage, publish, expand, and their reverses | a driver | [`calls`] |

pub mod attachment;
pub mod calls;
pub mod mounter;
pub mod orders;
pub mod report;
pub mod volumes;
