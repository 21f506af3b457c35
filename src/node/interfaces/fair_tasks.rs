//! [`FairTasks`]: shares a lane among flows, by the same queue as the worker threads.
//!
//! tokio polls tasks in the order in which they became ready, so one user would wait behind all connections of another.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use futures::future::LocalBoxFuture;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::coop::has_budget_remaining;
use tokio::task::{JoinHandle, yield_now};
use tokio::time::Instant;

use crate::fair_queue::{CHARGE_MIN, FairQueue};

/// After this time, the lane looks at its sockets and timers, and runs its other tasks. The requests of one slice reach
/// Raft's lane as one batch, so a shorter slice costs throughput.
const SLICE: Duration = Duration::from_millis(4);

/// Futures that are polled as one task of the lane. They end when this value is dropped.
pub struct FairTasks {
    tasks: Rc<Tasks>,
    last_id: Cell<u64>,
    woken: UnboundedSender<u64>,
    runner: JoinHandle<()>,
}

/// The flow that a task is charged to. Clones share it.
#[derive(Clone, Default)]
pub struct TaskFlow(Rc<RefCell<Arc<str>>>);

type Tasks = RefCell<BTreeMap<u64, Rc<Task>>>;

struct Task {
    future: RefCell<LocalBoxFuture<'static, ()>>,
    flow: TaskFlow,
    alarm: Arc<Alarm>,
}

/// Invariant: while `is_set`, the task is in the channel or in the queue exactly once, or it has ended.
struct Alarm {
    id: u64,
    is_set: AtomicBool,
    woken: UnboundedSender<u64>,
}

impl TaskFlow {
    /// The flow with this name.
    pub fn new(name: &str) -> Self {
        Self(Rc::new(RefCell::new(name.into())))
    }

    /// Charges the task's further polls to another flow.
    pub fn set(&self, name: &str) {
        self.0.replace(name.into());
    }

    /// The flow's name.
    pub fn name(&self) -> Arc<str> {
        self.0.borrow().clone()
    }
}

impl FairTasks {
    /// Starts an empty group on the calling lane.
    pub fn start() -> Self {
        let (tasks, (woken, ids)) = (Rc::<Tasks>::default(), unbounded_channel());
        Self {
            runner: crate::task::spawn(run(tasks.clone(), ids)),
            tasks,
            last_id: Cell::new(0),
            woken,
        }
    }

    /// Adds a task.
    pub fn spawn(&self, flow: TaskFlow, future: impl Future<Output = ()> + 'static) {
        let id = self.last_id.replace(self.last_id.get() + 1);
        let alarm = Arc::new(Alarm {
            id,
            is_set: AtomicBool::new(false),
            woken: self.woken.clone(),
        });
        alarm.wake_by_ref();
        let task = Task {
            future: RefCell::new(Box::pin(future)),
            flow,
            alarm,
        };
        self.tasks.borrow_mut().insert(id, Rc::new(task));
    }
}

impl Drop for FairTasks {
    fn drop(&mut self) {
        self.runner.abort();
        self.tasks.take();
    }
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_set.swap(true, Ordering::AcqRel) {
            // Sending fails only if the group has ended.
            let _ = self.woken.send(self.id);
        }
    }
}

async fn run(tasks: Rc<Tasks>, mut ids: UnboundedReceiver<u64>) {
    let mut queue = FairQueue::new(1);
    let enqueue = |queue: &mut FairQueue<_>, id| {
        if let Some(task) = tasks.borrow().get(&id) {
            queue.push(&task.flow.0.borrow(), task.clone());
        }
    };
    while let Some(id) = ids.recv().await {
        enqueue(&mut queue, id);
        let (mut spent, mut began) = (Duration::ZERO, Instant::now());
        loop {
            while let Ok(id) = ids.try_recv() {
                enqueue(&mut queue, id);
            }
            let Some((flow, task)) = queue.pop() else {
                break;
            };
            task.alarm.is_set.swap(false, Ordering::AcqRel);
            let waker = Waker::from(task.alarm.clone());
            let polled = (task.future.borrow_mut().as_mut()).poll(&mut Context::from_waker(&waker));
            if polled.is_ready() {
                tasks.borrow_mut().remove(&task.alarm.id);
            }
            drop(task);
            let time = began.elapsed();
            queue.finish(flow, time);
            (spent, began) = (spent + time.max(CHARGE_MIN), began + time);
            if spent >= SLICE || !has_budget_remaining() {
                yield_now().await;
                (spent, began) = (Duration::ZERO, Instant::now());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, poll_fn};
    use std::task::Poll;

    use tokio::sync::oneshot;

    use super::*;

    #[actix::test]
    async fn a_task_overtakes_the_busy_tasks_of_another_flow() {
        tokio::time::pause();
        let (tasks, polls) = (FairTasks::start(), Rc::new(Cell::new(0)));
        for polls in vec![polls.clone(); 1_000] {
            let spin = poll_fn(move |cx| {
                polls.set(polls.get() + 1);
                cx.waker().wake_by_ref();
                Poll::Pending
            });
            tasks.spawn(TaskFlow::new("busy"), spin);
        }
        let (sender, polls_before) = oneshot::channel();
        tasks.spawn(TaskFlow::new("quiet"), async move {
            sender.send(polls.get()).unwrap();
        });
        assert_eq!(polls_before.await, Ok(1));
    }

    #[actix::test]
    async fn the_tasks_end_with_their_group() {
        let (tasks, (sender, ended)) = (FairTasks::start(), oneshot::channel::<u8>());
        tasks.spawn(TaskFlow::default(), async move {
            sender.send(pending().await).unwrap();
        });
        yield_now().await;
        drop(tasks);
        assert!(ended.await.is_err());
    }
}
