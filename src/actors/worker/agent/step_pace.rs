//! [`StepPace`] decides when the agent gets an extra tick, after a step has left work unfinished.

use std::ops::Range;
use std::time::Duration;

use actix::{AsyncContext, Context};
use kagero_agent::Input;

use super::NodeAgent;

/// The shortest pause before an extra tick. Other tasks on the thread run during the pause.
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// The pause is at least this many times as long as the steps since the last tick began. So the agent takes about a
/// quarter of the thread. If its other steps alone take more, the work waits for the periodic tick, which never pauses.
const PAUSE_FACTOR: u32 = 3;

/// The state of the pause. Times are those of `Clock::now`.
#[derive(Default)]
pub(super) struct StepPace {
    pause_ends_at: Duration,
    is_tick_scheduled: bool,
}

impl StepPace {
    /// Counts a step that ran during `time`.
    pub(super) fn on_step(&mut self, is_tick: bool, time: Range<Duration>) {
        if is_tick {
            self.pause_ends_at = time.start;
        }
        self.pause_ends_at += time.end.saturating_sub(time.start) * (1 + PAUSE_FACTOR);
    }
}

impl NodeAgent {
    /// Gives the agent an extra tick when the pause has ended. Each step in between makes the pause longer.
    pub(super) fn schedule_tick(&mut self, ctx: &mut Context<Self>) {
        if std::mem::replace(&mut self.step_pace.is_tick_scheduled, true) {
            return;
        }
        ctx.run_later(PAUSE_MIN, |agent, ctx| {
            agent.step_pace.is_tick_scheduled = false;
            if agent.clock.now() < agent.step_pace.pause_ends_at {
                agent.schedule_tick(ctx);
            } else {
                agent.step(Input::Tick, ctx);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: only the steps before the pause counted, so the agent took half of the thread.
    #[test]
    fn steps_during_a_pause_make_it_longer_until_the_next_tick() {
        let (mut pace, ms) = (StepPace::default(), Duration::from_millis);
        for (is_tick, began, ended, pause_end) in [
            (true, 100, 110, 140),
            (false, 115, 135, 220),
            (true, 150, 151, 154),
        ] {
            pace.on_step(is_tick, ms(began)..ms(ended));
            assert_eq!(pace.pause_ends_at, ms(pause_end));
        }
    }
}
