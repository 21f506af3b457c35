//! [`Azure`]: reads Scheduled Events, and manages virtual machines with the machine's managed identity.
//!
//! Sources: learn.microsoft.com, "Scheduled Events for Linux VMs", "Instance Metadata Service", "Virtual Machines -
//! Start", "Virtual Machine Scale Sets - Update". Machines of a scale set are started and stopped like other machines.
//! A scale set is only grown when all its machines are already running.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::try_join_all;
use jiff::Timestamp;
use reqwest::{RequestBuilder, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::scale_set::ScaleSet;
use super::web::{self, API_TIMEOUT, METADATA_TIMEOUT, Web};
use super::{
    Cloud, CloudError, InstanceStatus, Machine, Notice, POOL_TAG, Power, RegistryLogin,
    StartAnswer, registries,
};
use crate::clock::Clock;

/// The prefix of a machine's id in Kubernetes' `spec.providerID`. Azure's resource id comes after the prefix.
const ID_PREFIX: &str = "azure://";
const EVENTS_PATH: &str = "/metadata/scheduledevents?api-version=2020-07-01";
const IDENTITY_PATH: &str = "/metadata/instance/compute?api-version=2021-02-01";
const TOKEN_PATH: &str = "/metadata/identity/oauth2/token?api-version=2018-02-01";
const API_VERSION: &str = "api-version=2022-03-01";
/// Timeout for the first request for Scheduled Events. That request enables the service, which may take two minutes.
const FIRST_EVENTS_TIMEOUT: Duration = Duration::from_secs(130);
/// A token is renewed this long before it expires.
const TOKEN_RENEWAL_MARGIN: Duration = Duration::from_secs(300);
/// How long to wait for the result of a start. Azure reports a lack of capacity within seconds.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const START_POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The maximum number of pages that are read from a paginated response. A page has several hundred machines.
const PAGES_MAX: usize = 20;
/// Error codes with which Azure refuses a start for lack of capacity.
const NO_CAPACITY_CODES: [&str; 5] = [
    "AllocationFailed",
    "ZonalAllocationFailed",
    "OverconstrainedAllocationRequest",
    "OverconstrainedZonalAllocationRequest",
    "SkuNotAvailable",
];

/// The URLs of the metadata service and the API.
#[derive(Clone, Debug)]
pub struct Urls {
    /// The metadata service.
    pub metadata: String,
    /// The URL of the API. If it is empty, the endpoint of the machine's own Azure cloud is used.
    pub api: String,
}

impl Default for Urls {
    fn default() -> Self {
        Self {
            metadata: "http://169.254.169.254".to_owned(),
            api: String::new(),
        }
    }
}

/// This machine's metadata.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct MachineMetadata {
    name: String,
    resource_id: String,
    subscription_id: String,
    resource_group_name: String,
    #[serde(default)]
    az_environment: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Events {
    #[serde(default)]
    events: Vec<Event>,
}

#[expect(clippy::struct_field_names, reason = "Azure defines these names")]
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Event {
    event_id: String,
    event_type: String,
    #[serde(default)]
    resources: Vec<String>,
    #[serde(default)]
    event_status: String,
    /// The earliest time at which the event starts. Empty once the event has started.
    #[serde(default)]
    not_before: String,
}

impl Event {
    /// Converts this event to a notice; `None` if the event's type is not relevant.
    fn notice(&self, now: Timestamp) -> Option<Notice> {
        match self.event_type.as_str() {
            "Preempt" | "Terminate" | "Reboot" | "Redeploy" => Some(Notice::Termination {
                within: self.time_left(now),
            }),
            "Freeze" => Some(Notice::AtRisk),
            _ => None,
        }
    }

    /// The time until the event starts. Zero if `not_before` cannot be parsed.
    fn time_left(&self, now: Timestamp) -> Duration {
        let start = jiff::fmt::rfc2822::parse(&self.not_before);
        let time_left = start.map(|start| start.timestamp().duration_since(now));
        Duration::try_from(time_left.unwrap_or_default()).unwrap_or_default()
    }
}

#[derive(Debug, Deserialize)]
struct Token {
    access_token: String,
    /// The time of the expiry in seconds since 1970, as text.
    expires_on: String,
}

/// The fields of a listed machine or scale set that are needed here.
#[derive(Debug, Deserialize)]
struct Resource {
    id: String,
    name: String,
    #[serde(default)]
    tags: Option<Value>,
    /// The size of a scale set's machines, and how many there are.
    #[serde(default)]
    sku: Value,
    #[serde(default)]
    properties: Value,
}

impl Resource {
    fn pool(&self) -> Option<&str> {
        self.tags.as_ref()?.get(POOL_TAG)?.as_str()
    }

    /// Converts this resource, which must be a scale set. `machines` are all existing machines.
    fn to_scale_set(&self, machines: &[Machine]) -> ScaleSet {
        let members = machines
            .iter()
            .filter(|machine| machine.set.as_ref() == Some(&self.id));
        let desired = self.sku["capacity"].as_u64().unwrap_or_default();
        ScaleSet {
            id: self.id.clone(),
            name: self.name.clone(),
            pool: self.pool().unwrap_or_default().to_owned(),
            size: self.sku["name"].as_str().unwrap_or_default().to_owned(),
            current: members.count(),
            desired: usize::try_from(desired).unwrap_or(usize::MAX),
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
struct Page {
    value: Vec<Resource>,
    #[serde(default)]
    next_link: Option<String>,
}

/// The Azure client of this machine.
pub struct Azure {
    web: Web,
    urls: Urls,
    identity: MachineMetadata,
    clock: Rc<dyn Clock>,
    /// Whether a request for Scheduled Events has succeeded at least once.
    has_read_events: Cell<bool>,
    /// The ids of the events that will terminate this machine and have not started yet.
    termination_events: RefCell<Vec<String>>,
    /// The cached API token, and the time at which it must be renewed.
    token: RefCell<Option<(String, Timestamp)>>,
    /// Held while a scale set is resized, so that two concurrent increases do not overwrite each other.
    resize_lock: Mutex<()>,
}

impl Azure {
    /// Creates the client, and reads this machine's identity from the metadata service.
    pub async fn connect(
        web: Web,
        mut urls: Urls,
        clock: Rc<dyn Clock>,
    ) -> Result<Self, CloudError> {
        let request = with_metadata_header(web.get(&format!("{}{IDENTITY_PATH}", urls.metadata)));
        let identity: MachineMetadata = web
            .send(request, METADATA_TIMEOUT)
            .await?
            .ok_or_error()?
            .json()?;
        if urls.api.is_empty() {
            let api = match identity.az_environment.as_str() {
                "AzureChinaCloud" => "https://management.chinacloudapi.cn",
                "AzureUSGovernmentCloud" => "https://management.usgovcloudapi.net",
                _ => "https://management.azure.com",
            };
            api.clone_into(&mut urls.api);
        }
        Ok(Self {
            web,
            urls,
            identity,
            clock,
            has_read_events: Cell::new(false),
            termination_events: RefCell::default(),
            token: RefCell::default(),
            resize_lock: Mutex::default(),
        })
    }

    /// This machine's id.
    pub fn machine_id(&self) -> String {
        to_machine_id(&self.identity.resource_id)
    }

    async fn token(&self) -> Result<String, CloudError> {
        let now = self.clock.wall_time();
        let cached = self.token.borrow().clone();
        if let Some((token, _)) = cached.filter(|(_, renew_at)| now < *renew_at) {
            return Ok(token);
        }
        let token = self.new_token(&format!("{}/", self.urls.api)).await?;
        let expiry = token.expires_on.parse().ok();
        let expiry = expiry.and_then(|seconds| Timestamp::from_second(seconds).ok());
        let renew_at = expiry.and_then(|expiry| expiry.checked_sub(TOKEN_RENEWAL_MARGIN).ok());
        let entry = (token.access_token.clone(), renew_at.unwrap_or(now));
        *self.token.borrow_mut() = Some(entry);
        Ok(token.access_token)
    }

    /// Fetches a token that is valid for only one of Azure's services.
    async fn new_token(&self, service: &str) -> Result<Token, CloudError> {
        let url = format!("{}{TOKEN_PATH}&resource={service}", self.urls.metadata);
        let request = with_metadata_header(self.web.get(&url));
        let answer = self.web.send(request, METADATA_TIMEOUT).await?;
        let answer = answer.ok_or_error().map_err(|CloudError(why)| {
            CloudError(format!(
                "this machine has no managed identity that may ask Azure: {why}"
            ))
        });
        answer?.json()
    }

    /// Returns the domain of Key Vault in this machine's Azure cloud, and an access token for Key Vault.
    pub(super) async fn vault_access(&self) -> Result<(&'static str, String), CloudError> {
        let domain = match self.identity.az_environment.as_str() {
            "AzureChinaCloud" => "vault.azure.cn",
            "AzureUSGovernmentCloud" => "vault.usgovcloudapi.net",
            _ => "vault.azure.net",
        };
        let token = self.new_token(&format!("https://{domain}")).await?;
        Ok((domain, token.access_token))
    }

    /// Sends a request to the API, with the machine's identity.
    async fn call_api(&self, request: RequestBuilder) -> Result<web::Answer, CloudError> {
        let answer = self
            .web
            .send(request.bearer_auth(self.token().await?), API_TIMEOUT)
            .await?;
        if answer.status == StatusCode::UNAUTHORIZED {
            // The token was revoked before its expiry; the next request fetches a new one.
            *self.token.borrow_mut() = None;
        }
        Ok(answer)
    }

    /// The API's URL of a machine's subresource. The machine's id must begin with [`ID_PREFIX`] and a slash.
    fn resource_url(&self, machine: &str, subresource: &str) -> String {
        let resource = machine.trim_start_matches(ID_PREFIX);
        format!("{}{resource}/{subresource}?{API_VERSION}", self.urls.api)
    }

    /// A machine's status codes, such as `PowerState/running`; `None` if the machine is deleted.
    async fn status_codes(&self, machine: &str) -> Result<Option<Vec<String>>, CloudError> {
        let url = self.resource_url(machine, "instanceView");
        let answer = self.call_api(self.web.get(&url)).await?;
        if answer.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        let view: Value = answer.ok_or_error()?.json()?;
        let statuses = view["statuses"].as_array().cloned().unwrap_or_default();
        let codes = statuses.iter().filter_map(|status| status["code"].as_str());
        Ok(Some(codes.map(str::to_owned).collect()))
    }

    /// Reads all pages of a list; `None` if this machine has no permission to read the list.
    async fn list(&self, url: String) -> Result<Option<Vec<Resource>>, CloudError> {
        let api = &self.urls.api;
        let mut next = Some(url);
        let mut resources = Vec::new();
        for _ in 0..PAGES_MAX {
            let Some(url) = next.take() else { break };
            let answer = self.call_api(self.web.get(&url)).await?;
            if answer.status == StatusCode::FORBIDDEN {
                return Ok(None);
            }
            let page: Page = answer.ok_or_error()?.json()?;
            resources.extend(page.value);
            next = page.next_link.filter(|next| next.starts_with(api));
        }
        Ok(Some(resources))
    }

    /// Increases a scale set's size by `increase`. Azure responds before it has checked for capacity.
    async fn resize(&self, set: &str, increase: u64) -> Result<web::Answer, CloudError> {
        let _guard = self.resize_lock.lock().await;
        let url = format!("{}{set}?{API_VERSION}", self.urls.api);
        let current: Resource = self
            .call_api(self.web.get(&url))
            .await?
            .ok_or_error()?
            .json()?;
        let mut sku = current.sku;
        sku["capacity"] = json!(sku["capacity"].as_u64().unwrap_or_default() + increase);
        let request = self.web.patch(&url);
        let request = request.header("Content-Type", "application/json");
        let request = request.body(json!({ "sku": sku }).to_string());
        self.call_api(request).await
    }

    /// Waits for the result of a start. Azure accepts the request first, and checks for capacity later.
    async fn wait_for_start(&self, answer: &web::Answer) -> Result<StartAnswer, CloudError> {
        let operation_url = answer.headers.get("azure-asyncoperation");
        let operation_url = operation_url.and_then(|url| url.to_str().ok());
        // The token must not be sent to any other host than the API.
        let operation_url = operation_url.filter(|url| url.starts_with(&self.urls.api));
        let Some(operation_url) = operation_url else {
            return start_result(answer);
        };
        let started_at = Instant::now();
        while started_at.elapsed() < START_TIMEOUT {
            let response = self.call_api(self.web.get(operation_url)).await?;
            let state: Value = response.ok_or_error()?.json()?;
            match state["status"].as_str() {
                Some("InProgress") => sleep(START_POLL_INTERVAL).await,
                Some("Failed" | "Canceled") => return start_error(&state["error"]),
                _ => return Ok(StartAnswer::Yes),
            }
        }
        // The machine is still starting. If the start fails, the next listing shows it as stopped.
        Ok(StartAnswer::Yes)
    }
}

/// Converts a resource id to a machine id. The resource group's name is made lowercase, because Azure varies its case.
pub(super) fn to_machine_id(resource: &str) -> String {
    const GROUP_INDEX: usize = 4; // /subscriptions/…/resourceGroups/NAME/…
    let mut parts: Vec<_> = resource.split('/').map(str::to_owned).collect();
    if let Some(group) = parts.get_mut(GROUP_INDEX) {
        group.make_ascii_lowercase();
    }
    format!("{ID_PREFIX}{}", parts.join("/"))
}

/// Adds the header that the metadata service requires.
fn with_metadata_header(request: RequestBuilder) -> RequestBuilder {
    request.header("Metadata", "true")
}

/// Converts a machine's status codes to its power state.
fn power(status_codes: &[String]) -> Power {
    let has = |wanted: &str| status_codes.iter().any(|code| code == wanted);
    if has("HibernationState/Hibernated") {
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

/// Interprets the immediate response to a start request.
fn start_result(answer: &web::Answer) -> Result<StartAnswer, CloudError> {
    if answer.status.is_success() {
        return Ok(StartAnswer::Yes);
    }
    let error: Value = answer.json().unwrap_or_default();
    start_error(&error["error"]).map_err(|_| answer.to_error())
}

/// Interprets an API error in response to a start.
fn start_error(error: &Value) -> Result<StartAnswer, CloudError> {
    let code = error["code"].as_str().unwrap_or_default();
    let message = error["message"].as_str().unwrap_or_default();
    let text = format!("{code}: {message}");
    match code {
        _ if NO_CAPACITY_CODES.contains(&code) => Ok(StartAnswer::NoCapacity(text)),
        // A later update of the same scale set has replaced this request, and includes its change.
        "OperationPreempted" => Ok(StartAnswer::Yes),
        _ => Err(CloudError(text)),
    }
}

#[async_trait(?Send)]
impl Cloud for Azure {
    async fn registry_login(&self, host: &str) -> Result<Option<RegistryLogin>, CloudError> {
        // Source: github.com/Azure/acr, docs/AAD-OAuth.md.
        const USER: &str = "00000000-0000-0000-0000-000000000000";
        #[derive(Deserialize)]
        struct TokenExchange {
            refresh_token: String,
        }
        if !registries::is_azure_registry(host) {
            return Ok(None);
        }
        // Use a token for registries only, because the API token could also start and stop machines.
        let base = &self.urls.metadata;
        let url = format!("{base}{TOKEN_PATH}&resource=https://containerregistry.azure.net");
        let request = with_metadata_header(self.web.get(&url));
        let answer = self.web.send(request, METADATA_TIMEOUT).await?;
        let Token { access_token, .. } = answer.ok_or_error()?.json()?;
        let form = format!("grant_type=access_token&service={host}&access_token={access_token}");
        let request = self.web.post(&format!("https://{host}/oauth2/exchange"));
        let request = request.header("Content-Type", "application/x-www-form-urlencoded");
        let answer = self.web.send(request.body(form), API_TIMEOUT).await?;
        let TokenExchange { refresh_token } = answer.ok_or_error()?.json()?;
        Ok(Some((USER.to_owned(), refresh_token)))
    }

    async fn notice(&self) -> Result<Option<Notice>, CloudError> {
        let timeout = if self.has_read_events.get() {
            METADATA_TIMEOUT
        } else {
            FIRST_EVENTS_TIMEOUT
        };
        let url = format!("{}{EVENTS_PATH}", self.urls.metadata);
        let request = with_metadata_header(self.web.get(&url));
        let answer = self.web.send(request, timeout).await?;
        let events: Events = answer.ok_or_error()?.json()?;
        self.has_read_events.set(true);
        let now = self.clock.wall_time();
        // All machines of a placement group receive each other's events.
        let is_this_machine = |name: &String| name.eq_ignore_ascii_case(&self.identity.name);
        let own_events = events.events.iter();
        let own_events = own_events.filter(|event| event.resources.iter().any(is_this_machine));
        let notices: Vec<_> = own_events
            .filter_map(|event| Some((event, event.notice(now)?)))
            .collect();
        let termination_ids = notices
            .iter()
            .filter(|(event, notice)| {
                matches!(notice, Notice::Termination { .. }) && event.event_status == "Scheduled"
            })
            .map(|(event, _)| event.event_id.clone());
        *self.termination_events.borrow_mut() = termination_ids.collect();
        let own_notices = notices.iter().map(|(_, notice)| *notice);
        Ok(own_notices.min_by_key(|notice| match notice {
            Notice::Termination { within } => *within,
            Notice::AtRisk => Duration::MAX,
        }))
    }

    async fn acknowledge(&self) -> Result<(), CloudError> {
        let events = self.termination_events.borrow().clone();
        if events.is_empty() {
            return Ok(());
        }
        let start_requests = events.iter().map(|id| json!({ "EventId": id }));
        let body = json!({ "StartRequests": start_requests.collect::<Vec<_>>() });
        let url = format!("{}{EVENTS_PATH}", self.urls.metadata);
        let request = with_metadata_header(self.web.post(&url)).body(body.to_string());
        let answer = self.web.send(request, METADATA_TIMEOUT).await?;
        answer.ok_or_error().map(drop)
    }

    async fn instance_status(
        &self,
        machine_id: &str,
        _: &str,
    ) -> Result<InstanceStatus, CloudError> {
        // A node can report any machine id. The id `azure://.example.com/` would send our token to another host.
        let resource = machine_id.strip_prefix(ID_PREFIX);
        if !resource.is_some_and(|resource| resource.starts_with('/')) {
            return Ok(InstanceStatus::Unknown);
        }
        let status_codes = self.status_codes(machine_id).await?;
        Ok(InstanceStatus::of(status_codes.as_deref().map(power)))
    }

    async fn machines(&self) -> Result<Option<Vec<Machine>>, CloudError> {
        let MachineMetadata {
            subscription_id,
            resource_group_name,
            ..
        } = &self.identity;
        let compute_url = format!(
            "{}/subscriptions/{subscription_id}/resourceGroups/{resource_group_name}/providers/Microsoft.Compute",
            self.urls.api
        );
        let sets = self.list(format!(
            "{compute_url}/virtualMachineScaleSets?{API_VERSION}"
        ));
        // In a cluster without scale sets, the identity need not have permission to list them.
        let mut sets = sets.await?.unwrap_or_default();
        sets.retain(|set| set.pool().is_some());
        let machines = self.list(format!("{compute_url}/virtualMachines?{API_VERSION}"));
        let forbidden = || {
            CloudError(format!(
                "this machine's identity may not list the machines of {resource_group_name}"
            ))
        };
        let mut pool_members = Vec::new(); // (pool, id of the scale set, machine)
        for machine in machines.await?.ok_or_else(forbidden)? {
            // A machine does not inherit its scale set's tag, so the set's tag is used as a fallback.
            // `to_machine_id` normalises the ids of scale sets too, so that they can be compared.
            let set_id = scale_set_of(&machine).map(to_machine_id);
            let is_same_set = |set: &&Resource| set_id == Some(to_machine_id(&set.id));
            let set = sets.iter().find(is_same_set);
            let pool = machine.pool().or_else(|| set?.pool()).map(str::to_owned);
            pool_members.extend(pool.map(|pool| (pool, set.map(|set| set.id.clone()), machine)));
        }
        for set in &sets {
            let pool = set.pool().unwrap_or_default();
            // The machine list above omits the machines of sets that are not in `Flexible` mode, so list them here.
            if set.properties["orchestrationMode"] != "Flexible" {
                let url = format!("{}{}/virtualMachines?{API_VERSION}", self.urls.api, set.id);
                let machines = self.list(url).await?.into_iter().flatten();
                pool_members.extend(machines.map(|vm| (pool.to_owned(), Some(set.id.clone()), vm)));
            }
        }
        let machines = pool_members.into_iter().map(async |(pool, set, machine)| {
            let id = to_machine_id(&machine.id);
            let size = machine.properties["hardwareProfile"]["vmSize"].as_str();
            let size = size.or_else(|| machine.sku["name"].as_str());
            Ok::<_, CloudError>(self.status_codes(&id).await?.map(|codes| Machine {
                name: machine.name.clone(),
                pool,
                size: size.unwrap_or_default().to_owned(),
                power: if has_failed_provisioning(&codes) {
                    Power::Off
                } else {
                    power(&codes)
                },
                set,
                id,
            }))
        });
        let machines = try_join_all(machines).await?;
        let mut machines: Vec<_> = machines.into_iter().flatten().collect();
        let sets = sets.into_iter().map(|set| set.to_scale_set(&machines));
        let placeholders: Vec<_> = sets.flat_map(ScaleSet::placeholders).collect();
        machines.extend(placeholders);
        Ok(Some(machines))
    }

    async fn start(&self, machine: &Machine) -> Result<StartAnswer, CloudError> {
        if let Some(set) = machine.scale_set_to_grow() {
            return start_result(&self.resize(set, 1).await?);
        }
        if let Some(set) = machine.scale_set_to_retry() {
            // The set has not created the ordered machine. Setting the same size makes Azure retry and report why.
            return self.wait_for_start(&self.resize(set, 0).await?).await;
        }
        let url = self.resource_url(&machine.id, "start");
        let answer = self.call_api(self.web.post(&url).body("")).await?;
        self.wait_for_start(&answer).await
    }

    async fn stop(&self, machine: &Machine) -> Result<(), CloudError> {
        // A machine that is only powered off, and not deallocated, still costs money.
        let url = self.resource_url(&machine.id, "deallocate");
        let answer = self.call_api(self.web.post(&url).body("")).await?;
        answer.ok_or_error().map(drop)
    }
}
