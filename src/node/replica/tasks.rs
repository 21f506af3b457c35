//! [`spawn_task`] runs an actor's asynchronous work without keeping other actors waiting.

use actix::prelude::*;
use futures::FutureExt;

/// Runs `work` in its own task, until it ends or the actor stops.
///
/// Use this instead of `ctx.spawn` if `work` sends the actor a message whose handler starts more work. actix keeps
/// polling an actor for as long as the actor spawns new futures. So if each future ends quickly, no other task runs on
/// the thread until the last future has ended.
pub fn spawn_task<A: Actor<Context = Context<A>>>(
    ctx: &mut Context<A>,
    work: impl Future<Output = ()> + 'static,
) {
    // Dropping the handle cancels the task.
    let (task, handle) = work.remote_handle();
    kagero_interfaces::task::spawn(task);
    ctx.spawn(fut::wrap_future(handle));
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;

    use tokio::sync::oneshot;

    use super::*;

    const REPETITIONS: usize = 1_000;

    /// An actor that starts more work each time its work ends.
    struct RepeatingActor {
        ended_count: Rc<Cell<usize>>,
    }

    impl Actor for RepeatingActor {
        type Context = Context<Self>;
    }

    #[derive(Message)]
    #[rtype(result = "()")]
    struct WorkEnded;

    impl Handler<WorkEnded> for RepeatingActor {
        type Result = ();

        fn handle(&mut self, _: WorkEnded, ctx: &mut Context<Self>) {
            self.ended_count.set(self.ended_count.get() + 1);
            let me = ctx.address();
            if self.ended_count.get() < REPETITIONS {
                spawn_task(ctx, async move { me.do_send(WorkEnded) });
            }
        }
    }

    #[actix::test]
    async fn other_tasks_run_while_an_actor_keeps_starting_work() {
        let ended_count = Rc::new(Cell::new(0));
        let actor = RepeatingActor {
            ended_count: ended_count.clone(),
        };
        actor.start().do_send(WorkEnded);
        let other_task = tokio::task::spawn_local(async move { ended_count.get() });
        assert_eq!(other_task.await.unwrap(), 1);
    }

    #[actix::test]
    async fn the_work_is_dropped_when_the_actor_stops() {
        let (drop_sender, drop_receiver) = oneshot::channel::<()>();
        RepeatingActor::create(|ctx| {
            spawn_task(ctx, async move {
                let _held = drop_sender;
                std::future::pending::<()>().await;
            });
            ctx.stop();
            let ended_count = Rc::default();
            RepeatingActor { ended_count }
        });
        assert!(drop_receiver.await.is_err());
    }
}
