//! How a service's new version replaces the old one.

use serde_json::{Value, json};

use super::Service;
use super::workload::Kind;

/// The API's default `progressDeadlineSeconds`, which must exceed `minReadySeconds`.
const PROGRESS_SECONDS: i32 = 600;

impl Service<'_> {
    fn starts_first(&self) -> bool {
        let order = self.field.get("deploy").get("update_config").get("order");
        order.one_of(&["stop-first", "start-first"]) == Some("start-first")
    }

    /// Whether no other pod can take the connections of an unhealthy one. Then it still gets them, as in Compose.
    pub fn is_single(&self) -> bool {
        self.replicas <= 1 && self.kind != Kind::DaemonSet && !self.starts_first()
    }

    /// `publishNotReadyAddresses` for a Service that forwards connections.
    pub fn serves_while_unhealthy(&self) -> Option<bool> {
        (self.is_single() && self.may_be_unready).then_some(true)
    }
}

/// Completes the spec of a Deployment or a DaemonSet, which has its template.
pub fn translate(service: &Service<'_>, spec: &mut Value) {
    let update = service.field.get("deploy").get("update_config");
    let step = match update.get("parallelism").number::<u16>() {
        Some(0) => json!("100%"),
        count => json!(count.unwrap_or(1)),
    };
    let (surge, unavailable) = if service.starts_first() {
        (step, json!(0))
    } else {
        (json!(0), step)
    };
    let rolling = json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}});
    let delay = update.get("delay").seconds().filter(|seconds| *seconds > 0);
    spec["minReadySeconds"] = delay.into();
    if service.kind == Kind::DaemonSet {
        spec["updateStrategy"] = rolling;
        return;
    }
    spec["progressDeadlineSeconds"] = delay
        .map(|delay| delay.saturating_add(PROGRESS_SECONDS))
        .into();
    spec["strategy"] = if service.is_single() {
        json!({"type": "Recreate"})
    } else {
        rolling
    };
}
