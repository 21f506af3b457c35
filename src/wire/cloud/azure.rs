//! [`Azure`]: reads Scheduled Events, and manages virtual machines with the machine's managed identity.
//!
//! Sources: learn.microsoft.com, "Scheduled Events for Linux VMs", "Instance Metadata Service", "Virtual Machines -
//! Start", "Virtual Machine Scale Sets - Update".

mod key;
mod listing;
mod orders;
mod permissions;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use kagero_transport::clock::Clock;
use reqwest::{RequestBuilder, StatusCode, Url};
use serde::Deserialize;
use serde_json::json;
use tokio::sync::Mutex;

use super::calls::Call;
use super::web::{self, API_TIMEOUT, METADATA_TIMEOUT, Web};
use super::{
    Cloud, CloudError, InstanceStatus, Machine, Notice, Permission, Power, RegistryLogin,
    StartAnswer, registries,
};

/// The prefix of a machine's id in Kubernetes' `spec.providerID`. Azure's resource id comes after the prefix.
const ID_PREFIX: &str = "azure://";
const EVENTS_PATH: &str = "/metadata/scheduledevents?api-version=2020-07-01";
const IDENTITY_PATH: &str = "/metadata/instance/compute?api-version=2021-02-01";
const TOKEN_PATH: &str = "/metadata/identity/oauth2/token?api-version=2018-02-01";
const API_VERSION: &str = "api-version=2024-07-01";
/// Timeout for the first request for Scheduled Events. That request enables the service, which may take two minutes.
const FIRST_EVENTS_TIMEOUT: Duration = Duration::from_secs(130);
/// A token is renewed this long before it expires.
const TOKEN_RENEWAL_MARGIN: Duration = Duration::from_secs(300);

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
    vm_size: Option<String>,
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

/// The Azure client of this machine.
pub struct Azure {
    web: Web,
    urls: Urls,
    identity: MachineMetadata,
    /// Takes the place of the machine's identity.
    key: Option<key::Key>,
    clock: Rc<dyn Clock>,
    /// Whether a request for Scheduled Events has succeeded at least once.
    has_read_events: Cell<bool>,
    /// The ids of the events that will terminate this machine alone and have not started yet.
    termination_events: RefCell<Vec<String>>,
    /// The cached API token, and the time at which it must be renewed. Concurrent requests share one renewal.
    token: Mutex<Option<(String, Timestamp)>>,
    /// The power state of each machine in the last listing, by id.
    listed_power: RefCell<BTreeMap<String, Power>>,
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
            .send(Call::AzureIdentity, request, METADATA_TIMEOUT)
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
        Ok(Self::new(web, urls, identity, clock))
    }

    fn new(web: Web, urls: Urls, identity: MachineMetadata, clock: Rc<dyn Clock>) -> Self {
        Self {
            key: None,
            web,
            urls,
            identity,
            clock,
            has_read_events: Cell::new(false),
            termination_events: RefCell::default(),
            token: Mutex::default(),
            listed_power: RefCell::default(),
            resize_lock: Mutex::default(),
        }
    }

    /// This machine's id.
    pub fn machine_id(&self) -> String {
        to_machine_id(&self.identity.resource_id)
    }

    async fn token(&self) -> Result<String, CloudError> {
        let now = self.clock.wall_time();
        let mut cached = self.token.lock().await;
        if let Some((token, _)) = cached.clone().filter(|(_, renew_at)| now < *renew_at) {
            return Ok(token);
        }
        let token = self.new_token(&self.urls.api).await?;
        let expiry = token.expires_on.parse().ok();
        let expiry = expiry.and_then(|seconds| Timestamp::from_second(seconds).ok());
        let renew_at = expiry.and_then(|expiry| expiry.checked_sub(TOKEN_RENEWAL_MARGIN).ok());
        let entry = (token.access_token.clone(), renew_at.unwrap_or(now));
        *cached = Some(entry);
        Ok(token.access_token)
    }

    /// Fetches a token that is valid for only one of Azure's services.
    async fn new_token(&self, service: &str) -> Result<Token, CloudError> {
        let url = format!("{}{TOKEN_PATH}&resource={service}", self.urls.metadata);
        let request = match &self.key {
            Some(key) => key.token_request(&self.web, service),
            None => with_metadata_header(self.web.get(&url)),
        };
        let answer = self
            .web
            .send(Call::AzureToken, request, METADATA_TIMEOUT)
            .await?;
        if self.key.is_some() {
            return key::read_token(answer, self.clock.wall_time());
        }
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
    async fn call_api(
        &self,
        call: Call,
        request: RequestBuilder,
    ) -> Result<web::Answer, CloudError> {
        let answer = self
            .web
            .send(call, request.bearer_auth(self.token().await?), API_TIMEOUT)
            .await?;
        if answer.status == StatusCode::UNAUTHORIZED {
            // The token was revoked before its expiry; the next request fetches a new one.
            *self.token.lock().await = None;
        }
        Ok(answer)
    }

    /// The API's URL of a machine's subresource. The machine's id must begin with [`ID_PREFIX`] and a slash.
    fn resource_url(&self, machine: &str, subresource: &str) -> String {
        let resource = machine.trim_start_matches(ID_PREFIX);
        format!("{}{resource}/{subresource}?{API_VERSION}", self.urls.api)
    }

    /// The API's URL of something in this machine's resource group. `path` begins with a provider's name.
    fn group_url(&self, path: &str) -> String {
        let MachineMetadata {
            subscription_id,
            resource_group_name,
            ..
        } = &self.identity;
        let api = &self.urls.api;
        format!(
            "{api}/subscriptions/{subscription_id}/resourceGroups/{resource_group_name}/providers/{path}"
        )
    }

    /// Whether a link in an answer leads to the API. The token must not be sent to any other host.
    fn is_api_url(&self, url: &str) -> bool {
        let origin = |url: &str| Url::parse(url).map(|url| url.origin());
        origin(url) == origin(&self.urls.api)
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
        let Token { access_token, .. } = self
            .new_token("https://containerregistry.azure.net")
            .await?;
        let form = format!("grant_type=access_token&service={host}&access_token={access_token}");
        let request = self.web.post(&format!(
            "https://{host}/oauth2/exchange?api-version=2021-07-01"
        ));
        let request = request.header("Content-Type", "application/x-www-form-urlencoded");
        let answer = self
            .web
            .send(Call::AzureRegistryLogin, request.body(form), API_TIMEOUT)
            .await?;
        let TokenExchange { refresh_token } = answer.ok_or_error()?.json()?;
        Ok(Some((USER.to_owned(), refresh_token)))
    }

    fn instance_type(&self) -> Option<&str> {
        self.identity.vm_size.as_deref()
    }

    async fn public_addresses(&self) -> Result<Option<Vec<IpAddr>>, CloudError> {
        // An address of the Standard SKU is only here, not under `instance/network`, even without a load balancer.
        let url = format!(
            "{}/metadata/loadbalancer?api-version=2020-10-01",
            self.urls.metadata
        );
        let request = with_metadata_header(self.web.get(&url));
        let answer = self
            .web
            .send(Call::AzurePublicAddress, request, METADATA_TIMEOUT)
            .await?;
        if answer.status == StatusCode::NOT_FOUND {
            return Ok(Some(Vec::new()));
        }
        let answer: serde_json::Value = answer.ok_or_error()?.json()?;
        let entries = answer["loadbalancer"]["publicIpAddresses"].as_array();
        let texts = entries
            .into_iter()
            .flatten()
            .filter_map(|entry| entry["frontendIpAddress"].as_str());
        super::parse_addresses(texts).map(Some)
    }

    async fn notice(&self) -> Result<Option<Notice>, CloudError> {
        let timeout = if self.has_read_events.get() {
            METADATA_TIMEOUT
        } else {
            FIRST_EVENTS_TIMEOUT
        };
        let url = format!("{}{EVENTS_PATH}", self.urls.metadata);
        let request = with_metadata_header(self.web.get(&url));
        let answer = self.web.send(Call::AzureEvents, request, timeout).await?;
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
            // An approval releases every machine of the event, and the others may still have pods.
            .filter(|(event, _)| event.resources.iter().all(is_this_machine))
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
        let request = web::with_json(with_metadata_header(self.web.post(&url)), &body);
        let answer = self
            .web
            .send(Call::AzureApprove, request, METADATA_TIMEOUT)
            .await?;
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
        Ok(InstanceStatus::of(self.power_of(machine_id).await?))
    }

    async fn machines(&self) -> Result<Option<Vec<Machine>>, CloudError> {
        self.list_machines().await.map(Some)
    }

    async fn start(&self, machine: &Machine) -> Result<StartAnswer, CloudError> {
        super::orders::start(self, machine).await
    }

    async fn stop(&self, machine: &Machine) -> Result<(), CloudError> {
        super::orders::stop(self, machine).await
    }

    async fn start_all(&self, machines: &[Machine]) -> Vec<StartAnswer> {
        super::orders::start_all(self, machines).await
    }

    async fn stop_all(&self, machines: &[Machine]) -> Vec<Result<(), CloudError>> {
        super::orders::stop_all(self, machines).await
    }

    async fn permissions(&self) -> Result<Vec<Permission>, CloudError> {
        self.check_permissions().await
    }
}
