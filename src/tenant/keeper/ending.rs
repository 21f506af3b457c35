//! Whether a tenant lives: its namespace, its finalizer and its deletion.

use std::time::Duration;

use kagero_records::tenants::{Phase, TenantObject};
use serde_json::{Value, json};

use super::tending::{IDLE_INTERVAL, Seen, Tending};
use crate::objects::{NAMESPACES, TENANTS};
use crate::rollout::Wish;
use crate::{is_deleted, items, template};

const FINALIZER: &str = "kagero.dev/tenant";

pub(super) enum Life {
    Living(Box<Living>),
    /// With the longest time until the next pass.
    Ending(Duration),
    Over,
}

pub(super) struct Living {
    pub object: Value,
    pub tenant: TenantObject,
    pub namespace: Option<Value>,
}

impl Tending<'_> {
    /// Reads the Tenant and its namespace, and goes on with a deletion.
    pub(super) async fn look(&mut self) -> anyhow::Result<Life> {
        let object = self.cluster.get(TENANTS, self.name.as_str()).await?;
        let namespace = self.cluster.get(NAMESPACES, &self.name.namespace()).await?;
        let own_namespace = namespace
            .as_ref()
            .filter(|it| self.name.check_owns(it).is_ok());
        let Some(object) = object else {
            if let Some(namespace) = own_namespace.filter(|it| !is_deleted(it)) {
                self.adopt(namespace).await?;
            }
            return Ok(Life::Over);
        };
        let tenant: TenantObject = serde_json::from_value(object.clone())?;
        let has_finalizer = has_finalizer(&object);
        if is_deleted(&object) {
            match own_namespace {
                Some(namespace) if has_finalizer => {
                    self.cluster.delete(NAMESPACES, namespace).await?;
                }
                _ if has_finalizer => self.set_finalizer(&object, false).await?,
                _ => {}
            }
            self.board.post(self.name.as_str(), None);
            return Ok(Life::Ending(IDLE_INTERVAL));
        }
        // To delete its namespace is to delete the tenant. It must not come back empty.
        if has_finalizer && tenant.status.members > 0 && namespace.as_ref().is_none_or(is_deleted) {
            self.cluster.delete(TENANTS, &object).await?;
            return Ok(Life::Ending(IDLE_INTERVAL));
        }
        Ok(Life::Living(Box::new(Living {
            object,
            tenant,
            namespace,
        })))
    }

    /// Gives the tenant its namespace and its finalizer. If it must wait, the status says why.
    pub(super) async fn settle_in(&mut self, seen: &mut Seen, wish: &Wish) -> anyhow::Result<bool> {
        if seen.namespace.is_null() {
            seen.namespace = self
                .cluster
                .create(NAMESPACES, template::namespace(&self.name))
                .await?;
        }
        self.name.check_owns(&seen.namespace)?;
        if is_deleted(&seen.namespace) {
            seen.tell(
                wish,
                Phase::Waiting,
                "an earlier namespace of this name is being deleted",
            );
            return Ok(false);
        }
        if !has_finalizer(&seen.object) {
            self.set_finalizer(&seen.object, true).await?;
        }
        Ok(true)
    }

    async fn set_finalizer(&self, object: &Value, is_set: bool) -> anyhow::Result<()> {
        let metadata = &object["metadata"];
        let mut finalizers = items(&metadata["finalizers"]).to_vec();
        finalizers.retain(|it| it != FINALIZER);
        finalizers.extend(is_set.then(|| json!(FINALIZER)));
        let patch = json!({"metadata": {"resourceVersion": metadata["resourceVersion"], "finalizers": finalizers}});
        self.cluster
            .merge(TENANTS, self.name.as_str(), patch)
            .await?;
        Ok(())
    }
}

fn has_finalizer(object: &Value) -> bool {
    items(&object["metadata"]["finalizers"])
        .iter()
        .any(|it| it == FINALIZER)
}
