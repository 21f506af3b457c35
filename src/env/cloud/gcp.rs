//! [`Gcp`]: reads preemptions and migrations from Google Cloud's metadata server. Manages instances through the Compute
//! API, using the machine's service account.
//!
//! Sources: cloud.google.com, "Create and use Spot VMs", "About VM metadata", "Method: instances.start", "Method:
//! instanceGroupManagers.resize", "Method: instanceGroupManagers.listManagedInstances".

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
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

/// The prefix of a machine's id in Kubernetes' `spec.providerID`. The full id is `gce://PROJECT/ZONE/NAME`.
const ID_PREFIX: &str = "gce://";
/// The minimum time between a preemption notice and the termination. The setting `preemptionNoticeDuration` raises this
/// time to 120 s, but the metadata server does not report that setting, so the minimum is always assumed.
const PREEMPTION_NOTICE: Duration = Duration::from_secs(30);
/// A token is renewed this long before it expires. The metadata server renews its own cached token just as early.
const TOKEN_RENEWAL_MARGIN: Duration = Duration::from_secs(240);
/// How long to wait for the result of a start.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const START_POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The maximum number of pages that are read from a paginated response. Each page has up to 500 machines.
const PAGES_MAX: usize = 20;
/// The API's name for the collection of managed instance groups. Kagero calls such a group a scale set.
const GROUPS_COLLECTION: &str = "instanceGroupManagers";
/// Error codes with which Google refuses a start for lack of capacity.
const NO_CAPACITY_CODES: [&str; 3] = [
    "ZONE_RESOURCE_POOL_EXHAUSTED",
    "ZONE_RESOURCE_POOL_EXHAUSTED_WITH_DETAILS",
    "STOCKOUT",
];

/// The URLs of the metadata server and the API.
#[derive(Clone, Debug)]
pub struct Urls {
    /// The metadata server. On IPv6-only machines its name resolves to an IPv6 address.
    pub metadata: String,
    /// The Compute API.
    pub api: String,
}

impl Default for Urls {
    fn default() -> Self {
        Self {
            metadata: "http://metadata.google.internal".to_owned(),
            api: "https://compute.googleapis.com".to_owned(),
        }
    }
}

#[derive(Debug, Deserialize)]
struct Token {
    access_token: String,
    /// In seconds. A `u64` could overflow the clock.
    expires_in: u32,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Instance {
    name: String,
    status: String,
    zone: String,
    machine_type: String,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    #[serde(default)]
    metadata: Metadata,
}

#[derive(Debug, Default, Deserialize)]
struct Metadata {
    #[serde(default)]
    items: Vec<MetadataItem>,
}

#[derive(Debug, Deserialize)]
struct MetadataItem {
    key: String,
    #[serde(default)]
    value: String,
}

/// A scale set, which Google calls a managed instance group.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Group {
    name: String,
    #[serde(default)]
    zone: String,
    target_size: usize,
    /// The settings that apply to all machines of the set. The set's instance template may add other labels.
    #[serde(default)]
    all_instances_config: Value,
}

impl Instance {
    fn power(&self) -> Power {
        match self.status.as_str() {
            "PROVISIONING" | "STAGING" | "RUNNING" | "REPAIRING" => Power::On,
            "TERMINATED" | "STOPPED" => Power::Off,
            // A suspended machine keeps its memory, so its processes may resume.
            _ => Power::Stopping,
        }
    }

    /// The scale set that created the instance, as `ZONE/instanceGroupManagers/NAME`. `None` if the instance belongs to
    /// no set, or to a regional set.
    fn scale_set(&self) -> Option<String> {
        let mut items = self.metadata.items.iter();
        let created_by = items.find(|item| item.key == "created-by")?;
        let (_, set) = created_by.value.split_once("/zones/")?;
        Some(set.to_owned())
    }
}

/// The machines or the scale sets of one zone.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ZoneResources {
    #[serde(default)]
    instances: Vec<Instance>,
    #[serde(default)]
    instance_group_managers: Vec<Group>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page {
    #[serde(default)]
    items: BTreeMap<String, ZoneResources>,
    #[serde(default)]
    next_page_token: Option<String>,
}

/// The Google Cloud client of this machine.
pub struct Gcp {
    web: Web,
    urls: Urls,
    project: String,
    zone: String,
    name: String,
    /// When the preemption was first seen.
    preempted_at: Cell<Option<Instant>>,
    /// The cached API token, and the time at which it must be renewed.
    token: RefCell<Option<(String, Instant)>>,
    /// Held while a scale set is resized, so that two concurrent increases do not overwrite each other.
    resize_lock: Mutex<()>,
}

impl Gcp {
    /// Creates the client, and reads this machine's identity from the metadata server.
    pub async fn connect(web: Web, urls: Urls) -> Result<Self, CloudError> {
        let read = async |path: &str| read_metadata(&web, &urls, path).await;
        let zone = read("instance/zone").await?;
        Ok(Self {
            project: read("project/project-id").await?,
            zone: last_segment(&zone).to_owned(),
            name: read("instance/name").await?,
            preempted_at: Cell::new(None),
            token: RefCell::default(),
            resize_lock: Mutex::default(),
            web,
            urls,
        })
    }

    /// This machine's id.
    pub fn machine_id(&self) -> String {
        format!("{ID_PREFIX}{}/{}/{}", self.project, self.zone, self.name)
    }

    async fn token(&self) -> Result<String, CloudError> {
        let cached = self.token.borrow().clone();
        if let Some((token, _)) = cached.filter(|(_, renew_at)| Instant::now() < *renew_at) {
            return Ok(token);
        }
        let path = "instance/service-accounts/default/token";
        let answer = read_metadata(&self.web, &self.urls, path).await;
        let answer = answer.map_err(|CloudError(why)| {
            CloudError(format!("this machine has no service account: {why}"))
        })?;
        let token: Token = serde_json::from_str(&answer)
            .map_err(|error| CloudError(format!("a token cannot be read: {error}")))?;
        let lifetime =
            Duration::from_secs(token.expires_in.into()).saturating_sub(TOKEN_RENEWAL_MARGIN);
        let entry = (token.access_token.clone(), Instant::now() + lifetime);
        *self.token.borrow_mut() = Some(entry);
        Ok(token.access_token)
    }

    /// Sends a request to the API, with the machine's identity.
    pub(super) async fn call_api(
        &self,
        request: RequestBuilder,
    ) -> Result<web::Answer, CloudError> {
        let answer = self
            .web
            .send(request.bearer_auth(self.token().await?), API_TIMEOUT)
            .await?;
        if answer.status == StatusCode::UNAUTHORIZED {
            *self.token.borrow_mut() = None;
        }
        Ok(answer)
    }

    /// A machine's URL in the API; `None` for a machine of another cloud.
    fn machine_url(&self, machine_id: &str) -> Option<String> {
        let mut parts = machine_id.strip_prefix(ID_PREFIX)?.splitn(3, '/');
        let (project, zone, name) = (parts.next()?, parts.next()?, parts.next()?);
        let api = &self.urls.api;
        Some(format!(
            "{api}/compute/v1/projects/{project}/zones/{zone}/instances/{name}"
        ))
    }

    /// Lists a collection in all zones of the project. `query` is empty or begins with `&`.
    async fn list(&self, collection: &str, query: &str) -> Result<Vec<ZoneResources>, CloudError> {
        let (api, project) = (&self.urls.api, &self.project);
        let url = format!(
            "{api}/compute/v1/projects/{project}/aggregated/{collection}?maxResults=500{query}"
        );
        let mut zones = Vec::new();
        let mut page_token: Option<String> = None;
        for _ in 0..PAGES_MAX {
            let token = page_token.take();
            let page_query = token.map_or_else(String::new, |token| format!("&pageToken={token}"));
            let answer = self
                .call_api(self.web.get(&format!("{url}{page_query}")))
                .await?;
            if answer.status == StatusCode::FORBIDDEN && collection == GROUPS_COLLECTION {
                break; // not an error: a cluster without scale sets does not need this permission
            }
            let page: Page = answer.ok_or_error()?.json()?;
            zones.extend(page.items.into_values());
            page_token = page.next_page_token;
            if page_token.is_none() {
                break;
            }
        }
        Ok(zones)
    }

    /// Returns a placeholder for each machine that a scale set is about to create or could still add. `machines` are
    /// the existing machines.
    async fn placeholders(&self, machines: &[Machine]) -> Result<Vec<Machine>, CloudError> {
        let zones = self.list(GROUPS_COLLECTION, "").await?;
        let groups = zones
            .into_iter()
            .flat_map(|zone| zone.instance_group_managers);
        // A regional set has no zone, and is not supported.
        let sets = groups.filter(|group| !group.zone.is_empty());
        let sets = sets.filter_map(|group| {
            let id = format!(
                "{}/instanceGroupManagers/{}",
                last_segment(&group.zone),
                group.name
            );
            let machines_in_set = machines
                .iter()
                .filter(|machine| machine.set.as_ref() == Some(&id));
            let first = machines_in_set.clone().next();
            // Take the pool from the set's first machine. For an empty set, take the pool from `allInstancesConfig`.
            let label = group.all_instances_config["properties"]["labels"][POOL_TAG].as_str();
            let pool = first.map(|machine| &*machine.pool).or(label)?;
            Some(ScaleSet {
                pool: pool.to_owned(),
                size: first.map_or_else(String::new, |machine| machine.size.clone()),
                name: group.name,
                current: machines_in_set.count(),
                desired: group.target_size,
                max: usize::MAX,
                id,
            })
        });
        Ok(sets.flat_map(ScaleSet::placeholders).collect())
    }

    /// A scale set's URL in the API.
    fn scale_set_url(&self, set: &str) -> String {
        let (api, project) = (&self.urls.api, &self.project);
        format!("{api}/compute/v1/projects/{project}/zones/{set}")
    }

    /// Increases a scale set's size by one.
    async fn grow(&self, set: &str) -> Result<StartAnswer, CloudError> {
        let _guard = self.resize_lock.lock().await;
        let url = self.scale_set_url(set);
        let group: Group = self
            .call_api(self.web.get(&url))
            .await?
            .ok_or_error()?
            .json()?;
        let size = group.target_size + 1;
        let resize = self.web.post(&format!("{url}/resize?size={size}")).body("");
        self.call_api(resize)
            .await?
            .ok_or_error()
            .map(|_| StartAnswer::Yes)
    }

    /// The result of a scale set's last attempt to create a machine. The set retries automatically.
    async fn last_launch_result(&self, set: &str) -> Result<StartAnswer, CloudError> {
        let url = format!("{}/listManagedInstances", self.scale_set_url(set));
        let answer = self.call_api(self.web.post(&url).body("")).await?;
        let list: Value = answer.ok_or_error()?.json()?;
        let machines = list["managedInstances"].as_array().into_iter().flatten();
        let pending_machines = machines.filter(|machine| {
            let action = machine["currentAction"].as_str();
            action.is_some_and(|action| action.contains("CREATING"))
        });
        let mut errors = pending_machines.map(|machine| &machine["lastAttempt"]["errors"]);
        let error = errors.find(|error| error["errors"][0].is_object());
        error.map_or(Ok(StartAnswer::Yes), start_error)
    }

    /// Starts or stops a machine. The answer describes the long-running operation that Google has begun.
    async fn instance_action(
        &self,
        machine: &Machine,
        verb: &str,
    ) -> Result<web::Answer, CloudError> {
        let url = self.machine_url(&machine.id);
        let url = url.ok_or_else(|| CloudError("a machine of another cloud".into()))?;
        let request = self.web.post(&format!("{url}/{verb}")).body("");
        self.call_api(request).await
    }
}

/// Reads from the metadata server. The request needs the header `Metadata-Flavor`. The response must have the same
/// header, which shows that the response really comes from Google's metadata server.
async fn read_metadata(web: &Web, urls: &Urls, path: &str) -> Result<String, CloudError> {
    const FLAVOR: &str = "Metadata-Flavor";
    let url = format!("{}/computeMetadata/v1/{path}", urls.metadata);
    let request = web.get(&url).header(FLAVOR, "Google");
    let answer = web.send(request, METADATA_TIMEOUT).await?.ok_or_error()?;
    if answer
        .headers
        .get(FLAVOR)
        .is_none_or(|flavor| flavor != "Google")
    {
        return Err(CloudError(format!("{url} is not Google's metadata server")));
    }
    Ok(answer.body.trim().to_owned())
}

/// The last part of a path such as `projects/7/zones/europe-west1-b`.
fn last_segment(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

/// Interprets an API error in response to a start.
fn start_error(error: &Value) -> Result<StartAnswer, CloudError> {
    let first = &error["errors"][0];
    let code = first["code"].as_str().or_else(|| first["reason"].as_str());
    let code = code.unwrap_or_default();
    let message = first["message"]
        .as_str()
        .or_else(|| error["message"].as_str());
    let text = format!("{code}: {}", message.unwrap_or_default());
    if NO_CAPACITY_CODES.contains(&code) {
        Ok(StartAnswer::NoCapacity(text))
    } else {
        Err(CloudError(text))
    }
}

#[async_trait(?Send)]
impl Cloud for Gcp {
    async fn registry_login(&self, host: &str) -> Result<Option<RegistryLogin>, CloudError> {
        if !registries::is_google_registry(host) {
            return Ok(None);
        }
        Ok(Some(("oauth2accesstoken".to_owned(), self.token().await?)))
    }

    async fn notice(&self) -> Result<Option<Notice>, CloudError> {
        if read_metadata(&self.web, &self.urls, "instance/preempted").await? == "TRUE" {
            let first_seen_at = self.preempted_at.get().unwrap_or_else(Instant::now);
            self.preempted_at.set(Some(first_seen_at));
            let within = PREEMPTION_NOTICE.saturating_sub(first_seen_at.elapsed());
            return Ok(Some(Notice::Termination { within }));
        }
        self.preempted_at.set(None);
        let maintenance =
            read_metadata(&self.web, &self.urls, "instance/maintenance-event").await?;
        Ok(match maintenance.as_str() {
            // Not a `Termination`, because the response gives no time. Most machines are warned an hour in advance.
            "TERMINATE_ON_HOST_MAINTENANCE" | "MIGRATE_ON_HOST_MAINTENANCE" => Some(Notice::AtRisk),
            _ => None,
        })
    }

    async fn instance_status(
        &self,
        machine_id: &str,
        _: &str,
    ) -> Result<InstanceStatus, CloudError> {
        let Some(url) = self.machine_url(machine_id) else {
            return Ok(InstanceStatus::Unknown);
        };
        let answer = self.call_api(self.web.get(&url)).await?;
        if answer.status == StatusCode::NOT_FOUND {
            return Ok(InstanceStatus::of(None));
        }
        let instance: Instance = answer.ok_or_error()?.json()?;
        Ok(InstanceStatus::of(Some(instance.power())))
    }

    async fn machines(&self) -> Result<Option<Vec<Machine>>, CloudError> {
        let filter = format!("&filter=labels.{POOL_TAG}:*");
        let zones = self.list("instances", &filter).await?;
        let instances = zones.into_iter().flat_map(|zone| zone.instances);
        let machines = instances.filter_map(|instance| {
            let pool = instance.labels.get(POOL_TAG)?.clone();
            let zone = last_segment(&instance.zone);
            Some(Machine {
                id: format!("{ID_PREFIX}{}/{zone}/{}", self.project, instance.name),
                pool,
                size: last_segment(&instance.machine_type).to_owned(),
                power: instance.power(),
                set: instance.scale_set(),
                name: instance.name,
            })
        });
        let mut machines: Vec<_> = machines.collect();
        let placeholders = self.placeholders(&machines).await?;
        machines.extend(placeholders);
        Ok(Some(machines))
    }

    async fn start(&self, machine: &Machine) -> Result<StartAnswer, CloudError> {
        if let Some(set) = machine.scale_set_to_grow() {
            return self.grow(set).await;
        }
        if let Some(set) = machine.scale_set_to_retry() {
            return self.last_launch_result(set).await;
        }
        let answer = self.instance_action(machine, "start").await?;
        if !answer.status.is_success() {
            let error: Value = answer.json().unwrap_or_default();
            return start_error(&error["error"]).map_err(|_| answer.to_error());
        }
        let mut operation: Value = answer.json()?;
        let started_at = Instant::now();
        let mut delay = Duration::ZERO;
        while operation["status"] != "DONE" && started_at.elapsed() < START_TIMEOUT {
            sleep(delay).await;
            delay = START_POLL_INTERVAL;
            let link = operation["selfLink"].as_str().unwrap_or_default();
            // The link's host may differ from `self.urls.api`, so take only the path from the link.
            let path = link.split_once("/compute/v1/").map(|(_, path)| path);
            let Some(path) = path else { break };
            let url = format!("{}/compute/v1/{path}", self.urls.api);
            operation = self
                .call_api(self.web.get(&url))
                .await?
                .ok_or_error()?
                .json()?;
        }
        match operation.get("error") {
            Some(error) => start_error(error),
            None => Ok(StartAnswer::Yes),
        }
    }

    async fn stop(&self, machine: &Machine) -> Result<(), CloudError> {
        if let Some(set) = &machine.set {
            let (zone, _) = set.split_once('/').unwrap_or_default();
            let instance = format!("zones/{zone}/instances/{}", machine.name);
            let url = format!("{}/deleteInstances", self.scale_set_url(set));
            let body = json!({ "instances": [instance] }).to_string();
            let delete = self
                .web
                .post(&url)
                .header("Content-Type", "application/json");
            return self
                .call_api(delete.body(body))
                .await?
                .ok_or_error()
                .map(drop);
        }
        self.instance_action(machine, "stop")
            .await?
            .ok_or_error()
            .map(drop)
    }
}
