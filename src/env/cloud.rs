//! [`Cloud`]: the interface for asking the cloud about this machine and others, and for starting and stopping them.
//!
//! There are Azure, AWS and Google Cloud, chosen by `detect.rs` or `--cloud`. For all other providers [`NoCloud`] knows only
//! that this machine's own system is shutting down; an operator enters other facts with `kagero evict` and `kagero recover
//! --dead`.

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

/// What the cloud announces about this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// It will be taken away.
    Ends {
        /// Time left, according to the cloud; zero if it may happen at any moment.
        within: Duration,
    },
    /// It may stand still for some seconds, or be taken away later. Perhaps nothing comes of it.
    AtRisk,
}

/// What the cloud knows about another machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstanceStatus {
    /// The cloud does not know. This proves nothing.
    Unknown,
    /// The machine exists, or may come back in the same state.
    There,
    /// The machine was stopped, so none of its processes will ever send a message again.
    Gone,
    /// The machine no longer exists. This proves the same, and it will never come back.
    Deleted,
}

impl InstanceStatus {
    /// What a machine's power proves; `None` if the cloud has no such machine any more.
    fn of(power: Option<Power>) -> Self {
        match power {
            None | Some(Power::Awaited | Power::Place) => Self::Deleted,
            Some(Power::Off) => Self::Gone,
            Some(Power::On | Power::Between) => Self::There,
        }
    }

    /// Whether the processes of this boot of the machine have ended for good.
    pub fn is_dead(self) -> bool {
        matches!(self, Self::Gone | Self::Deleted)
    }
}

/// The cloud could not be asked, or refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the cloud does not answer: {0}")]
pub struct CloudError(pub String);

/// Asks the cloud that this machine belongs to. Implementations must have their own timeouts.
#[async_trait(?Send)]
pub trait Cloud {
    /// What is announced about this machine, if anything. Called every second.
    async fn notice(&self) -> Result<Option<Notice>, CloudError>;
    /// The status of one boot of a machine, by the ids that its node was started with. No supported cloud
    /// distinguishes boots: a machine that was stopped and started again counts as `There`. Only called for members that do not answer: a
    /// voter that is gone is replaced at once, and recovery after the loss of a majority counts it as dead.
    async fn instance_status(
        &self,
        machine_id: &str,
        boot_id: &str,
    ) -> Result<InstanceStatus, CloudError>;
    /// Tells the cloud that nothing runs here any more, after it has announced this machine's end. It may take the machine
    /// away at once.
    async fn acknowledge(&self) -> Result<(), CloudError> {
        Ok(())
    }
    /// A login with this machine's identity, if the host is one of this cloud's own registries.
    async fn registry_login(&self, _host: &str) -> Result<Option<RegistryLogin>, CloudError> {
        Ok(None)
    }
    /// The machines of all pools that this machine may see. `None` if the cloud cannot start machines.
    async fn machines(&self) -> Result<Option<Vec<Machine>>, CloudError> {
        Ok(None)
    }
    /// Starts a stopped machine, or gives its scale set one more. For one that its scale set should have made already, it finds out
    /// why there is none. May take a minute, until the cloud knows whether it has room.
    async fn start(&self, _: &Machine) -> Result<Started, CloudError> {
        Err(CloudError("it starts no machines".to_owned()))
    }
    /// Stops a machine, so that it costs nothing but its disk; or takes it from its scale set, if that would start another one
    /// in its place.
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
