//! [`EdgeBug`]: bugs that a run can plant in the simulated disk, runtime or network, to show that a checker finds their effect.

/// A bug in the surroundings of a node. For clients and pods, it has the same effect as a bug in the node would have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EdgeBug {
    /// While a process stops, its disk confirms each write and deletion, but makes none. So the process gives up its
    /// journal for nothing.
    DropsLastCopy,
    /// After a boot, a volume's folder has the content that it had at the boot before.
    ReturnsOldFolders,
    /// A rollback returns a disk's folders, but not the records beside them. So no node can notice it.
    RollbackSparesRecords,
    /// Some program acknowledges each loss before the operator can read it.
    AcknowledgesLosses,
    /// The runtime reports that a container has stopped, but the container continues to write.
    LeavesWriterRunning,
    /// The fence accepts deadlines, but only the node's process kills pods.
    FenceKillsNothing,
    /// A machine that holds an address does not hear that another one claims it.
    HolderHearsNoRival,
}
