//! Simulated implementations of `kagero_env`'s traits, which connect a node to the outside world.

mod backups;
mod bugs;
mod clock;
mod cloud;
pub(crate) mod credentials;
mod data_plane;
mod disk;
mod disk_driver;
mod ethernet;
mod folders;
mod forger;
mod network;
mod objects;
mod pause_switch;
mod phone;
mod prober;
mod process;
mod runtime;

pub use bugs::EdgeBug;
pub use clock::{CORRECT_RATE_PERCENT, START_UNIX_SECONDS, SimClock};
pub use cloud::{POOL, SimCloud};
pub use data_plane::{FakeDataPlane, suspect_machines};
pub use disk::{Disk, OpenDisk};
pub(crate) use disk_driver::MOUNTS;
pub use disk_driver::{CloudDisks, DRIVER, REGISTRY, SimDriver};
pub use ethernet::{Device, Ethernet};
pub use folders::{SimFolders, VolumeWrite, VolumeWriter};
pub(crate) use forger::{FORGED_REASON, Forger};
pub use network::{CutLinks, SimNetwork};
pub use objects::{Bucket, SimObjects};
pub use pause_switch::PauseSwitch;
pub use phone::Phone;
pub use prober::SimProber;
pub use process::SimProcess;
pub use runtime::FakeRuntime;
