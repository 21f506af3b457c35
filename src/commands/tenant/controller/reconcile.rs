//! [`Reconciler`]: one tenant's task. Each pass reads its objects, does what is due, and writes the status.
//!
//! All that must outlive a leader is in the record's ConfigMap. The status only reports.

mod disks;
mod exact;
mod memory;
mod repair;
#[cfg(test)]
mod tests;

use std::rc::{Rc, Weak};
use std::time::Duration;

use anyhow::{Context, ensure};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kagero_apply::Api;
use kagero_records::tenants::conditions::{INTACT, READY};
use kagero_records::tenants::{ATTEMPT, Phase, Spec, State, TenantStatus};
use kagero_resource::request::time::whole_second;
use kagero_resource::{PatchType, Verb};
use serde_json::{Value, json};
use tokio::time::Instant;

use self::exact::Exact;
pub(super) use self::exact::Need;
use self::memory::Memory;
use super::ending::{Life, Living};
use super::inquiry::Inquiry;
use super::{Board, RETRY_INTERVAL};
use crate::host::Host;
use crate::objects::{CONFIG_MAPS, Objects, TENANTS};
use crate::plan::Plan;
use crate::pods::Pods;
use crate::record::{ADOPTED, ControllerState, Name, PSA_LABEL, RECORD, Stored};
use crate::rollout::Wish;
use crate::{Program, resolve, template};

/// How often a tenant is asked how it is, and a change that could not begin is tried again.
pub(super) const IDLE_INTERVAL: Duration = Duration::from_secs(15);
/// Takes the place of [`IDLE_INTERVAL`] while a tenant is not well, or its image is on trial.
const WORRIED_INTERVAL: Duration = Duration::from_secs(3);

pub(super) struct Reconciler<'a> {
    pub name: Name,
    pub cluster: Objects<'a>,
    pub own: Objects<'a>,
    pub board: &'a Board,
    pub program: &'a dyn Program,
    pub inquiry: Inquiry<'a>,
    pub memory: Memory,
    pub exact: Exact,
    /// When the replacement of a lost member has last failed, and why.
    failed_replacement: Option<(Instant, String)>,
    /// Since when the present step waits, and how far it has come.
    pub waiting: Option<(Instant, u8)>,
    /// The change that this task has last tried to begin, and when.
    pub begun: Option<(Wish, Instant)>,
    /// When the tenant was last asked, and how many members were ready then.
    asked: Option<(Instant, usize)>,
    /// The reading of the host's Nodes that this task has last used.
    host: Weak<Host>,
}

/// What one pass has read, and its status so far.
pub(super) struct Seen {
    pub spec: Spec,
    pub namespace: Value,
    pub stored: Option<Stored>,
    pub pods: Pods,
    /// It may be as old as the last pass: see [`Reconciler::renew_host`].
    pub host: Rc<Host>,
    pub status: TenantStatus,
    /// What is not as it should be, and why it is not repaired.
    pub damage: Vec<String>,
    /// The Tenant, with the status that it has.
    pub object: Value,
}

impl Seen {
    pub fn tell(&mut self, wish: &Wish, phase: Phase, message: impl Into<String>) {
        let status = &mut self.status;
        (status.observed_generation, status.attempt) = (wish.generation, wish.attempt.clone());
        (status.phase, status.message) = (Some(phase), message.into());
    }
}

impl<'a> Reconciler<'a> {
    pub fn new(api: &'a dyn Api, board: &'a Board, program: &'a dyn Program, name: Name) -> Self {
        Self {
            cluster: Objects::of_cluster(api),
            own: name.objects(api),
            name,
            board,
            program,
            inquiry: Inquiry::new(program),
            memory: Memory::default(),
            exact: Exact::default(),
            failed_replacement: None,
            waiting: None,
            begun: None,
            asked: None,
            host: Weak::new(),
        }
    }

    /// Returns the longest time until the next pass; `None` if there is nothing to reconcile.
    pub async fn pass(&mut self) -> Option<Duration> {
        Box::pin(self.try_pass()).await.unwrap_or_else(|error| {
            tracing::warn!(tenant = %self.name, "trying again: {error:#}");
            Some(RETRY_INTERVAL)
        })
    }

    async fn try_pass(&mut self) -> anyhow::Result<Option<Duration>> {
        let Living {
            object,
            tenant,
            namespace,
        } = match Box::pin(self.look()).await? {
            Life::Living(living) => *living,
            Life::Ending(rest) => return Ok(Some(rest)),
            Life::Over => return Ok(None),
        };
        let annotations = tenant.metadata.annotations.unwrap_or_default();
        let wish = Wish {
            revision: String::new(),
            generation: tenant.metadata.generation.unwrap_or_default(),
            attempt: annotations.get(ATTEMPT).cloned().unwrap_or_default(),
        };
        let mut seen = Seen {
            spec: tenant.spec,
            namespace: namespace.unwrap_or_default(),
            stored: None,
            pods: Pods(Vec::new()),
            host: self.next_host().await?,
            status: tenant.status,
            damage: Vec::new(),
            object,
        };
        let rest = match Box::pin(self.reconcile(&mut seen, wish.clone())).await {
            Ok(rest) => rest,
            Err(error) if is_temporary(&error) => return Err(error),
            Err(error) => {
                seen.tell(&wish, Phase::Failed, format!("{error:#}"));
                IDLE_INTERVAL
            }
        };
        let rest = rest.min(self.observe(&mut seen).await?);
        self.report(&mut seen).await?;
        let is_calm = seen.damage.is_empty() && seen.status.on_trial.is_empty();
        Ok(Some(if is_calm {
            rest
        } else {
            rest.min(WORRIED_INTERVAL)
        }))
    }

    async fn next_host(&mut self) -> anyhow::Result<Rc<Host>> {
        let host = self.board.host_after(self.cluster.api, &self.host).await?;
        self.host = Rc::downgrade(&host);
        Ok(host)
    }

    /// For what changes or judges members, which needs Nodes that are no older than the wish and the pods.
    pub async fn renew_host(&mut self, seen: &mut Seen) -> anyhow::Result<()> {
        self.board.forget_host().await;
        seen.host = self.next_host().await?;
        Ok(())
    }

    async fn reconcile(&mut self, seen: &mut Seen, mut wish: Wish) -> anyhow::Result<Duration> {
        self.repair_namespace(seen).await?;
        if !Box::pin(self.settle_in(seen, &wish)).await? {
            return Ok(IDLE_INTERVAL);
        }
        seen.stored = Box::pin(self.recall_record(seen)).await?;
        ensure!(
            seen.stored.is_some() || seen.status.image.is_empty(),
            "its ConfigMap {RECORD} is gone: restore it from the host's backup, or delete the tenant"
        );
        seen.pods = Pods::read(&self.own).await?;
        let is_old_wish = (seen.status.observed_generation, &seen.status.attempt)
            == (wish.generation, &wish.attempt);
        let is_busy = |it: &Stored| it.rollout().is_some() || it.proof().is_some();
        if !is_old_wish || seen.stored.as_ref().is_some_and(is_busy) {
            self.renew_host(seen).await?;
        }
        if is_old_wish && self.follow_earlier_release(seen, &wish).await? {
            return Ok(IDLE_INTERVAL);
        }

        if let Some(stored) = seen.stored.as_mut().filter(|it| it.state.is_none()) {
            self.note(
                stored,
                ControllerState {
                    applied: ADOPTED.to_owned(),
                    ..ControllerState::default()
                },
            )
            .await?;
        }
        self.repair(seen).await?;
        // Only a new wish displaces the replacement of a lost member.
        let begun = if is_old_wish && seen.is_replacing() {
            Ok(())
        } else {
            Box::pin(self.begin_if_due(seen, &mut wish)).await
        };
        Box::pin(self.replace_if_lost(seen)).await?;
        if seen.is_replacing() {
            return self.step_replacement(seen).await;
        }
        if seen.stored.as_ref().is_none_or(|it| it.rollout().is_none()) {
            return begun.map(|()| IDLE_INTERVAL);
        }
        // The rollout that runs comes to its end, and the next pass then tells why the newer one cannot begin.
        Box::pin(self.step(seen)).await
    }

    /// Makes the Tenant of a namespace that an earlier release has filled.
    pub(super) async fn adopt(&self, namespace: &Value) -> anyhow::Result<()> {
        let stored = match Stored::read(&self.own).await {
            Err(error) if !is_temporary(&error) => {
                tracing::warn!(tenant = %self.name, "it gets no Tenant: {error:#}");
                None
            }
            result => result?,
        };
        let Some(stored) = stored.filter(Stored::is_settled) else {
            return Ok(());
        };
        let spec = self.adopted(Spec::default(), &stored, namespace).await?;
        self.cluster
            .ensure(TENANTS, template::tenant(&self.name, &spec))
            .await?;
        Ok(())
    }

    async fn adopted(
        &self,
        mut spec: Spec,
        stored: &Stored,
        namespace: &Value,
    ) -> anyhow::Result<Spec> {
        if let Some(ControllerState { placement, .. }) = stored.state.clone() {
            (spec.requests, spec.tolerations) = (placement.requests, placement.tolerations);
            spec.cpu = placement.cpu;
        }
        let mut spec = resolve::adopt(
            spec,
            &stored.record,
            &Plan::read(&self.own, &stored.record.plan).await?,
        );
        // Whoever may edit the record must not gain privileged pods by that.
        if namespace["metadata"]["labels"][PSA_LABEL] != "privileged" {
            spec.nested = 0;
        }
        Ok(spec)
    }

    /// If the command of an earlier release has written the record since the last change, the spec follows it. Returns
    /// whether that ends the pass.
    async fn follow_earlier_release(&self, seen: &mut Seen, wish: &Wish) -> anyhow::Result<bool> {
        let stored = seen
            .stored
            .as_ref()
            .filter(|it| it.state.is_none() && !seen.status.image.is_empty());
        let Some(stored) = stored else {
            return Ok(false);
        };
        if !stored.is_settled() {
            seen.tell(wish, Phase::Waiting, "the command of an earlier release is changing it; repeat that if it was interrupted");
            return Ok(true);
        }
        let spec = self
            .adopted(seen.spec.clone(), stored, &seen.namespace)
            .await?;
        if spec == seen.spec {
            return Ok(false);
        }
        let patch = json!([
            {"op": "test", "path": "/metadata/generation", "value": wish.generation},
            {"op": "add", "path": "/spec", "value": spec},
        ]);
        self.cluster
            .write(
                TENANTS,
                Some(self.name.as_str()),
                Verb::Patch(PatchType::Json, patch),
            )
            .await?;
        Ok(true)
    }

    /// Stores `state` beside the record, and touches nothing else.
    pub async fn note(
        &mut self,
        stored: &mut Stored,
        state: ControllerState,
    ) -> anyhow::Result<()> {
        stored.state = Some(state);
        self.own
            .merge(CONFIG_MAPS, RECORD, json!({"data": stored.to_data()}))
            .await?;
        self.memory.stored = Some(stored.clone());
        Ok(())
    }

    /// Completes the status, and returns the time until the tenant is to be asked again.
    async fn observe(&mut self, seen: &mut Seen) -> anyhow::Result<Duration> {
        let ranges = resolve::balancer_ranges(&seen.spec);
        let mut others = self.board.balancer_ranges.borrow().clone();
        others.remove(self.name.as_str());
        seen.status.warnings = resolve::overlaps(&ranges, &others, &seen.host);
        self.board
            .balancer_ranges
            .borrow_mut()
            .insert(self.name.to_string(), ranges);

        let (Some(Stored { record, .. }), status) = (&seen.stored, &mut seen.status) else {
            return Ok(IDLE_INTERVAL);
        };
        let ready = record
            .members
            .iter()
            .filter(|it| seen.pods.is_ready(&it.pod))
            .count();
        (status.members, status.ready_members) = (record.size, ready);
        if !record.is_founded {
            return Ok(IDLE_INTERVAL);
        }
        (status.image, status.address) = (record.image.clone(), record.server.clone());
        let interval = |status: &TenantStatus| match &status.health {
            Some(health) if health.state == State::Ready => IDLE_INTERVAL,
            _ => WORRIED_INTERVAL,
        };
        if let Some((at, _)) = self
            .asked
            .filter(|(at, then)| *then == ready && at.elapsed() < interval(status))
        {
            return Ok(interval(status).saturating_sub(at.elapsed()));
        }
        let health = match self
            .inquiry
            .find(&self.name, &self.own, record, &seen.pods)
            .await
        {
            Ok(()) => self.inquiry.health(record.size).await,
            Err(error) if is_temporary(&error) => return Err(error),
            Err(error) => kagero_records::tenants::Health {
                detail: format!("{error:#}"),
                ..Default::default()
            },
        };
        (status.health, self.asked) = (Some(health), Some((Instant::now(), ready)));
        Ok(interval(status))
    }

    /// Has the tenant asked anew at the end of this pass.
    pub fn forget_health(&mut self) {
        self.asked = None;
    }

    /// Writes the status, if it has changed.
    pub async fn report(&self, seen: &mut Seen) -> anyhow::Result<()> {
        let status = &mut seen.status;
        if status.phase != Some(Phase::Changing) {
            status.step.clear();
        }
        let now = whole_second(self.program.wall_time());
        status.conditions = conditions(status, &seen.damage, now);
        self.board.post(self.name.as_str(), Some(&*status));
        let former: TenantStatus =
            serde_json::from_value(seen.object["status"].clone()).unwrap_or_default();
        if former == *status {
            return Ok(());
        }
        if former.phase != status.phase {
            tracing::info!(tenant = %self.name, phase = ?status.phase, note = status.message, "a tenant's phase has changed");
        }
        let patch = json!([
            {"op": "test", "path": "/metadata/uid", "value": seen.object["metadata"]["uid"]},
            {"op": "add", "path": "/status", "value": status},
        ]);
        let request = self.cluster.request(
            TENANTS,
            Some(self.name.as_str()),
            Verb::Patch(PatchType::Json, patch),
        );
        let written = self
            .cluster
            .api
            .write(request.on("status"))
            .await
            .context("writing its status")?;
        ensure!(
            written.object["status"].is_object(),
            "its status was not stored"
        );
        seen.object = written.object;
        Ok(())
    }
}

/// Whether the failed request may succeed a moment later.
pub(super) fn is_temporary(error: &anyhow::Error) -> bool {
    error
        .downcast_ref()
        .is_some_and(kagero_apply::Error::is_temporary)
        || error
            .downcast_ref::<kagero_resource::Status>()
            .is_some_and(|it| matches!(it.code, 409 | 429 | 500..))
}

fn conditions(status: &TenantStatus, damage: &[String], now: jiff::Timestamp) -> Vec<Condition> {
    let health = status.health.clone().unwrap_or_default();
    let is_well = health.state == State::Ready;
    let damaged = (!damage.is_empty()).then(|| ("Damaged".to_owned(), damage.join("; ")));
    let objection = match (status.phase, &damaged) {
        (Some(Phase::Applied), Some(damaged)) => Some(damaged.clone()),
        (Some(Phase::Applied), None) if !is_well => {
            Some((format!("{:?}", health.state), health.detail))
        }
        (Some(Phase::Applied), None) => {
            (!status.on_trial.is_empty()).then(|| ("OnTrial".to_owned(), status.message.clone()))
        }
        (phase, _) => Some((
            format!("{:?}", phase.unwrap_or(Phase::Creating)),
            String::new(),
        )),
    };
    let condition = |name: &str, objection: Option<(String, String)>| {
        let text = if objection.is_none() { "True" } else { "False" };
        let (reason, message) = objection.unwrap_or_else(|| (name.to_owned(), String::new()));
        let former = status.condition(name).filter(|it| it.status == text);
        Condition {
            type_: name.to_owned(),
            status: text.to_owned(),
            reason,
            message,
            observed_generation: Some(status.observed_generation),
            last_transition_time: former.map_or(Time(now), |it| it.last_transition_time.clone()),
        }
    };
    let mut conditions = vec![condition(READY, objection)];
    conditions.extend(damaged.map(|it| condition(INTACT, Some(it))));
    conditions
}
