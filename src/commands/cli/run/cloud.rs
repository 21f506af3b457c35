//! Connects a node to its cloud.

mod metadata;
mod troubles;

use std::path::Path;
use std::rc::Rc;

use anyhow::Context;
use kagero_control::machines::MachineOptions;
use kagero_interfaces::Env;
use kagero_interfaces::cloud::detect::{self, DMI_PATH, LateCloud, Provider};
use kagero_interfaces::cloud::shutdown::{SCHEDULE_PATH, WithShutdownNotices};
use kagero_interfaces::cloud::{FromOutside, Web};
use kagero_resource::request::names;
use kagero_settings::choices::CloudChoice;

use super::Run;
use metadata::Metadata;
pub(super) use metadata::restart_process;
use troubles::{INSTALL_TROUBLE_PATH, Troubles};

impl Run {
    /// The options with which the leader starts and stops the cloud's machines.
    pub(super) fn machine_options(&self) -> MachineOptions {
        MachineOptions {
            pools: self.machines.iter().cloned().collect(),
            prices: self.machine_prices.iter().cloned().collect(),
            budget: self.machine_budget,
            idle_timeout: self.machine_idle_time,
        }
    }

    /// Checks that the options fit together.
    pub(super) fn check_cloud(&self) -> Result<(), String> {
        if self.machine_budget.is_some() && self.machine_prices.is_empty() {
            return Err(
                "--machine-budget needs --machine-prices: without them no cost is known".into(),
            );
        }
        if !self.machines.is_empty() && self.cloud == CloudChoice::None {
            return Err("--machines needs a cloud that starts them, not --cloud none".into());
        }
        Ok(())
    }

    /// The cloud that this machine is in. See [`Self::connect_cloud`] for `configured_id`.
    pub(super) fn cloud_provider(&self, configured_id: Option<&str>) -> Option<Provider> {
        match self.cloud {
            CloudChoice::Auto if configured_id.is_none() => detect::provider(Path::new(DMI_PATH)),
            CloudChoice::Auto | CloudChoice::None => None,
            CloudChoice::Azure => Some(Provider::Azure),
            CloudChoice::Aws => Some(Provider::Aws),
            CloudChoice::Gcp => Some(Provider::Gcp),
        }
    }

    /// For a member that is no machine of its cloud, as in a pod: takes a key from the environment, and asks no
    /// metadata service.
    pub(super) fn connect_cloud_from_outside(
        &self,
        env: &mut Env,
        id: String,
        run_dir: &Path,
    ) -> anyhow::Result<Metadata> {
        if let Some(provider) = self.cloud_provider(Some(&id)) {
            let web = Web::new().context("--cloud")?;
            let cloud = FromOutside::new(
                web,
                provider,
                &|name| std::env::var(name).ok(),
                env.clock.clone(),
            );
            env.cloud = Rc::new(cloud.context("--cloud with --runtime none and --machine-id")?);
        }
        Ok(Metadata::new(Some(id), Troubles::new(run_dir)))
    }

    /// Connects to the cloud, if it answers soon. `configured_id` (from `--machine-id`) overrides the cloud's id.
    ///
    /// With a `configured_id`, the cloud is not detected automatically, because the node may be one of many on the same
    /// machine.
    pub(super) async fn connect_cloud(
        &self,
        env: &mut Env,
        configured_id: Option<String>,
        run_dir: &Path,
    ) -> anyhow::Result<Metadata> {
        let provider = self.cloud_provider(configured_id.as_deref());
        let troubles = Troubles::new(run_dir);
        troubles.note_installation(Path::new(INSTALL_TROUBLE_PATH));
        let mut metadata = Metadata::new(configured_id.clone(), troubles);
        if let Some(provider) = provider {
            let cloud = Rc::new(LateCloud::new(
                Web::new().context("--cloud")?,
                provider,
                env.clock.clone(),
            ));
            env.cloud = cloud.clone();
            metadata.connect(cloud, &*env.clock).await;
        }
        if configured_id.is_none() {
            // Treat a scheduled shutdown of this machine like a termination notice of the cloud.
            let (cloud, clock) = (env.cloud.clone(), env.clock.clone());
            env.cloud = Rc::new(WithShutdownNotices::new(
                cloud,
                clock,
                Path::new(SCHEDULE_PATH),
            ));
        }
        Ok(metadata)
    }
}

/// The zone and region labels of a machine, if its id contains the zone. That is the case on AWS (`aws:///ZONE/…`) and
/// Google Cloud (`gce://PROJECT/ZONE/…`).
pub(super) fn topology_labels(machine_id: &str) -> Option<[(&'static str, String); 2]> {
    let (zone, region) = if let Some(rest) = machine_id.strip_prefix("aws:///") {
        let zone = rest.split('/').next()?;
        // The region is the zone's name up to and including the first number. For example, the zone `us-west-2-lax-1a`
        // is in `us-west-2`.
        let number_start = zone.find(|c: char| c.is_ascii_digit())?;
        let rest = &zone[number_start..];
        let number_length = rest.find(|c: char| !c.is_ascii_digit());
        (
            zone,
            &zone[..number_start + number_length.unwrap_or(rest.len())],
        )
    } else {
        let zone = machine_id.strip_prefix("gce://")?.split('/').nth(1)?;
        (zone, zone.rsplit_once('-')?.0)
    };
    let is_valid =
        names::label_value_error(zone).is_none() && !zone.is_empty() && !region.is_empty();
    is_valid.then(|| {
        [
            ("topology.kubernetes.io/zone", zone.to_owned()),
            ("topology.kubernetes.io/region", region.to_owned()),
        ]
    })
}

/// The label with a machine's size, unless no label can hold that.
pub(super) fn size_label(size: &str) -> Option<(&'static str, String)> {
    let is_valid = !size.is_empty() && names::label_value_error(size).is_none();
    is_valid.then(|| ("node.kubernetes.io/instance-type", size.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_that_no_label_can_hold_is_left_out() {
        let has_label = ["Standard_B2s", "", "<html>"].map(|size| size_label(size).is_some());
        assert_eq!(has_label, [true, false, false]);
    }

    #[test]
    fn the_zone_is_read_from_the_machine_id() {
        let zone_and_region = |id| topology_labels(id).map(|labels| labels.map(|(_, value)| value));
        let expected = |zone: &str, region: &str| Some([zone.to_owned(), region.to_owned()]);
        assert_eq!(
            zone_and_region("aws:///eu-west-1a/i-0123"),
            expected("eu-west-1a", "eu-west-1")
        );
        assert_eq!(
            zone_and_region("aws:///us-west-2-lax-1a/i-0123"),
            expected("us-west-2-lax-1a", "us-west-2")
        );
        assert_eq!(
            zone_and_region("gce://shop/europe-west3-c/n1"),
            expected("europe-west3-c", "europe-west3")
        );
        for id_without_zone in [
            "azure:///subscriptions/x",
            "aws:///",
            "gce://shop",
            "4f2a",
            "",
        ] {
            assert_eq!(zone_and_region(id_without_zone), None, "{id_without_zone}");
        }
    }
}
