//! [`LateCloud`] stands for a cloud whose metadata service may not have answered yet.

use std::cell::OnceCell;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use kagero_transport::clock::Clock;
use tokio::time::{Instant, sleep};

use super::{Provider, RETRY_DELAY, connect_with};
use crate::{
    Cloud, CloudError, InstanceStatus, Machine, NoCloud, Notice, Permission, RegistryLogin,
    StartAnswer, Web,
};

/// The longest pause between two tries. A machine whose metadata service is switched off tries for ever.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

/// Behaves like [`NoCloud`] until [`Self::connect`] has succeeded, and like the provider's cloud from then on.
pub struct LateCloud {
    web: Web,
    provider: Provider,
    clock: Rc<dyn Clock>,
    created_at: Instant,
    connected: OnceCell<Rc<dyn Cloud>>,
}

impl LateCloud {
    /// Sends no request yet.
    pub fn new(web: Web, provider: Provider, clock: Rc<dyn Clock>) -> Self {
        Self {
            web,
            provider,
            clock,
            created_at: Instant::now(),
            connected: OnceCell::new(),
        }
    }

    /// Tries until the metadata service answers, and returns this machine's id. May be cancelled and called again.
    ///
    /// Every failure is retried: Azure answers 410 for up to 70 s, and 429 beyond five requests a second. Each pause is a
    /// quarter of the time so far, which is an exponential back-off.
    pub async fn connect(&self, mut on_failure: impl FnMut(CloudError)) -> String {
        loop {
            match connect_with(self.web.clone(), self.provider, self.clock.clone()).await {
                Ok((cloud, machine_id)) => {
                    tracing::info!(
                        machine = machine_id,
                        "connected to the cloud's metadata service"
                    );
                    self.connected.get_or_init(|| cloud);
                    return machine_id;
                }
                Err(error) => on_failure(error),
            }
            sleep((self.created_at.elapsed() / 4).clamp(RETRY_DELAY, RETRY_DELAY_MAX)).await;
        }
    }

    fn cloud(&self) -> &dyn Cloud {
        match self.connected.get() {
            Some(cloud) => &**cloud,
            None => &NoCloud,
        }
    }
}

#[deny(
    clippy::missing_trait_methods,
    reason = "a default would hide the wrapped cloud's method"
)]
#[async_trait(?Send)]
impl Cloud for LateCloud {
    fn is_own_shutdown(&self) -> bool {
        false
    }

    async fn registry_login(&self, host: &str) -> Result<Option<RegistryLogin>, CloudError> {
        self.cloud().registry_login(host).await
    }

    fn instance_type(&self) -> Option<&str> {
        self.cloud().instance_type()
    }

    async fn public_addresses(&self) -> Result<Option<Vec<IpAddr>>, CloudError> {
        // `NoCloud` would say that there is no use in asking again.
        let unconnected = || CloudError("its metadata service has not answered yet".to_owned());
        self.connected
            .get()
            .ok_or_else(unconnected)?
            .public_addresses()
            .await
    }

    async fn notice(&self) -> Result<Option<Notice>, CloudError> {
        self.cloud().notice().await
    }

    async fn instance_status(
        &self,
        machine_id: &str,
        boot_id: &str,
    ) -> Result<InstanceStatus, CloudError> {
        self.cloud().instance_status(machine_id, boot_id).await
    }

    async fn acknowledge(&self) -> Result<(), CloudError> {
        self.cloud().acknowledge().await
    }

    async fn machines(&self) -> Result<Option<Vec<Machine>>, CloudError> {
        self.cloud().machines().await
    }

    async fn start(&self, machine: &Machine) -> Result<StartAnswer, CloudError> {
        self.cloud().start(machine).await
    }

    async fn stop(&self, machine: &Machine) -> Result<(), CloudError> {
        self.cloud().stop(machine).await
    }

    async fn start_all(&self, machines: &[Machine]) -> Vec<StartAnswer> {
        self.cloud().start_all(machines).await
    }

    async fn stop_all(&self, machines: &[Machine]) -> Vec<Result<(), CloudError>> {
        self.cloud().stop_all(machines).await
    }

    async fn permissions(&self) -> Result<Vec<Permission>, CloudError> {
        self.cloud().permissions().await
    }
}
