//! [`spawn_task`] runs an actor's asynchronous work without keeping other actors waiting.

use actix::prelude::*;
use futures::FutureExt;

/// Runs `work` in its own task, until it ends or the actor stops.
///
/// Use this instead of `ctx.spawn` if `work` sends the actor a message whose handler starts more work. actix keeps
/// polling an actor for as long as the actor spawns new futures. So if each future ends quickly, no other task runs on
/// the thread until the whole chain has ended, and Raft misses its heartbeats.
pub(super) fn spawn_task<A: Actor<Context = Context<A>>>(
    ctx: &mut Context<A>,
    work: impl Future<Output = ()> + 'static,
) {
    // Dropping the handle cancels the task.
    let (task, handle) = work.remote_handle();
    tokio::task::spawn_local(task);
    ctx.spawn(fut::wrap_future(handle));
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;

    use tokio::sync::oneshot;

    use super::*;

    const CHAIN_LENGTH: usize = 1_000;

    /// An actor that starts more work each time its work ends.
    struct Chain {
        links: Rc<Cell<usize>>,
    }

    impl Actor for Chain {
        type Context = Context<Self>;
    }

    #[derive(Message)]
    #[rtype(result = "()")]
    struct WorkEnded;

    impl Handler<WorkEnded> for Chain {
        type Result = ();

        fn handle(&mut self, _: WorkEnded, ctx: &mut Context<Self>) {
            self.links.set(self.links.get() + 1);
            let me = ctx.address();
            if self.links.get() < CHAIN_LENGTH {
                spawn_task(ctx, async move { me.do_send(WorkEnded) });
            }
        }
    }

    #[actix::test]
    async fn other_tasks_run_while_an_actor_keeps_starting_work() {
        let links = Rc::new(Cell::new(0));
        let chain = Chain {
            links: links.clone(),
        };
        chain.start().do_send(WorkEnded);
        let other_task = tokio::task::spawn_local(async move { links.get() });
        assert_eq!(other_task.await.unwrap(), 1);
    }

    #[actix::test]
    async fn the_work_is_dropped_when_the_actor_stops() {
        let (held_by_work, dropped) = oneshot::channel::<()>();
        Chain::create(|ctx| {
            spawn_task(ctx, async move {
                let _held = held_by_work;
                std::future::pending::<()>().await;
            });
            ctx.stop();
            let links = Rc::default();
            Chain { links }
        });
        assert!(dropped.await.is_err());
    }
}
