//! The conditions in a Tenant's status.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use super::{State, TenantStatus};

/// The condition that sums up all others. It is the first.
pub const READY: &str = "Ready";
/// False while objects of the tenant are not as they should be. Otherwise it is absent.
pub const INTACT: &str = "Intact";

impl TenantStatus {
    /// The condition of this type.
    pub fn condition(&self, name: &str) -> Option<&Condition> {
        self.conditions.iter().find(|it| it.type_ == name)
    }

    /// Whether it says that it is well, and its objects are intact. A change may be under way, or have failed.
    pub fn is_healthy(&self) -> bool {
        let is_well = self.health.as_ref().map(|it| it.state) == Some(State::Ready);
        is_well && self.ready_members == self.members && self.damage().is_none()
    }

    /// Says what the leader has not repaired, and why.
    pub fn damage(&self) -> Option<&Condition> {
        self.condition(INTACT).filter(|it| it.status == "False")
    }
}
