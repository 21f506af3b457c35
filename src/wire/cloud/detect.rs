//! Detects which cloud this machine runs in, and connects to that cloud.
//!
//! The cloud is detected from the firmware's DMI tables. No request is sent before the cloud is known, because outside
//! a cloud any host could answer at the metadata address 169.254.169.254.

mod late;

use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use kagero_transport::clock::Clock;
pub use late::LateCloud;
use tokio::time::{Instant, sleep};

use super::aws::{self, Aws};
use super::azure::{self, Azure};
use super::gcp::{self, Gcp};
use super::{Cloud, CloudError, Web};

/// The folder in which the kernel shows the firmware's DMI tables.
pub const DMI_PATH: &str = "/sys/class/dmi/id";
/// How long a start waits for the metadata service, which may be unavailable just after the machine has started.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The chassis asset tag of every Azure machine. The vendor name alone would also match Hyper-V outside Azure.
const AZURE_CHASSIS_TAG: &str = "7783-7084-3265-9085-8269-3286-77";

/// A supported cloud.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provider {
    /// Microsoft Azure.
    Azure,
    /// Amazon EC2.
    Aws,
    /// Google Compute Engine.
    Gcp,
}

/// The connected cloud, and this machine's id in it.
pub type CloudAndMachineId = (Rc<dyn Cloud>, String);

/// Detects this machine's cloud from the firmware's tables in the folder `dmi_dir`.
pub fn provider(dmi_dir: &Path) -> Option<Provider> {
    let read = |name: &str| fs::read_to_string(dmi_dir.join(name)).unwrap_or_default();
    if read("chassis_asset_tag").trim() == AZURE_CHASSIS_TAG {
        return Some(Provider::Azure);
    }
    // On older EC2 machines, which run on Xen, only the firmware's version mentions Amazon: `4.11.amazon`.
    if read("sys_vendor").trim() == "Amazon EC2" || read("bios_version").contains("amazon") {
        return Some(Provider::Aws);
    }
    (read("product_name").trim() == "Google Compute Engine").then_some(Provider::Gcp)
}

/// Connects to a cloud. Retries for a while, because the metadata service may not answer right after a boot.
pub async fn connect(
    provider: Provider,
    clock: Rc<dyn Clock>,
) -> Result<CloudAndMachineId, CloudError> {
    let started_at = Instant::now();
    let web = Web::new()?;
    loop {
        match connect_with(web.clone(), provider, clock.clone()).await {
            Err(error) if started_at.elapsed() < CONNECT_TIMEOUT => {
                tracing::debug!(%error, "the metadata service does not answer yet");
                sleep(RETRY_DELAY).await;
            }
            result => return result,
        }
    }
}

/// Like [`connect`], but tries only once, and sends all requests through the HTTP client `web`.
pub async fn connect_with(
    web: Web,
    provider: Provider,
    clock: Rc<dyn Clock>,
) -> Result<CloudAndMachineId, CloudError> {
    Ok(match provider {
        Provider::Azure => {
            let azure = Azure::connect(web, azure::Urls::default(), clock).await?;
            let id = azure.machine_id();
            (Rc::new(azure), id)
        }
        Provider::Aws => {
            let aws = Aws::connect(web, aws::Urls::default(), clock).await?;
            let id = aws.machine_id();
            (Rc::new(aws), id)
        }
        Provider::Gcp => {
            let gcp = Gcp::connect(web, gcp::Urls::default()).await?;
            let id = gcp.machine_id();
            (Rc::new(gcp), id)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cloud_is_detected_from_the_firmware() {
        for (file, text, expected) in [
            (
                "chassis_asset_tag",
                AZURE_CHASSIS_TAG,
                Some(Provider::Azure),
            ),
            ("sys_vendor", "Amazon EC2", Some(Provider::Aws)),
            ("bios_version", "4.11.amazon", Some(Provider::Aws)),
            ("product_name", "Google Compute Engine", Some(Provider::Gcp)),
            ("sys_vendor", "Microsoft Corporation", None),
            ("sys_vendor", "QEMU", None),
        ] {
            let dmi_dir = tempfile::tempdir().unwrap();
            fs::write(dmi_dir.path().join(file), format!("{text}\n")).unwrap();
            assert_eq!(provider(dmi_dir.path()), expected, "{file}: {text}");
        }
        assert_eq!(provider(Path::new("/nowhere")), None);
    }
}
