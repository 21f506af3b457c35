//! [`every`] and [`every_varying`] run an actor's periodic work.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use futures::stream::unfold;
use kagero_interfaces::timers;

/// Calls `work` once in each `period`, until the actor stops or the returned handle is cancelled. Unlike actix's
/// `run_interval`, this timer fires at the same moments as the node's other timers ([`timers`]), so that an idle node
/// wakes up less often.
pub fn every<A: Actor<Context = Context<A>>>(
    ctx: &mut Context<A>,
    period: Duration,
    mut work: impl FnMut(&mut A, &mut Context<A>) + 'static,
) -> SpawnHandle {
    let ticks = unfold((), move |()| async move {
        timers::sleep(period).await;
        Some(((), ()))
    });
    let task = fut::wrap_stream(ticks).map(move |(), actor: &mut A, ctx| work(actor, ctx));
    ctx.spawn(task.finish())
}

/// Like [`every`], but the period depends on the actor's state. `period` is called now, and after each call of `work`.
pub fn every_varying<A: Actor<Context = Context<A>>>(
    actor: &A,
    ctx: &mut Context<A>,
    period: fn(&A) -> Duration,
    work: fn(&mut A, &mut Context<A>),
) -> VaryingTimer {
    let timer = VaryingTimer::default();
    timer.schedule_next_call(actor, ctx, period, work);
    timer
}

/// The timer of [`every_varying`]. It holds the handle of the next call. Dropping this value does not stop the timer.
#[derive(Clone, Default)]
pub struct VaryingTimer(Rc<Cell<SpawnHandle>>);

impl VaryingTimer {
    /// Stops the timer. This has no effect if it is called from the timer's own `work` function.
    pub fn cancel<A: Actor<Context = Context<A>>>(&self, ctx: &mut Context<A>) {
        ctx.cancel_future(self.0.get());
    }

    fn schedule_next_call<A: Actor<Context = Context<A>>>(
        &self,
        actor: &A,
        ctx: &mut Context<A>,
        period: fn(&A) -> Duration,
        work: fn(&mut A, &mut Context<A>),
    ) {
        let timer = self.clone();
        let fire = move |actor: &mut A, ctx: &mut Context<A>| {
            work(actor, ctx);
            timer.schedule_next_call::<A>(actor, ctx, period, work);
        };
        let next = ctx.run_later(timers::delay(period(actor)), fire);
        self.0.set(next);
    }
}
