//! Types that release 51897ac5 offered, and that no node uses. Code that names them still compiles and runs.
#![expect(deprecated, reason = "this module defines them")]

/// Pauses in long computations.
pub mod pace {
    use std::time::Duration;

    /// Yields to the other tasks of its thread.
    #[deprecated = "use `tokio::task::yield_now`"]
    pub struct Pace;

    impl Pace {
        /// A new value.
        pub fn start() -> Self {
            Self
        }

        /// The same as [`Self::start`].
        pub fn pausing_after(_work_time_max: Duration) -> Self {
            Self
        }

        /// Yields.
        pub async fn pause_if_due(&mut self) {
            tokio::task::yield_now().await;
        }

        /// Has no effect.
        pub fn restart(&mut self) {}
    }
}

/// Turns on one thread.
pub mod turns {
    use std::rc::Rc;
    use std::time::Duration;

    use kagero_interfaces::clock::Clock;

    /// Runs futures in tokio's own order.
    #[deprecated = "use `env::lanes` or `env::fair_tasks`"]
    #[derive(Clone)]
    pub struct Turns;

    /// One future's turn.
    #[deprecated = "use `env::lanes` or `env::fair_tasks`"]
    pub struct Turn;

    impl Turns {
        /// A new value.
        pub fn new(_clock: Rc<dyn Clock>) -> Self {
            Self
        }

        /// A turn.
        pub fn enter(&self) -> Turn {
            Turn
        }

        /// The same as [`Self::enter`].
        pub fn enter_as(&self, _owner: &str) -> Turn {
            Turn
        }
    }

    impl Turn {
        /// Has no effect.
        #[must_use]
        pub fn with_topic(self, _topic: u64) -> Self {
            self
        }

        /// Has no effect.
        #[must_use]
        pub fn with_expected_poll_time(self, _poll_time: Duration) -> Self {
            self
        }

        /// Has no effect.
        #[must_use]
        pub fn among_newcomers(self) -> Self {
            self
        }

        /// Runs `work`.
        pub async fn take<F: Future>(self, work: F) -> F::Output {
            work.await
        }
    }
}

/// Writes that are never forwarded.
pub mod leader_only {
    use actix::prelude::*;
    use kagero_api::store_service::{StoreService, SubmitIfLeading};
    use kagero_interfaces::lanes::LaneEnded;
    use kagero_protocol::messages::Submit;

    /// Passes each [`Submit`] on as [`SubmitIfLeading`].
    #[deprecated = "send `SubmitIfLeading`"]
    pub struct LeaderOnly(Addr<StoreService>);

    impl LeaderOnly {
        /// `service` must run on the same node.
        pub fn new(service: Addr<StoreService>) -> Self {
            Self(service)
        }
    }

    impl Actor for LeaderOnly {
        type Context = Context<Self>;
    }

    impl Handler<Submit> for LeaderOnly {
        type Result = ResponseFuture<<Submit as Message>::Result>;

        fn handle(&mut self, Submit(requests): Submit, _: &mut Self::Context) -> Self::Result {
            let (count, replies) = (requests.len(), self.0.send(SubmitIfLeading(requests)));
            Box::pin(async move {
                replies
                    .await
                    .unwrap_or_else(|_| vec![Err(LaneEnded.into()); count])
            })
        }
    }
}
