//! What the host stores about a tenant, all in the namespace `tenant-NAME`.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use anyhow::{Context, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::Toleration;
use kagero_apply::Api;
use kagero_client::client::ClientError;
use kagero_resource::validate::tenant::name_error;
use kagero_trust::ClusterSecret;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::address::Door;
use crate::objects::{CONFIG_MAPS, NAMESPACES, Objects, SECRETS, TENANTS};
use crate::plan::Plan;
use crate::rollout::Rollout;
use crate::rollout::proof::Proof;
use crate::template::MEMBERS_MAX;
use crate::{digest, name_of, text};

pub const NAMESPACE_PREFIX: &str = "tenant-";
pub const PSA_LABEL: &str = "pod-security.kubernetes.io/enforce";
/// The label with the tenant's name, on all its objects.
pub const TENANT_LABEL: &str = "kagero.dev/tenant";
/// The label that says what an object is for.
pub const ROLE_LABEL: &str = "kagero.dev/tenant-role";
/// The name of the record's ConfigMap, its role, and its key.
pub const RECORD: &str = "record";
/// The name of the Secret with the tenant's secret, and its key.
pub const SECRET: &str = "secret";
/// Stands for the revision of a record that an earlier release has written.
pub const ADOPTED: &str = "adopted";
/// The key of the tenant's ports in the record's ConfigMap. Earlier releases leave it alone.
pub const PORTS: &str = "ports";
/// The key of [`ControllerState`] in the record's ConfigMap.
const STATE_KEY: &str = "keeping";

/// The name of a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name(String);

impl FromStr for Name {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        name_error(name).map_or(Ok(Self(name.to_owned())), Err)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl Name {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn namespace(&self) -> String {
        format!("{NAMESPACE_PREFIX}{self}")
    }

    /// The path of something in the namespace, such as `pods`.
    pub fn path(&self, rest: &str) -> String {
        format!("/api/v1/namespaces/{}/{rest}", self.namespace())
    }

    pub fn objects<'a>(&self, api: &'a dyn Api) -> Objects<'a> {
        Objects {
            api,
            namespace: self.namespace(),
        }
    }

    /// The tenant's Namespace. Fails if a namespace of that name belongs to someone else.
    pub async fn find(&self, api: &dyn Api) -> anyhow::Result<Option<Value>> {
        let namespace = Objects::of_cluster(api)
            .get(NAMESPACES, &self.namespace())
            .await?;
        namespace.iter().try_for_each(|it| self.check_owns(it))?;
        Ok(namespace)
    }

    pub fn check_owns(&self, namespace: &Value) -> anyhow::Result<()> {
        ensure!(
            namespace["metadata"]["labels"][TENANT_LABEL] == self.0,
            "the namespace {} was not made for this tenant: choose another name, or give it the label {TENANT_LABEL}={self}",
            self.namespace()
        );
        Ok(())
    }

    pub async fn secret(&self, own: &Objects<'_>) -> anyhow::Result<Option<ClusterSecret>> {
        let Some(mut data) = secret_data(own, SECRET).await? else {
            return Ok(None);
        };
        let secret = ClusterSecret::parse(&data.remove(SECRET).unwrap_or_default());
        let origin = || format!("the Secret {}/{SECRET}", self.namespace());
        Ok(Some(secret.with_context(origin)?))
    }

    /// A second cluster at one URL would save nothing.
    pub async fn check_store_is_free(
        &self,
        cluster: &Objects<'_>,
        record: &Record,
    ) -> anyhow::Result<()> {
        let Some(url) = &record.snapshots else {
            return Ok(());
        };
        for namespace in cluster.list(NAMESPACES).await? {
            let other = Objects {
                api: cluster.api,
                namespace: name_of(&namespace).to_owned(),
            };
            if other.namespace != self.namespace()
                && namespace["metadata"]["labels"][TENANT_LABEL].is_string()
            {
                let config_map = other.get(CONFIG_MAPS, RECORD).await?.unwrap_or_default();
                ensure!(
                    !Record::of(&config_map).is_ok_and(|it| it.snapshots == record.snapshots),
                    "--snapshots {url} belongs to {}: give each tenant a path of its own",
                    other.namespace
                );
            }
        }
        Ok(())
    }

    pub fn unknown(&self) -> String {
        format!("there is no tenant {self}: see `kagero tenant list`")
    }

    pub fn unfinished(&self) -> String {
        format!("{self} is unfinished: repeat `kagero tenant create {self}`")
    }

    pub fn unreachable(&self) -> String {
        format!(
            "{self} exists, but does not answer this machine. Open its port in the host's firewall, or give `create` an --address"
        )
    }

    pub fn lost_secret(&self) -> String {
        format!(
            "the secret of {self} is gone: put it back with `kagero tenant create {self} --tenant-secret FILE`"
        )
    }

    pub fn lost_services(&self) -> String {
        format!("the Services of {self} are gone: repeat `kagero tenant create {self}`")
    }
}

pub async fn secret_data(
    own: &Objects<'_>,
    name: &str,
) -> anyhow::Result<Option<BTreeMap<String, String>>> {
    let Some(secret) = own.get(SECRETS, name).await? else {
        return Ok(None);
    };
    let mut data = BTreeMap::new();
    for (key, value) in secret["data"].as_object().into_iter().flatten() {
        let value = String::from_utf8(STANDARD.decode(text(value))?);
        data.insert(
            key.clone(),
            value.with_context(|| format!("the key {key} of the Secret {name} is no text"))?,
        );
    }
    Ok(Some(data))
}

/// The text of a value in a Secret's `data`.
pub fn decoded(value: &Value) -> Option<String> {
    String::from_utf8(STANDARD.decode(text(value)).ok()?).ok()
}

/// The fingerprints of a secret's keys. Each step of a rotation keeps one of them.
pub fn fingerprints(secret: &ClusterSecret) -> Vec<String> {
    let keys = secret.split();
    keys.iter().map(ClusterSecret::fingerprint).collect()
}

/// The same for the Secret [`SECRET`]; none if it holds no secret.
pub fn keys_of(object: &Value) -> Vec<String> {
    let secret = decoded(&object["data"][SECRET]).and_then(|it| ClusterSecret::parse(&it).ok());
    secret.as_ref().map_or_default(fingerprints)
}

/// Turns 404 into `None`.
pub fn found(answer: Result<Value, ClientError>) -> Result<Option<Value>, ClientError> {
    match answer {
        Err(error) if error.code() == Some(404) => Ok(None),
        answer => answer.map(Some),
    }
}

/// What is no secret about a tenant. During a rollout, only `members` has the change. Earlier releases
/// read it, so it gets no further field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Record {
    /// The name of the [`Plan`]'s Secret.
    pub plan: String,
    pub image: String,
    pub snapshots: Option<String>,
    pub memory: String,
    pub node_selector: BTreeMap<String, String>,
    pub size: usize,
    /// Whether the members must be on different machines.
    pub is_spread: bool,
    pub nested: u16,
    pub nested_memory: String,
    /// `--address`.
    pub address: Option<IpAddr>,
    pub door: Door,
    /// The `host:port` of its API.
    pub server: String,
    /// Whether the tenant has ever served. From then on, no member may found a cluster.
    pub is_founded: bool,
    pub members: Vec<Member>,
    /// The members at the end of the last rollout that succeeded.
    pub settled: Vec<Member>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Counts the member's claims.
    pub disk: u32,
    /// Its pod template. It is stored, so that a program with another template also changes one member at a time.
    pub pod: Value,
}

impl Record {
    pub fn of(config_map: &Value) -> anyhow::Result<Self> {
        serde_json::from_str(text(&config_map["data"][RECORD])).with_context(|| {
            let namespace = text(&config_map["metadata"]["namespace"]);
            format!("cannot read the ConfigMap {namespace}/{RECORD}; if a newer Kagero wrote it, use that one")
        })
    }

    /// The members to which a failed rollout goes back. Disks that an interrupted one has added stay, because they
    /// may have the newest state.
    pub fn fallback(&self) -> &[Member] {
        let disks = self.members.iter().map(|it| it.disk);
        if disks.eq(self.settled.iter().map(|it| it.disk)) {
            &self.settled
        } else {
            &self.members
        }
    }

    /// The image's tag or digest.
    pub fn version(&self) -> &str {
        let last = self.image.rsplit('/').next().unwrap_or_default();
        last.split_once(':').map_or(last, |(_, tag)| tag)
    }
}

/// The options that [`Record`] has no fields for.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Placement {
    pub requests: BTreeMap<String, String>,
    pub tolerations: Vec<Toleration>,
    /// The members' limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu: Option<String>,
}

/// What the host's leader stores beside the record.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ControllerState {
    /// The revision that the record means; [`ADOPTED`]; or "".
    pub applied: String,
    pub placement: Placement,
    pub rollout: Option<Rollout>,
    /// The trial of the record's image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proof: Option<Proof>,
}

/// The content of the record's ConfigMap.
#[derive(Clone, Debug, PartialEq)]
pub struct Stored {
    pub record: Record,
    /// `None` if an earlier release was the last to write the record.
    pub state: Option<ControllerState>,
}

impl Stored {
    /// `None` until a creation has come far enough.
    pub async fn read(own: &Objects<'_>) -> anyhow::Result<Option<Self>> {
        own.get(CONFIG_MAPS, RECORD)
            .await?
            .as_ref()
            .map(Self::of)
            .transpose()
    }

    pub fn of(config_map: &Value) -> anyhow::Result<Self> {
        let record = Record::of(config_map)?;
        let pair = config_map["data"][STATE_KEY]
            .as_str()
            .map(serde_json::from_str::<(String, ControllerState)>);
        let pair = pair.transpose().with_context(|| {
            format!("cannot read the key {STATE_KEY} of the ConfigMap {RECORD}; remove it")
        })?;
        let state = pair
            .filter(|(of, _)| *of == digest(&json!(record)))
            .map(|it| it.1);
        let stored = Self { record, state };
        ensure!(
            stored.is_sound(),
            "the ConfigMap {RECORD} was changed by hand: restore it from the host's backup"
        );
        Ok(stored)
    }

    /// The namespace's users can write it, and the host's leader relies on this.
    fn is_sound(&self) -> bool {
        let are_sound = |members: &[Member]| {
            members.len() <= MEMBERS_MAX
                && members
                    .iter()
                    .all(|it| it.disk < u32::MAX && it.pod["metadata"]["labels"].is_object())
        };
        let is_sound = |it: &Record| {
            it.size <= MEMBERS_MAX && are_sound(&it.members) && are_sound(&it.settled)
        };
        self.records().all(is_sound) && self.rollout().is_none_or(|it| are_sound(&it.former))
    }

    /// What the tenant is, what it becomes, and what a trial may take it back to. It needs their plans and images.
    pub fn records(&self) -> impl Iterator<Item = &Record> {
        let next = self.rollout().and_then(|it| it.proof.as_ref());
        let formers = self.proof().into_iter().chain(next);
        let wanted = self.rollout().map(|it| &it.wanted);
        let own = std::iter::once(&self.record).chain(wanted);
        own.chain(formers.map(|it| &*it.former.record))
    }

    /// The trial of the record's image.
    pub fn proof(&self) -> Option<&Proof> {
        self.state.as_ref()?.proof.as_ref()
    }

    pub fn to_data(&self) -> Value {
        let record = json!(self.record);
        let mut data =
            json!({RECORD: record.to_string(), "init": (!self.record.is_founded).to_string()});
        if let Some(state) = &self.state {
            data[STATE_KEY] = json!([digest(&record), state]).to_string().into();
        }
        data
    }

    pub fn rollout(&self) -> Option<&Rollout> {
        self.state.as_ref()?.rollout.as_ref()
    }

    /// Whether it has served, and no change is halfway.
    pub fn is_settled(&self) -> bool {
        self.record.is_founded && self.record.members == self.record.settled
    }
}

/// All that a tenant's objects are made from.
#[derive(Clone)]
pub struct Tenant {
    pub name: Name,
    pub secret: ClusterSecret,
    pub record: Record,
    pub plan: Plan,
    pub placement: Placement,
}

impl Tenant {
    /// Reads a tenant that has served.
    pub async fn load(api: &dyn Api, name: &Name) -> anyhow::Result<Self> {
        let own = name.objects(api);
        let (namespace, stored, secret) =
            futures::try_join!(name.find(api), Stored::read(&own), name.secret(&own))?;
        if namespace.is_none() {
            let tenant = Objects::of_cluster(api).get(TENANTS, name.as_str()).await?;
            let tenant = tenant.with_context(|| name.unknown())?;
            bail!(
                "{name} does not run: {}",
                text(&tenant["status"]["message"])
            );
        }
        let Stored { record, state } = stored
            .filter(|it| it.record.is_founded)
            .with_context(|| name.unfinished())?;
        Ok(Self {
            name: name.clone(),
            secret: secret.with_context(|| name.lost_secret())?,
            plan: Plan::read(&own, &record.plan).await?,
            placement: state.unwrap_or_default().placement,
            record,
        })
    }
}
