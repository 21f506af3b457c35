//! Cancels an actor's work on a message when the sender stops waiting for the reply.
//!
//! actix runs a handler's future to its end, even if the sender of the message has gone. But the API's limits count a
//! request only while its client is connected. So a client that disconnects after each request could pile up work
//! without a limit. [`Cancellable`] ends such work, and [`finish_if_dropped`] protects the part that must not be ended.

use std::pin::Pin;
use std::task::{Context, Poll};

use actix::dev::{MessageResponse, OneshotSender};
use actix::{Actor, Message};
use futures::FutureExt;
use futures::future::LocalBoxFuture;

/// The result of a handler: a future that is dropped when the sender stops waiting for the reply. A message from
/// `do_send` has no reply, so its future is never cancelled.
pub struct Cancellable<T>(LocalBoxFuture<'static, T>);

impl<T> Cancellable<T> {
    #[doc(hidden)]
    pub fn new(work: impl Future<Output = T> + 'static) -> Self {
        Self(Box::pin(work))
    }
}

impl<A: Actor, M: Message> MessageResponse<A, M> for Cancellable<M::Result> {
    fn handle(self, _: &mut A::Context, reply: Option<OneshotSender<M::Result>>) {
        kagero_interfaces::task::spawn(async move {
            let Some(mut reply) = reply else {
                return drop(self.0.await);
            };
            tokio::select! {
                biased;
                () = reply.closed() => {}
                // An error means that the sender has gone just now.
                result = self.0 => drop(reply.send(result)),
            }
        });
    }
}

/// Runs `work` in the caller's task. If the caller drops it too early, `work` continues in a task of its own.
pub fn finish_if_dropped<T: 'static>(
    work: impl Future<Output = T> + 'static,
) -> impl Future<Output = T> {
    FinishIfDropped(Some(Box::pin(work)))
}

/// Invariant: it holds the future until that has ended.
struct FinishIfDropped<T: 'static>(Option<LocalBoxFuture<'static, T>>);

impl<T> Future for FinishIfDropped<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        // It is taken out during the poll, so that a future that panics is not continued.
        let mut work = self.0.take().expect("an ended future is not polled");
        let result = work.poll_unpin(cx);
        self.0 = result.is_pending().then_some(work);
        result
    }
}

impl<T> Drop for FinishIfDropped<T> {
    fn drop(&mut self) {
        if let Some(work) = self.0.take() {
            kagero_interfaces::task::spawn(work);
        }
    }
}
