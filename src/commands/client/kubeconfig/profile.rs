//! [`Profile`]: one context of a list of kubeconfigs, which are merged as kubectl merges them.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kagero_trust::BYTE_ORDER_MARK;
use serde_json::Value;

use super::install::ticket_of;
use super::{find_entry, host_and_port, read};
use crate::credentials::Credentials;
use crate::ssh::ticket::Ticket;
use crate::text_file;

/// A context with its cluster and its user.
pub(crate) struct Profile {
    /// The files and the context's name, for messages.
    pub(crate) origin: String,
    pub(crate) context: String,
    pub(crate) server: Server,
    pub(crate) cluster: Entry,
    pub(crate) user: Entry,
    pub(crate) user_name: Option<String>,
    pub(crate) namespace: Option<String>,
    /// The `host:port` of each cluster entry that has the same certificate authority.
    pub(crate) siblings: Vec<String>,
}

/// The parts of a server's URL.
pub(crate) struct Server {
    pub(crate) is_secure: bool,
    /// `host:port`.
    pub(crate) address: String,
    /// What precedes each request's path, such as `/clusters/a`, or "".
    pub(crate) prefix: String,
}

/// The settings of a cluster, a user or a context.
#[derive(Clone, Default)]
pub(crate) struct Entry {
    pub(crate) fields: Value,
    /// The directory of the entry's file. Relative paths start there.
    pub(crate) directory: PathBuf,
}

impl Profile {
    /// Reads the context of this name, or the current one. The first file that has an entry or a current context wins.
    pub(crate) fn load(paths: &[PathBuf], name: Option<&str>) -> anyhow::Result<Self> {
        let files = paths.iter().map(|path| Ok((path, read(path)?)));
        let files = files.collect::<anyhow::Result<Vec<_>>>()?;
        let place: Vec<_> = paths.iter().map(|path| path.to_string_lossy()).collect();
        let place = place.join(":");
        let find = |kind: &str, name: &str| {
            files.iter().find_map(|(path, config)| {
                Some(Entry {
                    fields: find_entry(config, &format!("{kind}s"), name)?[kind].clone(),
                    directory: path.parent().unwrap_or(Path::new("")).to_owned(),
                })
            })
        };
        let current = || {
            files
                .iter()
                .find_map(|(_, config)| text(&config["current-context"]))
        };
        let name = name.map(str::to_owned).or_else(current);
        let name =
            name.with_context(|| format!("{place} has no current-context: use --context NAME"))?;
        let context = find("context", &name).with_context(|| {
            format!("{place} has no context {name}: `kubectl config get-contexts` lists them")
        })?;
        let part = |kind| find(kind, &context.text(kind).unwrap_or_default());
        let cluster =
            part("cluster").with_context(|| format!("{place} has no cluster of context {name}"))?;
        let origin = format!("{place}, context {name}");
        let clusters = files
            .iter()
            .flat_map(|(_, config)| elements(&config["clusters"]));
        let clusters = clusters.filter_map(|entry| find("cluster", entry["name"].as_str()?));
        Ok(Self {
            server: cluster.server().context(origin.clone())?,
            siblings: clusters
                .filter_map(|other| cluster.sibling_address(&other))
                .collect(),
            user: part("user").unwrap_or_default(),
            user_name: context.text("user"),
            namespace: context.text("namespace"),
            cluster,
            origin,
            context: name,
        })
    }

    /// The certificates; `None` for plain HTTP. Without an authority, those of this machine are trusted.
    pub(crate) fn credentials(&self) -> anyhow::Result<Option<Credentials>> {
        if !self.server.is_secure {
            return Ok(None);
        }
        let user = match self.user.pem("client-certificate")? {
            Some(certificate) => {
                let key = self.user.pem("client-key")?;
                Some((
                    certificate,
                    key.context("the user has a client-certificate, but no client-key")?,
                ))
            }
            None => self.user.ticket()?.map(|ticket| ticket.user),
        };
        Ok(Some(Credentials {
            authorities: self
                .cluster
                .pem("certificate-authority")?
                .unwrap_or_default(),
            server_name: self.cluster.text("tls-server-name"),
            user,
        }))
    }
}

impl Entry {
    pub(crate) fn text(&self, key: &str) -> Option<String> {
        text(&self.fields[key])
    }

    pub(crate) fn path(&self, key: &str) -> Option<PathBuf> {
        Some(self.directory.join(self.text(key)?))
    }

    /// The content of `KEY-data`, or of the file that `KEY` names.
    pub(crate) fn pem(&self, key: &str) -> anyhow::Result<Option<String>> {
        let Some(data) = self.text(&format!("{key}-data")) else {
            return self
                .path(key)
                .map(|path| read_named_file(key, &path))
                .transpose();
        };
        let bytes = STANDARD.decode(data.split_whitespace().collect::<String>());
        let bytes = bytes.with_context(|| format!("{key}-data is not base64"))?;
        Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
    }

    /// The file of a cluster or a user that goes through ssh.
    pub(crate) fn ticket(&self) -> anyhow::Result<Option<Ticket>> {
        let path = ticket_of(&self.fields);
        path.map(|path| Ticket::load(&path)).transpose()
    }

    fn server(&self) -> anyhow::Result<Server> {
        let url = self.text("server").context("the cluster has no server")?;
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", &url));
        let scheme = scheme.to_ascii_lowercase();
        let rest = rest.split(['?', '#']).next().unwrap_or(rest);
        let (host, prefix) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        if host.contains('@') {
            bail!(
                "the server's URL has a user in it: give the user's entry `username` and `password` instead"
            );
        }
        Ok(Server {
            is_secure: scheme == "https",
            address: host_and_port(&format!("{scheme}://{host}"))?,
            prefix: prefix.trim_end_matches('/').to_owned(),
        })
    }

    /// The address of `other`, if it is reached and verified like this cluster. Faults of unused entries do not count.
    fn sibling_address(&self, other: &Self) -> Option<String> {
        let authority = |cluster: &Self| cluster.pem("certificate-authority").ok().flatten();
        let server = other.server().ok()?;
        let is_alike = authority(self)? == authority(other)?
            && self.text("proxy-url") == other.text("proxy-url");
        (is_alike && server.is_secure && server.prefix.is_empty()).then_some(server.address)
    }
}

/// A setting's text. An empty setting counts as absent.
pub(crate) fn text(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => (!text.is_empty()).then(|| text.clone()),
        other => Some(other.to_string()),
    }
}

/// The elements of a list that may be absent.
pub(crate) fn elements(list: &Value) -> &[Value] {
    list.as_array().map_or_default(Vec::as_slice)
}

/// Reads the file that the setting `key` names. It must not be empty.
pub(crate) fn read_named_file(key: &str, path: &Path) -> anyhow::Result<String> {
    let text = text_file::read(path).with_context(|| format!("{key}: {}", path.display()))?;
    let text = text.trim_start_matches(BYTE_ORDER_MARK);
    if text.trim().is_empty() {
        bail!("{key}: {} is empty", path.display());
    }
    Ok(text.to_owned())
}
