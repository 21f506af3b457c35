//! Lists Azure's machines and scale sets with their power states.
//!
//! The list of a scale set includes the states. Any other machine takes a request of its own, because the only other
//! list with states is that of the whole subscription.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use reqwest::StatusCode;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{API_VERSION, Azure, to_machine_id};
use crate::calls::Call;
use crate::scale_set::ScaleSet;
use crate::web::{Answer, PAGES_MAX, encode, too_many_pages};
use crate::{CloudError, Machine, POOL_TAG, Power};

/// The fields of a listed machine or scale set that are needed here.
#[derive(Debug, Deserialize)]
pub(super) struct Resource {
    id: String,
    name: String,
    #[serde(default)]
    tags: Option<Value>,
    /// The size of a scale set's machines, and how many there are.
    #[serde(default)]
    pub(super) sku: Value,
    #[serde(default)]
    properties: Value,
}

impl Resource {
    fn pool(&self) -> Option<&str> {
        self.tags.as_ref()?.get(POOL_TAG)?.as_str()
    }

    /// A scale set's desired size.
    pub(super) fn capacity(&self) -> usize {
        self.sku["capacity"].as_u64().unwrap_or_default() as usize
    }

    /// Whether a scale set's machines are ordinary virtual machines of the resource group.
    pub(super) fn is_flexible(&self) -> bool {
        self.properties["orchestrationMode"] == "Flexible"
    }

    /// Whether a scale set deletes an evicted machine. Nothing on its machines' disks is then meant to last.
    pub(super) fn deletes_machines(&self) -> bool {
        self.properties["virtualMachineProfile"]["evictionPolicy"] == "Delete"
    }

    /// Converts this resource, which must be a scale set. `machines` are all existing machines.
    fn to_scale_set(&self, machines: &[Machine]) -> ScaleSet {
        let members = machines
            .iter()
            .filter(|machine| machine.set.as_ref() == Some(&self.id));
        ScaleSet {
            id: self.id.clone(),
            name: self.name.clone(),
            pool: self.pool().unwrap_or_default().to_owned(),
            size: self.sku["name"].as_str().unwrap_or_default().to_owned(),
            current: members.count(),
            desired: self.capacity(),
            max: usize::MAX,
        }
    }
}

/// The scale set that a listed machine belongs to.
fn scale_set_of(machine: &Resource) -> Option<&str> {
    machine.properties["virtualMachineScaleSet"]["id"].as_str()
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page<T> {
    value: Vec<T>,
    #[serde(default)]
    next_link: Option<String>,
}

impl Azure {
    /// The machines and placeholders of all pools.
    pub(super) async fn list_machines(&self) -> Result<Vec<Machine>, CloudError> {
        let sets = self.scale_sets().await?;
        let listed = self
            .list::<Resource>(Call::AzureList, self.machines_url())
            .await?;
        let listed = listed.ok_or_else(|| forbidden(&self.identity.resource_group_name))?;
        // The machines of a flexible set are in both lists. The set's entry wins, because it has the state.
        let mut members = BTreeMap::new();
        for machine in listed {
            let set_id = scale_set_of(&machine).unwrap_or_default();
            let set = sets.iter().find(|set| set.id.eq_ignore_ascii_case(set_id));
            members.insert(to_machine_id(&machine.id), (set, machine));
        }
        for set in &sets {
            for machine in self.members(set).await?.into_iter().flatten() {
                members.insert(to_machine_id(&machine.id), (Some(set), machine));
            }
        }
        let machines = members.into_iter().map(async |(id, (set, machine))| {
            // A machine of a flexible set may have a pool of its own.
            let own_pool = machine
                .pool()
                .filter(|_| set.is_none_or(Resource::is_flexible));
            let Some(pool) = own_pool.or_else(|| set?.pool()) else {
                return Ok(None);
            };
            let size = machine.properties["hardwareProfile"]["vmSize"].as_str();
            let size = size.or_else(|| machine.sku["name"].as_str());
            let power = self.power_for_listing(&id, &machine).await?;
            Ok::<_, CloudError>(power.map(|power| Machine {
                name: machine.name.clone(),
                pool: pool.to_owned(),
                size: size.unwrap_or_default().to_owned(),
                power,
                set: set.map(|set| set.id.clone()),
                id,
            }))
        });
        let machines = try_join_all(machines).await?;
        let mut machines: Vec<_> = machines.into_iter().flatten().collect();
        let states = machines
            .iter()
            .map(|machine| (machine.id.clone(), machine.power));
        *self.listed_power.borrow_mut() = states.collect();
        let sets = sets.iter().map(|set| set.to_scale_set(&machines));
        let placeholders: Vec<_> = sets.flat_map(ScaleSet::placeholders).collect();
        machines.extend(placeholders);
        Ok(machines)
    }

    fn machines_url(&self) -> String {
        self.group_url(&format!("Microsoft.Compute/virtualMachines?{API_VERSION}"))
    }

    /// The scale sets of all pools.
    pub(super) async fn scale_sets(&self) -> Result<Vec<Resource>, CloudError> {
        let url = self.group_url(&format!(
            "Microsoft.Compute/virtualMachineScaleSets?{API_VERSION}"
        ));
        // In a cluster without scale sets, the identity need not have permission to list them.
        let mut sets = self
            .list::<Resource>(Call::AzureListSets, url)
            .await?
            .unwrap_or_default();
        sets.retain(|set| set.pool().is_some());
        Ok(sets)
    }

    /// The machines of a scale set, with their states. `None` if this machine may not list them.
    pub(super) async fn members(
        &self,
        set: &Resource,
    ) -> Result<Option<Vec<Resource>>, CloudError> {
        let (call, url) = if set.is_flexible() {
            let filter = encode(&format!("'virtualMachineScaleSet/id' eq '{}'", set.id));
            (
                Call::AzureListFlexible,
                format!("{}&$filter={filter}", self.machines_url()),
            )
        } else {
            (
                Call::AzureListUniform,
                self.resource_url(&set.id, "virtualMachines"),
            )
        };
        self.list(call, format!("{url}&$expand=instanceView")).await
    }

    /// A machine's power state at this moment; `None` if it is deleted.
    pub(super) async fn power_of(&self, id: &str) -> Result<Option<Power>, CloudError> {
        let view = parse_view(self.instance_view(id).await?)?;
        Ok(view.map(|view| power(&status_codes(&view))))
    }

    /// A machine that cannot be read for the moment keeps its last state, so that it does not hold up the others.
    async fn power_for_listing(
        &self,
        id: &str,
        machine: &Resource,
    ) -> Result<Option<Power>, CloudError> {
        let power_in = |view: &Value| {
            let codes = status_codes(view);
            if has_failed_provisioning(&codes) {
                Power::Off
            } else {
                power(&codes)
            }
        };
        let view = &machine.properties["instanceView"];
        if view["statuses"].is_array() {
            return Ok(Some(power_in(view)));
        }
        let error = match self.instance_view(id).await {
            Ok(answer) if answer.status.is_server_error() => answer.to_error(),
            Ok(answer) => return Ok(parse_view(answer)?.as_ref().map(power_in)),
            Err(error) => error,
        };
        tracing::info!(machine = machine.name, %error, "cannot read a machine's state; using the last one");
        // A machine that is `Stopping` is neither started nor stopped.
        Ok(Some(
            self.listed_power
                .borrow()
                .get(id)
                .copied()
                .unwrap_or(Power::Stopping),
        ))
    }

    async fn instance_view(&self, id: &str) -> Result<Answer, CloudError> {
        let url = self.resource_url(id, "instanceView");
        self.call_api(Call::AzureStatus, self.web.get(&url)).await
    }

    /// Reads all pages of a list; `None` if this machine has no permission to read the list.
    pub(super) async fn list<T: DeserializeOwned>(
        &self,
        call: Call,
        mut url: String,
    ) -> Result<Option<Vec<T>>, CloudError> {
        let mut entries = Vec::new();
        for _ in 0..PAGES_MAX {
            let answer = self.call_api(call, self.web.get(&url)).await?;
            if answer.status == StatusCode::FORBIDDEN {
                return Ok(None);
            }
            let page: Page<T> = answer.ok_or_error()?.json()?;
            entries.extend(page.value);
            url = match page.next_link.filter(|next| !next.is_empty()) {
                None => return Ok(Some(entries)),
                Some(next) if self.is_api_url(&next) => next,
                Some(_) => return Err(CloudError("a list continues at another host".to_owned())),
            };
        }
        Err(too_many_pages())
    }
}

pub(super) fn forbidden(owner: &str) -> CloudError {
    CloudError(format!(
        "this machine's identity may not list the machines of {owner}"
    ))
}

/// The instance view in an answer; `None` if the machine is deleted.
fn parse_view(answer: Answer) -> Result<Option<Value>, CloudError> {
    if answer.status == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    answer.ok_or_error()?.json().map(Some)
}

/// The status codes in an instance view, such as `PowerState/running`.
fn status_codes(view: &Value) -> Vec<String> {
    let statuses = view["statuses"].as_array().into_iter().flatten();
    let codes = statuses.filter_map(|status| status["code"].as_str());
    codes.map(str::to_owned).collect()
}

/// Converts a machine's status codes to its power state.
fn power(status_codes: &[String]) -> Power {
    let has = |wanted: &str| status_codes.iter().any(|code| code == wanted);
    if has("HibernationState/Hibernated") || has("ProvisioningState/deleting") {
        return Power::Stopping;
    }
    let mut status_codes = status_codes.iter();
    match status_codes.find_map(|code| code.strip_prefix("PowerState/")) {
        Some("running" | "starting") => Power::On,
        Some("deallocated" | "stopped") => Power::Off,
        None if has("ProvisioningState/creating") => Power::On,
        _ => Power::Stopping,
    }
}

/// Whether Azure failed to provision a machine, for example for lack of capacity. The machine stays in its scale set,
/// and can be started like a stopped machine. Processes may still be running on the machine.
fn has_failed_provisioning(status_codes: &[String]) -> bool {
    let has_prefix = |prefix: &str| status_codes.iter().any(|code| code.starts_with(prefix));
    has_prefix("ProvisioningState/failed") && !has_prefix("PowerState/")
}
