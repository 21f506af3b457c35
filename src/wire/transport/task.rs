//! [`spawn`] starts a task on the current lane, and [`spawn_group`] a crowd of them.

use std::pin::pin;

use futures::future::LocalBoxFuture;
use tokio::task::{JoinHandle, LocalSet, yield_now};

/// Like [`tokio::task::spawn_local`], which compiles its whole task machinery again for each type of future. Behind a
/// box, all futures with one type of result share one copy.
pub fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    let future: LocalBoxFuture<'static, T> = Box::pin(future);
    tokio::task::spawn_local(future)
}

/// Runs `first`, and all tasks that it spawns, as one task of this lane. However many of them are ready, the lane's other
/// tasks, sockets and timers wait for a few dozen at most.
pub fn spawn_group(first: impl Future<Output = ()> + 'static) {
    let group = task_set();
    group.spawn_local(Box::pin(first) as LocalBoxFuture<'static, ()>);
    spawn(async move {
        let mut group = pin!(group);
        while futures::poll!(&mut group).is_pending() {
            futures::pending!();
            // A task that merely wakes itself runs again before the event loop looks at sockets and timers.
            yield_now().await;
        }
    });
}

/// An empty set of tasks. A panic in it is passed on to the task that polls it, so that no simulation overlooks one.
pub fn task_set() -> LocalSet {
    #[allow(
        unused_mut,
        reason = "the program's panic hook needs no `tokio_unstable`"
    )]
    let mut set = LocalSet::new();
    #[cfg(tokio_unstable)]
    set.unhandled_panic(tokio::runtime::UnhandledPanic::ShutdownRuntime);
    set
}

/// Makes a value's twin on another thread.
pub type Portable<T> = Box<dyn FnOnce() -> std::rc::Rc<T> + Send>;

/// Runs file system work on another thread, because it may take long.
#[expect(
    clippy::disallowed_methods,
    reason = "simulations do not use the host's file system"
)]
pub async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let done = tokio::task::spawn_blocking(work).await;
    done.expect("the work does not panic, and its caller ends before the runtime")
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;

    use super::*;

    #[actix::test]
    async fn a_task_does_not_wait_for_all_of_a_group() {
        let ended = Rc::new(Cell::new(0));
        let counter = ended.clone();
        spawn_group(async move {
            for counter in vec![counter; 5_000] {
                spawn(async move { counter.set(counter.get() + 1) });
            }
        });
        while ended.get() < 5_000 {
            let before = ended.get();
            yield_now().await;
            assert!(ended.get() - before < 200);
        }
    }
}
