//! Keeps code for release 617c2f7c working, whose arguments have no depot.

use std::rc::Rc;

use futures::future::{FutureExt, ready};
use kagero_interfaces::runtime::ContainerRuntime;
use kagero_replica::replica::Replica;
use kagero_resource::Status;

use super::Uploader;
use super::targets::Newest;
use crate::backup::Reporter;
use crate::backup::depot::{Depots, ReadState};
use kagero_epochs::archive::Archive;

/// The task that backs up this node's volumes.
pub struct VolumeBackups {
    /// Holds the backups; `None` without an object store.
    pub archive: Option<Archive>,
    /// Has the folders, and freezes the containers.
    pub runtime: Rc<dyn ContainerRuntime>,
    /// Whether this node leads. The leader reports the claims whose volume is no node's folder.
    pub is_leading: Rc<dyn Fn() -> bool>,
    /// Writes answers and Events.
    pub reporter: Reporter,
}

impl VolumeBackups {
    /// Runs until the node stops.
    pub async fn run(self, replica: Replica) {
        let newest = Newest::default();
        let view = newest.view.subscribe();
        let read: ReadState = Rc::new(move || {
            ready(
                view.borrow()
                    .clone()
                    .ok_or_else(|| Status::unavailable("the claim is gone")),
            )
            .boxed_local()
        });
        let depots = Depots::new(self.archive, None, read, self.reporter.clone());
        let uploader = Uploader::new(depots, self.runtime, self.is_leading, self.reporter);
        Uploader { newest, ..uploader }.run(replica).await;
    }
}
