//! Opens network namespaces by path, and runs code inside them on a temporary thread.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space};

/// A network namespace, held open.
#[derive(Debug)]
pub struct Namespace(File);

impl Namespace {
    /// Opens a namespace's file: `/proc/PID/ns/net`, or a path at which a namespace is mounted.
    pub fn open(path: &Path) -> io::Result<Self> {
        File::open(path).map(Self)
    }

    /// Opens the calling thread's network namespace.
    pub fn current() -> io::Result<Self> {
        Self::open(Path::new("/proc/thread-self/ns/net"))
    }

    /// Creates an empty namespace. The kernel removes it, and all that is in it, when nothing refers to it.
    pub fn create() -> io::Result<Self> {
        Self::current()?.run_inside(|| {
            kagero_system_calls::enter_new_namespaces(UnshareFlags::NEWNET)?;
            Self::current()
        })?
    }

    /// The open file, for passing to the kernel.
    pub fn file(&self) -> &File {
        &self.0
    }

    /// Whether `other` refers to the same namespace.
    pub fn is_same_as(&self, other: &Self) -> io::Result<bool> {
        let (own, other) = (self.0.metadata()?, other.0.metadata()?);
        Ok((own.dev(), own.ino()) == (other.dev(), other.ino()))
    }

    /// Like [`Self::run_inside`], but starts no thread if the calling one is in the namespace.
    pub fn run_here_or_inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        if self.is_same_as(&Self::current()?)? {
            return Ok(work());
        }
        self.run_inside(work)
    }

    /// Runs `work` inside the namespace. A temporary thread is used, so that a failure cannot leave a long-lived thread in the
    /// wrong namespace.
    pub fn run_inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        let enter = || move_into_link_name_space(self.0.as_fd(), Some(LinkNameSpaceType::Network));
        std::thread::scope(|scope| {
            let thread = scope.spawn(|| enter().map(|()| work()));
            let result = thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            Ok(result?)
        })
    }
}
