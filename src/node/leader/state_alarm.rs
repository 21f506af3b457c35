//! [`StateAlarm`] writes a log line and an Event when the cluster's state reaches its size quota, and again when the
//! state has free space.
//!
//! The alarm is like etcd's `NOSPACE` alarm, but clears itself. The alarm does not reject writes. Instead,
//! `raft/state_quota.rs` checks each write, so a small write may still succeed while the alarm is on.

use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use kagero_control::{EventSource, Level, event};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_protocol::messages::{
    Applied, BecameLeader, LostLeadership, STATE_FULL_PERCENT, Submit,
};
use kagero_replica::metrics::{QuotaMetrics, RefusedWrites};
use kagero_replica::periodic::every;
use kagero_replica::raft::state_quota::ALARM_NAMESPACE;

/// How often the leader checks the size of the state.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The alarm begins at [`STATE_FULL_PERCENT`] of the quota, or with the first write that is refused. It ends when the
/// state takes less than this percentage of the quota, and no write was refused for [`CLEAR_DELAY`].
const CLEAR_PERCENT: u64 = 90;
/// How long the state must stay below [`CLEAR_PERCENT`], without a refused write, before the alarm ends. Because of
/// this delay, the alarm writes at most two Events in 30 s.
const CLEAR_DELAY: Duration = Duration::from_secs(30);

/// The actor that raises and clears the alarm. Invariant: `timer` is set if and only if this node leads.
pub struct StateAlarm {
    submit: Recipient<Submit>,
    clock: Rc<dyn Clock>,
    entropy: Entropy,
    quota_metrics: QuotaMetrics,
    timer: Option<SpawnHandle>,
    /// The numbers of refused writes at the last check.
    refusals: RefusedWrites,
    /// The last time at which the state was too full, on the node's clock. `None` while the alarm is off.
    last_full_at: Option<Duration>,
}

impl StateAlarm {
    /// Creates an alarm that reads the size of the state from `quota_metrics`.
    pub fn new(
        submit: Recipient<Submit>,
        clock: Rc<dyn Clock>,
        entropy: Entropy,
        quota_metrics: QuotaMetrics,
    ) -> Self {
        Self {
            submit,
            clock,
            entropy,
            quota_metrics,
            timer: None,
            refusals: RefusedWrites::default(),
            last_full_at: None,
        }
    }

    fn check(&mut self, _: &mut Context<Self>) {
        let now = self.clock.now();
        let (used, quota) = (
            self.quota_metrics.used.get() as u64,
            self.quota_metrics.quota.get() as u64,
        );
        let old_refusals = std::mem::replace(&mut self.refusals, self.quota_metrics.refused());
        let is_above = |percent: u64| quota > 0 && used * 100 >= quota * percent;
        let usage_text = format!(
            "the cluster's state takes {} of {} MiB",
            used.div_ceil(1 << 20),
            quota >> 20
        );
        let is_full = self.refusals != old_refusals || is_above(STATE_FULL_PERCENT);
        match self.last_full_at {
            None if is_full => {
                self.last_full_at = Some(now);
                let cause = if self.refusals.memory > old_refusals.memory {
                    "the leader's process has nearly used up its memory"
                } else {
                    &usage_text
                };
                let message = format!(
                    "{cause}: writes that make the state larger are refused. Delete objects that nobody needs, or give the \
                     nodes more memory or a larger --state-quota"
                );
                tracing::error!("{message}");
                self.write_event(Level::Warning, "StateFull", &message);
            }
            Some(_) if is_full || is_above(CLEAR_PERCENT) => self.last_full_at = Some(now),
            Some(last_full_at) if now.saturating_sub(last_full_at) >= CLEAR_DELAY => {
                self.last_full_at = None;
                let message = format!("{usage_text}: there is room again");
                tracing::info!("{message}");
                self.write_event(Level::Normal, "StateHasRoom", &message);
            }
            Some(_) | None => {}
        }
    }

    /// Writes an Event, which `kubectl get events -A` shows.
    fn write_event(&mut self, level: Level, reason: &str, message: &str) {
        let meta = kagero_control::named(ALARM_NAMESPACE);
        let source = EventSource::core("kagero-state-quota", "Namespace", &meta);
        let now = self.clock.wall_time();
        let event = event(source, level, reason, message, now, &mut self.entropy);
        self.submit.do_send(Submit(vec![event]));
    }
}

impl Actor for StateAlarm {
    type Context = Context<Self>;
}

impl Handler<BecameLeader> for StateAlarm {
    type Result = ();

    fn handle(&mut self, _: BecameLeader, ctx: &mut Self::Context) {
        self.refusals = self.quota_metrics.refused();
        self.last_full_at = None;
        let timer = self.timer.replace(every(ctx, CHECK_INTERVAL, Self::check));
        assert!(timer.is_none(), "`BecameLeader` arrived twice in a row");
    }
}

impl Handler<Applied> for StateAlarm {
    type Result = ();

    /// Does nothing, because the alarm reads the metrics every second and does not need to see each change.
    fn handle(&mut self, _: Applied, _: &mut Self::Context) {}
}

impl Handler<LostLeadership> for StateAlarm {
    type Result = ();

    fn handle(&mut self, _: LostLeadership, ctx: &mut Self::Context) {
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
    }
}

#[cfg(test)]
mod tests {
    use kagero_interfaces::clock::SystemClock;
    use kagero_replica::metrics::RaftMetrics;
    use kagero_resource::{Reply, Status, Verb};
    use kagero_store::View;
    use prometheus::Registry;
    use serde_json::Value;
    use tokio::sync::mpsc;
    use tokio::time::{advance, sleep};

    use super::*;

    /// Receives Events, and sends the `reason` field of each Event to a channel.
    struct EventRecorder(mpsc::UnboundedSender<String>);

    impl Actor for EventRecorder {
        type Context = Context<Self>;
    }

    impl Handler<Submit> for EventRecorder {
        type Result = Vec<Result<Reply, Status>>;

        fn handle(&mut self, Submit(requests): Submit, _: &mut Self::Context) -> Self::Result {
            for request in requests {
                let Verb::Create(event) = request.verb else {
                    panic!("expected a request that creates an Event");
                };
                let name = event["metadata"]["name"].as_str().unwrap();
                assert!(
                    name.starts_with("kube-system."),
                    "the quota check recognises the alarm's Events by this prefix"
                );
                assert_eq!(event["metadata"]["namespace"], "default");
                let reason = event.get("reason").and_then(Value::as_str);
                self.0.send(reason.unwrap().to_owned()).unwrap();
            }
            Vec::new()
        }
    }

    async fn advance_seconds(seconds: u64) {
        for _ in 0..seconds {
            advance(Duration::from_secs(1)).await;
            sleep(Duration::from_millis(1)).await;
        }
    }

    #[actix::test]
    async fn alarm_begins_and_ends_with_one_event_each() {
        tokio::time::pause();
        let (sender, mut reasons) = mpsc::unbounded_channel();
        let quota_metrics = RaftMetrics::new(&Registry::new()).unwrap().quota_metrics();
        let recorder = EventRecorder(sender).start().recipient();
        let clock = Rc::new(SystemClock::new());
        let alarm = StateAlarm::new(
            recorder,
            clock,
            Entropy::from_seed(1),
            quota_metrics.clone(),
        )
        .start();
        let (term, view) = (1, View::default());
        quota_metrics.quota.set(100 << 20);
        quota_metrics.used.set(94 << 20);
        alarm.send(BecameLeader { term, view }).await.unwrap();
        advance_seconds(5).await;
        assert!(
            reasons.try_recv().is_err(),
            "the alarm should be off below 95 %"
        );
        // This counter records a write that was refused because of the quota.
        quota_metrics.no_space.inc();
        advance_seconds(5).await;
        assert_eq!(reasons.try_recv().unwrap(), "StateFull");
        quota_metrics.used.set(91 << 20);
        advance_seconds(60).await;
        assert!(
            reasons.try_recv().is_err(),
            "the alarm should stay on above 90 %"
        );
        quota_metrics.used.set(89 << 20);
        advance_seconds(20).await;
        quota_metrics.no_space.inc();
        advance_seconds(20).await;
        assert!(
            reasons.try_recv().is_err(),
            "a refused write should keep the alarm on"
        );
        advance_seconds(20).await;
        assert_eq!(reasons.try_recv().unwrap(), "StateHasRoom");
        alarm.send(LostLeadership).await.unwrap();
        quota_metrics.no_space.inc();
        advance_seconds(5).await;
        assert!(
            reasons.try_recv().is_err(),
            "only the leader should raise the alarm"
        );
    }
}
