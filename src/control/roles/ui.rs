//! [`UiRole`] creates the ClusterRole `kagero:ui`, on nodes that serve what the page needs.

use jiff::Timestamp;
use kagero_resource::cache::Change;
use kagero_resource::{Cache, ObjectKey};
use rand::RngCore;

use super::Roles;
use super::common::UI_ROLE;
use crate::{Controller, Outcome, ReconcileError};

/// Creates the role when a node begins to lead. From then on, [`Roles`] maintains it like the other default roles.
#[derive(Debug, Default)]
pub struct UiRole;

impl Controller for UiRole {
    fn name(&self) -> &'static str {
        "ui-role-controller"
    }

    fn keys_for(&self, _: &Change, _: &Cache) -> Vec<ObjectKey> {
        Vec::new()
    }

    fn kind_prefix(&self) -> &'static str {
        Roles.kind_prefix()
    }

    fn initial_keys(&self) -> Vec<ObjectKey> {
        vec![ObjectKey::new("", UI_ROLE.name)]
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        if key.name != UI_ROLE.name {
            return Ok(Outcome::default());
        }
        Roles.reconcile(cache, key, now, entropy)
    }
}
