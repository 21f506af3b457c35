//! What a slot asks of the kernel for itself, and so for its cases.

use std::fs::File;
use std::io;

use rustix::process::{Resource, getrlimit, setrlimit};

pub use self::system::{adopt_orphans, unnamed_file};

/// What AtCoder's judge gives.
const STACK_BYTES: u64 = 1 << 30;

/// Gives later children a large stack, and the machine's own setting for huge pages.
pub fn imitate_judge() -> io::Result<()> {
    system::allow_huge_pages();
    let mut limit = getrlimit(Resource::Stack);
    // Each thread's stack is mapped at this size, and Linux refuses a mapping that is larger than its memory.
    let wanted = STACK_BYTES.min(system::memory_bytes() / 2);
    let allowed = wanted.min(limit.maximum.unwrap_or(u64::MAX));
    limit.current = limit.current.map(|current| current.max(allowed));
    Ok(setrlimit(Resource::Stack, limit)?)
}

#[cfg(target_os = "linux")]
mod system {
    use super::{File, io};

    pub fn adopt_orphans() -> io::Result<()> {
        let own = rustix::process::getpid();
        Ok(rustix::process::set_child_subreaper(Some(own))?)
    }

    pub fn allow_huge_pages() {
        // A kernel that refuses this has also refused to turn them off when the program began.
        let _ = rustix::thread::disable_transparent_huge_pages(false);
    }

    pub fn memory_bytes() -> u64 {
        let machine = rustix::system::sysinfo();
        (machine.totalram as usize as u64).saturating_mul(machine.mem_unit.into())
    }

    /// A file in memory, so that a case's input causes no write to a disk.
    pub fn unnamed_file() -> io::Result<File> {
        Ok(rustix::fs::memfd_create("input", rustix::fs::MemfdFlags::CLOEXEC)?.into())
    }
}

/// Without a subreaper, only a case's process group ends with it.
#[cfg(not(target_os = "linux"))]
mod system {
    use super::{File, io};

    #[expect(clippy::unnecessary_wraps, reason = "the same signature as on Linux")]
    pub fn adopt_orphans() -> io::Result<()> {
        Ok(())
    }

    pub fn allow_huge_pages() {}

    pub fn memory_bytes() -> u64 {
        u64::MAX
    }

    pub fn unnamed_file() -> io::Result<File> {
        tempfile::tempfile()
    }
}
