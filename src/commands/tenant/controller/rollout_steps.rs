//! Carries out the next step of a rollout. Each step is in the record before it is made.

mod proving;

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use kagero_protocol::gate::Refusal;
use kagero_records::tenants::Phase;
use kagero_resource::Verb;
use kagero_resource::grounds::Ground;
use tokio::time::Instant;

use super::reconcile::{IDLE_INTERVAL, Reconciler, Seen, is_temporary};
use crate::host::Host;
use crate::network::Ports;
use crate::objects::{PODS, QUOTAS, SECRETS};
use crate::plan::Plan;
use crate::pods::{Pods, Progress};
use crate::record::{ControllerState, Member, Record, Stored, Tenant};
use crate::rollout::{Failure, Rollout, Step};
use crate::template::{self, MEMBER_LABEL, PLAN, PRIORITY, TRIAL, member_name};
use crate::{TIMEOUT_SECONDS_DEFAULT, fit, items, text};

/// Pods announce their changes, but the tenant does not.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A rollout, with all that its steps need.
struct Run {
    tenant: Tenant,
    host: Rc<Host>,
    ports: Ports,
    rollout: Rollout,
    /// The controller's state as it is stored, without the rollout.
    state: ControllerState,
}

impl Run {
    fn stored(&self) -> Stored {
        let state = ControllerState {
            rollout: Some(self.rollout.clone()),
            ..self.state.clone()
        };
        Stored {
            record: self.tenant.record.clone(),
            state: Some(state),
        }
    }
}

/// Why a step is not made now.
enum Hold {
    /// It may pass. The stage counts up within a step, and each has the whole timeout.
    Wait {
        cause: String,
        stage: u8,
        is_of_new_pod: bool,
    },
    Fail(Failure),
}

impl Hold {
    fn of_pods(
        progress: Progress,
        is_of_new_pod: bool,
        describe: impl Fn(String) -> String,
    ) -> Result<(), Self> {
        match progress {
            Progress::Done => Ok(()),
            Progress::Waiting(cause) => Err(Self::Wait {
                cause: describe(cause),
                stage: 0,
                is_of_new_pod,
            }),
            Progress::Failed(cause) => {
                Err(Self::Fail(Failure::new(describe(cause), is_of_new_pod)))
            }
        }
    }

    fn of_tenant(error: &anyhow::Error) -> Self {
        let (cause, is_of_new_pod) = (format!("{error:#}"), false);
        if error.downcast_ref().is_none_or(Refusal::is_temporary) {
            Self::Wait {
                cause,
                stage: 1,
                is_of_new_pod,
            }
        } else {
            Self::Fail(Failure::new(cause, is_of_new_pod))
        }
    }
}

impl From<anyhow::Error> for Hold {
    fn from(error: anyhow::Error) -> Self {
        let (cause, is_of_new_pod) = (format!("{error:#}"), false);
        if is_temporary(&error) {
            Self::Wait {
                cause,
                stage: 0,
                is_of_new_pod,
            }
        } else {
            Self::Fail(Failure::new(cause, is_of_new_pod))
        }
    }
}

impl Reconciler<'_> {
    /// Makes the rollout's next step, if it is due. Returns the longest time until the next pass.
    pub(super) async fn step(&mut self, seen: &mut Seen) -> anyhow::Result<Duration> {
        let mut run = self.load_run(seen).await?;
        let wish = run.rollout.wish.clone();
        let has_failed =
            seen.status.phase == Some(Phase::Failed) && seen.status.attempt == wish.attempt;
        let phase = match (run.tenant.record.is_founded, has_failed) {
            (true, _) => Phase::Changing,
            (false, true) => Phase::Failed,
            (false, false) => Phase::Creating,
        };
        let mut failure = match Box::pin(self.make_step(seen, &mut run)).await {
            Ok(Some(deed)) => {
                seen.tell(&wish, phase, "");
                seen.status.step = deed;
                self.waiting = None;
                return Ok(Duration::ZERO);
            }
            Ok(None) => return Ok(IDLE_INTERVAL),
            Err(Hold::Fail(failure)) => failure,
            Err(Hold::Wait {
                cause,
                stage,
                is_of_new_pod,
            }) => {
                let timeout = seen.spec.timeout_seconds.unwrap_or(TIMEOUT_SECONDS_DEFAULT);
                let (since, stage) = self
                    .waiting
                    .filter(|it| it.1 >= stage)
                    .unwrap_or((Instant::now(), stage));
                self.waiting = Some((since, stage));
                if since.elapsed().as_secs() < timeout.into() {
                    seen.tell(&wish, phase, format!("waiting: {cause}"));
                    return Ok(POLL_INTERVAL);
                }
                Failure::new(
                    format!("after {timeout} s (--timeout): {cause}"),
                    is_of_new_pod,
                )
            }
        };
        let mut run = self.load_run(seen).await?;
        if !run.tenant.record.is_founded {
            // There is nothing to go back to, and the cause may still pass.
            seen.tell(&wish, Phase::Failed, failure.cause);
            return Ok(IDLE_INTERVAL);
        }
        self.waiting = None;
        if let Some(first) = run.rollout.failure.clone() {
            let message = format!("{}; going back failed too: {}", first.cause, failure.cause);
            Box::pin(self.give_up(seen, &run, message)).await?;
            return Ok(IDLE_INTERVAL);
        }
        self.blame(seen, &run, &mut failure).await?;
        seen.tell(&wish, phase, format!("going back: {}", failure.cause));
        run.rollout.go_back(failure);
        self.store(seen, &run.tenant, run.stored(), &run.host, &run.ports)
            .await?;
        Ok(Duration::ZERO)
    }

    async fn load_run(&self, seen: &Seen) -> anyhow::Result<Run> {
        let stored = seen.stored.as_ref().context("it has no record")?;
        let (tenant, ports) = self.load(stored).await?;
        let mut state = stored.state.clone().unwrap_or_default();
        Ok(Run {
            tenant,
            host: seen.host.clone(),
            ports,
            rollout: state.rollout.take().context("it has no rollout")?,
            state,
        })
    }

    pub(super) async fn load(&self, stored: &Stored) -> anyhow::Result<(Tenant, Ports)> {
        let name = &self.name;
        let (ports, secret) = (self.ports().await?, name.secret(&self.own).await?);
        let tenant = Tenant {
            name: name.clone(),
            secret: secret.with_context(|| name.lost_secret())?,
            plan: Plan::read(&self.own, &stored.record.plan).await?,
            placement: stored.state.clone().unwrap_or_default().placement,
            record: stored.record.clone(),
        };
        Ok((tenant, ports.with_context(|| name.lost_services())?))
    }

    /// Returns what it has done; `None` once the rollout has ended.
    async fn make_step(&mut self, seen: &mut Seen, run: &mut Run) -> Result<Option<String>, Hold> {
        if let Some(failure) = self.objection(seen, run).await? {
            return Err(Hold::Fail(failure));
        }
        let step = run.rollout.next(&run.tenant.record, &seen.pods);
        // A change stores the rollout itself.
        if !matches!(step, Step::Change(_)) {
            self.store_run(seen, run).await?;
        }
        let changed = match step {
            Step::Try => {
                self.try_image(run, &seen.pods).await?;
                run.rollout.is_tried = true;
                Vec::new()
            }
            Step::Await { progress, are_new } => {
                let hint = if are_new {
                    ""
                } else {
                    "; for a lost machine, use `set --replace`"
                };
                let is_founded = run.tenant.record.is_founded;
                Hold::of_pods(progress, are_new, |cause| {
                    cause + if is_founded { hint } else { "" }
                })?;
                Vec::new()
            }
            Step::Shrink => {
                run.tenant
                    .record
                    .members
                    .truncate(run.rollout.target().len());
                Vec::new()
            }
            Step::Change(indexes) => indexes,
            Step::Restart(index) => {
                self.await_returns(run, &seen.pods).await?;
                let record = &run.tenant.record;
                if run.rollout.failure.is_none() {
                    self.check_fit(
                        record,
                        &seen.pods,
                        index,
                        &run.rollout.target()[index],
                        &run.host,
                    )
                    .await?;
                }
                let spared = self.inquiry.check_spared(index, record.members.len()).await;
                spared.map_err(|error| Hold::of_tenant(&error))?;
                vec![index]
            }
            Step::End => {
                Box::pin(self.end(seen, run)).await?;
                return Ok(None);
            }
        };
        self.change(seen, run, &changed)
            .await
            .map(Some)
            .map_err(Hold::from)
    }

    async fn change(
        &mut self,
        seen: &mut Seen,
        run: &mut Run,
        indexes: &[usize],
    ) -> anyhow::Result<String> {
        let (members, mut restarted) = (&mut run.tenant.record.members, Vec::new());
        for &index in indexes {
            let next = run.rollout.target()[index].clone();
            if let Some(member) = members.get_mut(index) {
                restarted.push(member_name(index));

                *member = next;
            } else {
                members.push(next);
            }
            run.rollout.changed.insert(index);
        }
        self.store_run(seen, run).await?;
        Ok(if restarted.is_empty() {
            String::new()
        } else {
            format!("restarting {}", restarted.join(", "))
        })
    }

    async fn store_run(&mut self, seen: &mut Seen, run: &Run) -> anyhow::Result<()> {
        self.store(seen, &run.tenant, run.stored(), &run.host, &run.ports)
            .await?;
        // When a member gets another disk, its Deployment would wait for a lost machine to confirm the end of its pod.
        for (index, member) in run.tenant.record.members.iter().enumerate() {
            let claim = template::claim_name(index, member.disk);
            for pod in seen
                .pods
                .0
                .iter()
                .filter(|it| it["metadata"]["labels"][MEMBER_LABEL] == member_name(index))
            {
                if !items(&pod["spec"]["volumes"])
                    .iter()
                    .any(|it| it["persistentVolumeClaim"]["claimName"] == claim)
                {
                    self.own.delete_within(PODS, pod, Some(0)).await?;
                }
            }
        }
        Ok(())
    }

    async fn try_image(&self, run: &Run, pods: &Pods) -> Result<(), Hold> {
        let Rollout {
            wanted,
            placement,
            wish,
            ..
        } = run.rollout.clone();
        let image = wanted.image.clone();
        let pod = template::trial(
            &Tenant {
                record: wanted,
                placement,
                ..run.tenant.clone()
            },
            &wish.attempt,
        );
        let progress = pods.progress(&[&pod], 1);
        if pods.of(&pod).next().is_none() {
            self.remove_trial().await?;
            self.own
                .create(PODS, pod)
                .await
                .context("nothing was changed, because no pod can try the image")?;
        }
        Hold::of_pods(progress, true, |cause| {
            format!("nothing was changed, because {image} does not run: {cause}")
        })?;
        Ok(self.remove_trial().await?)
    }

    async fn remove_trial(&self) -> anyhow::Result<()> {
        if let Some(pod) = self.own.get(PODS, TRIAL).await? {
            self.own.delete_within(PODS, &pod, Some(0)).await?;
        }
        Ok(())
    }

    /// The pod of an earlier release may be ready before its member has the state and its vote.
    async fn await_returns(&mut self, run: &Run, pods: &Pods) -> Result<(), Hold> {
        let record = &run.tenant.record;
        self.inquiry
            .find(&self.name, &self.own, record, pods)
            .await?;
        for index in run.rollout.unproven(record) {
            let is_back = self.inquiry.check_return(index).await;
            is_back.map_err(|error| Hold::Wait {
                cause: format!("{error:#}"),
                stage: 1,
                is_of_new_pod: true,
            })?;
        }
        Ok(())
    }

    /// Fails if the member serves, and its successor `next` would be refused or find no room.
    pub(super) async fn check_fit(
        &self,
        record: &Record,
        pods: &Pods,
        index: usize,
        next: &Member,
        host: &Host,
    ) -> anyhow::Result<()> {
        let member = record.members.get(index).filter(|it| *it != next);
        let Some((member, old)) =
            member.and_then(|it| Some((it, pods.of(&it.pod).find(|pod| crate::is_ready(pod))?)))
        else {
            return Ok(());
        };
        let new = template::object(&self.name, "v1/Pod", &member_name(index), next.pod.clone());
        let mut request = self.own.request(PODS, None, Verb::Create(new.clone()));
        request.options.dry_run = true;
        let mut verdict = match self.own.api.write(request).await {
            Ok(_) => Ok(()),
            Err(status)
                if matches!(
                    status.ground(),
                    Some(Ground::QuotaJustFull | Ground::QuotaExceeded)
                ) =>
            {
                fit::check_quotas(&self.own.list(QUOTAS).await?, old, &new)
            }
            Err(status) if (400..500).contains(&status.code) && status.code != 429 => {
                Err(status.message)
            }
            Err(status) => return Err(status.into()),
        };
        // Its claim ties it to its node.
        if let Some(node) = host
            .node(text(&old["spec"]["nodeName"]))
            .filter(|_| member.disk == next.disk)
        {
            verdict = verdict.and_then(|()| Host::check_takes(node, &new));
            if verdict.is_ok() && fit::grows(old, &new) {
                verdict =
                    fit::check_room(node, &self.cluster.list(PODS).await?, old, &new, PRIORITY);
            }
        }
        verdict.map_err(|cause| {
            anyhow!(
                "the next pod of {} would not start: {cause}",
                member_name(index)
            )
        })
    }

    async fn end(&mut self, seen: &mut Seen, run: &mut Run) -> Result<(), Hold> {
        let (record, rollout) = (&run.tenant.record, &run.rollout);
        if record.is_founded {
            self.await_returns(run, &seen.pods).await?;
        }
        if let Some(failure) = &rollout.failure {
            let message = format!("{} {}: {}", self.name, rollout.fate(), failure.cause);
            return Ok(self.give_up(seen, run, message).await?);
        }
        if let Some(url) = rollout
            .wanted
            .snapshots
            .as_ref()
            .filter(|_| record.is_founded && record.plan != rollout.wanted.plan)
        {
            let verdict = self
                .inquiry
                .check_store()
                .await
                .map_err(|error| Hold::of_tenant(&error))?;
            verdict.with_context(|| {
                format!("the members cannot use {url}; correct --snapshots or --env-file")
            })?;
        }
        let wanted = Tenant {
            record: Record {
                settled: rollout.wanted.members.clone(),
                ..rollout.wanted.clone()
            },
            plan: Plan::read(&self.own, &rollout.wanted.plan).await?,
            placement: rollout.placement.clone(),
            ..run.tenant.clone()
        };
        if wanted.record.nested > 0 {
            self.set_security_level(seen, seen.spec.nested > 0, true)
                .await?;
        }
        let proof = run.next_proof(self.program.wall_time());
        // Until the cleaning is done, a new leader must find the revision open.
        for applied in [String::new(), rollout.wish.revision.clone()] {
            let is_last = !applied.is_empty();
            let state = ControllerState {
                applied,
                placement: wanted.placement.clone(),
                proof: proof.clone(),
                ..run.state.clone()
            };
            let mut stored = Stored {
                record: wanted.record.clone(),
                state: Some(state.clone()),
            };
            if is_last {
                self.note(&mut stored, state).await?;
                seen.stored = Some(stored);
            } else {
                self.store(seen, &wanted, stored, &run.host, &run.ports)
                    .await?;
                self.delete_plans(seen).await?;
                self.clean_up(seen, &wanted).await?;
            }
        }
        Self::succeed(seen, &rollout.wish);
        Ok(())
    }

    /// Deletes the plans that the tenant has left for good. A spec that is put back after a trial may name any of them.
    async fn delete_plans(&self, seen: &Seen) -> anyhow::Result<()> {
        let Some(stored) = seen.stored.as_ref().filter(|it| it.proof().is_none()) else {
            return Ok(());
        };
        let plans = stored.records().map(|it| it.plan.as_str());
        let used: Vec<_> = plans.chain(seen.spec.secret_name.as_deref()).collect();
        Ok(self.own.delete_unused(SECRETS, PLAN, &used).await?)
    }

    /// Ends a rollout that has failed.
    async fn give_up(&mut self, seen: &mut Seen, run: &Run, message: String) -> anyhow::Result<()> {
        let (record, rollout) = (&run.tenant.record, &run.rollout);
        let applied = if record.members == record.settled {
            run.state.applied.clone()
        } else {
            String::new()
        };
        let state = ControllerState {
            applied,
            ..run.state.clone()
        };
        // Before the rollout goes, so that no leader begins it again.
        seen.tell(&rollout.wish, Phase::Changing, message);
        seen.status
            .failed_revision
            .clone_from(&rollout.wish.revision);
        seen.status.next_image.clear();
        self.report(seen).await?;
        self.begun = Some((rollout.wish.clone(), Instant::now()));
        self.remove_trial().await?;
        self.store(
            seen,
            &run.tenant,
            Stored {
                record: record.clone(),
                state: Some(state),
            },
            &run.host,
            &run.ports,
        )
        .await?;
        self.clean_up(seen, &run.tenant).await?;
        seen.tell_trial();
        seen.status.phase = Some(Phase::Failed);
        Ok(())
    }
}
