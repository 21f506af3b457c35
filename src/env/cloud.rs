//! [`Cloud`]: the interface for asking the cloud about this machine and others, and for starting and stopping them.
//!
//! Azure, AWS and Google Cloud are supported, and are selected by `detect.rs` or `--cloud`. With all other providers
//! ([`NoCloud`]) a node only notices that its own operating system is shutting down. An operator reports other events
//! with `kagero evict` and `kagero recover --dead`.

pub mod aws;
pub mod azure;
pub mod detect;
pub mod gcp;
pub mod registries;
mod scale_set;
pub mod shutdown;
#[cfg(test)]
mod tests;
pub mod vault;
mod web;

use std::time::Duration;

use async_trait::async_trait;

pub use registries::RegistryLogin;
pub use web::{Answerer, Web};

pub use crate::control::machines::{Machine, Power, Started};

/// The tag (Google: label) of a machine that names its pool.
pub const POOL_TAG: &str = "kagero-pool";

/// A notice from the cloud about this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The machine will be terminated.
    Ends {
        /// Time left, according to the cloud; zero if it may happen at any moment.
        within: Duration,
    },
    /// The machine may be paused for some seconds, or terminated later. It is also possible that nothing happens.
    AtRisk,
}

/// The status of another machine, according to the cloud.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstanceStatus {
    /// The cloud does not know. This proves nothing.
    Unknown,
    /// The machine exists, or may come back in the same state.
    Exists,
    /// The machine was stopped, so none of its processes will ever send a message again.
    Gone,
    /// The machine no longer exists. This proves the same, and it will never come back.
    Deleted,
}

impl InstanceStatus {
    /// The status that follows from a machine's power state. `power` is `None` if the machine no longer exists.
    fn of(power: Option<Power>) -> Self {
        match power {
            None | Some(Power::Awaited | Power::Placeholder) => Self::Deleted,
            Some(Power::Off) => Self::Gone,
            Some(Power::On | Power::Stopping) => Self::Exists,
        }
    }

    /// Whether the processes of this boot of the machine have ended permanently.
    pub fn is_dead(self) -> bool {
        matches!(self, Self::Gone | Self::Deleted)
    }
}

/// A request to the cloud failed or was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the cloud does not answer: {0}")]
pub struct CloudError(pub String);

/// Asks the cloud that this machine belongs to. Implementations must have their own timeouts.
#[async_trait(?Send)]
pub trait Cloud {
    /// The current notice about this machine, if there is one. Called every second.
    async fn notice(&self) -> Result<Option<Notice>, CloudError>;
    /// The status of one boot of a machine, identified by the ids that its node was started with. No supported cloud
    /// distinguishes boots, so a machine that was stopped and started again counts as `Exists`.
    ///
    /// This is only called for members that do not respond. A voter that is gone is replaced at once, and recovery
    /// after the loss of a majority counts it as dead.
    async fn instance_status(
        &self,
        machine_id: &str,
        boot_id: &str,
    ) -> Result<InstanceStatus, CloudError>;
    /// Acknowledges a termination notice once nothing runs here any more. The cloud may then terminate the machine at
    /// once.
    async fn acknowledge(&self) -> Result<(), CloudError> {
        Ok(())
    }
    /// Registry credentials from this machine's identity, if the host is one of this cloud's own registries.
    async fn registry_login(&self, _host: &str) -> Result<Option<RegistryLogin>, CloudError> {
        Ok(None)
    }
    /// The machines of all pools that this machine may see. `None` if the cloud cannot start machines.
    async fn machines(&self) -> Result<Option<Vec<Machine>>, CloudError> {
        Ok(None)
    }
    /// Starts a stopped machine, or grows its scale set by one. If the scale set should already have created the
    /// machine, reports why it has not. May take a minute, until the cloud knows whether it has capacity.
    async fn start(&self, _: &Machine) -> Result<Started, CloudError> {
        Err(CloudError("it starts no machines".to_owned()))
    }
    /// Stops a machine, so that only its disk costs money. If its scale set would replace it, removes it from the set
    /// instead.
    async fn stop(&self, _: &Machine) -> Result<(), CloudError> {
        Err(CloudError("it stops no machines".to_owned()))
    }
}

/// No cloud, or one that is not supported.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoCloud;

#[async_trait(?Send)]
impl Cloud for NoCloud {
    async fn notice(&self) -> Result<Option<Notice>, CloudError> {
        Ok(None)
    }

    async fn instance_status(&self, _: &str, _: &str) -> Result<InstanceStatus, CloudError> {
        Ok(InstanceStatus::Unknown)
    }
}
