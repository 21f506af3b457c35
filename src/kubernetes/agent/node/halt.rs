//! Halts all pods of the node, with or without a leader (see `pod/halt.rs`).

use std::time::Duration;

use super::{Agent, PodState};

impl Agent {
    /// From the next step on, stops all pods and starts none. No grace period lasts beyond `deadline`.
    #[doc(hidden)]
    pub fn halt(&mut self, deadline: Duration) {
        self.halt_deadline = Some(deadline);
    }

    /// The longest grace period of the pods that have not stopped; `None` once all are known to have.
    #[doc(hidden)]
    pub fn unfinished_halt(&self) -> Option<Duration> {
        let longest = self
            .pods
            .values()
            .filter_map(PodState::unfinished_halt)
            .max();
        longest.or((!self.has_inventory).then_some(Duration::ZERO))
    }
}
