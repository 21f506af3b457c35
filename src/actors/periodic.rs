//! [`every`]: periodic work of an actor.

use std::time::Duration;

use actix::prelude::*;
use futures::stream::unfold;

use crate::env::timers;

/// Calls `work` once in each `period`, until the actor stops or cancels the returned handle. Unlike actix's
/// `run_interval`, this timer fires at the same moments as the node's other timers ([`timers`]).
pub(super) fn every<A: Actor<Context = Context<A>>>(
    ctx: &mut Context<A>,
    period: Duration,
    mut work: impl FnMut(&mut A, &mut Context<A>) + 'static,
) -> SpawnHandle {
    let ticks = unfold((), move |()| async move {
        timers::sleep(period).await;
        Some(((), ()))
    });
    let working = fut::wrap_stream(ticks).map(move |(), actor: &mut A, ctx| work(actor, ctx));
    ctx.spawn(working.finish())
}
