//! [`Spawner`]: starts the tasks of the proxy so that a panic ends only one connection.

use std::pin::Pin;

use tokio::task::JoinHandle;

/// A future that serves one connection.
pub type ConnectionTask = Pin<Box<dyn Future<Output = ()> + Send>>;
/// Wraps the future of one connection, so that a panic in it ends only that connection.
pub type CatchPanics = fn(ConnectionTask) -> ConnectionTask;

/// Starts tasks, and wraps each task with a [`CatchPanics`] function.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Spawner(pub(crate) CatchPanics);

impl Spawner {
    pub(crate) fn spawn(self, future: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn((self.0)(Box::pin(future)));
    }

    /// Starts a task that is cancelled when the result is dropped.
    pub(crate) fn spawn_owned(
        self,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> OwnedTask {
        OwnedTask(tokio::spawn((self.0)(Box::pin(future))))
    }
}

/// Cancels its task when it is dropped.
#[derive(Debug)]
#[must_use]
pub(crate) struct OwnedTask(JoinHandle<()>);

impl Drop for OwnedTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}
