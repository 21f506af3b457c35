//! [`PauseSwitch`]: holds back a process's network traffic while the process is paused.
//!
//! The network simulator, turmoil, cannot pause a single host: it can only run the host or crash it. So a pause is
//! imitated by its effects: nothing is sent, nothing is read, the clock stands still (`clock.rs`), and afterwards
//! everything arrives at once. tokio's timers inside the process keep firing, but nothing outside the process can
//! notice them.

use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// Pauses and resumes a process's traffic. A new switch is not paused. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct PauseSwitch(Rc<RefCell<SwitchState>>);

#[derive(Debug, Default)]
struct SwitchState {
    is_paused: bool,
    wakers: Vec<Waker>,
}

impl PauseSwitch {
    /// Stops all traffic.
    pub fn pause(&self) {
        self.0.borrow_mut().is_paused = true;
    }

    /// Lets traffic pass again, including the traffic that was held back.
    pub fn resume(&self) {
        let wakers = {
            let mut state = self.0.borrow_mut();
            state.is_paused = false;
            std::mem::take(&mut state.wakers)
        };
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Whether the process is paused.
    pub fn is_paused(&self) -> bool {
        self.0.borrow().is_paused
    }

    /// Returns `Ready` if the process is not paused. Otherwise the task is woken when the process resumes.
    pub fn poll_resumed(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.0.borrow_mut();
        if !state.is_paused {
            return Poll::Ready(());
        }
        if !state.wakers.iter().any(|waker| waker.will_wake(cx.waker())) {
            state.wakers.push(cx.waker().clone());
        }
        Poll::Pending
    }

    /// Waits until traffic may pass.
    pub async fn wait_while_paused(&self) {
        poll_fn(|cx| self.poll_resumed(cx)).await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn nothing_passes_while_the_process_is_paused() {
        let pause_switch = PauseSwitch::default();
        assert_eq!(pause_switch.wait_while_paused().now_or_never(), Some(()));
        pause_switch.pause();
        assert_eq!(pause_switch.wait_while_paused().now_or_never(), None);
        pause_switch.clone().resume();
        assert_eq!(pause_switch.wait_while_paused().now_or_never(), Some(()));
    }
}
