//! [`Home`]: what the laptop keeps of a cluster, in `~/.config/kagero/NAME`, and the cluster's contexts in kubectl's file.

use std::fs::File;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use kagero_client::access::Credentials;
use kagero_client::cluster_choice::ClusterChoice;
use kagero_client::output::print_stderr;
use kagero_client::{kubeconfig, status, text_file};
use kagero_trust::{ADMINS, ClusterSecret};
use serde::{Deserialize, Serialize};

use crate::settings::{Environment, PEER_PORT, Settings};

const CONTEXT_SUFFIX: &str = ".kagero";
const KUBECONFIG_VALIDITY: Duration = Duration::from_secs(365 * 24 * 3_600);

#[derive(Args, Debug)]
pub struct HomeChoice {
    /// The cluster's name on this computer, if you have several
    #[arg(long, value_name = "NAME", default_value = "default", value_parser = parse_name)]
    name: String,
}

pub struct Home {
    pub name: String,
    folder: PathBuf,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
pub struct Record {
    pub machines: Vec<Entry>,
    /// What the machines had in common. It counts only when none has a node.
    pub settings: Settings,
    pub environment: Environment,
    /// The addresses of the machines that were given up while no cluster answered, until `up` has made one again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<IpAddr>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    pub destination: String,
    /// Its node's address.
    pub address: IpAddr,
    /// Where the laptop reaches its API.
    pub api: String,
}

impl Entry {
    pub fn peer_address(&self) -> String {
        SocketAddr::new(self.address, PEER_PORT).to_string()
    }
}

/// A destination without its user.
pub fn host(destination: &str) -> &str {
    destination.rsplit('@').next().unwrap_or_default()
}

fn parse_name(text: &str) -> Result<String, String> {
    let is_valid = !text.is_empty()
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    is_valid
        .then(|| text.to_owned())
        .ok_or_else(|| "expected letters, digits, - and _".to_owned())
}

/// The secret's file and the APIs of the kubeconfig's current cluster, if `kagero up` manages that from here.
pub fn current_cluster() -> Option<(PathBuf, Vec<String>)> {
    let (context, servers) = kubeconfig::current_servers(&kubeconfig::default_path()?).ok()?;
    let name = parse_name(context.strip_suffix(CONTEXT_SUFFIX)?).ok()?;
    let path = HomeChoice { name }.home().ok()?.secret_path();
    path.exists().then_some((path, servers))
}

impl HomeChoice {
    pub fn home(&self) -> anyhow::Result<Home> {
        let chosen = std::env::var_os("XDG_CONFIG_HOME")
            .map(PathBuf::from)
            .filter(|path| path.is_absolute());
        let root = chosen.or_else(|| Some(std::env::home_dir()?.join(".config")));
        let folder = root
            .context("there is no home folder: set HOME")?
            .join("kagero")
            .join(&self.name);
        Ok(Home {
            name: self.name.clone(),
            folder,
        })
    }
}

impl Home {
    pub fn secret_path(&self) -> PathBuf {
        self.folder.join("secret")
    }

    pub fn context(&self) -> String {
        format!("{}{CONTEXT_SUFFIX}", self.name)
    }

    /// Keeps other commands from changing this cluster until the result is dropped.
    pub fn lock(&self) -> anyhow::Result<File> {
        let describe = || self.folder.display().to_string();
        kagero_durable::create_folders(&self.folder, 0o700).with_context(describe)?;
        let folder = File::open(&self.folder).with_context(describe)?;
        let outcome = folder.try_lock();
        ensure!(
            !matches!(outcome, Err(std::fs::TryLockError::WouldBlock)),
            "another command is changing the cluster `{}`",
            self.name
        );
        outcome.with_context(describe)?;
        Ok(folder)
    }

    pub fn secret(&self) -> anyhow::Result<Option<String>> {
        read(&self.secret_path())
    }

    pub fn record(&self) -> anyhow::Result<Record> {
        let path = self.folder.join("cluster.json");
        let record = read(&path)?
            .map(|text| serde_json::from_str(&text))
            .transpose();
        let remedy = || {
            format!(
                "{} is damaged: delete it, and name all machines again",
                path.display()
            )
        };
        Ok(record.with_context(remedy)?.unwrap_or_default())
    }

    pub fn save_secret(&self, secret: &str) -> anyhow::Result<()> {
        write(&self.secret_path(), secret)
    }

    pub fn save(&self, record: &Record) -> anyhow::Result<()> {
        write(
            &self.folder.join("cluster.json"),
            &(serde_json::to_string_pretty(record)? + "\n"),
        )
    }

    pub fn choice(&self) -> ClusterChoice {
        ClusterChoice {
            context: Some(self.context()),
            ..ClusterChoice::default()
        }
    }

    /// Makes the cluster kubectl's current one, with a login that works.
    pub async fn provide_kubeconfig(
        &self,
        secret: &ClusterSecret,
        machines: &[Entry],
    ) -> anyhow::Result<()> {
        let path = kubeconfig::default_path().context("there is no home folder: set KUBECONFIG")?;
        let servers: Vec<_> = machines.iter().map(|it| it.api.as_str()).collect();
        let log_in = async || anyhow::Ok(self.choice().client().await?.get(status::PATH).await?);
        let is_current = path.exists() && {
            let (context, written) = kubeconfig::current_servers(&path)?;
            context == self.context() && written == servers
        };
        if is_current && log_in().await.is_ok() {
            return Ok(());
        }
        let user = Credentials::new_administrator_name();
        let credentials =
            Credentials::issue(secret, &user, &[ADMINS.to_owned()], KUBECONFIG_VALIDITY)?;
        kubeconfig::replace_with_spares(&path, &self.context(), &servers, &credentials)?;
        log_in()
            .await
            .with_context(|| format!("trying {}", path.display()))?;
        print_stderr(format_args!(
            "{}: the current context is {}",
            path.display(),
            self.context()
        ));
        Ok(())
    }
}

fn read(path: &Path) -> anyhow::Result<Option<String>> {
    match text_file::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        text => Ok(Some(
            text.with_context(|| format!("reading {}", path.display()))?,
        )),
    }
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    if read(path)?.as_deref() == Some(text) {
        return Ok(());
    }
    kagero_durable::write(path, text.as_bytes(), 0o600)
        .with_context(|| format!("writing {}", path.display()))
}
