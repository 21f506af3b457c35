//! The flags of `kagero run` about the cloud.

mod metadata;
mod troubles;

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use clap::{Args, ValueEnum};
use kagero_control::machines::{MachineOptions, PoolSize};
use kagero_env::Env;
use kagero_env::cloud::detect::{self, DMI_PATH, LateCloud, Provider};
use kagero_env::cloud::shutdown::{SCHEDULE_PATH, WithShutdownNotices};
use kagero_env::cloud::{FromOutside, Web};
use kagero_resource::request::names;

use metadata::Metadata;
pub(super) use metadata::restart_process;
use troubles::{INSTALL_TROUBLE_PATH, Troubles};

/// Values of `--cloud`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum CloudChoice {
    /// Detect from the machine's firmware
    Auto,
    /// Microsoft Azure
    Azure,
    /// Amazon EC2
    Aws,
    /// Google Cloud
    Gcp,
    /// No cloud provider
    None,
}

/// The flags for the cloud provider and for the machines that the leader starts and stops.
#[derive(Args, Clone, Debug)]
pub struct CloudArgs {
    /// Cloud provider to query for this machine's termination notices and for the state of other machines
    #[arg(long, env = "KAGERO_CLOUD", value_enum, default_value = "auto")]
    pub cloud: CloudChoice,
    /// Number of machines to run in each pool: N always, and up to M while pods wait for capacity. The leader restarts
    /// machines reclaimed by the cloud and stops idle ones. The tag `kagero-pool` sets a machine's pool. All nodes need the
    /// same value
    #[arg(long, env = "KAGERO_MACHINES", value_name = "POOL=N[-M],…", value_delimiter = ',', value_parser = parse_pool)]
    pub machines: Vec<(String, PoolSize)>,
    /// How long a machine above its pool's minimum may be without pods before it is stopped: 1s to 24h
    #[arg(long, env = "KAGERO_MACHINE_IDLE_TIME", value_name = "TIME", default_value = "60s", value_parser = super::parse_time)]
    pub machine_idle_time: Duration,
    /// Hourly price per machine size (or `default`), in any currency; used by `kagero status --cost`
    #[arg(long, env = "KAGERO_MACHINE_PRICES", value_name = "SIZE=PRICE,…", value_delimiter = ',', value_parser = parse_price)]
    pub machine_prices: Vec<(String, f64)>,
    /// Monthly budget for all machines. Once it is spent, no machine is started until the next month, and those above
    /// each pool's minimum are stopped
    #[arg(long, env = "KAGERO_MACHINE_BUDGET", value_name = "AMOUNT", value_parser = parse_amount)]
    pub machine_budget: Option<f64>,
}

impl CloudArgs {
    /// The options with which the leader starts and stops the cloud's machines.
    pub(super) fn options(&self) -> MachineOptions {
        MachineOptions {
            pools: self.machines.iter().cloned().collect(),
            prices: self.machine_prices.iter().cloned().collect(),
            budget: self.machine_budget,
            idle_timeout: self.machine_idle_time,
        }
    }

    /// Checks that the options fit together.
    pub(super) fn check(&self) -> Result<(), String> {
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

    /// The cloud that this machine is in. See [`Self::connect`] for `configured_id`.
    pub(super) fn provider(&self, configured_id: Option<&str>) -> Option<Provider> {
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
    pub(super) fn connect_from_outside(
        &self,
        env: &mut Env,
        id: String,
        run_dir: &Path,
    ) -> anyhow::Result<Metadata> {
        if let Some(provider) = self.provider(Some(&id)) {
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
    pub(super) async fn connect(
        &self,
        env: &mut Env,
        configured_id: Option<String>,
        run_dir: &Path,
    ) -> anyhow::Result<Metadata> {
        let provider = self.provider(configured_id.as_deref());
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

/// Parses a pool's name and its number of machines: `main=3` or `batch=0-20`.
fn parse_pool(text: &str) -> Result<(String, PoolSize), String> {
    let invalid = || format!("`{text}` is neither POOL=N nor POOL=N-M, e.g. main=3 or batch=0-20");
    let (name, size) = text.split_once('=').ok_or_else(invalid)?;
    let (min, max) = size.split_once('-').unwrap_or((size, size));
    let number = |text: &str| text.trim().parse().map_err(|_| invalid());
    let (min, max) = (number(min)?, number(max)?);
    // On Google Cloud, the pool's name is stored in a label of the machine. Such labels allow only these characters.
    let is_label_char = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_".contains(c);
    if name.is_empty() || !name.chars().all(is_label_char) || min > max {
        return Err(invalid());
    }
    Ok((name.to_owned(), PoolSize { min, max }))
}

/// Parses a machine size and its hourly price: `Standard_B2s=1.3`.
fn parse_price(text: &str) -> Result<(String, f64), String> {
    let invalid = || format!("`{text}` is not SIZE=PRICE, e.g. Standard_B2s=1.3");
    let (size, price) = text.split_once('=').ok_or_else(invalid)?;
    Ok((size.to_owned(), parse_amount(price).map_err(|_| invalid())?))
}

fn parse_amount(text: &str) -> Result<f64, String> {
    let amount = text.trim().parse().ok();
    let amount = amount.filter(|amount: &f64| amount.is_finite() && *amount >= 0.0);
    amount.ok_or_else(|| format!("`{text}` is not an amount, e.g. 5000"))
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

#[cfg(test)]
mod tests {
    use super::*;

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

    #[test]
    fn the_idle_time_is_a_minute_unless_it_is_set() {
        let idle_seconds = |line: &str| {
            let command = CloudArgs::augment_args(clap::Command::new("run"));
            let matches = command.try_get_matches_from(line.split(' ')).ok()?;
            let arguments: CloudArgs = clap::FromArgMatches::from_arg_matches(&matches).unwrap();
            Some(arguments.options().idle_timeout.as_secs())
        };
        assert_eq!(idle_seconds("run"), Some(60));
        assert_eq!(idle_seconds("run --machine-idle-time 10m"), Some(600));
        assert_eq!(idle_seconds("run --machine-idle-time 10"), None);
    }

    #[test]
    fn pool_sizes_and_prices_are_parsed_or_refused() {
        let size = |min, max| PoolSize { min, max };
        assert_eq!(parse_pool("main=3"), Ok(("main".to_owned(), size(3, 3))));
        assert_eq!(
            parse_pool("batch=0-20"),
            Ok(("batch".to_owned(), size(0, 20)))
        );
        for invalid in ["3", "main", "main=", "=3", "main=3-1", "main=-1", "Main=1"] {
            assert!(parse_pool(invalid).is_err(), "{invalid}");
        }
        let expected = Ok(("Standard_B2s".to_owned(), 1.3));
        assert_eq!(parse_price("Standard_B2s=1.3"), expected);
        for invalid in ["1.3", "a=-1", "a=inf", "a=¥5"] {
            assert!(parse_price(invalid).is_err(), "{invalid}");
        }
    }
}
