//! Writes a tenant's objects.

use kagero_apply::{Object, Set, SetId};
use serde_json::json;

use super::tending::{Seen, Tending};
use crate::host::Host;
use crate::network::Ports;
use crate::objects::{CLAIMS, NAMESPACES, VOLUMES};
use crate::record::{Keeping, PSA_LABEL, Stored, Tenant};
use crate::template::{self, MEMBER, claim_name};
use crate::{digest, is_deleted, text};

impl Tending<'_> {
    /// Applies the tenant with the record `stored`, unless this leader has done so.
    pub(super) async fn store(
        &mut self,
        seen: &mut Seen,
        tenant: &Tenant,
        stored: Stored,
        host: &Host,
        ports: &Ports,
    ) -> anyhow::Result<()> {
        if self.applied.as_ref() != Some(&stored) {
            self.apply(tenant, &stored, host, Some(ports)).await?;
        }
        seen.stored = Some(stored);
        Ok(())
    }

    async fn apply(
        &mut self,
        tenant: &Tenant,
        stored: &Stored,
        host: &Host,
        ports: Option<&Ports>,
    ) -> anyhow::Result<()> {
        let namespace = self.name.namespace();
        let objects = template::objects(tenant, stored, host, ports).into_iter();
        let objects = objects.map(|it| Ok(Object::new(format!("tenant {}", self.name), it)?));
        let set = Set::new(
            SetId::new(&namespace, "kagero-tenant"),
            &namespace,
            objects.collect::<anyhow::Result<_>>()?,
        )?;
        // A tenant that has lost a Service keeps its pods.
        let is_partial = ports.is_none();
        let set = set.sparing(move |_| is_partial);
        self.applied = None;
        for warning in Box::pin(kagero_apply::apply(self.own.api, &set))
            .await?
            .warnings
        {
            tracing::warn!(tenant = %self.name, %warning, "an object of a tenant causes a warning");
        }
        self.applied = ports.map(|_| stored.clone());
        Ok(())
    }

    /// Gives the tenant the Services whose ports and address the members must know.
    pub(super) async fn open_ports(
        &mut self,
        tenant: &mut Tenant,
        keeping: &Keeping,
        host: &Host,
    ) -> anyhow::Result<Ports> {
        let stored = |tenant: &Tenant| Stored {
            record: tenant.record.clone(),
            keeping: Some(keeping.clone()),
        };
        let mut ports = Ports::read(&self.own, &self.name).await?;
        if ports.is_none() {
            self.apply(tenant, &stored(tenant), host, None).await?;
            ports = Ports::read(&self.own, &self.name).await?;
        }
        let ports = ports
            .ok_or_else(|| anyhow::anyhow!("the host gave the tenant's Services no node ports"))?;
        tenant.record.door = tenant.record.door.on(host);
        if tenant.record.door.awaits_address() {
            self.apply(tenant, &stored(tenant), host, Some(&ports))
                .await?;
            tenant.record.door = tenant.record.door.settle(&self.own).await?;
        }
        // Objects may have been deleted by hand.
        self.applied = None;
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
