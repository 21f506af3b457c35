//! Whether a tenant lives: its namespace, its finalizer, its deletion, and how long it can return.

use std::time::Duration;

use jiff::Timestamp;
use kagero_records::tenants::{Phase, TenantObject};
use kagero_resource::kept_tenants::Marker;
use kagero_resource::{PatchType, Verb};
use serde_json::{Value, json};

use super::reconcile::{IDLE_INTERVAL, Reconciler, Seen};
use crate::kept::places::hold_found;
use crate::kept::{Shelf, date, new_id, uid};
use crate::objects::{CONFIG_MAPS, NAMESPACES, SECRETS, TENANTS};
use crate::record::{RECORD, SECRET};
use crate::rollout::Wish;
use crate::{has_finalizer, is_deleted, items, template, text};

/// The wall clock may jump, so a deleted tenant's day is looked up this often.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3_600);

pub(super) enum Life {
    Living(Box<Living>),
    /// The tenant is deleted, but work remains. Has the longest time until the next pass.
    Ending(Duration),
    Over,
}

pub(super) struct Living {
    pub object: Value,
    pub tenant: TenantObject,
    pub namespace: Option<Value>,
}

impl Reconciler<'_> {
    /// Reads the Tenant and its namespace, keeps what would bring it back, and goes on with a deletion.
    pub(super) async fn look(&mut self) -> anyhow::Result<Life> {
        let life = Box::pin(self.read_life()).await?;
        if !matches!(life, Life::Living(_)) {
            // A namesake gets nothing that this task remembers.
            let name = self.name.clone();
            *self = Self::new(self.cluster.api, self.board, self.program, name);
        }
        Ok(life)
    }

    async fn read_life(&self) -> anyhow::Result<Life> {
        let (name, now) = (&self.name, self.program.wall_time());
        let object = self.cluster.get(TENANTS, name.as_str()).await?;
        let namespace = self.cluster.get(NAMESPACES, &name.namespace()).await?;
        let mut shelf = Shelf::read(self.cluster.api, name).await?;
        let is_kept = namespace.iter().any(|it| shelf.of_namespace(it).is_some());
        let own = namespace
            .as_ref()
            .filter(|it| is_kept || name.check_owns(it).is_ok());
        let home = own.filter(|it| !is_deleted(it));

        let Some(object) = object else {
            self.board.post(name.as_str(), None);
            self.board
                .balancer_ranges
                .borrow_mut()
                .remove(name.as_str());
            let rest = review(&mut shelf, None, now).await?;
            match home {
                // Its Tenant has gone without the finalizer.
                Some(home) if is_kept => {
                    hold_found(self.cluster.api, name, home).await?;
                    self.cluster.delete(NAMESPACES, home).await?;
                }
                Some(home) => self.adopt(home).await?,
                None => {}
            }
            return Ok(rest.map_or(Life::Over, Life::Ending));
        };
        let tenant: TenantObject = serde_json::from_value(object.clone())?;
        // Without its namespace, it would come back empty.
        let is_homeless = has_finalizer(&object)
            && tenant.status.members > 0
            && namespace.as_ref().is_none_or(is_deleted);
        if is_deleted(&object) || is_homeless {
            self.board.post(name.as_str(), None);
            if has_finalizer(&object) {
                let ended = Box::pin(self.end_life(&mut shelf, &object, own, now)).await;
                if let Err(error) = ended {
                    self.tell_why_it_stays(&object, &error).await?;
                    return Err(error);
                }
            }
            return Ok(Life::Ending(IDLE_INTERVAL));
        }
        let kept = async {
            if let Some(home) = home {
                shelf.keep(&object, home, &self.inquiry.accepted).await?;
            }
            review(&mut shelf, home, now).await
        };
        // The tenant is reconciled all the same, and its deletion waits for the copy.
        if let Err(error) = Box::pin(kept).await {
            tracing::warn!(tenant = %name, "cannot keep what would bring it back: {error:#}");
        }
        Ok(Life::Living(Box::new(Living {
            object,
            tenant,
            namespace,
        })))
    }

    /// Makes the next step of a deletion. The marker comes first, so that no namesake is founded without it.
    async fn end_life(
        &self,
        shelf: &mut Shelf<'_>,
        object: &Value,
        namespace: Option<&Value>,
        now: Timestamp,
    ) -> anyhow::Result<()> {
        if let Some(home) = namespace.filter(|it| !is_deleted(it)) {
            shelf.keep(object, home, &self.inquiry.accepted).await?;
        }
        let has_served = !text(&object["status"]["image"]).is_empty();
        let is_kept = namespace.is_some_and(|it| shelf.of_namespace(it).is_some())
            || (shelf.markers.values()).any(|it| it.tenant_uid == uid(object));
        if has_served && !is_kept {
            let marker = Marker {
                tenant_uid: uid(object).to_owned(),
                address: text(&object["status"]["address"]).to_owned(),
                ..Marker::default()
            };
            shelf.put(&new_id(object), marker).await?;
        }
        review(shelf, None, now).await?;
        match namespace {
            _ if !is_deleted(object) => Ok(self.cluster.delete(TENANTS, object).await?),
            Some(namespace) => {
                hold_found(self.cluster.api, &self.name, namespace).await?;
                Ok(self.cluster.delete(NAMESPACES, namespace).await?)
            }
            None => self.set_finalizer(object, false).await,
        }
    }

    async fn tell_why_it_stays(&self, object: &Value, error: &anyhow::Error) -> anyhow::Result<()> {
        let message = format!("its deletion waits: {error:#}");
        if object["status"]["message"] != message && !super::reconcile::is_temporary(error) {
            let verb = Verb::Patch(PatchType::Merge, json!({"status": {"message": message}}));
            let name = Some(self.name.as_str());
            let request = self.cluster.request(TENANTS, name, verb).on("status");
            self.cluster.api.write(request).await?;
        }
        Ok(())
    }

    /// Gives the tenant its namespace and its finalizer. If it must wait, the status says why.
    pub(super) async fn settle_in(&self, seen: &mut Seen, wish: &Wish) -> anyhow::Result<bool> {
        if let Some(cause) = self.awaited_decision(seen, wish).await? {
            seen.tell(wish, Phase::Waiting, cause);
            return Ok(false);
        }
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

    /// Why the Tenant may not begin empty in the place of a deleted one.
    async fn awaited_decision(&self, seen: &Seen, wish: &Wish) -> anyhow::Result<Option<String>> {
        let name = &self.name;
        let is_usable = !is_deleted(&seen.namespace);
        if is_usable && self.own.get(CONFIG_MAPS, RECORD).await?.is_some() {
            return Ok(None);
        }
        let shelf = Shelf::read(self.cluster.api, name).await?;
        if let Some((_, own)) = shelf.of_namespace(&seen.namespace).filter(|_| is_usable) {
            return Ok(own.deleted_at.map(|_| format!(
                "its return is unfinished: repeat `kagero tenant restore {name}`, or give up with `kagero tenant delete {name}`"
            )));
        }
        let Some(last) = shelf.markers.values().max_by_key(|it| it.deleted_at) else {
            return Ok(None);
        };
        // Only `tenant create`, also that of c41cf81e, writes both a secret and a new attempt.
        let is_ordered = is_usable
            && !wish.attempt.is_empty()
            && shelf.markers.values().all(|it| it.attempt != wish.attempt)
            && self.own.get(SECRETS, SECRET).await?.is_some();
        if is_ordered {
            shelf.check_room()?;
        }
        Ok((!is_ordered).then(|| {
            format!(
                "a tenant of this name was deleted, and is kept until {}. `kagero tenant restore {name}` brings it back, and `kagero tenant create {name}` founds an empty one",
                date(last.until())
            )
        }))
    }

    async fn set_finalizer(&self, object: &Value, is_set: bool) -> anyhow::Result<()> {
        let metadata = &object["metadata"];
        let mut finalizers = items(&metadata["finalizers"]).to_vec();
        finalizers.retain(|it| it != crate::FINALIZER);
        finalizers.extend(is_set.then(|| json!(crate::FINALIZER)));
        let patch = json!({"metadata": {"resourceVersion": metadata["resourceVersion"], "finalizers": finalizers}});
        self.cluster
            .merge(TENANTS, self.name.as_str(), patch)
            .await?;
        Ok(())
    }
}

/// Marks all tenants as deleted but the one that lives in `home`, and forgets those whose time is over. Returns how long
/// that holds; `None` if no deleted tenant is left.
pub(crate) async fn review(
    shelf: &mut Shelf<'_>,
    home: Option<&Value>,
    now: Timestamp,
) -> anyhow::Result<Option<Duration>> {
    for (id, marker) in shelf.markers.clone() {
        match marker.until() {
            _ if home.is_some_and(|it| uid(it) == marker.namespace_uid) => {}
            None => shelf.mark_deleted(&id, marker, now).await?,
            Some(until) if until <= now => shelf.forget(&id).await?,
            Some(_) => {}
        }
    }
    let next = shelf.markers.values().filter_map(Marker::until).min();
    let rest = next.map(|it| Duration::try_from(it.duration_since(now)).unwrap_or_default());
    Ok(rest.map(|it| it.min(EXPIRY_INTERVAL)))
}
