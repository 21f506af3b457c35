//! The machines of pools, as a cloud lists them, and the operator's settings for them.

use std::collections::BTreeMap;
use std::time::Duration;

use kagero_resource::Writer;

/// Who writes the objects about machines.
pub const WRITER: Writer = Writer {
    user: "system:kagero:machine-controller",
};

/// Whether a machine runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Power {
    /// It runs, or is starting.
    On,
    /// It is stopping or hibernating, so its processes may still continue.
    Stopping,
    /// It is stopped, and costs nothing but its disk.
    Off,
    /// It was ordered from its scale set (a cloud's group of equal machines), which creates it once there is capacity.
    Awaited,
    /// The machine does not exist. This entry means that its scale set can grow by one machine.
    Placeholder,
}

/// A machine of a pool. A pool is a named group of machines, with a minimum and a maximum number that should run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Machine {
    /// The machine's id, which is also in its Node's `spec.providerID`.
    pub id: String,
    /// Its name, as shown in Events.
    pub name: String,
    /// Its pool.
    pub pool: String,
    /// The cloud's name for its size, e.g. `Standard_B2s`.
    pub size: String,
    /// Whether it runs.
    pub power: Power,
    /// The name of the scale set that creates and deletes it, if any.
    pub set: Option<String>,
}

impl Machine {
    /// For a [`Power::Placeholder`], the scale set that must grow to create the machine.
    pub fn scale_set_to_grow(&self) -> Option<&str> {
        self.set
            .as_deref()
            .filter(|_| self.power == Power::Placeholder)
    }

    /// For a [`Power::Awaited`] machine, the scale set that must be asked again to create the machine.
    pub fn scale_set_to_retry(&self) -> Option<&str> {
        self.set.as_deref().filter(|_| self.power == Power::Awaited)
    }
}

/// The cloud's answer to an order to start a machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartAnswer {
    /// The cloud is starting the machine.
    Yes,
    /// The cloud has no capacity for the machine now. Holds the cloud's message.
    NoCapacity(String),
    /// The cloud will start the machine later, without a new order. Holds the cloud's message.
    StartsLater(String),
    /// The cloud refused, or did not answer.
    Failed(String),
}

/// How many machines of a pool shall run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolSize {
    /// The number of machines that always run.
    pub min: usize,
    /// The number up to which the pool grows while pods wait for capacity.
    pub max: usize,
}

/// The operator's settings for machines.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MachineOptions {
    /// The pools, by name.
    pub pools: BTreeMap<String, PoolSize>,
    /// The hourly price of each machine size, in any currency. The key `default` applies to unlisted sizes.
    pub prices: BTreeMap<String, f64>,
    /// The monthly budget. Once it is spent, no machine is started until the next month, and each pool shrinks to its
    /// minimum.
    pub budget: Option<f64>,
    /// How long a machine that is not needed may be idle before it is stopped.
    pub idle_timeout: Duration,
}

impl MachineOptions {
    /// The hourly price of a machine of this size; 0 if the price is not known.
    pub fn price(&self, size: &str) -> f64 {
        let price = self.prices.get(size).or_else(|| self.prices.get("default"));
        price.copied().unwrap_or_default()
    }
}
