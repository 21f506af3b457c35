//! [`Fence`]: kills pods at their deadlines, also if the node's process is dead or hangs.

use std::io;

use kagero_agent::Leases;

/// Keeps a deadline for some pods, as a time since the machine's boot. The deadlines outlive the node's process, but not
/// the boot. Both calls are quick.
pub trait Fence {
    /// The deadlines that were set last.
    fn deadlines(&self) -> Leases;

    /// Replaces all deadlines. Each covers all containers of its pod: also frozen ones, and those that start later.
    fn set(&self, deadlines: &Leases) -> io::Result<()>;
}
