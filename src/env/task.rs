//! [`spawn`] starts a task on the node's thread.

use futures::future::LocalBoxFuture;
use tokio::task::JoinHandle;

/// Like [`tokio::task::spawn_local`], which compiles its whole task machinery again for each type of future. Behind a
/// box, all futures with one type of result share one copy.
pub fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    let future: LocalBoxFuture<'static, T> = Box::pin(future);
    tokio::task::spawn_local(future)
}
