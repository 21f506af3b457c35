//! [`Gcp`]: reads preemptions and migrations from Google Cloud's metadata server. Manages instances through the Compute
//! API, using the machine's service account.
//!
//! Sources: cloud.google.com, "Create and use Spot VMs", "About VM metadata", "Method: instances.start", "Method:
//! instanceGroupManagers.resize", "Method: instanceGroupManagers.listManagedInstances".

mod key;
mod orders;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;
use reqwest::{RequestBuilder, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::calls::Call;
use super::scale_set::ScaleSet;
use super::web::{self, API_TIMEOUT, METADATA_TIMEOUT, PAGES_MAX, Web};
use super::{
    Cloud, CloudError, InstanceStatus, Machine, Notice, POOL_TAG, Permission, Power, RegistryLogin,
    StartAnswer, registries,
};

/// The prefix of a machine's id in Kubernetes' `spec.providerID`. The full id is `gce://PROJECT/ZONE/NAME`.
const ID_PREFIX: &str = "gce://";
/// The metadata key in which the operator repeats the machine's `preemptionNoticeDuration`, in seconds. Reading the
/// setting itself would take a permission that workers do not have.
const NOTICE_KEY: &str = "kagero-notice-seconds";
/// The time from a preemption notice until the power is cut, without that setting. The shutdown then begins at once.
const PREEMPTION_NOTICE: Duration = Duration::from_secs(30);
/// A token is renewed this long before it expires. The metadata server renews its own cached token just as early.
const TOKEN_RENEWAL_MARGIN: Duration = Duration::from_secs(240);
/// The API's name for the collection of managed instance groups. Kagero calls such a group a scale set.
const GROUPS_COLLECTION: &str = "instanceGroupManagers";
/// The permissions that every pool needs.
const MACHINE_PERMISSIONS: [&str; 5] = [
    "compute.instances.get",
    "compute.instances.list",
    "compute.instances.start",
    "compute.instances.stop",
    "compute.zoneOperations.get",
];
/// The permissions that a scale set needs, once it is listed.
const SET_PERMISSIONS: [&str; 2] = [
    "compute.instanceGroupManagers.get",
    "compute.instanceGroupManagers.update",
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
            "PENDING" | "PROVISIONING" | "STAGING" | "RUNNING" | "REPAIRING" => Power::On,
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
    /// `projects/NUMBER/machineTypes/TYPE`.
    machine_type: Option<String>,
    /// Takes the place of the machine's service account.
    key: Option<key::Key>,
    /// How long before a preemption the notice comes.
    notice_duration: Duration,
    /// When the preemption was first seen.
    preempted_at: Cell<Option<Instant>>,
    /// The cached API token, and the time at which it must be renewed. Concurrent requests share one renewal.
    token: Mutex<Option<(String, Instant)>>,
    /// Held while a scale set is resized, so that two concurrent increases do not overwrite each other.
    resize_lock: Mutex<()>,
}

impl Gcp {
    /// Creates the client, and reads this machine's identity from the metadata server.
    pub async fn connect(web: Web, urls: Urls) -> Result<Self, CloudError> {
        let call = Call::GcpIdentity;
        let read = async |path: &str| read_metadata(&web, &urls, call, path).await;
        let zone = read("instance/zone").await?;
        Ok(Self {
            project: read("project/project-id").await?,
            zone: last_segment(&zone).to_owned(),
            name: read("instance/name").await?,
            machine_type: find_metadata(&web, &urls, call, "instance/machine-type").await?,
            notice_duration: notice_duration(&web, &urls).await?,
            key: None,
            preempted_at: Cell::new(None),
            token: Mutex::default(),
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
        let mut cached = self.token.lock().await;
        if let Some((token, _)) = cached
            .clone()
            .filter(|(_, renew_at)| Instant::now() < *renew_at)
        {
            return Ok(token);
        }
        let token = self.new_token().await?;
        let lifetime =
            Duration::from_secs(token.expires_in.into()).saturating_sub(TOKEN_RENEWAL_MARGIN);
        let entry = (token.access_token.clone(), Instant::now() + lifetime);
        *cached = Some(entry);
        Ok(token.access_token)
    }

    async fn new_token(&self) -> Result<Token, CloudError> {
        if let Some(key) = &self.key {
            return key.sign_token(&self.urls.api);
        }
        let path = "instance/service-accounts/default/token";
        let answer = read_metadata(&self.web, &self.urls, Call::GcpToken, path).await;
        let answer = answer.map_err(|CloudError(why)| {
            CloudError(format!("this machine has no service account: {why}"))
        })?;
        serde_json::from_str(&answer)
            .map_err(|error| CloudError(format!("a token cannot be read: {error}")))
    }

    /// Sends a request to the API, with the machine's identity.
    pub(super) async fn call_api(
        &self,
        call: Call,
        request: RequestBuilder,
    ) -> Result<web::Answer, CloudError> {
        let answer = self
            .web
            .send(call, request.bearer_auth(self.token().await?), API_TIMEOUT)
            .await?;
        if answer.status == StatusCode::UNAUTHORIZED {
            *self.token.lock().await = None;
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
    async fn list(
        &self,
        call: Call,
        collection: &str,
        query: &str,
    ) -> Result<Vec<ZoneResources>, CloudError> {
        let (api, project) = (&self.urls.api, &self.project);
        // Without `returnPartialSuccess`, the outage of any zone fails the list.
        let url = format!(
            "{api}/compute/v1/projects/{project}/aggregated/{collection}?maxResults=500&returnPartialSuccess=true{query}"
        );
        let mut zones = Vec::new();
        let mut page_token: Option<String> = None;
        for _ in 0..PAGES_MAX {
            let token = page_token.take();
            let page_query = token.map_or_else(String::new, |token| {
                format!("&pageToken={}", web::encode(&token))
            });
            let answer = self
                .call_api(call, self.web.get(&format!("{url}{page_query}")))
                .await?;
            if answer.status == StatusCode::FORBIDDEN && collection == GROUPS_COLLECTION {
                return Ok(zones); // not an error: a cluster without scale sets does not need this permission
            }
            let page: Page = answer.ok_or_error()?.json()?;
            zones.extend(page.items.into_values());
            page_token = page.next_page_token.filter(|token| !token.is_empty());
            if page_token.is_none() {
                return Ok(zones);
            }
        }
        Err(web::too_many_pages())
    }

    /// Returns a placeholder for each machine that a scale set is about to create or could still add. `machines` are
    /// the existing machines.
    async fn placeholders(&self, machines: &[Machine]) -> Result<Vec<Machine>, CloudError> {
        let zones = self.list(Call::GcpListSets, GROUPS_COLLECTION, "").await?;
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
                current: machines_in_set
                    .filter(|machine| machine.power != Power::Stopping)
                    .count(),
                desired: group.target_size,
                max: usize::MAX,
                id,
            })
        });
        Ok(sets.flat_map(ScaleSet::placeholders).collect())
    }

    /// Asks Resource Manager which of the needed permissions the service account has in the project.
    async fn check_permissions(&self) -> Result<Vec<Permission>, CloudError> {
        let mut names = Vec::from(MACHINE_PERMISSIONS);
        if !self.placeholders(&[]).await?.is_empty() {
            names.extend(SET_PERMISSIONS);
        }
        let api = self
            .urls
            .api
            .replace("//compute.", "//cloudresourcemanager.");
        let url = format!("{api}/v3/projects/{}:testIamPermissions", self.project);
        let request = web::with_json(self.web.post(&url), &json!({ "permissions": names }));
        let answer = self.call_api(Call::GcpPermissions, request).await?;
        let answer: Value = answer.ok_or_error()?.json()?;
        let granted = answer["permissions"].as_array();
        let permissions = names.into_iter().map(|name| Permission {
            name: name.to_owned(),
            is_granted: granted.into_iter().flatten().any(|entry| entry == name),
        });
        Ok(permissions.collect())
    }
}

/// How long before a preemption this machine gets the notice.
async fn notice_duration(web: &Web, urls: &Urls) -> Result<Duration, CloudError> {
    let path = format!("instance/attributes/{NOTICE_KEY}");
    let Some(text) = find_metadata(web, urls, Call::GcpNoticeDuration, &path).await? else {
        return Ok(PREEMPTION_NOTICE);
    };
    let seconds = text.parse::<u16>().unwrap_or_else(|error| {
        tracing::warn!(%error, "ignoring the metadata {NOTICE_KEY}; set it to a number, such as 120");
        0
    });
    Ok(Duration::from_secs(seconds.into()).max(PREEMPTION_NOTICE))
}

/// Reads an entry that must exist from the metadata server.
async fn read_metadata(
    web: &Web,
    urls: &Urls,
    call: Call,
    path: &str,
) -> Result<String, CloudError> {
    let entry = find_metadata(web, urls, call, path).await?;
    entry.ok_or_else(|| CloudError(format!("{}: {path}", StatusCode::NOT_FOUND)))
}

/// Reads from the metadata server. The request needs the header `Metadata-Flavor`. The response must have the same
/// header, which shows that the response really comes from Google's metadata server.
async fn find_metadata(
    web: &Web,
    urls: &Urls,
    call: Call,
    path: &str,
) -> Result<Option<String>, CloudError> {
    const FLAVOR: &str = "Metadata-Flavor";
    let url = format!("{}/computeMetadata/v1/{path}", urls.metadata);
    let request = web.get(&url).header(FLAVOR, "Google");
    let answer = web.send(call, request, METADATA_TIMEOUT).await?;
    if answer.status == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    let answer = answer.ok_or_error()?;
    if answer
        .headers
        .get(FLAVOR)
        .is_none_or(|flavor| flavor != "Google")
    {
        return Err(CloudError(format!("{url} is not Google's metadata server")));
    }
    Ok(Some(answer.body.trim().to_owned()))
}

/// The last part of a path such as `projects/7/zones/europe-west1-b`.
fn last_segment(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

#[async_trait(?Send)]
impl Cloud for Gcp {
    async fn registry_login(&self, host: &str) -> Result<Option<RegistryLogin>, CloudError> {
        if !registries::is_google_registry(host) {
            return Ok(None);
        }
        Ok(Some(("oauth2accesstoken".to_owned(), self.token().await?)))
    }

    fn instance_type(&self) -> Option<&str> {
        self.machine_type.as_deref().map(last_segment)
    }

    async fn public_addresses(&self) -> Result<Option<Vec<IpAddr>>, CloudError> {
        let path = "instance/network-interfaces/0/access-configs/0/external-ip";
        let text = find_metadata(&self.web, &self.urls, Call::GcpPublicAddress, path).await?;
        super::parse_addresses(text.as_deref()).map(Some)
    }

    async fn notice(&self) -> Result<Option<Notice>, CloudError> {
        if read_metadata(
            &self.web,
            &self.urls,
            Call::GcpPreemption,
            "instance/preempted",
        )
        .await?
            == "TRUE"
        {
            let first_seen_at = self.preempted_at.get().unwrap_or_else(Instant::now);
            self.preempted_at.set(Some(first_seen_at));
            let within = self.notice_duration.saturating_sub(first_seen_at.elapsed());
            return Ok(Some(Notice::Termination { within }));
        }
        self.preempted_at.set(None);
        let maintenance = read_metadata(
            &self.web,
            &self.urls,
            Call::GcpMaintenance,
            "instance/maintenance-event",
        )
        .await?;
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
        let answer = self.call_api(Call::GcpStatus, self.web.get(&url)).await?;
        if answer.status == StatusCode::NOT_FOUND {
            return Ok(InstanceStatus::of(None));
        }
        let instance: Instance = answer.ok_or_error()?.json()?;
        Ok(InstanceStatus::of(Some(instance.power())))
    }

    async fn machines(&self) -> Result<Option<Vec<Machine>>, CloudError> {
        let filter = format!("&filter=labels.{POOL_TAG}:*");
        let zones = self.list(Call::GcpList, "instances", &filter).await?;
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
