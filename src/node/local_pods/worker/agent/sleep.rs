//! Keeps the gates of the pods that may sleep, wakes such a pod for a stream, and saves them for the next process
//! (`src/docs/sleep.md`).

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use futures::FutureExt;
use futures::future::RemoteHandle;
use kagero_agent::{GateOrder, GateReport, Input, PodUsage, Resource, Uid};
use kagero_interfaces::checkpoint::Checkpoint;
use kagero_interfaces::exec::Exec;
use kagero_interfaces::probe::{NetworkProber, Prober};
use kagero_interfaces::runtime::GateError;
use kagero_replica::tasks::spawn_task;
use kagero_resource::cache::sleep;
use tokio::sync::{mpsc, oneshot, watch};
use tracing::warn;

use super::{NodeAgent, USAGE_TIMEOUT};

/// The pause before a gate that has failed is opened again.
const RETRY_DELAY: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Gates {
    by_pod: BTreeMap<Uid, KeptGate>,
    /// The streams that wait for their pods to wake.
    waiting: Vec<(Uid, oneshot::Sender<()>)>,
    is_measuring: bool,
}

struct KeptGate {
    sandbox_id: String,
    orders: watch::Sender<GateOrder>,
    prober: Rc<OnceCell<Rc<dyn Prober>>>,
    /// Dropping it ends the task.
    _task: RemoteHandle<()>,
}

#[derive(Message)]
#[rtype(result = "()")]
enum SleepEvent {
    Reported {
        uid: Uid,
        sandbox_id: String,
        report: Result<GateReport, String>,
    },
    /// `None` if the runtime has not answered.
    Measured(Option<Vec<PodUsage>>),
    StreamEnded(Uid),
}

/// Keeps a pod awake until it is dropped.
pub(super) struct StreamGuard(Uid, Addr<NodeAgent>);

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.1.do_send(SleepEvent::StreamEnded(self.0.clone()));
    }
}

impl StreamGuard {
    /// Keeps the pod awake until the stream ends.
    pub(super) fn during(self, mut exec: Exec) -> Exec {
        let (sender, receiver) = mpsc::channel(1);
        let mut output = std::mem::replace(&mut exec.output, receiver);
        kagero_interfaces::task::spawn(async move {
            let _guard = self;
            let forward = async {
                while let Some(piece) = output.recv().await
                    && sender.send(piece).await.is_ok()
                {}
            };
            tokio::select! {
                biased;
                () = sender.closed() => {}
                () = forward => {}
            }
        });
        exec
    }
}

impl NodeAgent {
    /// Takes over the pods that may sleep from the earlier process, and saves them for the next. `checkpoint` gets Secrets.
    #[doc(hidden)]
    #[must_use]
    pub fn with_sleepers(mut self, checkpoint: Option<Rc<dyn Checkpoint>>) -> Self {
        if let Some(saved) = checkpoint.as_ref().and_then(|it| it.get())
            && let Err(error) = self.agent.inherit_sleepers(&saved, self.clock.since_boot())
        {
            // The error's text may quote a Secret.
            warn!(kind = ?error.classify(), "cannot read the sleeping pods of the earlier process: they wake once this node has a leader");
        }
        self.saved_sleepers = checkpoint;
        self
    }

    /// Call this after each step.
    pub(super) fn save_sleepers(&mut self) {
        if let Some(checkpoint) = &self.saved_sleepers
            && let Some(bytes) = self.agent.take_unsaved_sleepers()
            && let Err(error) = checkpoint.put(&bytes)
        {
            warn!(%error, "cannot save the pods that may sleep in --run-dir: after a restart of this process they may need a leader to wake");
            if let Err(error) = checkpoint.put(&[]) {
                warn!(%error, "cannot remove their outdated definitions either");
            }
        }
    }

    /// Call this before each step. The first pods that may sleep arrive with a leader's message.
    pub(super) fn note_free_memory(&mut self, input: &Input) {
        let is_wanted = match input {
            Input::Desired(desired) => desired
                .upsert
                .iter()
                .any(|it| sleep::idle_time(it.pod()).is_some()),
            Input::Tick => self.agent.has_sleepers(),
            _ => false,
        };
        if is_wanted {
            let memory = self
                .machine
                .as_ref()
                .and_then(|it| it.resource_amounts().remove(&Resource::Memory));
            self.agent.set_free_memory(memory);
        }
    }

    /// Call this after each step, before its actions are performed.
    pub(super) fn follow_sleep(&mut self, ctx: &mut Context<Self>) {
        let now = self.clock.since_boot();
        let mut known = std::mem::take(&mut self.gates.by_pod);
        for (uid, sandbox_id, addresses, order) in self.agent.gates(now) {
            let gate = match known.remove(uid).filter(|it| it.sandbox_id == sandbox_id) {
                Some(gate) if *gate.orders.borrow() == order => gate,
                Some(gate) => {
                    gate.orders.send_replace(order);
                    gate
                }
                None => self.keep_gate(uid, sandbox_id, addresses, order, ctx),
            };
            self.gates.by_pod.insert(uid.clone(), gate);
        }
        // The end of a sender is the signal.
        let is_waiting = |(uid, _): &(Uid, _)| !self.agent.takes_streams(uid, now);
        self.gates.waiting.retain(is_waiting);
    }

    /// Call this each second.
    pub(super) fn measure_sleepers(&mut self, ctx: &mut Context<Self>) {
        if !self.gates.is_measuring && self.agent.wants_usage(self.clock.since_boot()) {
            self.gates.is_measuring = true;
            let (runtime, me) = (Rc::clone(&self.runtime), ctx.address());
            spawn_task(ctx, async move {
                let usage = tokio::time::timeout(USAGE_TIMEOUT, runtime.usage()).await;
                me.do_send(SleepEvent::Measured(usage.ok().and_then(Result::ok)));
            });
        }
    }

    fn keep_gate(
        &self,
        uid: &str,
        sandbox_id: &str,
        addresses: &[IpAddr],
        order: GateOrder,
        ctx: &Context<Self>,
    ) -> KeptGate {
        let (orders, mut receiver) = watch::channel(order);
        let prober = Rc::new(OnceCell::<Rc<dyn Prober>>::new());
        let (runtime, me, inside) = (Rc::clone(&self.runtime), ctx.address(), prober.clone());
        let (uid, id, addresses) = (uid.to_owned(), sandbox_id.to_owned(), addresses.to_vec());
        let keep = async move {
            let send = |report| {
                me.do_send(SleepEvent::Reported {
                    uid: uid.clone(),
                    sandbox_id: id.clone(),
                    report,
                });
            };
            loop {
                let attempt = async {
                    let gate = runtime.gate(&id, &addresses).await?;
                    inside.get_or_init(|| Rc::new(NetworkProber::new(gate.inside())));
                    Ok::<_, GateError>(gate.keep(&mut receiver, &|it| send(Ok(it))).await?)
                };
                let Err(error) = attempt.await else { return };
                send(Err(error.to_string()));
                if matches!(error, GateError::Unsupported) {
                    return;
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        };
        let (task, handle) = keep.remote_handle();
        kagero_interfaces::task::spawn(task);
        KeptGate {
            sandbox_id: sandbox_id.to_owned(),
            orders,
            prober,
            _task: handle,
        }
    }

    /// The prober whose connections pass the pod's gate, if it has one.
    pub(super) fn prober_for(&self, uid: &str) -> Rc<dyn Prober> {
        let inside = self.gates.by_pod.get(uid).and_then(|it| it.prober.get());
        Rc::clone(inside.unwrap_or(&self.prober))
    }

    /// The future completes when the pod has woken, or has failed to. `None` if the pod never sleeps.
    pub(super) fn wake_for_stream(
        &mut self,
        uid: &str,
        ctx: &mut Context<Self>,
    ) -> Option<impl Future<Output = StreamGuard> + use<>> {
        self.agent.begin_stream(uid).then(|| {
            let (guard, (sender, woken)) = (
                StreamGuard(uid.to_owned(), ctx.address()),
                oneshot::channel(),
            );
            self.gates.waiting.push((uid.to_owned(), sender));
            self.step(Input::Tick, ctx);
            woken.map(|_| guard)
        })
    }
}

impl Handler<SleepEvent> for NodeAgent {
    type Result = ();

    fn handle(&mut self, event: SleepEvent, ctx: &mut Self::Context) {
        match event {
            SleepEvent::Reported {
                uid,
                sandbox_id,
                report,
            } => {
                if self.agent.on_gate_report(&uid, &sandbox_id, report) {
                    self.schedule_tick(ctx);
                }
            }
            SleepEvent::Measured(usage) => {
                self.gates.is_measuring = false;
                if let Some(usage) = usage {
                    self.agent.note_usage(&usage, self.clock.since_boot());
                }
            }
            SleepEvent::StreamEnded(uid) => self.agent.end_stream(&uid),
        }
    }
}
