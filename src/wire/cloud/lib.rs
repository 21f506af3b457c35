//! [`Cloud`]: the interface to the cloud provider. It reports the state of machines, and starts and stops machines.
//!
//! Azure, AWS and Google Cloud are supported. The provider is detected automatically, or is set with `--cloud`. With
//! all other providers ([`NoCloud`]) a node only notices that its own operating system is shutting down. An operator
//! must then announce a termination with `kagero evict`, and report a dead machine with `kagero recover --dead`.

pub mod aws;
pub mod azure;
mod calls;
pub mod detect;
pub mod gcp;
mod orders;
mod outside;
mod registries;
mod scale_set;
pub mod shutdown;
#[cfg(test)]
mod tests;
pub mod vault;
mod web;

use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;
use futures::{StreamExt, stream};
pub use kagero_records::machines::{Machine, Power, StartAnswer};
pub use outside::FromOutside;
pub use registries::RegistryLogin;
pub use web::{RequestHandler, Web};

/// The tag that names a machine's pool. A pool is a group of machines that Kagero starts and stops as needed. Google
/// calls tags "labels".
pub const POOL_TAG: &str = "kagero-pool";
/// How many orders for single machines are under way at once.
const CONCURRENT_ORDERS_MAX: usize = 16;

/// A notice from the cloud about this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The machine will be terminated.
    Termination {
        /// Time left, according to the cloud; zero if it may happen at any moment.
        within: Duration,
    },
    /// The machine may be paused for some seconds, or terminated later. It is also possible that nothing happens.
    AtRisk,
}

/// The status of another machine, according to the cloud.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstanceStatus {
    /// The cloud does not know the machine's status. The machine may still be running.
    Unknown,
    /// The machine is running, or its processes may resume (for example after hibernation).
    Exists,
    /// The machine was stopped, so none of its processes will ever send a message again.
    Stopped,
    /// The machine no longer exists. As with `Stopped`, its processes have ended. The machine can never be started again.
    Deleted,
}

impl InstanceStatus {
    /// The status that follows from a machine's power state. `power` is `None` if the machine no longer exists.
    fn of(power: Option<Power>) -> Self {
        match power {
            // `Awaited` and `Placeholder` describe machines that the cloud has not created.
            None | Some(Power::Awaited | Power::Placeholder) => Self::Deleted,
            Some(Power::Off) => Self::Stopped,
            Some(Power::On | Power::Stopping) => Self::Exists,
        }
    }

    /// Whether the processes that ran on the machine have ended permanently.
    pub fn is_dead(self) -> bool {
        matches!(self, Self::Stopped | Self::Deleted)
    }
}

/// A permission that this machine's identity needs to manage the pools.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permission {
    /// The cloud's name for it, such as `ec2:StartInstances`.
    pub name: String,
    /// Whether the identity has it.
    pub is_granted: bool,
}

/// A request to the cloud failed or was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the cloud does not answer: {0}")]
pub struct CloudError(pub String);

/// A client for the cloud that this machine runs in. Implementations must have their own timeouts.
#[async_trait(?Send)]
pub trait Cloud {
    /// The current notice about this machine, if there is one. Called every second.
    async fn notice(&self) -> Result<Option<Notice>, CloudError>;
    /// Whether the last notice came from the machine's own operating system, which waits for the pods.
    #[doc(hidden)]
    fn is_own_shutdown(&self) -> bool {
        false
    }
    /// The status of a machine. `machine_id` and `boot_id` are the ids that the machine's node was started with. No
    /// supported cloud uses `boot_id`, so a machine that was stopped and started again counts as `Exists`.
    ///
    /// This method is only called for cluster members that do not respond. If the machine of a Raft voter is stopped or
    /// deleted, the voter is replaced at once. Recovery after the loss of a majority also counts that voter as dead.
    async fn instance_status(
        &self,
        machine_id: &str,
        boot_id: &str,
    ) -> Result<InstanceStatus, CloudError>;
    /// Acknowledges a termination notice once no pod runs on this machine any more. The cloud may then terminate the
    /// machine at once.
    async fn acknowledge(&self) -> Result<(), CloudError> {
        Ok(())
    }
    /// Uses this machine's identity to get credentials for a registry. Returns `None` if the host is not one of this
    /// cloud's own registries.
    async fn registry_login(&self, _host: &str) -> Result<Option<RegistryLogin>, CloudError> {
        Ok(None)
    }
    /// This machine's size, such as `t3.small`, if the cloud has named it.
    #[doc(hidden)]
    fn instance_type(&self) -> Option<&str> {
        None
    }
    /// The public addresses that the cloud translates to this machine's own. `None` if this cloud never tells.
    async fn public_addresses(&self) -> Result<Option<Vec<IpAddr>>, CloudError> {
        Ok(None)
    }
    /// The machines of all pools that this machine may see. `None` if the cloud cannot start machines.
    async fn machines(&self) -> Result<Option<Vec<Machine>>, CloudError> {
        Ok(None)
    }
    /// Starts a stopped machine. The machine may also be a placeholder for one that a scale set (an auto-scaling group)
    /// can create. In that case, grows the set by one, or reports why an already grown set has not created the machine.
    /// The call may take a minute, because it waits until the cloud knows whether it has capacity.
    async fn start(&self, _: &Machine) -> Result<StartAnswer, CloudError> {
        Err(CloudError("starting machines is not supported".to_owned()))
    }
    /// Stops a machine, so that only its disk costs money. If the machine's scale set would replace a stopped machine,
    /// or deletes evicted ones, deletes the machine and shrinks the set instead. For a [`Power::Awaited`] machine,
    /// withdraws the order.
    async fn stop(&self, _: &Machine) -> Result<(), CloudError> {
        Err(CloudError("stopping machines is not supported".to_owned()))
    }
    /// Like [`Self::start`] for many machines. Returns one answer for each machine, in order.
    async fn start_all(&self, machines: &[Machine]) -> Vec<StartAnswer> {
        let starts = stream::iter(machines).map(|machine| self.start(machine));
        let answers = starts.buffered(CONCURRENT_ORDERS_MAX);
        answers.map(orders::to_answer).collect().await
    }
    /// Like [`Self::stop`] for many machines. Returns one result for each machine, in order.
    async fn stop_all(&self, machines: &[Machine]) -> Vec<Result<(), CloudError>> {
        let stops = stream::iter(machines).map(|machine| self.stop(machine));
        stops.buffered(CONCURRENT_ORDERS_MAX).collect().await
    }
    /// Whether this machine's identity may list, start and stop machines. Changes nothing. Fails if the machine has no
    /// identity. The list is empty if the cloud cannot start machines.
    async fn permissions(&self) -> Result<Vec<Permission>, CloudError> {
        Ok(Vec::new())
    }
}

/// The first address of each IP family in a metadata service's answers. Google's is empty if the machine has none, and
/// Azure puts IPv6 addresses in brackets.
fn parse_addresses<'a>(
    texts: impl IntoIterator<Item = &'a str>,
) -> Result<Vec<IpAddr>, CloudError> {
    let texts = texts
        .into_iter()
        .map(|text| text.trim().trim_matches(['[', ']']));
    let parsed: Result<Vec<IpAddr>, _> = texts
        .filter(|text| !text.is_empty())
        .map(str::parse)
        .collect();
    let mut addresses = parsed
        .map_err(|error| CloudError(format!("the public address cannot be read: {error}")))?;
    addresses.sort_by_key(IpAddr::is_ipv6);
    addresses.dedup_by_key(|address| address.is_ipv6());
    Ok(addresses)
}

/// Used outside a cloud, and in clouds that are not supported.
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
