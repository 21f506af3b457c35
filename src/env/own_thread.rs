//! [`run_on_own_thread`] keeps a rare exchange with an outside server away from the node's thread.
//!
//! It is for libraries that open their own connections, so that `yielding_stream.rs` cannot be used. A server can make
//! such a library compute for seconds, or panic. No simulation uses this.

use std::{io, thread};

use tokio::runtime::Builder;
use tokio::sync::oneshot;

use super::worker_threads::catch_panic;

/// Runs `work`, and the tasks that it spawns, on a new thread. Dropping the future cancels them.
///
/// # Errors
/// Fails if the thread cannot start, or if [`catch_panic`] catches a panic of `work`.
pub async fn run_on_own_thread<T: Send + 'static>(
    thread_name: &str,
    work: impl Future<Output = T> + Send + 'static,
) -> io::Result<T> {
    let (mut sender, result) = oneshot::channel();
    let run = move || {
        // The runtime looks at its timers after each poll. So a timeout can end a connection whose polls take long.
        let runtime = Builder::new_current_thread()
            .enable_all()
            .event_interval(1)
            .build();
        let until_cancelled = async {
            tokio::select! {
                biased;
                () = sender.closed() => Err(io::ErrorKind::Interrupted.into()),
                output = work => Ok(output),
            }
        };
        let result = runtime.and_then(|runtime| {
            let result = catch_panic(|| runtime.block_on(until_cancelled));
            // Dropping the runtime would wait for a DNS lookup that hangs.
            runtime.shutdown_background();
            result.map_err(io::Error::other)?
        });
        // This fails only if the caller has given up.
        drop(sender.send(result));
    };
    thread::Builder::new()
        .name(thread_name.to_owned())
        .spawn(run)?;
    result.await.map_err(io::Error::other)?
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn work_runs_on_another_thread_and_its_panic_is_an_error() {
        let thread_id = run_on_own_thread("test", async { thread::current().id() });
        assert_ne!(thread_id.await.unwrap(), thread::current().id());
        let broken = run_on_own_thread::<()>("test", async { panic!("broken") });
        assert!(broken.await.is_err());
    }

    #[tokio::test]
    async fn dropping_the_future_drops_the_work() {
        let (mut sender, endless_work) = oneshot::channel::<()>();
        assert!(
            run_on_own_thread("test", endless_work)
                .now_or_never()
                .is_none()
        );
        sender.closed().await;
    }
}
