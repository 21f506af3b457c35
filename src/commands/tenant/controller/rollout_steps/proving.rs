//! Decides whether a new image needs a trial, and ends that trial: the image is proven, or the tenant goes back.

use std::time::Duration;

use anyhow::Context;
use jiff::Timestamp;
use kagero_client::duration;
use kagero_records::tenants::Phase;
use tokio::time::Instant;

use super::Run;
use crate::TIMEOUT_SECONDS_DEFAULT;
use crate::controller::beginning::way_back;
use crate::controller::reconcile::{Reconciler, Seen};
use crate::host::Host;
use crate::plan::Plan;
use crate::pods::Pods;
use crate::record::{ControllerState, Member, Record, Stored};
use crate::rollout::proof::{self, Proof};
use crate::rollout::{Failure, Rollout, Wish};
use crate::turns::failed::Failed;

/// A new leader proves nothing for so long, because the machines may not have told it of a crash yet.
const NEWS_TIME: Duration = Duration::from_secs(10);

impl Seen {
    fn proof(&self) -> Option<&Proof> {
        self.stored.as_ref()?.proof()
    }

    /// Whether members may not serve for another reason than their image: a machine is down, or an object is damaged.
    fn has_excuse(&self, members: &[Member], host: &Host) -> bool {
        !self.damage.is_empty() || proof::present(members, &self.pods, host).len() < members.len()
    }

    /// Puts the stored trial into the status, and describes it. For a tenant without a rollout.
    pub(in crate::controller) fn tell_trial(&mut self) -> String {
        let Some((proof, stored)) = self.proof().zip(self.stored.as_ref()) else {
            self.status.on_trial.clear();
            return String::new();
        };
        let message = format!(
            "{} is on trial until the members have run it for {}. If one crashes, the tenant goes back to {}",
            stored.record.image,
            duration::format(proof::length(&self.spec)),
            proof.former.record.image
        );
        self.status.on_trial = stored.record.image.clone();
        message
    }
}

impl Run {
    /// The trial that goes on when the rollout has succeeded.
    pub(super) fn next_proof(&self, now: Timestamp) -> Option<Proof> {
        if self.tenant.record.image == self.rollout.wanted.image {
            return self.state.proof.clone();
        }
        let mut proof = self.rollout.proof.clone()?;
        proof.since = Some(now);
        Some(proof)
    }

    /// The image to which it changes, unless that is the way back from a trial.
    fn new_image(&self) -> Option<&str> {
        let (record, image) = (&self.tenant.record, &self.rollout.wanted.image);
        proof::is_new(record, self.state.proof.as_ref(), image)
            .then_some(image.as_str())
            .filter(|_| record.is_founded)
    }
}

impl Reconciler<'_> {
    /// Whether another tenant has run the image for as long as this one asks.
    pub(in crate::controller) async fn is_proven(
        &self,
        seen: &Seen,
        image: &str,
    ) -> anyhow::Result<bool> {
        let length = proof::length(&seen.spec);
        if length.is_zero() {
            return Ok(true);
        }
        for other in self.board.users_of(image) {
            let objects = other.objects(self.cluster.api);
            // Its own task reports a record that cannot be read.
            let Ok(Some(Stored { record, .. })) = Stored::read(&objects).await else {
                continue;
            };
            let pods = Pods::read(&objects).await?;
            if proof::are_with(image, &record.members)
                && proof::have_lasted(
                    length,
                    self.program.wall_time(),
                    &record.members,
                    &pods,
                    &seen.host,
                )
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Why a rollout must not go on with its new image.
    pub(super) async fn objection(
        &self,
        seen: &Seen,
        run: &Run,
    ) -> anyhow::Result<Option<Failure>> {
        let Some(image) = run.new_image().filter(|_| run.rollout.failure.is_none()) else {
            return Ok(None);
        };
        if let Some(failed) = Failed::read(self.cluster.api, image).await? {
            return Ok(Some(Failure::new(failed.refusal(&self.name, image), false)));
        }
        let members = &run.tenant.record.members;
        let proof = run.rollout.proof.as_ref();
        let crash = proof.and_then(|it| it.crash(image, members, &seen.pods, &run.host));
        Ok(crash.map(|cause| Failure::new(cause, true)))
    }

    /// Records the new image of a rollout that fails, if it is to blame. The failure then says so.
    pub(super) async fn blame(
        &self,
        seen: &Seen,
        run: &Run,
        failure: &mut Failure,
    ) -> anyhow::Result<()> {
        let Some(image) = run.new_image().filter(|_| failure.is_of_new_pod) else {
            return Ok(());
        };
        let (record, pods, host) = (&run.tenant.record, &seen.pods, &run.host);
        let (tried, started) = (
            run.rollout.unproven(record),
            proof::started(&record.members, pods, host),
        );
        let proof = run.rollout.proof.as_ref();
        let has_tried = !tried.is_empty() && tried.iter().all(|it| started.contains(it));
        if has_tried && !seen.has_excuse(&record.members, host)
            || proof.is_some_and(|it| it.crash(image, &record.members, pods, host).is_some())
        {
            failure.cause = self.condemn(image, &failure.cause).await?;
        }
        Ok(())
    }

    /// Returns the cause with its remedy.
    async fn condemn(&self, image: &str, cause: &str) -> anyhow::Result<String> {
        let failed = Failed {
            image: image.to_owned(),
            tenant: self.name.to_string(),
            cause: cause.trim_end_matches('.').to_owned(),
            time: self.program.wall_time(),
        };
        failed.store(self.cluster.api).await?;
        self.board.wake_all();
        Ok(failed.refusal(&self.name, image))
    }

    /// Does what the trial of the tenant's image needs. A rollout comes first.
    pub(in crate::controller) async fn watch_trial(
        &mut self,
        seen: &mut Seen,
    ) -> anyhow::Result<()> {
        if seen.stored.as_ref().is_none_or(|it| it.rollout().is_some()) {
            return Ok(());
        }
        seen.tell_trial();
        let Some((mut proof, mut stored)) = seen.proof().cloned().zip(seen.stored.clone()) else {
            return Ok(());
        };
        let (host, record) = (seen.host.clone(), stored.record.clone());
        let (image, members) = (&record.image, &record.members);
        if let Some(failed) = Failed::read(self.cluster.api, image).await? {
            let failure = Failure::new(failed.refusal(&self.name, image), false);
            return self.take_back(seen, proof, failure).await;
        }
        if let Some(cause) = proof.crash(image, members, &seen.pods, &host) {
            let failure = Failure::new(self.condemn(image, &cause).await?, true);
            return self.take_back(seen, proof, failure).await;
        }
        let length = proof::length(&seen.spec);
        let is_due = proof.is_due(length, self.program.wall_time(), members, &seen.pods, &host)
            && self.board.age() >= NEWS_TIME;
        let mut is_proven = false;
        if !is_due {
            self.waiting = None;
            if proof::have_lasted(Duration::ZERO, Timestamp::MAX, members, &seen.pods, &host) {
                self.board.note_advance(self.name.as_str());
            }
        } else if let Err(error) = self.check_serves(&record, &seen.pods, &host).await {
            let timeout = seen.spec.timeout_seconds.unwrap_or(TIMEOUT_SECONDS_DEFAULT);
            if seen.has_excuse(members, &host) {
                self.waiting = None;
            } else {
                self.board.note_advance(self.name.as_str());
            }
            let (since, _) = *self.waiting.get_or_insert((Instant::now(), 0));
            if since.elapsed().as_secs() >= timeout.into() {
                let cause =
                    format!("its members run, but have not served for {timeout} s: {error:#}");
                let mut failure = Failure::new(self.condemn(image, &cause).await?, true);
                failure.is_stuck = true;
                return self.take_back(seen, proof, failure).await;
            }
        } else {
            is_proven = true;
        }
        proof.note_starts(members, &seen.pods, &host);
        let proof = (!is_proven).then_some(proof);
        if proof.as_ref() != seen.proof() {
            let state = stored.state.clone().unwrap_or_default();
            self.note(&mut stored, ControllerState { proof, ..state })
                .await?;
            seen.stored = Some(stored);
            seen.tell_trial();
            self.delete_plans(seen).await?;
        }
        Ok(())
    }

    /// Checks that the tenant answers. A member that hangs does not restart, so its pod shows nothing.
    async fn check_serves(
        &mut self,
        record: &Record,
        pods: &Pods,
        host: &Host,
    ) -> anyhow::Result<()> {
        self.inquiry
            .find(&self.name, &self.own, record, pods)
            .await?;
        for index in proof::present(&record.members, pods, host) {
            self.inquiry.check_return(index).await?;
        }
        Ok(())
    }

    /// Begins a rollout that goes back to what ran before the trial.
    async fn take_back(
        &mut self,
        seen: &mut Seen,
        proof: Proof,
        failure: Failure,
    ) -> anyhow::Result<()> {
        let stored = seen.stored.clone().context("it has no record")?;
        let state = stored.state.clone().unwrap_or_default();
        let ((now, ports), host) = (self.load(&stored).await?, seen.host.clone());
        let plan = Plan::read(&self.own, &proof.former.record.plan).await?;
        let tenant = way_back(&now, proof.former, plan, &host, &ports);
        let wish = Wish {
            revision: state.applied.clone(),
            // A restored tenant has no status yet.
            generation: seen.status.observed_generation.max(1),
            attempt: seen.status.attempt.clone(),
        };
        seen.tell(
            &wish,
            Phase::Changing,
            format!("going back: {}", failure.cause),
        );
        let present = proof::present(&tenant.record.members, &seen.pods, &host);
        let rollout = Rollout::back(wish, &tenant, &present, failure);
        let state = ControllerState {
            applied: String::new(),
            placement: tenant.placement.clone(),
            rollout: None,
            proof: None,
        };
        self.waiting = None;
        let run = Run {
            tenant,
            host,
            ports,
            rollout,
            state,
        };
        self.store_run(seen, &run).await
    }
}
