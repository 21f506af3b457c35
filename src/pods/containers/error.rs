//! The errors of this crate. Each message names the operation that failed.

use std::io;

use crate::config::ConfigError;
use crate::users::UserError;

/// An error from a system call, or from the keeper (the parent process of all containers). Invalid container settings
/// are reported as [`StartError`] instead.
#[derive(Debug, thiserror::Error)]
#[error("{operation}: {source}")]
pub struct Error {
    operation: String,
    source: io::Error,
}

/// Why a container did not start. A failed start leaves nothing behind.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A container with this id already exists.
    #[error("there is a container {0:?}")]
    Exists(String),
    /// The container's settings are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The user or group cannot be found in the image.
    #[error(transparent)]
    User(#[from] UserError),
    /// The command is not in the image or cannot be executed, or a mount point or the working directory cannot be made.
    /// Another attempt would fail in the same way.
    #[error("{0}")]
    Command(String),
    /// Setting up the container failed, for example because a volume could not be mounted.
    #[error("cannot build the container: {0}")]
    Setup(String),
    /// See [`Error`].
    #[error(transparent)]
    Other(#[from] Error),
}

/// Adds the name of the failed operation to an error.
pub(crate) trait Context<T> {
    fn context(self, operation: impl FnOnce() -> String) -> Result<T, Error>;
}

impl<T, E: Into<io::Error>> Context<T> for Result<T, E> {
    fn context(self, operation: impl FnOnce() -> String) -> Result<T, Error> {
        self.map_err(|source| Error {
            operation: operation(),
            source: source.into(),
        })
    }
}

/// Lets the removal of something that does not exist succeed.
pub(crate) fn ignore_absence(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
