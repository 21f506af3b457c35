//! [`FromOutside`]: a cloud as a node sees it that is none of its machines, such as a member in a pod.

use std::rc::Rc;

use async_trait::async_trait;
use kagero_transport::clock::Clock;

use super::aws::Aws;
use super::azure::Azure;
use super::detect::Provider;
use super::gcp::Gcp;
use super::{Cloud, CloudError, InstanceStatus, Machine, Notice, StartAnswer, Web};

#[cfg(test)]
mod tests;

/// Manages machines with a key. It asks no metadata service, whose identity and notices would be the host's.
pub struct FromOutside(Box<dyn Cloud>);

/// The environment's variables.
pub(super) struct Variables<'a>(&'a dyn Fn(&str) -> Option<String>);

impl Variables<'_> {
    /// Empty if the variable is not set.
    pub(super) fn optional(&self, name: &str) -> String {
        (self.0)(name).unwrap_or_default().trim().to_owned()
    }

    pub(super) fn required(&self, name: &str) -> Result<String, CloudError> {
        let value = Some(self.optional(name)).filter(|value| !value.is_empty());
        value.ok_or_else(|| {
            CloudError(format!(
                "this node has no machine's identity, and needs a key: set the variable {name}"
            ))
        })
    }
}

impl FromOutside {
    /// Sends no request yet. Fails if `variable` lacks a part of the provider's key.
    pub fn new(
        web: Web,
        provider: Provider,
        variable: &dyn Fn(&str) -> Option<String>,
        clock: Rc<dyn Clock>,
    ) -> Result<Self, CloudError> {
        let variables = Variables(variable);
        Ok(Self(match provider {
            Provider::Azure => Box::new(Azure::with_key(web, &variables, clock)?),
            Provider::Aws => Box::new(Aws::with_key(web, &variables, clock)?),
            Provider::Gcp => Box::new(Gcp::with_key(web, &variables, clock)?),
        }))
    }
}

#[async_trait(?Send)]
impl Cloud for FromOutside {
    async fn notice(&self) -> Result<Option<Notice>, CloudError> {
        Ok(None)
    }

    async fn instance_status(
        &self,
        machine_id: &str,
        boot_id: &str,
    ) -> Result<InstanceStatus, CloudError> {
        self.0.instance_status(machine_id, boot_id).await
    }

    async fn machines(&self) -> Result<Option<Vec<Machine>>, CloudError> {
        self.0.machines().await
    }

    async fn start(&self, machine: &Machine) -> Result<StartAnswer, CloudError> {
        self.0.start(machine).await
    }

    async fn stop(&self, machine: &Machine) -> Result<(), CloudError> {
        self.0.stop(machine).await
    }

    async fn start_all(&self, machines: &[Machine]) -> Vec<StartAnswer> {
        self.0.start_all(machines).await
    }

    async fn stop_all(&self, machines: &[Machine]) -> Vec<Result<(), CloudError>> {
        self.0.stop_all(machines).await
    }
}
