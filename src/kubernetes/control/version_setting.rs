//! [`VersionSetting`] writes the setting `kubernetes-version` into the state, where all nodes read it.

use jiff::Timestamp;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use kagero_resource::cache::{Cached, Change};
use kagero_resource::{Cache, ObjectKey, ReportedVersion, Writer};
use rand::RngCore;
use serde_json::json;

use super::{Controller, Outcome, ReconcileError};

const WRITER: Writer = Writer {
    user: "system:kagero:version-controller",
};

/// The controller. It runs only on nodes with the setting, so a cluster keeps the version that it was last told.
#[derive(Debug)]
pub struct VersionSetting(pub ReportedVersion);

impl Controller for VersionSetting {
    fn name(&self) -> &'static str {
        "version-controller"
    }

    fn keys_for(&self, change: &Change, _cache: &Cache) -> Vec<ObjectKey> {
        let is_range = change.kind_prefix == ServiceCIDR::KIND_PREFIX;
        Vec::from_iter(is_range.then(|| change.key.clone()))
    }

    fn kind_prefix(&self) -> &'static str {
        ServiceCIDR::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        _now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        if key.name == ReportedVersion::HOLDER
            && cache.get::<ServiceCIDR>(key).is_some()
            && ReportedVersion::in_cache(cache) != self.0
        {
            let annotations = json!({ (ReportedVersion::ANNOTATION): self.0.to_string() });
            let patch = json!({"metadata": {"annotations": annotations}});
            outcome.write(WRITER.patch::<ServiceCIDR>(key, patch));
        }
        Ok(outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Bootstrap;
    use crate::world::{Reconcile, World};

    const HOLDER_KEY: &str = "servicecidrs.networking.k8s.io//kubernetes";

    fn reported(world: &World) -> String {
        let version = ReportedVersion::in_view(&world.view());
        assert_eq!(version, ReportedVersion::in_cache(&world.cache));
        version.to_string()
    }

    #[test]
    fn a_new_cluster_reports_the_newest_version_and_an_existing_one_its_own_until_told() {
        let bootstrap = Bootstrap::default();
        // This world has a namespace but no ServiceCIDR, like a state of the first release.
        let mut world = World::new();
        world.settle(&[&bootstrap]);
        assert_eq!(reported(&world), "1.33");
        world.settle(&[&bootstrap, &VersionSetting("1.35".parse().unwrap())]);
        world.settle(&[&bootstrap]);
        assert_eq!(reported(&world), "1.35");

        world.remove(HOLDER_KEY);
        world.remove("namespaces//default");
        world.settle(&[&bootstrap]);
        assert_eq!(reported(&world), "1.37");
    }

    #[test]
    fn only_served_versions_can_be_set() {
        for text in ["1.32", "1.38", "1.35.0", "v1.35", "35", ""] {
            assert!(text.parse::<ReportedVersion>().is_err(), "{text}");
        }
    }
}
