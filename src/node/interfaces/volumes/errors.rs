//! The errors of creating and removing volumes. Container runtimes also return these errors.

/// Why a volume could not be created.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VolumeError {
    /// A file's path leads out of its volume.
    #[error("path {0:?} leads out of its volume")]
    Path(String),
    /// The node's file system returned an error.
    #[error("cannot write volume {volume:?}: {reason}")]
    Write {
        /// The volume's name.
        volume: String,
        /// The system's error message.
        reason: String,
    },
}

/// Why a volume, a container or a sandbox could not be removed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemoveError {
    /// The container engine or the file system returned an error.
    #[error("cannot remove: {0}")]
    Engine(String),
}
