//! Begins a rollout when a Tenant asks for something else than the tenant is. Until then, no member is touched.

use anyhow::{Context, anyhow, ensure};
use kagero_records::tenants::{Phase, Spec};
use kagero_trust::ClusterSecret;
use serde_json::json;
use tokio::time::Instant;

use super::reconcile::{IDLE_INTERVAL, Reconciler, Seen};
use crate::host::Host;
use crate::network::Ports;
use crate::objects::SECRETS;
use crate::plan::Plan;
use crate::record::{ADOPTED, Record, SECRET, Stored, Tenant};
use crate::resolve::version::{self, are_same};
use crate::resolve::{Resolved, resolve};
use crate::rollout::proof::{self, Former, Proof};
use crate::rollout::{Rollout, Wish, check_replacement};
use crate::turns::Need;
use crate::turns::failed::Failed;
use crate::{address, digest, template};

impl Reconciler<'_> {
    /// Gives `wish` its revision. Unless a rollout runs afterwards, the status says why not.
    pub(super) async fn begin_if_due(
        &mut self,
        seen: &mut Seen,
        wish: &mut Wish,
    ) -> anyhow::Result<()> {
        Box::pin(self.watch_trial(seen)).await?;
        let secret = self.secret(seen).await?;
        let inputs = Plan::read_inputs(&self.own, &seen.spec).await?;
        // These say how to change, and not what to.
        let spec = Spec {
            timeout_seconds: None,
            trial_seconds: None,
            allow_downgrade: false,
            ..seen.spec.clone()
        };
        wish.revision = digest(&json!([spec, inputs.name(), secret.fingerprint()]));
        // Each status that is written causes a pass, so a failure must rest.
        let is_fresh = self
            .begun
            .as_ref()
            .is_some_and(|(begun, at)| begun == wish && at.elapsed() < IDLE_INTERVAL);
        let is_resting = is_fresh && seen.status.phase == Some(Phase::Failed);
        let members = seen.stored.iter().flat_map(|it| &it.record.members);
        let is_up = members.into_iter().all(|it| seen.pods.is_ready(&it.pod));
        let state = seen.stored.as_ref().and_then(|it| it.state.as_ref());
        match state.map(|it| (&it.rollout, &it.applied)) {
            Some((Some(rollout), _))
                if (&rollout.wish.revision, &rollout.wish.attempt)
                    == (&wish.revision, &wish.attempt) =>
            {
                return Ok(());
            }
            Some((None, applied)) if seen.status.attempt == wish.attempt => {
                let has_failed = seen.status.failed_revision == wish.revision;
                let is_applied = *applied == wish.revision
                    && Ports::read(&self.own, &self.name).await?.is_some();
                if is_applied && !is_resting && (is_up || !has_failed) {
                    Self::succeed(seen, wish);
                    return Ok(());
                }
                if has_failed {
                    seen.tell(wish, Phase::Failed, seen.status.message.clone());
                    return Ok(());
                }
            }
            _ => {}
        }
        if is_resting {
            return Ok(());
        }
        seen.status.failed_revision.clear();
        self.begun = Some((wish.clone(), Instant::now()));
        Box::pin(self.begin(seen, wish, secret, &inputs)).await
    }

    pub(super) fn succeed(seen: &mut Seen, wish: &Wish) {
        let message = seen.tell_trial();
        seen.tell(wish, Phase::Applied, message);
        (seen.status.failed_revision, seen.status.next_image) = Default::default();
    }

    async fn secret(&self, seen: &Seen) -> anyhow::Result<ClusterSecret> {
        let name = &self.name;
        if let Some(secret) = name.secret(&self.own).await? {
            return Ok(secret);
        }
        ensure!(seen.stored.is_none(), name.lost_secret());
        ensure!(
            !seen.spec.await_secret,
            "awaitSecret: the Secret {}/{SECRET} does not exist yet",
            name.namespace()
        );
        let text = ClusterSecret::generate(self.program.entropy().bytes()) + "\n";
        self.own
            .create(
                SECRETS,
                template::secret(name, SECRET, json!({SECRET: text})),
            )
            .await?;
        Ok(ClusterSecret::parse(&text)?)
    }

    async fn begin(
        &mut self,
        seen: &mut Seen,
        wish: &Wish,
        secret: ClusterSecret,
        inputs: &Plan,
    ) -> anyhow::Result<()> {
        let old_plan = match &seen.stored {
            Some(stored) => Some(Plan::read(&self.own, &stored.record.plan).await?),
            None => None,
        };
        let old_record = seen.stored.as_ref().map(|it| &it.record);
        let resolved = resolve(
            &seen.spec,
            inputs,
            old_record.zip(old_plan.as_ref()),
            &seen.host,
        )?;
        let mut stored = seen.stored.clone().unwrap_or_else(|| Stored {
            record: resolved.record.clone(),
            state: None,
        });
        let mut state = stored.state.clone().unwrap_or_default();
        let has_same_options =
            resolved.record == stored.record && resolved.placement == state.placement;
        let replaced = resolved.replaced();
        if state.applied == ADOPTED
            && stored.is_settled()
            && has_same_options
            && replaced.is_empty()
            && wish.attempt == seen.status.attempt
        {
            state.applied.clone_from(&wish.revision);
            self.note(&mut stored, state).await?;
            seen.stored = Some(stored);
            Self::succeed(seen, wish);
            return Ok(());
        }
        let has_same_settings = old_plan
            .as_ref()
            .is_some_and(|it| it.settings == resolved.plan.settings);
        // A later release may have more settings. Its members judge them, and go back if they do not start.
        if !has_same_settings && version::is_known(&resolved.record.image) {
            self.program
                .check_settings(&resolved.plan.settings)
                .map_err(|problem| anyhow!("nothing was changed: spec.settings: {problem}"))?;
        }
        check_replacement(&stored.record, &seen.pods, &replaced)?;
        if resolved.record.snapshots != old_record.and_then(|it| it.snapshots.clone()) {
            self.name
                .check_store_is_free(&self.cluster, &resolved.record)
                .await?;
        }
        proof::check_consent(&stored, &seen.spec)?;
        let (image, is_founded) = (resolved.record.image.clone(), stored.record.is_founded);
        let is_new = !is_founded || proof::is_new(&stored.record, state.proof.as_ref(), &image);
        if is_new && self.is_barred(seen, wish, &image).await? {
            return Ok(());
        }
        let is_unproven = is_new && !self.is_proven(seen, &image).await?;
        let need = Need {
            unproven: is_unproven.then_some(&image),
            restarts: is_founded && !has_same_options,
        };
        if !self.has_turn(seen, wish, need) {
            return Ok(());
        }

        self.renew_host(seen).await?;
        let host = seen.host.clone();
        let mut current = Tenant {
            name: self.name.clone(),
            secret,
            plan: old_plan.unwrap_or_else(|| resolved.plan.clone()),
            placement: state.placement.clone(),
            record: stored.record.clone(),
        };
        self.set_security_level(seen, false, current.record.nested > 0)
            .await?;
        self.own
            .ensure(
                SECRETS,
                template::plan(&self.name, &resolved.record.plan, &resolved.plan),
            )
            .await
            .context("storing the settings")?;
        let ports = Box::pin(self.open_ports(&mut current, &state, &host)).await?;
        stored = Stored {
            record: current.record.clone(),
            state: Some(state.clone()),
        };
        seen.stored = Some(stored.clone());
        let placement = resolved.placement.clone();
        let wanted = wanted_record(&current, resolved, has_same_options, &host, &ports);
        for (index, member) in wanted.members.iter().enumerate() {
            let fits = self
                .check_fit(&current.record, &seen.pods, index, member, &host)
                .await;
            fits.context("nothing was changed")?;
        }
        if !self.has_turn(seen, wish, need) {
            return Ok(());
        }
        let phase = if current.record.is_founded {
            Phase::Changing
        } else {
            Phase::Creating
        };
        seen.tell(wish, phase, "");
        let record = &current.record;
        seen.status.next_image = Some(image.clone())
            .filter(|it| *it != record.image)
            .unwrap_or_default();
        // A new tenant has nothing to go back to. Another name for an image on trial stays on trial.
        let former = match &state.proof {
            Some(proof) if is_unproven || are_same(&image, &record.image) => {
                Some(proof.former.clone())
            }
            _ => (is_unproven && is_founded).then(|| Former::of(&current)),
        };
        let proof = former
            .filter(|_| image != record.image)
            .map(|former| Proof::new(former, &record.members, &seen.pods, &host));
        if proof.is_some() && seen.status.on_trial.is_empty() {
            seen.status.on_trial = image;
        }
        // Before the rollout, so that the next leader knows who has a turn.
        self.report(seen).await?;
        let mut rollout =
            Rollout::new(wish.clone(), &current.record, &seen.pods, wanted, placement);
        // The one that it replaces may have just restarted a member.
        rollout.changed = state.rollout.map_or_default(|it| it.changed);
        rollout.proof = proof;
        state.rollout = Some(rollout);
        stored.state = Some(state);
        (seen.stored, self.waiting) = (Some(stored), None);
        Ok(())
    }

    /// Whether the image has failed. That is an error for the tenant in which it did, and the others wait.
    async fn is_barred(&self, seen: &mut Seen, wish: &Wish, image: &str) -> anyhow::Result<bool> {
        let Some(failed) = Failed::read(self.cluster.api, image).await? else {
            return Ok(false);
        };
        let refusal = failed.refusal(&self.name, image);
        ensure!(failed.tenant != self.name.as_str(), refusal);
        seen.tell(wish, Phase::Waiting, refusal);
        Ok(true)
    }

    fn has_turn(&self, seen: &mut Seen, wish: &Wish, need: Need<'_>) -> bool {
        let turn = self.board.check_turn(self.name.as_str(), need);
        turn.map_err(|cause| seen.tell(wish, Phase::Waiting, cause))
            .is_ok()
    }
}

/// The record with the new members. One whose options, disk and addresses stay keeps its pod, even of an earlier template.
pub(crate) fn wanted_record(
    current: &Tenant,
    resolved: Resolved,
    has_same_options: bool,
    host: &Host,
    ports: &Ports,
) -> Record {
    let Resolved {
        mut record,
        plan,
        placement,
        disks,
    } = resolved;
    record.door = current.record.door;
    record.server = address::candidates(&record, host, ports, None)
        .into_iter()
        .next()
        .unwrap_or_default();
    let wanted = Tenant {
        record,
        plan,
        placement,
        ..current.clone()
    };
    let member = |(index, disk): (usize, u32)| {
        let new = template::member(&wanted, host, ports, index, disk);
        let old = current.record.settled.get(index);
        let kept = old.filter(|old| {
            has_same_options
                && old.disk == disk
                && template::addresses(old) == template::addresses(&new)
        });
        kept.cloned().unwrap_or(new)
    };
    Record {
        members: disks.into_iter().enumerate().map(member).collect(),
        ..wanted.record.clone()
    }
}

/// The tenant as it goes back from a trial: `settled` has the members to go back to. `plan` is that of `former`.
pub(crate) fn way_back(
    now: &Tenant,
    former: Former,
    plan: Plan,
    host: &Host,
    ports: &Ports,
) -> Tenant {
    let (resolved, has_same_options) = former.options(now, plan);
    let mut tenant = Tenant {
        plan: resolved.plan.clone(),
        placement: resolved.placement.clone(),
        ..now.clone()
    };
    tenant.record.settled.clone_from(&resolved.record.settled);
    tenant.record = wanted_record(&tenant, resolved, has_same_options, host, ports);
    let present = now.record.members.clone();
    tenant.record.settled = std::mem::replace(&mut tenant.record.members, present);
    tenant
}
