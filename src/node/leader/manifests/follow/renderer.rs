//! [`Renderer`] runs Kustomize and Helm beside the follower, so that a slow tool holds up no other folder.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actix::Recipient;
use async_trait::async_trait;
use bytes::Bytes;
use kagero_api::ports::open_stream_message;
use kagero_apply::manifests::jobs::{CONTAINER, Jobs, Output, Shell};
use kagero_apply::manifests::printed::Printed;
use kagero_apply::manifests::rendering::{Rendered, Rendering};
use kagero_backoff::Backoff;
use kagero_interfaces::exec::{Exec, ExecOutput};
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_protocol::errors::stopping;
use kagero_protocol::streams::{OpenStream, StreamTarget};
use serde_json::Value;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A failure may be the network's. But each try starts a pod, and a mistake in a file stays.
const RETRY: Backoff = Backoff::new(Duration::from_secs(15), Duration::from_secs(3_600));
const INPUT_PIECE_BYTES: usize = 16 << 10;

/// Holds the tools' output until the cluster stores it.
#[derive(Default)]
pub(super) struct Renderer {
    state: RefCell<State>,
    has_work: Notify,
    /// Tells that there are new results.
    pub(super) has_results: Notify,
}

#[derive(Default)]
struct State {
    wanted: BTreeSet<Arc<Rendering>>,
    results: BTreeMap<Arc<Rendering>, Rendered>,
    /// For each failed one: when it runs again, and the pause before that.
    retries: BTreeMap<Arc<Rendering>, (Instant, Duration)>,
}

impl Renderer {
    pub(super) fn results(&self) -> BTreeMap<Arc<Rendering>, Rendered> {
        self.state.borrow().results.clone()
    }

    /// Forgets all others, and runs those that are due.
    pub(super) fn want(&self, wanted: BTreeSet<Arc<Rendering>>) {
        let mut state = self.state.borrow_mut();
        state.results.retain(|it, _| wanted.contains(it));
        state.retries.retain(|it, _| wanted.contains(it));
        state.wanted = wanted;
        self.has_work.notify_one();
    }

    /// Runs until it is cancelled.
    pub(super) async fn run(&self, jobs: Jobs<'_>) {
        loop {
            let due = self.state.borrow().due();
            if due.is_empty() {
                self.has_work.notified().await;
                continue;
            }
            let take = |rendering, result| {
                self.state.borrow_mut().add(rendering, result);
                self.has_results.notify_one();
            };
            jobs.render(due, take).await;
        }
    }
}

impl State {
    fn due(&self) -> BTreeSet<Arc<Rendering>> {
        let is_due = |rendering: &&Arc<Rendering>| match self.retries.get(*rendering) {
            Some((time, _)) => *time <= Instant::now(),
            None => !self.results.contains_key(*rendering),
        };
        self.wanted.iter().filter(is_due).cloned().collect()
    }

    fn add(&mut self, rendering: Arc<Rendering>, result: Rendered) {
        let earlier = self.retries.remove(&rendering);
        if result.is_err() {
            let pause = earlier.map_or(RETRY.first(), |(_, pause)| RETRY.after(pause));
            self.retries
                .insert(rendering.clone(), (Instant::now() + pause, pause));
        }
        self.results.insert(rendering, result);
    }
}

/// Reaches pods through their nodes.
pub(super) struct Pods<'a>(pub &'a Recipient<OpenStream>, pub WorkerThreads);

#[async_trait(?Send)]
impl Shell for Pods<'_> {
    async fn run(
        &self,
        pod: &Value,
        command: Vec<String>,
        input: Vec<u8>,
        output: &mut Output,
    ) -> Result<i32, String> {
        let target = StreamTarget::Exec {
            container: CONTAINER.to_owned(),
            command,
            stdin: true,
            terminal: false,
        };
        let opening = async {
            let opened = self.0.send(open_stream_message(pod, target)?).await;
            opened.unwrap_or_else(|_| Err(stopping()))
        };
        let Exec {
            stdin,
            output: mut events,
            ..
        } = opening.await.map_err(|status| status.message)?;
        let sending = async move {
            let stdin = stdin?;
            for piece in input.chunks(INPUT_PIECE_BYTES) {
                // If the command ends early, its exit code tells why.
                stdin.send(Bytes::copy_from_slice(piece)).await.ok()?;
            }
            Some(())
        };
        let receiving = async move {
            loop {
                match events
                    .recv()
                    .await
                    .ok_or("the connection to its pod has ended")?
                {
                    ExecOutput::Stdout(piece) => output.add(true, &piece)?,
                    ExecOutput::Stderr(piece) => output.add(false, &piece)?,
                    ExecOutput::Ended(code) => return code.map_err(|error| error.to_string()),
                }
            }
        };
        futures::future::join(sending, receiving).await.1
    }

    async fn compute(&self, work: Box<dyn FnOnce() -> Printed + Send>) -> Result<Printed, String> {
        self.1.compute(work).await.map_err(|it| it.to_string())
    }
}
