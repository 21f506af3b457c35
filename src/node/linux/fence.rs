//! [`HostFence`]: the [`Fence`] of the runtimes `kagero` and `process`.

use std::cell::RefCell;
use std::io;
use std::path::Path;

use kagero_agent::Leases;
use kagero_containers::{FenceProcess, FencedPods};
use kagero_interfaces::runtime::Fence;

use crate::native::HELPER_SUBCOMMAND;

pub(crate) struct HostFence(RefCell<FenceProcess>);

impl HostFence {
    /// `kagero` is the path of the program.
    pub(crate) fn new(kagero: &Path, run_dir: &Path, pods: FencedPods) -> Self {
        let helper = vec![kagero.into(), HELPER_SUBCOMMAND.into()];
        Self(RefCell::new(FenceProcess::new(
            run_dir.join("fence"),
            helper,
            pods,
        )))
    }
}

impl Fence for HostFence {
    fn deadlines(&self) -> Leases {
        self.0.borrow().deadlines().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the leases of volumes in the run directory; the leader grants new ones");
            Leases::new()
        })
    }

    fn set(&self, deadlines: &Leases) -> io::Result<()> {
        self.0.borrow_mut().set(deadlines)
    }
}
