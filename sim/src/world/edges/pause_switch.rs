//! [`PauseSwitch`]: holds back a process's network traffic while the process is paused.
//!
//! turmoil cannot leave out a single host: it either runs every host or crashes one. So a pause is imitated by its
//! effects: nothing is sent, nothing is read, the clock stands still (`clock.rs`), and afterwards everything arrives at
//! once. tokio's timers inside the process continue, but their effects stay inside too.

use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// Pauses and resumes a process's traffic. Traffic passes at first. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct PauseSwitch(Rc<RefCell<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    shut: bool,
    waiting: Vec<Waker>,
}

impl PauseSwitch {
    /// Stops all traffic.
    pub fn shut(&self) {
        self.0.borrow_mut().shut = true;
    }

    /// Lets traffic pass again, including what waited.
    pub fn reopen(&self) {
        let waiting = {
            let mut inner = self.0.borrow_mut();
            inner.shut = false;
            std::mem::take(&mut inner.waiting)
        };
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Whether the process is paused.
    pub fn is_shut(&self) -> bool {
        self.0.borrow().shut
    }

    /// Ready while traffic may pass.
    pub fn poll_open(&self, cx: &Context<'_>) -> Poll<()> {
        let mut inner = self.0.borrow_mut();
        if !inner.shut {
            return Poll::Ready(());
        }
        if !inner
            .waiting
            .iter()
            .any(|waker| waker.will_wake(cx.waker()))
        {
            inner.waiting.push(cx.waker().clone());
        }
        Poll::Pending
    }

    /// Waits until traffic may pass.
    pub async fn open(&self) {
        poll_fn(|cx| self.poll_open(cx)).await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn nothing_passes_while_the_process_is_paused() {
        let pause_switch = PauseSwitch::default();
        assert_eq!(pause_switch.open().now_or_never(), Some(()));
        pause_switch.shut();
        assert_eq!(pause_switch.open().now_or_never(), None);
        pause_switch.clone().reopen();
        assert_eq!(pause_switch.open().now_or_never(), Some(()));
    }
}
