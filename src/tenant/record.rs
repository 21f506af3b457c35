//! What the host stores about a tenant, all in the namespace `tenant-NAME`.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kagero_client::client::{Client, ClientError};
use kagero_resource::request::names;
use kagero_trust::ClusterSecret;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::address::Door;
use crate::plan::Plan;
use crate::{items, text};

/// The label with the tenant's name, on all its objects.
pub const TENANT_LABEL: &str = "kagero.dev/tenant";
/// The label that says what an object is for.
pub const ROLE_LABEL: &str = "kagero.dev/tenant-role";
/// The name of the record's ConfigMap, its role, and its key.
pub const RECORD: &str = "record";
/// The name of the Secret with the tenant's secret, and its key.
pub const SECRET: &str = "secret";
/// With its prefix, a name must fit a namespace's 63 characters.
const NAME_CHARS_MAX: usize = 56;

/// The name of a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name(String);

impl FromStr for Name {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        if name.len() > NAME_CHARS_MAX || names::dns_label_error(name).is_some() {
            return Err(format!(
                "expected a name of up to {NAME_CHARS_MAX} lower-case letters and digits, with - between them"
            ));
        }
        Ok(Self(name.to_owned()))
    }
}

impl fmt::Display for Name {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl Name {
    pub fn namespace(&self) -> String {
        format!("tenant-{self}")
    }

    pub fn namespace_path(&self) -> String {
        format!("/api/v1/namespaces/{}", self.namespace())
    }

    /// The path of something in the namespace, such as `pods`.
    pub fn path(&self, rest: &str) -> String {
        format!("{}/{rest}", self.namespace_path())
    }

    /// The tenant's Namespace. Fails if a namespace of that name belongs to someone else.
    pub async fn find(&self, client: &Client) -> anyhow::Result<Option<Value>> {
        let namespace = found(client.get(&self.namespace_path()).await)?;
        namespace.iter().try_for_each(|it| self.check_owns(it))?;
        Ok(namespace)
    }

    pub fn check_owns(&self, namespace: &Value) -> anyhow::Result<()> {
        ensure!(
            namespace["metadata"]["labels"][TENANT_LABEL] == self.0,
            "the namespace {} was not made by `kagero tenant create`: choose another name",
            self.namespace()
        );
        Ok(())
    }

    pub fn unknown(&self) -> String {
        format!("there is no tenant {self}: see `kagero tenant list`")
    }

    pub async fn secret(&self, client: &Client) -> anyhow::Result<Option<ClusterSecret>> {
        let Some(mut data) = self.secret_data(client, SECRET).await? else {
            return Ok(None);
        };
        let secret = ClusterSecret::parse(&data.remove(SECRET).unwrap_or_default());
        let origin = || format!("the Secret {}/{SECRET}", self.namespace());
        Ok(Some(secret.with_context(origin)?))
    }

    pub fn lost_secret(&self) -> String {
        format!(
            "the secret of {self} is gone: put it back with `kagero tenant create {self} --tenant-secret FILE`"
        )
    }

    /// `None` until a `create` has come far enough.
    pub async fn record(&self, client: &Client) -> anyhow::Result<Option<(Record, Plan)>> {
        let path = self.path(&format!("configmaps/{RECORD}"));
        let Some(config_map) = found(client.get(&path).await)? else {
            return Ok(None);
        };
        let record = Record::of(&config_map)?;
        let origin = || format!("the Secret {}/{}", self.namespace(), record.plan);
        let data = self.secret_data(client, &record.plan).await?;
        let plan = data.context("it is gone: restore it from the host's backup");
        let plan = plan.and_then(Plan::from_data).with_context(origin)?;
        Ok(Some((record, plan)))
    }

    async fn secret_data(
        &self,
        client: &Client,
        name: &str,
    ) -> anyhow::Result<Option<BTreeMap<String, String>>> {
        let Some(secret) = found(client.get(&self.path(&format!("secrets/{name}"))).await)? else {
            return Ok(None);
        };
        let mut data = BTreeMap::new();
        for (key, value) in secret["data"].as_object().into_iter().flatten() {
            data.insert(
                key.clone(),
                String::from_utf8(STANDARD.decode(text(value))?)?,
            );
        }
        Ok(Some(data))
    }
}

/// Turns 404 into `None`.
pub fn found(answer: Result<Value, ClientError>) -> Result<Option<Value>, ClientError> {
    match answer {
        Err(error) if error.code() == Some(404) => Ok(None),
        answer => answer.map(Some),
    }
}

/// What is no secret about a tenant. While a command replaces members, only `members` has the change.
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
    /// The `host:port` in the last kubeconfig.
    pub server: String,
    /// Whether the tenant has ever served. From then on, no member may found a cluster.
    pub is_founded: bool,
    pub members: Vec<Member>,
    /// The members at the end of the last command that succeeded.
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

    /// The records of all tenants, by their namespaces.
    pub async fn all(client: &Client) -> anyhow::Result<BTreeMap<String, anyhow::Result<Self>>> {
        let path = format!("/api/v1/configmaps?labelSelector={ROLE_LABEL}%3D{RECORD}");
        let list = client.get(&path).await?;
        let entry = |it: &Value| (text(&it["metadata"]["namespace"]).to_owned(), Self::of(it));
        Ok(items(&list["items"]).iter().map(entry).collect())
    }

    /// The members to which a failed command goes back. Disks that an interrupted command has added stay, because they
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

/// All that a tenant's objects are made from.
#[derive(Clone)]
pub struct Tenant {
    pub name: Name,
    pub secret: ClusterSecret,
    pub record: Record,
    pub plan: Plan,
}

impl Tenant {
    /// Reads a tenant that has served.
    pub async fn load(client: &Client, name: &Name) -> anyhow::Result<Self> {
        name.find(client).await?.with_context(|| name.unknown())?;
        let stored = name.record(client).await?.filter(|it| it.0.is_founded);
        let (record, plan) = stored.with_context(|| {
            format!("{name} is unfinished: repeat `kagero tenant create {name}`")
        })?;
        let secret = name.secret(client).await?;
        Ok(Self {
            name: name.clone(),
            secret: secret.with_context(|| name.lost_secret())?,
            record,
            plan,
        })
    }
}
