//! Writes a tenant's objects, for a rollout's step and for a repair alike.

use std::fmt;

use anyhow::Context;
use kagero_resource::Status;
use serde_json::{Value, json};

use super::reconcile::{Need, Reconciler, Seen};
use crate::host::Host;
use crate::network::Ports;
use crate::objects::{
    CLAIMS, CONFIG_MAPS, DEPLOYMENTS, NAMESPACES, PRIORITY_CLASSES, STATEFUL_SETS, VOLUMES, kind_of,
};
use crate::record::{ControllerState, PSA_LABEL, Stored, TENANT_LABEL, Tenant};
use crate::template::{self, MEMBER, REVISION_LABEL, claim_name, member_name};
use crate::{digest, is_deleted, name_of, text};

/// A controller may write an object between a read and its update.
const CONFLICTS_MAX: usize = 3;

/// An object that is not as it should be.
pub(super) enum Flaw {
    /// The host's API refuses the write.
    Refused { object: String, status: Status },
    /// It can be repaired only later. The text says what it waits for.
    Waiting(String),
}

impl Flaw {
    /// Fails if the API takes no other write either.
    pub fn of_refusal(kind: &str, name: &str, status: Status) -> Result<Self, Status> {
        if matches!(status.code, 429 | 503) {
            return Err(status);
        }
        let object = format!("the {kind} {name}");
        Ok(Self::Refused { object, status })
    }

    pub fn of_leaving(live: Option<&Value>) -> Option<Self> {
        let live = live.filter(|it| is_deleted(it))?;
        Some(Self::Waiting(format!(
            "the {} {} is being deleted, and comes back after its finalizers {}",
            text(&live["kind"]),
            name_of(live),
            live["metadata"]["finalizers"]
        )))
    }
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused { object, status } => {
                write!(f, "{object} cannot be written: {}", status.message)
            }
            Self::Waiting(cause) => f.write_str(cause),
        }
    }
}

/// Repeats a read and its write after a conflict.
pub(super) async fn repeat<T>(
    mut attempt: impl AsyncFnMut() -> Result<T, Status>,
) -> Result<T, Status> {
    for _ in 0..CONFLICTS_MAX {
        match attempt().await {
            Err(status) if status.code == 409 => {}
            result => return result,
        }
    }
    attempt().await
}

fn check_taken(flaws: Vec<Flaw>) -> anyhow::Result<()> {
    flaws.into_iter().try_for_each(|flaw| match flaw {
        Flaw::Refused { object, status } => Err(status).context(format!("writing {object}")),
        Flaw::Waiting(_) => Ok(()),
    })
}

impl Reconciler<'_> {
    /// Makes a step: applies the tenant with the record `stored`. Fails if the API refuses an object.
    pub(super) async fn store(
        &mut self,
        seen: &mut Seen,
        tenant: &Tenant,
        stored: Stored,
        host: &Host,
        ports: &Ports,
    ) -> anyhow::Result<()> {
        self.memory.renew_nested();
        check_taken(self.apply(tenant, &stored, host, Some(ports)).await?)?;
        seen.stored = Some(stored);
        Ok(())
    }

    /// Makes each object what `stored` says, the record first. One that cannot be written holds up no other.
    pub(super) async fn apply(
        &mut self,
        tenant: &Tenant,
        stored: &Stored,
        host: &Host,
        ports: Option<&Ports>,
    ) -> anyhow::Result<Vec<Flaw>> {
        let (objects, mut flaws) = (template::objects(tenant, stored, host, ports), Vec::new());
        for wanted in &objects {
            let result = repeat(async || Box::pin(self.apply_one(stored, wanted)).await).await;
            if kind_of(wanted) == CONFIG_MAPS {
                let is_new = self.memory.stored.as_ref() != Some(stored);
                match &result {
                    Ok(_) => {
                        self.memory.stored = Some(stored.clone());
                        self.memory.ports = ports.cloned();
                    }
                    Err(status) if is_new || status.code == 409 => {
                        return Err(status.clone()).context("writing its record");
                    }
                    Err(_) => {}
                }
            }
            let (kind, name) = (text(&wanted["kind"]), name_of(wanted));
            flaws.extend(result.or_else(|it| Flaw::of_refusal(kind, name, it).map(Some))?);
        }
        // A tenant that has lost its ports keeps its pods.
        if ports.is_some() {
            for (kind, name) in template::unwanted(&stored.record, &objects) {
                if let Some(live) = self.own.get(kind, &name).await?
                    && live["metadata"]["labels"][TENANT_LABEL] == self.name.as_str()
                    && let Err(status) = self.own.delete(kind, &live).await
                {
                    flaws.push(Flaw::of_refusal(text(&live["kind"]), &name, status)?);
                }
            }
        }
        Ok(flaws)
    }

    async fn apply_one(&mut self, stored: &Stored, wanted: &Value) -> Result<Option<Flaw>, Status> {
        let (kind, name, mut wanted) = (kind_of(wanted), name_of(wanted), wanted.clone());
        let place = match kind {
            PRIORITY_CLASSES => self.cluster.clone(),
            _ => self.own.clone(),
        };
        let live = place.get(kind, name).await?;
        let (live, record) = (live.as_ref(), &stored.record);
        let member = (0..record.members.len()).find(|&it| {
            [member_name(it), claim_name(it, record.members[it].disk)].contains(&name.to_owned())
        });
        match (kind, member, live) {
            (CONFIG_MAPS, ..) => self.memory.check_record(live)?,
            (STATEFUL_SETS, ..) => self.memory.recall_nested(&mut wanted, live),
            (CLAIMS, Some(index), Some(claim)) if is_deleted(claim) => {
                if let Err(cause) = self.let_go_of(stored, index, name).await {
                    return Ok(Some(Flaw::Waiting(format!(
                        "the claim {name} is being deleted, and its member has yet to restart: {cause:#}"
                    ))));
                }
            }
            (CLAIMS, Some(index), None) => match self.find_disk(stored, index, &mut wanted).await {
                Ok(true) => {}
                Ok(false) => return Ok(None),
                Err(cause) => {
                    let cause = format!("the claim {name} is gone: {cause:#}");
                    return Ok(Some(Flaw::Waiting(cause)));
                }
            },
            _ => {}
        }
        let need = self.exact.need(&place, &wanted, live).await?;
        let restarts = matches!(
            need,
            Need::Replacement | Need::Update { has_new_pods: true }
        );
        if let (DEPLOYMENTS, Some(index), Some(live), true) = (kind, member, live, restarts) {
            let revision =
                |it: &Value| it["spec"]["template"]["metadata"]["labels"][REVISION_LABEL].clone();
            // A rollout has passed its own gate.
            let is_step = stored.rollout().is_some() && revision(live) != revision(&wanted);
            if !is_step && let Err(cause) = self.check_may_stop(stored, index).await {
                return Ok(Some(Flaw::Waiting(format!(
                    "the Deployment {name} was edited, and is set right when its member can restart, or when you delete its pod: {cause:#}"
                ))));
            }
        }
        self.exact.meet(&place, &wanted, live, &need).await?;
        if need != Need::Nothing && kind != CONFIG_MAPS {
            tracing::info!(tenant = %self.name, kind = text(&wanted["kind"]), name, ?need, "wrote an object of a tenant");
        }
        Ok(Flaw::of_leaving(live))
    }

    /// The ports that the tenant has had; `None` if neither its record nor its Services tell them.
    pub(super) async fn ports(&self) -> anyhow::Result<Option<Ports>> {
        match &self.memory.ports {
            Some(ports) => Ok(Some(ports.clone())),
            None => Ports::read(&self.own, &self.name).await,
        }
    }

    /// Gives the tenant the Services whose ports and address the members must know.
    pub(super) async fn open_ports(
        &mut self,
        tenant: &mut Tenant,
        state: &ControllerState,
        host: &Host,
    ) -> anyhow::Result<Ports> {
        let stored = |tenant: &Tenant| Stored {
            record: tenant.record.clone(),
            state: Some(state.clone()),
        };
        if self.ports().await?.is_none() {
            check_taken(self.apply(tenant, &stored(tenant), host, None).await?)?;
        }
        let ports = self.ports().await?;
        let ports = ports.context("the host gave the tenant's Services no node ports")?;
        tenant.record.door = tenant.record.door.on(host);
        if tenant.record.door.awaits_address() {
            let flaws = self
                .apply(tenant, &stored(tenant), host, Some(&ports))
                .await;
            check_taken(flaws?)?;
            tenant.record.door = tenant.record.door.settle(&self.own).await?;
        }
        Ok(ports)
    }

    /// Only the spec can raise the level. The record, which the namespace's users can write, only keeps it.
    pub(super) async fn set_security_level(
        &self,
        seen: &mut Seen,
        is_needed: bool,
        may_stay: bool,
    ) -> anyhow::Result<()> {
        let level = text(&seen.namespace["metadata"]["labels"][PSA_LABEL]);
        let wanted = if is_needed || may_stay && level == "privileged" {
            "privileged"
        } else {
            "restricted"
        };
        if level != wanted {
            let patch = json!({"metadata": {"labels": {PSA_LABEL: wanted}}});
            seen.namespace = self
                .cluster
                .merge(NAMESPACES, &self.name.namespace(), patch)
                .await?;
        }
        Ok(())
    }

    /// Removes what the tenant does not need any more, and makes its record last.
    pub(super) async fn clean_up(
        &mut self,
        seen: &mut Seen,
        tenant: &Tenant,
    ) -> anyhow::Result<()> {
        let record = &tenant.record;
        self.forget_health();
        self.set_security_level(seen, false, record.nested > 0)
            .await?;
        let members = record
            .members
            .iter()
            .enumerate()
            .chain(record.settled.iter().enumerate());
        let used: Vec<_> = members
            .map(|(index, it)| claim_name(index, it.disk))
            .collect();
        self.own
            .delete_unused(
                CLAIMS,
                MEMBER,
                &used.iter().map(String::as_str).collect::<Vec<_>>(),
            )
            .await?;
        // A host that does not sync its writes saves them at once only when a volume changes. Without this, a power cut
        // within a minute would take back an upgrade or a new secret, or let a member found a cluster again.
        let claims = self.own.list(CLAIMS).await?;
        if let Some(claim) = claims
            .iter()
            .find(|it| it["status"]["phase"] == "Bound" && !is_deleted(it))
        {
            let note = json!({"kagero.dev/tenant-record": digest(&json!([record, tenant.secret.fingerprint()]))});
            self.cluster
                .merge(
                    VOLUMES,
                    text(&claim["spec"]["volumeName"]),
                    json!({"metadata": {"annotations": note}}),
                )
                .await?;
        }
        Ok(())
    }
}
