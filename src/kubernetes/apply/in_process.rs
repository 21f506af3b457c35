//! [`InProcess`]: the [`Api`] of a member, which reads its own copy of the state.

use async_trait::async_trait;
use kagero_resource::kinds::registry::AnyKind;
use kagero_resource::plan::codec;
use kagero_resource::{Reply, Request, ResourceName, Status, custom};
use kagero_store::{Record, View};
use serde_json::Value;

use crate::api::{Api, Resource, Written};

/// A member's access to the state.
#[async_trait(?Send)]
pub trait Member {
    /// The state, with every write that [`Self::submit`] has answered.
    async fn view(&self) -> Result<View, Status>;

    /// Carries out a write as for a client, with the calls to webhooks that it needs.
    async fn submit(&self, request: Request) -> Result<Reply, Status>;
}

/// Makes an [`Api`] of a [`Member`].
pub struct InProcess<T>(pub T);

#[async_trait(?Send)]
impl<T: Member> Api for InProcess<T> {
    async fn get(
        &self,
        resource: &ResourceName,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Value>, Status> {
        let view = self.0.view().await?;
        let Some(kind) = find(&view, resource) else {
            return Ok(None);
        };
        let record = view.get(&kind.info().key(Some(namespace), name));
        record.map(|record| decode(&kind, record)).transpose()
    }

    async fn list(&self, resource: &ResourceName, namespace: &str) -> Result<Vec<Value>, Status> {
        let view = self.0.view().await?;
        let kind = find(&view, resource)
            .ok_or_else(|| Status::not_served(&resource.group, &resource.plural, None))?;
        let prefix = kind
            .info()
            .key_prefix((!namespace.is_empty()).then_some(namespace));
        view.range(&prefix)
            .map(|(_, record)| decode(&kind, record))
            .collect()
    }

    async fn find_kind(&self, group: &str, kind: &str) -> Result<Vec<Resource>, Status> {
        let served = custom::all(&self.0.view().await?, Some(group));
        let versions = served
            .into_iter()
            .map(AnyKind::Custom)
            .filter(|found| found.info().kind == kind);
        Ok(versions.map(|found| Resource::of(&found.info())).collect())
    }

    async fn write(&self, request: Request) -> Result<Written, Status> {
        Written::of(self.0.submit(request).await?)
    }
}

impl Written {
    pub(crate) fn of(reply: Reply) -> Result<Self, Status> {
        Ok(Self {
            object: serde_json::from_slice(&reply.body).map_err(unreadable)?,
            warnings: reply.warnings,
        })
    }
}

fn find(view: &View, resource: &ResourceName) -> Option<AnyKind> {
    AnyKind::find(view, &resource.group, &resource.version, &resource.plural)
}

fn decode(kind: &AnyKind, record: &Record) -> Result<Value, Status> {
    let mut object = codec::decode(&record.value, record.mod_revision).map_err(unreadable)?;
    if let AnyKind::Custom(resource) = kind {
        resource.convert_for_client(&mut object);
    }
    Ok(object)
}

fn unreadable(error: serde_json::Error) -> Status {
    Status::internal(format!("an object cannot be read: {error}"))
}
