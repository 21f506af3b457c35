//! `kagero pause`: a process that only sleeps, to keep a pod's Linux namespaces alive.
//!
//! Each pod has one pause process, so the process must use little memory. To save memory, [`pause`] runs before
//! the allocator or any other part of the program is set up. If the pod's containers share a process namespace, the
//! pause process has pid 1 there and reaps orphaned processes.

use rustix::process::{WaitOptions, wait};
use tokio::signal::unix::{SignalKind, signal};

/// Blocks until SIGTERM or SIGINT.
pub fn pause() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()
        .expect("creating the tokio runtime should succeed");
    runtime.block_on(async {
        let expect_message = "installing a signal handler should succeed";
        let mut terminate = signal(SignalKind::terminate()).expect(expect_message);
        let mut interrupt = signal(SignalKind::interrupt()).expect(expect_message);
        let mut child_exited = signal(SignalKind::child()).expect(expect_message);
        loop {
            tokio::select! {
                _ = terminate.recv() => return,
                _ = interrupt.recv() => return,
                // Several children may have ended, even if only one signal arrives.
                _ = child_exited.recv() => while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {},
            }
        }
    });
}
