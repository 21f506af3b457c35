//! [`OnLane`] reaches a value that is not an actor and cannot leave its lane.

use std::io;
use std::rc::Rc;

use kagero_resource::Status;
use tokio::sync::{mpsc, oneshot};

use super::{Lane, LaneEnv, Lanes};
use crate::task::spawn;

type Call<T> = Box<dyn FnOnce(Rc<T>) + Send>;

/// The lane has ended before it answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node is stopping")]
pub struct LaneEnded;

impl From<LaneEnded> for Status {
    fn from(error: LaneEnded) -> Self {
        Self::unavailable(error.to_string())
    }
}

/// A handle that any lane may hold. The value lives as long as a handle or a call does.
pub struct OnLane<T>(mpsc::UnboundedSender<Call<T>>);

impl<T> Clone for OnLane<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: 'static> OnLane<T> {
    /// A handle to a value of the current lane.
    pub fn new(value: Rc<T>) -> Self {
        let (sender, calls) = mpsc::unbounded_channel();
        serve(value, calls);
        Self(sender)
    }

    /// Runs `work` as a task of the value's lane. Dropping the future cancels that task.
    pub async fn call<F>(
        &self,
        work: impl FnOnce(Rc<T>) -> F + Send + 'static,
    ) -> Result<F::Output, LaneEnded>
    where
        F: Future<Output: Send> + 'static,
    {
        let (mut reply, result) = oneshot::channel();
        let call = move |value| {
            let work = work(value);
            spawn(async move {
                tokio::select! {
                    biased;
                    () = reply.closed() => {}
                    // An error means that the caller has gone just now.
                    output = work => drop(reply.send(output)),
                }
            });
        };
        self.0.send(Box::new(call)).map_err(|_| LaneEnded)?;
        result.await.map_err(|_| LaneEnded)
    }
}

impl OnLane<LaneEnv> {
    /// Starts a lane, and returns the handle to its environment.
    pub fn start(lanes: &dyn Lanes, lane: Lane, env: LaneEnv) -> io::Result<Self> {
        let (sender, calls) = mpsc::unbounded_channel();
        lanes.start(lane, env, Box::new(|env| serve(Rc::new(env), calls)))?;
        Ok(Self(sender))
    }
}

fn serve<T: 'static>(value: Rc<T>, mut calls: mpsc::UnboundedReceiver<Call<T>>) {
    spawn(async move {
        while let Some(call) = calls.recv().await {
            call(value.clone());
        }
    });
}
