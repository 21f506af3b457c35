//! `kagero pause`: holds a pod's namespaces open, with as little memory as possible.
//!
//! Each pod has one pause process, so its memory matters. For that reason, [`pause`] runs before the allocator or any
//! other part of the program is set up. If the pod's containers share a process namespace, the pause process has
//! pid 1 there and reaps orphaned processes.

use rustix::process::{WaitOptions, wait};
use tokio::signal::unix::{SignalKind, signal};

/// Blocks until SIGTERM or SIGINT.
pub fn pause() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()
        .expect("a runtime needs only an epoll descriptor");
    runtime.block_on(async {
        let handler = "a signal's handler can be installed in a fresh process";
        let mut terminate = signal(SignalKind::terminate()).expect(handler);
        let mut interrupt = signal(SignalKind::interrupt()).expect(handler);
        let mut child = signal(SignalKind::child()).expect(handler);
        loop {
            tokio::select! {
                _ = terminate.recv() => return,
                _ = interrupt.recv() => return,
                // Several children may have ended, even if only one signal arrives.
                _ = child.recv() => while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {},
            }
        }
    });
}
