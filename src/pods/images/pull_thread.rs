//! The thread on which a node pulls images and orders certificates.
//!
//! hyper reads some parts of a response for seconds without yielding, such as an endless series of `103` heads, and
//! reqwest has no setting that limits this. So a registry could stop all other tasks of the thread that pulls.

use std::future::pending;
use std::sync::{Mutex, PoisonError};
use std::{io, thread};

use futures::FutureExt;
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;

use crate::{Credentials, Image, ImageError, ImageStore, Progress};

/// Niceness of the thread, so that the node's other work goes first when processors are scarce. The threads that it
/// starts to unpack layers inherit it.
const NICENESS: i32 = 10;

impl ImageStore {
    /// Like [`Self::pull`], but with [`run_on_pull_thread`]. Dropping the future cancels the pull.
    pub async fn pull_on_other_thread(
        &self,
        name: &str,
        credentials: Credentials,
    ) -> Result<Image, ImageError> {
        let (store, name) = (self.clone(), name.to_owned());
        let progress = watch::Sender::new(Progress::default());
        let pull = async move { store.pull(&name, &credentials, &progress).await };
        run_on_pull_thread(pull).await.map_err(|error| {
            ImageError::Unavailable(format!("cannot start the thread for image pulls: {error}"))
        })?
    }
}

/// Runs an exchange with a server that may be hostile. Dropping the future cancels it. Fails if the thread cannot start.
pub async fn run_on_pull_thread<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> io::Result<T> {
    let (task, result) = work.remote_handle();
    runtime()?.spawn(task.boxed());
    Ok(result.await)
}

/// Returns the thread's runtime. The first successful call starts the thread, which never ends.
fn runtime() -> io::Result<Handle> {
    static STARTED: Mutex<Option<Handle>> = Mutex::new(None);
    let mut started = STARTED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(handle) = &*started {
        return Ok(handle.clone());
    }
    // The runtime looks at its timers after each poll. So a timeout can end a connection whose polls take long.
    let runtime = Builder::new_current_thread()
        .enable_all()
        .event_interval(1)
        .build()?;
    let handle = runtime.handle().clone();
    // If the thread cannot start, dropping the runtime here would panic, because the caller is asynchronous.
    let runtime = std::mem::ManuallyDrop::new(runtime);
    thread::Builder::new()
        .name("image-pulls".to_owned())
        .spawn(move || {
            if let Err(error) = rustix::process::setpriority_process(None, NICENESS) {
                tracing::debug!(%error, "cannot lower the priority of image pulls");
            }
            runtime.block_on(pending::<()>());
        })?;
    Ok(started.insert(handle).clone())
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;
    use crate::Options;

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "no simulation pulls images")]
    async fn the_threads_of_a_pull_have_a_low_priority() {
        let unpack = || rustix::process::getpriority_process(None).unwrap();
        let pull = async move { tokio::task::spawn_blocking(unpack).await.unwrap() };
        assert!(runtime().unwrap().spawn(pull).await.unwrap() >= NICENESS);
    }

    /// This test has no runtime, and blocks its own thread while the pull connects.
    #[test]
    #[expect(clippy::disallowed_types, reason = "a registry on loopback")]
    fn a_pull_needs_no_time_of_the_callers_thread_and_ends_when_it_is_dropped() {
        let registry = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let name = format!("{}/a", registry.local_addr().unwrap());
        let (directory, options) = (tempfile::tempdir().unwrap(), Options::default());
        let before_timeout = options.timeouts.response / 2;
        let store = ImageStore::open(directory.path(), options).unwrap();
        let mut pull = Box::pin(store.pull_on_other_thread(&name, Credentials::default()));
        assert_eq!(pull.as_mut().now_or_never(), None);
        let (mut connection, _) = registry.accept().unwrap();
        connection.set_read_timeout(Some(before_timeout)).unwrap();
        connection.read_exact(&mut [0]).unwrap();
        drop(pull);
        connection.read_to_end(&mut Vec::new()).unwrap();
    }
}
